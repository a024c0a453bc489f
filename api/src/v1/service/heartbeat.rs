//! Heartbeats: an instance reports that it is healthy by `PUT /services/{name}/instances/{id}/heartbeat`, or
//! by registering again.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use futures::future::join_all;
use hub_core::error::code;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::port::HeartbeatError;

use super::command::authorized_service;
use crate::extract::Params;
use crate::hub::Hub;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// How long the response to a registration waits for the leader, which remembers heartbeats. A new leader
/// takes every instance as just heard from.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);

/// Send a heartbeat
///
/// Send one every `interval_s`, to any node, if the service's health check is of kind `ttl`. After
/// `unhealthy` intervals without a heartbeat, the instance becomes critical. One heartbeat makes it healthy
/// again. On HUB-1307, register the instance again.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/instances/{id}/heartbeat",
    operation_id = "heartbeatInstance",
    tag = "services",
    params(
        ("name" = String, Path, description = "The service's name."),
        ("id" = String, Path, description = "The instance's id."),
    ),
    responses((status = 204, description = "Received.")),
)]
pub(super) async fn heartbeat(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path((name, id)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<StatusCode, Problem> {
    let service = authorized_service(&change, &name)?;
    change.require_path_only(&hub, params, body).await?;
    let instance: InstanceId = id.parse().map_err(|_| no_instance(&service, &id))?;
    let deadline = hub.deadline();
    let recorded = hub.with_deadline(deadline, hub.heartbeats.record(&service, &instance, deadline)).await;
    match recorded.unwrap_or(Err(HeartbeatError::NoLeader)) {
        Ok(()) => Ok(StatusCode::NO_CONTENT),
        Err(HeartbeatError::Unknown) => Err(no_instance(&service, &id)),
        Err(HeartbeatError::NotExpected) => Err(Problem::new(
            code::HEARTBEAT_NOT_EXPECTED,
            format!("{service} is not checked by heartbeats: its health check is not of kind `ttl`"),
        )),
        Err(HeartbeatError::NoLeader) => Err(crate::port_errors::no_leader()),
    }
}

/// Counts a registration as a heartbeat of these instances. An instance that has restarted was silent for a
/// while, and could otherwise be taken for dead before it sends its first heartbeat.
pub(super) async fn count_as_heartbeat(hub: &Hub, service: &ServiceName, instances: Vec<InstanceId>) {
    let deadline = hub.clock.instant() + HEARTBEAT_TIMEOUT;
    let beats = instances
        .into_iter()
        .map(|instance| async move { hub.heartbeats.record(service, &instance, deadline).await });
    let recorded = hub.with_deadline(deadline, join_all(beats)).await;
    if let Some(error) = recorded.into_iter().flatten().find_map(Result::err) {
        tracing::debug!(%service, %error, "a registration did not count as a heartbeat");
    }
}

fn no_instance(service: &ServiceName, instance: &str) -> Problem {
    Problem::new(code::HEARTBEAT_UNKNOWN, format!("no instance {instance:?} of {service} is registered"))
}
