//! Reading breakers.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::breaker::Record;
use hub_core::control;
use hub_core::id::ServiceName;
use hub_types::breaker::{BreakerDetail, BreakerEvents, BreakerPage, StateView};

use super::event::events_view;
use super::live::windows;
use super::view::{breaker_view, detail_view, state_view};
use crate::extract::{Caller, Params, service_name};
use crate::hub::Hub;
use crate::middleware::SkipNotModified;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::{ControlRead, read, set_etag};
use crate::v1::page::ServicePager;

/// Scopes that may read all breakers.
pub(super) const READERS: [Scope; 3] = [Scope::ServicesRead, Scope::BreakersAdmin, Scope::ClusterAdmin];

/// Reads the `state` parameter.
pub(super) fn state_filter(params: &mut Params) -> Option<StateView> {
    let word = params.text("state")?;
    let state = word.parse().ok();
    if state.is_none() {
        params.invalid("`state` must be closed, open or half_open");
    }
    state
}

/// The service's breaker; a closed one if it has never changed.
pub(super) fn record(state: &control::State, name: &ServiceName) -> Arc<Record> {
    state.breakers.get(name).cloned().unwrap_or_default()
}

/// List circuit breakers
///
/// One for each registered service, by name.
#[utoipa::path(
    get,
    path = "/api/v1/circuit-breakers",
    operation_id = "listBreakers",
    tag = "circuit breakers",
    params(
        ("state" = Option<StateView>, Query, description = "`closed`, `open` or `half_open`."),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page, sorted by service.", body = BreakerPage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    let reach = caller.reach(&READERS)?;
    let consistency = params.consistency();
    let wanted_state = state_filter(&mut params);
    let page = ServicePager::from_params(&mut params);
    params.finish()?;
    let control_read = read(&hub, consistency).await?;
    let state = &control_read.state;
    let now = hub.clock.now();
    // Every service that is pushed to has a breaker, even if it has never changed.
    let (items, next_cursor) = page.page(state, |service| {
        let record = record(state, &service.name);
        let fits = wanted_state.is_none_or(|wanted_state| state_view(record.state()) == wanted_state);
        (fits && reach.includes(&service.name) && service.is_pushed())
            .then(|| breaker_view(&service.name, &record, state, now))
    });
    Ok(control_read.respond(&hub, Json(BreakerPage { items, next_cursor })))
}

/// One breaker, if the caller may see it: a service may see its own.
async fn find_breaker(
    hub: &Hub,
    caller: &Caller,
    name: &str,
    mut params: Params,
) -> Result<(ControlRead, ServiceName, Arc<Record>), Problem> {
    let name = service_name(name)?;
    if !(caller.0.has_scope(Scope::ServicesRegister) && caller.0.is_service(&name)) {
        caller.reach(&READERS)?.require(&name)?;
    }
    let consistency = params.consistency();
    params.finish()?;
    let control_read = read(hub, consistency).await?;
    control_read.service(&name)?;
    let record = record(&control_read.state, &name);
    Ok((control_read, name, record))
}

/// The breaker with each node's view and its backlog. It is shown even if the message store does not answer.
pub(super) async fn detail(
    hub: &Hub,
    state: &control::State,
    name: &ServiceName,
    record: &Record,
) -> BreakerDetail {
    let backlog = hub.store_call(hub.deadline(), hub.store.backlog(name));
    let (backlog, windows) = futures::join!(backlog, windows(hub, state, name));
    let backlog = backlog.inspect_err(|error| tracing::debug!(%error, service = %name, "no backlog")).ok();
    detail_view(name, record, state, windows, backlog.as_ref(), hub.clock.now())
}

/// Show a circuit breaker
///
/// The state agreed by the cluster, its reason, each node's view, and the backlog.
#[utoipa::path(
    get,
    path = "/api/v1/circuit-breakers/{service}",
    operation_id = "getBreaker",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The breaker.", body = BreakerDetail, headers(
        ("ETag" = String, description = "Its epoch."),
    ))),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(service): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, name, record) = find_breaker(&hub, &caller, &service, params).await?;
    let view = detail(&hub, &control_read.state, &name, &record).await;
    let mut response = control_read.respond(&hub, Json(view));
    set_etag(response.headers_mut(), record.epoch);
    // The views of the nodes and the backlog change within an epoch.
    response.extensions_mut().insert(SkipNotModified);
    Ok(response)
}

/// Show a circuit breaker's history
///
/// Its last 100 changes, newest first: when, why, and by whom.
#[utoipa::path(
    get,
    path = "/api/v1/circuit-breakers/{service}/events",
    operation_id = "listBreakerEvents",
    tag = "circuit breakers",
    params(
        ("service" = String, Path, description = "The service's name."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The changes.", body = BreakerEvents, headers(
        ("ETag" = String, description = "The breaker's epoch."),
    ))),
)]
pub(super) async fn events(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(service): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, _, record) = find_breaker(&hub, &caller, &service, params).await?;
    let mut response = control_read.respond(&hub, Json(events_view(&record)));
    set_etag(response.headers_mut(), record.epoch);
    Ok(response)
}
