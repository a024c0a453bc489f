//! Operator actions on services: pause, retry and maintenance.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, ServiceChange};
use hub_core::id::ServiceName;
use hub_core::port::RetryScope;
use hub_types::service::{MaintenanceInput, ServiceView};

use super::command::{
    ServiceRequest, authorized_service, if_match_only, instance_id, service_change_response,
};
use super::view::service_view;
use crate::extract::{Params, if_match, read_body, service_name};
use crate::hub::Hub;
use crate::json;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::circuit_breaker::end_cooldowns;
use crate::v1::control::{ChangeRequest, ChangeResult};

/// Maximum size of the request bodies here, in bytes.
const MAX_BODY: usize = 16 << 10;

/// Pause deliveries
///
/// The hub still accepts messages for the service, and they wait. Attempts in progress are finished.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/pause",
    operation_id = "pauseService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The service as it is now.", body = ServiceView)),
)]
pub(super) async fn pause(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_paused(&hub, &change, &name, params, body, true).await
}

/// Resume deliveries
///
/// Instances that asked to be left alone get deliveries at once, too. Ending an operator's pause needs the
/// scope `cluster:admin`.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/resume",
    operation_id = "resumeService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
    ),
    responses((status = 200, description = "The service as it is now.", body = ServiceView)),
)]
pub(super) async fn resume(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_paused(&hub, &change, &name, params, body, false).await
}

fn own_or_managed_service(change: &ChangeRequest, name: &str) -> Result<ServiceName, Problem> {
    match authorized_service(change, name) {
        Err(_) if change.caller.is_manager() => {
            let service = service_name(name)?;
            change.caller.reach(&[Scope::ClusterAdmin])?.require(&service)?;
            Ok(service)
        }
        result => result,
    }
}

async fn set_paused(
    hub: &Hub,
    change: &ChangeRequest,
    name: &str,
    params: Params,
    body: Body,
    paused: bool,
) -> Result<Response, Problem> {
    let service = own_or_managed_service(change, name)?;
    let expected = if_match_only(hub, change, params, body).await?;
    let pause = if paused {
        ServiceChange::Pause { by: change.decided_by(Scope::ClusterAdmin), comment: change.comment() }
    } else {
        ServiceChange::SetPaused { paused }
    };
    let request = ServiceRequest { hub, change, service: &service, expected };
    let action = if paused { "service.pause" } else { "service.resume" };
    let changed = request.apply(action, pause).await?;
    if !paused {
        try_end_cooldowns(hub, change, &service).await;
    }
    service_response(hub, change, changed)
}

fn service_response(hub: &Hub, change: &ChangeRequest, changed: ChangeResult) -> Result<Response, Problem> {
    let index = changed.index;
    let (service, ..) = changed.service()?;
    let view = service_view(&service, &hub.view.current(), &change.caller.0);
    Ok(service_change_response(hub, index, service.revision, view))
}

/// Retry now
///
/// Makes all messages of the service due that wait for a retry, even if it has asked for the delay. The early
/// attempt uses up no retry. An open circuit breaker allows a probe soon. A pause, scheduled messages and
/// dead letters stay as they are.
#[utoipa::path(
    post,
    path = "/api/v1/services/{name}/retry",
    operation_id = "retryService",
    tag = "services",
    params(("name" = String, Path, description = "The service's name."), ReasonHeader),
    responses((status = 204, description = "The messages become due in a moment.")),
)]
pub(super) async fn retry(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<StatusCode, Problem> {
    let service = own_or_managed_service(&change, &name)?;
    change.require_path_only(&hub, params, body).await?;

    let command = Command::ExpediteRetries { service: service.clone(), retries: RetryScope::All };
    change.audited(&hub, "service.retry", &service, change.propose(&hub, command, hub.deadline())).await?;

    try_end_cooldowns(&hub, &change, &service).await;
    Ok(StatusCode::NO_CONTENT)
}

/// A failure does not fail the request: its change is made, and the cooldowns of single instances end by
/// themselves.
async fn try_end_cooldowns(hub: &Hub, change: &ChangeRequest, service: &ServiceName) {
    if let Err(problem) = end_cooldowns(hub, change, service).await {
        tracing::warn!(%service, reason = problem.reason(), "its paused instances get no deliveries yet");
    }
}

/// Put an instance into maintenance, or take it out
///
/// An instance under maintenance gets no deliveries, whatever the checks say. Ending a maintenance that an
/// operator began needs the scope `cluster:admin`.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/instances/{id}/maintenance",
    operation_id = "setInstanceMaintenance",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("id" = String, Path, description = "The instance's id."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
    ),
    request_body = MaintenanceInput,
    responses((status = 200, description = "The service as it is now.", body = ServiceView)),
)]
pub(super) async fn maintenance(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((name, id)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    params.finish()?;
    let expected = if_match(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;
    let MaintenanceInput { maintenance } = read_maintenance(&body.bytes)?;
    let instance = instance_id(&id)?;
    let wanted = ServiceChange::SetMaintenance { instance, maintenance };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let action = if maintenance { "service.maintenance" } else { "service.maintenance_end" };
    let changed = request.apply(action, wanted).await?;
    service_response(&hub, &change, changed)
}

fn read_maintenance(body: &[u8]) -> Result<MaintenanceInput, Problem> {
    json::read_valid(body, |reader| {
        let maintenance: Option<bool> = reader.typed("maintenance", "true or false");
        if maintenance.is_none() && reader.has_no_errors() {
            reader.invalid("maintenance", "is required");
        }
        MaintenanceInput { maintenance: maintenance.unwrap_or_default() }
    })
}
