//! Watching the registry.

use std::sync::Arc;

use axum::extract::State;
use axum::http::HeaderMap;
use axum::response::Response;
use axum::response::sse::Event;
use hub_core::control;
use hub_core::hash::StableHash;
use hub_core::registry::Service;
use hub_types::enums::ServiceStatus;
use hub_types::service::{ServiceChanges, ServicesWatch};

use super::health_view::service_status;
use super::list::{Filter, READERS};
use super::view::service_view;
use crate::extract::{Caller, HalfClose, Params};
use crate::hub::{Hub, WatchTopic};
use crate::problem::Problem;
use crate::sse::accepts_event_stream;
use crate::v1::watch::{WatchQuery, WatchSource, watch as respond};

struct ServiceWatchSource {
    filter: Filter,
    caller: Caller,
    /// Whether a stream gets only changes after the first list.
    changes: bool,
    /// The state at the stream's last event.
    last_sent: Option<control::State>,
}

impl ServiceWatchSource {
    fn matching<'a>(&'a self, state: &'a control::State) -> impl Iterator<Item = &'a Arc<Service>> {
        state.services.values().filter(move |service| self.filter.matches(service, state))
    }

    fn changes_since(&self, old: &control::State, state: &control::State) -> ServiceChanges {
        let mut changed = Vec::new();
        let mut removed = Vec::new();
        // A service's status also depends on its breaker.
        let tripped = state.tripped_since(old).filter_map(|name| {
            let before = old.services.get(name)?;
            let after = state.services.get(name)?;
            (before == after).then_some((Some(before), Some(after)))
        });
        for (before, after) in state.changed_services(old).chain(tripped) {
            let after = after.filter(|service| self.filter.matches(service, state));
            let before = before.filter(|service| self.filter.matches(service, old));
            match (before, after) {
                (_, Some(service)) => changed.push(service_view(service, state, &self.caller.0)),
                (Some(service), None) => removed.push(service.name.clone()),
                (None, None) => {}
            }
        }
        changed.sort_by(|one, other| one.name.cmp(&other.name));
        removed.sort();
        ServiceChanges { index: state.revision, changed, removed }
    }
}

impl WatchSource for ServiceWatchSource {
    const TOPIC: WatchTopic = WatchTopic::Services;
    const EVENT: &'static str = "services";
    type View = ServicesWatch;

    fn fingerprint(&self, state: &control::State) -> u64 {
        let hash = self.matching(state).fold(StableHash::default(), |hash, service| {
            let status = service_status(service, state);
            hash.text(service.name.as_str()).number(service.revision).number(status as u64)
        });
        hash.finish()
    }

    fn view(&self, state: &control::State) -> ServicesWatch {
        let show = |service: &Arc<Service>| service_view(service, state, &self.caller.0);
        ServicesWatch { index: state.revision, items: self.matching(state).map(show).collect() }
    }

    fn event(&mut self, state: &control::State) -> Result<Event, axum::Error> {
        let old = if self.changes { self.last_sent.replace(state.clone()) } else { None };
        match old {
            Some(old) => Event::default().event("changes").json_data(self.changes_since(&old, state)),
            None => Event::default().event(Self::EVENT).json_data(self.view(state)),
        }
    }
}

/// Watch the services
///
/// Answers at once without `index`, or if a matching service has changed since. Otherwise it answers on the
/// next change, or with the same list when `wait` is over. Send the answer's `index` with the next call, to
/// any node. With `Accept: text/event-stream`, each change is an event `services` with the same content. Its
/// `id` is the index; to resume, send it as `Last-Event-ID`. With `changes=true`, later events are called
/// `changes` and have only what has changed. When a stream resumes and something has changed, it begins with
/// the whole list again.
#[utoipa::path(
    get,
    path = "/api/v1/services/watch",
    operation_id = "watchServices",
    tag = "services",
    params(
        ("index" = Option<u64>, Query, description = "The `index` of the previous answer."),
        ("wait" = Option<u32>, Query, description = "Longest wait in seconds, 0 to 60; default 30. Ignored for a stream.", minimum = 0, maximum = 60),
        ("tag" = Option<String>, Query, description = "With this tag."),
        ("status" = Option<ServiceStatus>, Query, description = "`passing`, `warning`, `critical` or `maintenance`."),
        ("changes" = Option<bool>, Query, description = "For a stream: send only what has changed after the first list."),
        ("consistency" = Option<crate::enums::Consistency>, Query, description = "`stale`: this node's own state, which may lag; default `linearizable`. Only for an immediate answer."),
        ("Last-Event-ID" = Option<u64>, Header, description = "Instead of `index`, for a stream."),
    ),
    responses((status = 200, description = "All matching services.", content(
        (ServicesWatch = "application/json"),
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
    let filter = Filter::from_params(&mut params);
    let changes = params.flag("changes");
    if changes && !accepts_event_stream(&headers) {
        params.invalid("`changes` needs the header `Accept: text/event-stream`");
    }
    params.finish()?;
    respond(
        &hub,
        caller.clone(),
        &headers,
        half_close,
        query,
        ServiceWatchSource { filter, caller, changes, last_sent: None },
    )
    .await
}
