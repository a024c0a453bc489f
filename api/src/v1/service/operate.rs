//! Operator actions on services: pause, maintenance, secrets.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use hub_core::control::{Formats, ServiceChange};
use hub_core::error::code;
use hub_core::id::ServiceName;

use super::change::{authorized_service, generate_secret, if_match_only, instance_id, set_change_headers};
use super::command::ServiceRequest;
use super::input::MaintenanceInput;
use super::view::{SecretView, ServiceView};
use crate::extract::{Params, if_match, read_body};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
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
/// Instances that asked to be left alone get deliveries at once, too. Ending an operator's pause needs the scope
/// `cluster:admin`.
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

async fn set_paused(
    hub: &Hub,
    change: &ChangeRequest,
    name: &str,
    params: Params,
    body: Body,
    paused: bool,
) -> Result<Response, Problem> {
    let service = authorized_service(change, name)?;
    let expected = if_match_only(hub, change, params, body).await?;
    let pause = if paused && hub.writes_formats(Formats::V0_2, hub.deadline()).await? {
        ServiceChange::Pause { by: change.actor(), comment: change.comment() }
    } else {
        ServiceChange::SetPaused { paused }
    };
    let request = ServiceRequest { hub, change, service: &service, expected };
    let action = if paused { "service.pause" } else { "service.resume" };
    let changed = request.apply(action, pause).await?;
    if !paused && let Err(problem) = end_cooldowns(hub, change, &service).await {
        // The service is resumed, and the pauses of single instances end by themselves.
        tracing::warn!(%service, reason = problem.reason(), "its paused instances get no deliveries yet");
    }
    service_response(hub, change, changed)
}

fn service_response(hub: &Hub, change: &ChangeRequest, changed: ChangeResult) -> Result<Response, Problem> {
    let index = changed.index;
    let (service, ..) = changed.service()?;
    let mut response =
        Json(ServiceView::new(&service, &hub.view.current(), &change.caller.0)).into_response();
    set_change_headers(hub, &mut response, &service, index);
    Ok(response)
}

/// Put an instance into maintenance, or take it out
///
/// An instance under maintenance gets no deliveries, whatever the checks say. Ending a maintenance that an operator began needs
/// the scope `cluster:admin`.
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
    let maintenance = read_maintenance(&body.bytes)?;
    let instance = instance_id(&id)?;
    let wanted = ServiceChange::SetMaintenance { instance, maintenance };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let action = if maintenance { "service.maintenance" } else { "service.maintenance_end" };
    let changed = request.apply(action, wanted).await?;
    service_response(&hub, &change, changed)
}

fn read_maintenance(body: &[u8]) -> Result<bool, Problem> {
    json::read_valid(body, |reader| {
        let maintenance: Option<bool> = reader.typed("maintenance", "true or false");
        if maintenance.is_none() && reader.has_no_errors() {
            reader.invalid("maintenance", "is required");
        }
        maintenance.unwrap_or_default()
    })
}

/// Change the signing secret
///
/// Deliveries are signed with the new secret at once. For another 24 hours, they are also signed with the previous ones.
#[utoipa::path(
    post,
    path = "/api/v1/services/{name}/secret/rotate",
    operation_id = "rotateServiceSecret",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        IdempotencyKeyHeader,
        ReasonHeader,
    ),
    responses((status = 200, description = "The new secret.", body = SecretView)),
)]
pub(super) async fn rotate_secret(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    let expected = if_match_only(&hub, &change, params, body).await?;
    let rotation = ServiceChange::RotateSecret { secret: generate_secret(&hub) };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.apply("service.rotate_secret", rotation).await;
    let changed = changed.map_err(|problem| too_many_secrets(&hub, &service, problem))?;
    let index = changed.index;
    let (service, _, secret) = changed.service()?;
    let Some(secret) = secret else {
        tracing::error!("the reply to a secret rotation has no secret");
        return Err(Problem::internal());
    };
    let previous_valid_until = service.secrets.iter().filter_map(|held| held.valid_until).max();
    let view = SecretView { secret, previous_valid_until, revision: service.revision };
    let mut response = Json(view).into_response();
    set_change_headers(&hub, &mut response, &service, index);
    let no_store = axum::http::HeaderValue::from_static("no-store");
    response.headers_mut().insert(axum::http::header::CACHE_CONTROL, no_store);
    Ok(response)
}

/// The call has no fields that could be invalid, so this refusal means that too many secrets are valid.
fn too_many_secrets(hub: &Hub, service: &ServiceName, problem: Problem) -> Problem {
    if problem.code() != code::INVALID_FIELDS {
        return problem;
    }
    let state = hub.view.current();
    let secrets = state.services.get(service).map(|service| &*service.secrets).unwrap_or_default();
    let end = secrets.iter().filter_map(|secret| secret.valid_until).min();
    let wait = end.map(|end| end.since(hub.clock.now())).unwrap_or_default();
    Problem::new(code::TOO_MANY_SECRETS, format!("{} secrets of {service} are valid", secrets.len()))
        .retry_after(wait)
}
