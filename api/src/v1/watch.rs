//! Waiting for a part of the control state to change: by long poll, or as a stream of events. Nothing here polls.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::http::header::CACHE_CONTROL;
use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::sse::{Event, KeepAlive, Sse};
use axum::response::{IntoResponse, Response};
use hub_core::control::State;
use hub_core::port::{Clock, Consistency};
use hub_core::time::with_dates;
use serde::Serialize;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::control::{mark, read};
use crate::events::wants_stream;
use crate::extract::{HalfClose, Params};
use crate::hub::{Hub, Part, View, WatchPlace};
use crate::problem::Problem;

/// Default wait of a long poll.
const DEFAULT_WAIT: u32 = 30;
/// Longest wait of a long poll, in seconds.
const MAX_WAIT: u32 = 60;
/// How often a stream sends a sign of life.
const ALIVE: Duration = Duration::from_secs(15);
/// Longest duration of a stream, so that no client listens forever with an expired token; the client resumes.
const STREAM: Duration = Duration::from_secs(3_600);
/// The header with which a browser says where its stream broke off.
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// A watched part of the state, and how it is shown.
pub(crate) trait Watched: Send + Sync + 'static {
    /// The part of the state that is watched.
    const PART: Part;
    /// The name of its events.
    const EVENT: &'static str;
    /// The type that is shown.
    type View: Serialize + Send;

    /// A mark that changes only when the shown content changes.
    fn mark(&self, state: &State) -> u64;

    /// The content shown for this state.
    fn view(&self, state: &State) -> Self::View;

    /// The event that tells a stream of this state.
    fn event(&mut self, state: &State) -> Result<Event, axum::Error> {
        Event::default().event(Self::EVENT).json_data(self.view(state))
    }
}

/// The parameters of a watch.
pub(crate) struct Query {
    index: Option<u64>,
    wait: Option<u32>,
    consistency: Consistency,
}

impl Query {
    /// Reads the `index`, `wait` and `consistency` parameters.
    pub(crate) fn take(params: &mut Params) -> Self {
        Self {
            index: params.parsed("index", "the `index` of an earlier answer"),
            wait: params.number("wait", 0, MAX_WAIT),
            consistency: params.consistency(),
        }
    }
}

/// Answers a watch: at once without `index`, or if the content has changed since; otherwise on the next change, or when the
/// wait is over. With `Accept: text/event-stream`, the client gets every change from then on.
pub(crate) async fn watch<W: Watched>(
    hub: &Arc<Hub>,
    headers: &HeaderMap,
    half_close: HalfClose,
    query: Query,
    watched: W,
) -> Result<Response, Problem> {
    let streams = wants_stream(headers);
    let place = hub.watch_place()?;
    read(hub, query.consistency).await?;
    let last = headers.get(LAST_EVENT_ID).filter(|_| streams).and_then(|value| value.to_str().ok());
    let since = last.and_then(|text| text.parse().ok()).or(query.index);
    let mut watcher = Watcher {
        view: hub.view.clone(),
        news: hub.view.follow(),
        leaving: hub.leaving().announced(),
        half_close,
        watched,
        since: since.filter(|since| is_possible(*since, hub, query.consistency)),
        shown: None,
        _place: place,
    };
    if streams {
        return Ok(stream(watcher, Arc::clone(&hub.clock), hub.clock.instant() + STREAM));
    }
    let wait = Duration::from_secs(query.wait.unwrap_or(DEFAULT_WAIT).into());
    let waited = watcher.next(hub.clock.instant() + wait).await;
    let consistency = if waited.at_once { query.consistency } else { Consistency::Stale };
    let mut response = Json(watcher.watched.view(&waited.state)).into_response();
    mark(hub, response.headers_mut(), waited.state.revision, consistency);
    Ok(response)
}

/// Whether this cluster has, or may have, reached the index. A recovered cluster counts from an earlier index, and its
/// clients must not wait for an index they already had. A node that may lag cannot tell.
fn is_possible(since: u64, hub: &Hub, consistency: Consistency) -> bool {
    consistency == Consistency::Stale || since <= hub.view.now().revision
}

/// A waiting client. Its slot is freed when this is dropped, for example when the client disconnects.
struct Watcher<W> {
    view: View,
    news: watch::Receiver<State>,
    leaving: CancellationToken,
    half_close: HalfClose,
    watched: W,
    /// The index that the client has; `None` if it has nothing.
    since: Option<u64>,
    /// The index of the client's last list, as far as this node knows.
    shown: Option<u64>,
    _place: WatchPlace,
}

/// How a wait ended.
struct Waited {
    state: State,
    /// Whether the content changed. If not, the time is over, the node stops, or the client has stopped sending.
    changed: bool,
    /// Whether there was no need to wait.
    at_once: bool,
}

impl<W: Watched> Watcher<W> {
    async fn next(&mut self, until: Instant) -> Waited {
        let mut at_once = true;
        loop {
            self.news.mark_unchanged();
            let (state, at) = self.view.look(W::PART);
            let news = self.since.is_none_or(|since| at > since);
            // Until this node has caught up with its client, it would only show old content.
            let behind = self.since.is_some_and(|since| state.revision < since);
            if news || (self.shown.is_none() && !behind) {
                let mark = self.watched.mark(&state);
                if news && self.shown != Some(mark) {
                    self.shown = Some(mark);
                    self.since = Some(state.revision);
                    return Waited { state, changed: true, at_once };
                }
                self.shown = Some(mark);
                self.since = self.since.max(Some(at));
            }
            at_once = false;
            let over = tokio::time::sleep_until(until.into());
            let ended = tokio::select! {
                changed = self.news.changed() => changed.is_err(),
                () = over => true,
                () = self.leaving.cancelled() => true,
                () = self.half_close.wait() => true,
            };
            if ended {
                return Waited { state: self.view.now(), changed: false, at_once };
            }
        }
    }
}

fn stream<W: Watched>(watcher: Watcher<W>, clock: Arc<dyn Clock>, until: Instant) -> Response {
    let events = futures::stream::unfold((watcher, clock), move |(mut watcher, clock)| async move {
        let waited = watcher.next(until).await;
        if !waited.changed {
            return None;
        }
        let id = waited.state.revision.to_string();
        // The layer that gives answers true dates ends before the first event is written.
        let event = with_dates(clock.moment(), || watcher.watched.event(&waited.state));
        let event = event.map_err(|error| tracing::error!(%error, "an event cannot be written")).ok()?;
        Some((Ok::<_, Infallible>(event.id(id)), (watcher, clock)))
    });
    let mut response = Sse::new(events).keep_alive(KeepAlive::new().interval(ALIVE)).into_response();
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}
