//! Watching breakers.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use hub_core::breaker::Record;
use hub_core::control;
use hub_core::hash::StableHash;
use hub_core::id::ServiceName;
use hub_core::port::Clock;
use hub_core::time::Timestamp;
use hub_types::breaker::{BreakersWatch, StateView};

use super::read::{READERS, state_filter};
use super::view::{breaker_view, state_view};
use crate::extract::{Caller, HalfClose, Params};
use crate::hub::{Hub, WatchTopic};
use crate::problem::Problem;
use crate::v1::watch::{WatchQuery, WatchSource, watch as respond};

struct BreakerWatchSource {
    state_filter: Option<StateView>,
    clock: Arc<dyn Clock>,
}

impl BreakerWatchSource {
    fn matching<'a>(
        &self,
        state: &'a control::State,
    ) -> impl Iterator<Item = (&'a ServiceName, &'a Arc<Record>)> {
        let wanted_state = self.state_filter;
        let fits = move |record: &Record| {
            wanted_state.is_none_or(|wanted_state| state_view(record.state()) == wanted_state)
        };
        state.breakers.iter().filter(move |(_, record)| fits(record))
    }
}

impl WatchSource for BreakerWatchSource {
    const TOPIC: WatchTopic = WatchTopic::Breakers;
    const EVENT: &'static str = "breakers";
    type View = BreakersWatch;

    // A single node's vote changes neither epoch nor next probe, so it wakes no watcher.
    fn fingerprint(&self, state: &control::State) -> u64 {
        let hash = self.matching(state).fold(StableHash::default(), |hash, (service, record)| {
            let retry_at = record.retry_at().map_or(0, Timestamp::as_millis);
            hash.text(service.as_str()).number(record.epoch).number(retry_at.unsigned_abs())
        });
        hash.finish()
    }

    fn view(&self, state: &control::State) -> BreakersWatch {
        let now = self.clock.now();
        let view =
            |(service, record): (&ServiceName, &Arc<Record>)| breaker_view(service, record, state, now);
        BreakersWatch { index: state.revision, items: self.matching(state).map(view).collect() }
    }
}

/// Watch the circuit breakers
///
/// Lists the breakers that have ever changed; all others are closed. Answers at once without `index`, or if a
/// matching breaker has changed since. Otherwise it answers on the next change, or with the same list when
/// `wait` is over. Send the answer's `index` with the next call, to any node. With
/// `Accept: text/event-stream`, each change is an event `breakers` with the same content. Its `id` is the
/// index; to resume, send it as `Last-Event-ID`.
#[utoipa::path(
    get,
    path = "/api/v1/circuit-breakers/watch",
    operation_id = "watchBreakers",
    tag = "circuit breakers",
    params(
        ("index" = Option<u64>, Query, description = "The `index` of the previous answer."),
        ("wait" = Option<u32>, Query, description = "Longest wait in seconds, 0 to 60; default 30. Ignored for a stream.", minimum = 0, maximum = 60),
        ("state" = Option<StateView>, Query, description = "`closed`, `open` or `half_open`."),
        ("consistency" = Option<crate::enums::Consistency>, Query, description = "`stale`: this node's own state, which may lag; default `linearizable`. Only for an immediate answer."),
        ("Last-Event-ID" = Option<u64>, Header, description = "Instead of `index`, for a stream."),
    ),
    responses((status = 200, description = "All matching breakers.", content(
        (BreakersWatch = "application/json"),
        (String = "text/event-stream"),
    ))),
)]
pub(super) async fn watch(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    headers: HeaderMap,
    half_close: HalfClose,
    mut params: Params,
) -> Result<Response, Problem> {
    caller.require_any(&READERS)?;
    let query = WatchQuery::from_params(&mut params);
    let wanted_state = state_filter(&mut params);
    params.finish()?;
    respond(
        &hub,
        caller.clone(),
        &headers,
        half_close,
        query,
        BreakerWatchSource { state_filter: wanted_state, clock: Arc::clone(&hub.clock) },
    )
    .await
}
