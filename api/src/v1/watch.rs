//! Waiting for a part of the control state to change: by long poll, or as a stream of events. Nothing here
//! polls.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use hub_core::control::State;
use hub_core::port::Consistency;
use hub_core::time::with_dates;
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::control::{read, set_revision_headers};
use crate::extract::{Caller, HalfClose, Params};
use crate::hub::{Hub, WatchTopic};
use crate::problem::Problem;
use crate::sse::accepts_event_stream;
use crate::wait_slots::WaitSlot;

/// Default wait of a long poll.
const DEFAULT_WAIT: u32 = 30;
/// Longest wait of a long poll, in seconds.
const MAX_WAIT: u32 = 60;
/// How often a stream sends a sign of life.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// Longest duration of a stream, so that no client listens forever with an expired token; the client resumes.
const MAX_STREAM_DURATION: Duration = Duration::from_secs(3_600);
/// The header with which a browser says where its stream broke off.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A watched part of the state, and how it is shown.
pub(crate) trait WatchSource: Send + Sync + 'static {
    /// The part of the state that is watched.
    const TOPIC: WatchTopic;
    /// The name of its events.
    const EVENT: &'static str;
    /// The type that is shown.
    type View: Serialize + Send;

    /// A mark that changes only when the shown content changes.
    fn fingerprint(&self, state: &State) -> u64;

    /// The content shown for this state.
    fn view(&self, state: &State) -> Self::View;

    /// The event that tells a stream of this state.
    fn event(&mut self, state: &State) -> Result<Event, axum::Error> {
        Event::default().event(Self::EVENT).json_data(self.view(state))
    }
}

/// The parameters of a watch.
pub(crate) struct WatchQuery {
    index: Option<u64>,
    wait: Option<u32>,
    consistency: Consistency,
}

impl WatchQuery {
    /// Reads the `index`, `wait` and `consistency` parameters.
    pub(crate) fn from_params(params: &mut Params) -> Self {
        Self {
            index: params.parsed("index", "the `index` of an earlier answer"),
            wait: params.number("wait", 0, MAX_WAIT),
            consistency: params.consistency(),
        }
    }
}

/// Answers a watch: at once without `index`, or if the content has changed since; otherwise on the next
/// change, or when the wait is over. With `Accept: text/event-stream`, the client gets every change from then
/// on.
pub(crate) async fn watch<W: WatchSource>(
    hub: &Arc<Hub>,
    caller: Caller,
    headers: &HeaderMap,
    half_close: HalfClose,
    query: WatchQuery,
    source: W,
) -> Result<Response, Problem> {
    let streams = accepts_event_stream(headers);
    let slot = hub.acquire_watch_slot(&caller.0)?;
    read(hub, query.consistency).await?;
    let last = headers.get(LAST_EVENT_ID).filter(|_| streams).and_then(|value| value.to_str().ok());
    let since = last.and_then(|text| text.parse().ok()).or(query.index);
    let mut watcher = Watcher {
        hub: Arc::clone(hub),
        changes: hub.view.subscribe(),
        shutdown: hub.shutdown().announced(),
        half_close,
        caller,
        source,
        since: since.filter(|since| is_plausible_index(*since, hub, query.consistency)),
        last_sent: None,
        _slot: slot,
    };
    if streams {
        return Ok(stream(watcher, hub.clock.instant() + MAX_STREAM_DURATION));
    }
    let wait = Duration::from_secs(query.wait.unwrap_or(DEFAULT_WAIT).into());
    let waited = watcher.next(hub.clock.instant() + wait).await;
    let consistency = if waited.immediate { query.consistency } else { Consistency::Stale };
    let mut response = Json(watcher.source.view(&waited.state)).into_response();
    set_revision_headers(hub, response.headers_mut(), waited.state.revision, consistency);
    Ok(response)
}

/// Whether this cluster has, or may have, reached the index. A recovered cluster counts from an earlier
/// index, and its clients must not wait for an index they already had. A node that may lag cannot tell.
fn is_plausible_index(since: u64, hub: &Hub, consistency: Consistency) -> bool {
    consistency == Consistency::Stale || since <= hub.view.current().revision
}

/// A waiting client. Its slot is freed when this is dropped, for example when the client disconnects.
struct Watcher<W> {
    hub: Arc<Hub>,
    changes: watch::Receiver<State>,
    shutdown: CancellationToken,
    half_close: HalfClose,
    caller: Caller,
    source: W,
    /// The index that the client has; `None` if it has nothing.
    since: Option<u64>,
    /// The index of the client's last list, as far as this node knows.
    last_sent: Option<u64>,
    _slot: WaitSlot,
}

/// How a wait ended.
struct WaitOutcome {
    state: State,
    /// Whether the content changed. If not, the time is over, the node stops, the token is revoked, or the
    /// client has stopped sending.
    changed: bool,
    /// Whether there was no need to wait.
    immediate: bool,
}

impl<W: WatchSource> Watcher<W> {
    async fn next(&mut self, until: Instant) -> WaitOutcome {
        let mut immediate = true;
        loop {
            self.changes.mark_unchanged();
            let (state, at) = self.hub.view.current_with_index(W::TOPIC);
            if !self.caller.is_still_valid(&self.hub) {
                return WaitOutcome { state, changed: false, immediate };
            }

            let is_newer = self.since.is_none_or(|since| at > since);
            // Until this node has caught up with its client, it would only show old content.
            let behind = self.since.is_some_and(|since| state.revision < since);
            if is_newer || (self.last_sent.is_none() && !behind) {
                let mark = self.source.fingerprint(&state);
                if is_newer && self.last_sent != Some(mark) {
                    self.last_sent = Some(mark);
                    self.since = Some(state.revision);
                    return WaitOutcome { state, changed: true, immediate };
                }
                self.last_sent = Some(mark);
                self.since = self.since.max(Some(at));
            }
            immediate = false;
            let over = tokio::time::sleep_until(until.into());
            let ended = tokio::select! {
                changed = self.changes.changed() => changed.is_err(),
                () = over => true,
                () = self.shutdown.cancelled() => true,
                () = self.caller.invalidated(&self.hub) => true,
                () = self.half_close.wait() => true,
            };
            if ended {
                return WaitOutcome { state: self.hub.view.current(), changed: false, immediate };
            }
        }
    }
}

fn stream<W: WatchSource>(watcher: Watcher<W>, until: Instant) -> Response {
    let events = futures::stream::unfold(watcher, move |mut watcher| async move {
        let waited = watcher.next(until).await;
        if !waited.changed {
            return None;
        }
        let id = waited.state.revision.to_string();
        // The layer that gives answers true dates ends before the first event is written.
        let event = with_dates(watcher.hub.clock.moment(), || watcher.source.event(&waited.state));
        let event = event.map_err(|error| tracing::error!(%error, "an event cannot be written")).ok()?;
        Some((Ok::<_, !>(event.id(id)), watcher))
    });
    let mut response =
        Sse::new(events).keep_alive(KeepAlive::new().interval(KEEP_ALIVE_INTERVAL)).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
