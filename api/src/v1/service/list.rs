//! Reading the registry.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::port::Consistency;
use hub_core::registry::{CheckKind, Service};
use hub_types::enums::ServiceStatus;
use hub_types::service::{
    BacklogView, HealthSummaryPage, RoutesView, ServiceHealth, ServicePage, ServiceView,
};

use super::health_view::{health_summary, health_view, service_status};
use super::last_checks::LastChecks;
use super::view::{backlog_view, routes_view, service_view};
use crate::extract::{Caller, Params, service_name};
use crate::hub::Hub;
use crate::middleware::SkipNotModified;
use crate::parameters::ConsistencyParam;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::circuit_breaker::ejected_instances;
use crate::v1::control::{ControlRead, HUB_CONSISTENCY, consistency_name, read, set_etag};
use crate::v1::page::ServicePager;

/// Scopes that may read the whole registry.
pub(super) const READERS: [Scope; 2] = [Scope::ServicesRead, Scope::ClusterAdmin];

/// Fails unless the caller may read this service: its own, or all of them.
fn may_read(caller: &Caller, service: &ServiceName) -> Result<(), Problem> {
    if caller.0.has_scope(Scope::ServicesRegister) && caller.0.is_service(service) {
        Ok(())
    } else {
        caller.reach(&READERS)?.require(service)
    }
}

/// A filter for services.
pub(crate) struct Filter {
    tag: Option<String>,
    status: Option<ServiceStatus>,
}

impl Filter {
    /// Reads the `tag` and `status` parameters.
    pub(crate) fn from_params(params: &mut Params) -> Self {
        let word = params.text("status");
        let status = word.as_deref().and_then(|word| word.parse().ok());
        if word.is_some() && status.is_none() {
            params.invalid("`status` must be passing, warning, critical or maintenance");
        }
        Self { tag: params.text("tag"), status }
    }

    /// Whether this service matches.
    pub(crate) fn matches(&self, service: &Service, state: &control::State) -> bool {
        self.tag.as_deref().is_none_or(|tag| service.tags.iter().any(|own| &**own == tag))
            && self.status.is_none_or(|status| service_status(service, state) == status)
    }
}

/// List services
#[utoipa::path(
    get,
    path = "/api/v1/services",
    operation_id = "listServices",
    tag = "services",
    params(
        ("tag" = Option<String>, Query, description = "With this tag."),
        ("status" = Option<ServiceStatus>, Query, description = "`passing`, `warning`, `critical` or `maintenance`."),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page, sorted by name.", body = ServicePage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    params: Params,
) -> Result<Response, Problem> {
    let show = |service: &Service, state: &control::State| service_view(service, state, &caller.0);
    let (control_read, items, next_cursor) = page(&hub, &caller, params, show).await?;
    let page = ServicePage {
        items,
        default_max_concurrency: hub.default_max_concurrency(),
        records_owners: true,
        next_cursor,
    };
    Ok(control_read.respond(&hub, Json(page)))
}

/// One page of the registry, and where the next one starts.
async fn page<T>(
    hub: &Hub,
    caller: &Caller,
    mut params: Params,
    show: impl Fn(&Service, &control::State) -> T,
) -> Result<(ControlRead, Vec<T>, Option<String>), Problem> {
    let reach = caller.reach(&READERS)?;
    let consistency = params.consistency();
    let filter = Filter::from_params(&mut params);
    let page = ServicePager::from_params(&mut params);
    params.finish()?;
    let control_read = read(hub, consistency).await?;
    let state = &control_read.state;
    let (items, next) = page.page(state, |service| {
        (reach.includes(&service.name) && filter.matches(service, state)).then(|| show(service, state))
    });
    Ok((control_read, items, next))
}

/// Show a service
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}",
    operation_id = "getService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The service.", body = ServiceView, headers(
        ("ETag" = String, description = "Its revision."),
    ))),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, service) = find_service(&hub, &caller, &name, params).await?;
    let mut response =
        control_read.respond(&hub, Json(service_view(&service, &control_read.state, &caller.0)));
    set_etag(response.headers_mut(), service.revision);
    // The status of an unchecked service is that of its breaker, which has revisions of its own.
    if service.health_check.kind == CheckKind::None && control_read.state.breakers.contains_key(&service.name)
    {
        response.extensions_mut().insert(SkipNotModified);
    }
    Ok(response)
}

