//! Rotates the signing secret of a service.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::control::{Refusal, ServiceChange};
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_types::service::{SecretInput, SecretView};

use super::command::{ServiceRequest, authorized_service, service_change_response};
use crate::extract::{Params, if_match, is_json, read_optional_body, reject_untyped_body};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::signing_secret::{generate_secret, read_signing_secret};

const MAX_BODY_BYTES: usize = 1 << 10;

/// Change the signing secret
///
/// Deliveries are signed with the new secret at once. For another 24 hours, they are also signed with the
/// previous ones.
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
    request_body = Option<SecretInput>,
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
    params.finish()?;
    let expected = if_match(&change.headers)?;
    let own_secret = if is_json(&change.headers) {
        let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
        let input = json::read_valid(&body.bytes, |reader| SecretInput {
            signing_secret: read_signing_secret(reader),
        })?;
        input.signing_secret.map(Arc::<str>::from)
    } else {
        // Clients of version 0.2 may send `{}` with any type.
        reject_untyped_body(&hub, &change.headers, body).await?;
        None
    };
    let rotation =
        ServiceChange::RotateSecret { secret: own_secret.clone().unwrap_or_else(|| generate_secret(&hub)) };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.apply("service.rotate_secret", rotation).await;
    let changed = changed.map_err(|problem| too_many_secrets(&hub, &service, problem))?;
    let index = changed.index;
    let (service, _, secret) = changed.service()?;
    let Some(secret) = secret else {
        tracing::error!("the reply to a secret rotation has no secret");
        return Err(Problem::internal());
    };
    // The state machine takes any rotation with the same key for a repeat, because each node makes another
    // secret.
    if own_secret.is_some_and(|own| own != secret) {
        return Err(Refusal::RequestReused.into());
    }
    let previous_valid_until = service.secrets.iter().filter_map(|held| held.valid_until).max();
    let view = SecretView { secret: secret.to_string(), previous_valid_until, revision: service.revision };
    let mut response = service_change_response(&hub, index, service.revision, view);
    let no_store = axum::http::HeaderValue::from_static("no-store");
    response.headers_mut().insert(axum::http::header::CACHE_CONTROL, no_store);
    Ok(response)
}

/// The secret was checked, so this refusal means that too many secrets are valid.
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
