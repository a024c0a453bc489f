//! Removing services and their instances.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::ServiceChange;
use hub_core::error::code;
use hub_core::id::ServiceName;

use super::command::{ServiceRequest, authorized_service, if_match_only, instance_id};
use crate::extract::{Params, if_match, reject_body};
use crate::hub::Hub;
use crate::parameters::{IdempotencyKeyHeader, PruneParam, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, change_response};
use crate::v1::{name_use, owners};

/// Remove a service
///
/// Its messages wait until it registers again, or become dead letters. With `drain=true`, the hub first waits
/// for its backlog to empty, for at most a minute. A service that open transactions or sagas need is not
/// removed, unless `force=true`. They then wait until it registers again or they are resolved by hand.
///
/// If a service removes itself, an operator's pause and maintenance, and what an operator or a manifest has
/// set, apply again when it registers. A removal with the scope `cluster:admin` ends them.
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}",
    operation_id = "deregisterService",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("drain" = Option<bool>, Query, description = "Wait for the backlog first."),
        ("force" = Option<bool>, Query, description = "Remove it even if open transactions or sagas need it."),
        PruneParam,
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Removed.")),
)]
pub(super) async fn deregister(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    let drain = params.flag("drain");
    let force = params.flag("force");
    let (_, label) = owners::read_remover(&mut params, change.caller.0.has_scope(Scope::ClusterAdmin));
    params.finish()?;
    let expected = if_match(&change.headers)?;
    reject_body(&hub, body).await?;
    if drain {
        wait_until_drained(&hub, &service, hub.long_deadline()).await?;
    }
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.remove(force, label).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}

/// Waits until the service has no open messages. If the service does not exist, there is no wait: an earlier
/// attempt of the same request may have removed it.
async fn wait_until_drained(hub: &Hub, service: &ServiceName, deadline: Instant) -> Result<(), Problem> {
    if !hub.read_control(true, deadline).await?.services.contains_key(service) {
        return Ok(());
    }

    let depth = name_use::drain(hub, service, deadline).await?;
    if depth == 0 {
        return Ok(());
    }
    let detail = format!("{depth} messages are still open for {service}; it stays registered");
    Err(Problem::new(code::BACKLOG_LEFT, detail).retry_after(Duration::from_secs(5)))
}

/// Remove an instance
///
/// If a service removes an instance that an operator put into maintenance, the instance is under maintenance
/// again when it registers.
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}/instances/{id}",
    operation_id = "deregisterInstance",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("id" = String, Path, description = "The instance's id."),
        ("If-Match" = Option<String>, Header, description = "Only if the service is at this revision."),
        ReasonHeader,
        IdempotencyKeyHeader,
    ),
    responses((status = 204, description = "Removed.")),
)]
pub(super) async fn deregister_instance(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((name, id)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let service = authorized_service(&change, &name)?;
    let expected = if_match_only(&hub, &change, params, body).await?;
    let removal = ServiceChange::DeregisterInstance { instance: instance_id(&id)? };
    let request = ServiceRequest { hub: &hub, change: &change, service: &service, expected };
    let changed = request.apply("service.remove_instance", removal).await?;
    Ok(change_response(&hub, changed.index, StatusCode::NO_CONTENT))
}