/// One service of the registry.
async fn find_service(
    hub: &Hub,
    caller: &Caller,
    name: &str,
    mut params: Params,
) -> Result<(ControlRead, Arc<Service>), Problem> {
    let name = service_name(name)?;
    may_read(caller, &name)?;
    let consistency = params.consistency();
    params.finish()?;
    let control_read = read(hub, consistency).await?;
    let service = control_read.service(&name)?;
    Ok((control_read, service))
}

/// List a service's available instances
///
/// The instances that may get deliveries, without those that are critical or under maintenance.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/routes",
    operation_id = "getServiceRoutes",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The instances.", body = RoutesView)),
)]
pub(super) async fn routes(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, service) = find_service(&hub, &caller, &name, params).await?;
    Ok(control_read.respond(&hub, Json(routes_view(&service))))
}

/// Show a service's health
///
/// Each instance is checked by one node, which `checked_by` names. It is asked for the last result.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/health",
    operation_id = "getServiceHealth",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "The service and each of its instances.", body = ServiceHealth)),
)]
pub(super) async fn health(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, service) = find_service(&hub, &caller, &name, params).await?;
    let (resting, checks, stats) = tokio::join!(
        ejected_instances(&hub, &service.name),
        LastChecks::fetch(&hub, &service.name),
        hub.cached_stats()
    );
    let view =
        health_view(&service, &control_read.state, &checks, &resting.instances, &stats, hub.clock.now());
    Ok(control_read.respond(&hub, Json(view)))
}

/// List the health of all services
#[utoipa::path(
    get,
    path = "/api/v1/services/health",
    operation_id = "listServiceHealth",
    tag = "services",
    params(
        ("tag" = Option<String>, Query, description = "With this tag."),
        ("status" = Option<ServiceStatus>, Query, description = "`passing`, `warning`, `critical` or `maintenance`."),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page, sorted by name.", body = HealthSummaryPage)),
)]
pub(super) async fn health_of_all(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    params: Params,
) -> Result<Response, Problem> {
    let (control_read, items, next_cursor) = page(&hub, &caller, params, health_summary).await?;
    Ok(control_read.respond(&hub, Json(HealthSummaryPage { items, next_cursor })))
}

/// Show a service's backlog
///
/// The numbers may lag slightly behind writes. An unregistered service can have a backlog, too.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/backlog",
    operation_id = "getServiceBacklog",
    tag = "services",
    params(("name" = String, Path, description = "The service's name.")),
    responses((status = 200, description = "The backlog.", body = BacklogView)),
)]
pub(super) async fn backlog(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    let name = service_name(&name)?;
    if !(caller.0.has_scope(Scope::MessagesRead) && caller.0.is_target(&name, hub.clock.now())) {
        caller.reach(&[Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin])?.require(&name)?;
    }
    params.finish()?;
    let deadline = hub.deadline();
    let counts = async {
        Ok((
            hub.store.backlog(&name).await?,
            hub.store.count_due(&name).await?,
            hub.store.scheduled(&name).await?,
        ))
    };
    let (backlog, due, scheduled) = hub.store_call(deadline, counts).await.map_err(read_problem)?;
    let state = hub.view.current();
    let view = backlog_view(&name, &backlog, due, scheduled, &state, hub.clock.now());

    let has_work = view.depth > 0 || view.open_sagas > 0 || !view.schedules.is_empty();
    let is_known = has_work || view.accepted_total > 0 || state.services.contains_key(&name);
    if !is_known && !hub.read_control(true, deadline).await?.services.contains_key(&name) {
        return Err(Problem::new(
            code::NO_SERVICE,
            format!("no service {name} is registered, and nothing waits for it"),
        ));
    }
    let mut response = Json(view).into_response();
    response
        .headers_mut()
        .insert(HUB_CONSISTENCY, HeaderValue::from_static(consistency_name(Consistency::Stale)));
    Ok(response)
}
