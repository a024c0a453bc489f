//! Setting and deleting access rules. Topics and services share one set of names, and so one set of rules.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::{AccessRule, Scope, check_rule};
use hub_core::control::{AccessCommand, Command, Reply};

use super::no_rule;
use crate::extract::{Params, read_body, reject_preconditions, service_name};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, change_response};
use crate::v1::label;

const MAX_BODY_BYTES: usize = 256 << 10;

/// Set the access rule of a service
///
/// It applies to new messages, and stays when the service registers again or is removed. You can set it
/// before the service registers.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/access",
    operation_id = "putServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), ReasonHeader, IdempotencyKeyHeader),
    request_body = AccessRule,
    responses(
        (status = 201, description = "Created.", body = AccessRule),
        (status = 200, description = "Replaced.", body = AccessRule),
    ),
)]
pub(super) async fn put(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let reach = change.caller.reach(&[Scope::ClusterAdmin])?;
    let name = service_name(&name)?;
    reach.require(&name)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;

    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let rule: AccessRule = json::deserialize(&body.bytes)?;

    let state = hub.read_control(true, hub.deadline()).await?;
    let errors = check_rule(&rule, state.services.get(&name).is_some_and(|service| !service.is_topic()));
    if !errors.is_empty() {
        return Err(Problem::fields(errors));
    }
    let old_label = state.access.0.get(&name).and_then(|old| old.label.as_deref());
    let new_label = rule.label.as_deref().filter(|label| old_label != Some(label));
    label::authorize(&hub, &change.caller, new_label, Scope::ClusterAdmin).await?;

    let command =
        Command::Access(AccessCommand::PutRule { name: name.clone(), rule: Arc::new(rule.clone()) });
    let work = async {
        // First, so that the log has the rule even if the outcome stays unknown.
        change.audit_details(&hub, "access.rule", &name, serde_json::json!(rule).to_string()).await;
        change.propose(&hub, command, hub.deadline()).await
    };
    let changed = change.audited(&hub, "access.set", &name, work).await?;

    let label = rule.label.or_else(|| state.access.0.get(&name)?.label.clone());
    let status = if changed.reply == Reply::Changed(1) { StatusCode::CREATED } else { StatusCode::OK };
    Ok(change_response(&hub, changed.index, (status, Json(AccessRule { label, ..rule }))))
}

/// Set the access rule of a topic
///
/// As for a service. A subscriber that it does not allow keeps its subscription, but gets no more copies.
#[utoipa::path(
    put,
    path = "/api/v1/topics/{name}/access",
    operation_id = "putTopicAccess",
    tag = "access",
    params(("name" = String, Path, description = "The topic's name."), ReasonHeader, IdempotencyKeyHeader),
    request_body = AccessRule,
    responses(
        (status = 201, description = "Created.", body = AccessRule),
        (status = 200, description = "Replaced.", body = AccessRule),
    ),
)]
pub(super) async fn put_for_topic(
    hub: State<Arc<Hub>>,
    change: ChangeRequest,
    name: Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    put(hub, change, name, params, body).await
}

/// Delete the access rule of a service
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}/access",
    operation_id = "deleteServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let reach = change.caller.reach(&[Scope::ClusterAdmin])?;
    let name = service_name(&name)?;
    reach.require(&name)?;
    change.require_path_only(&hub, params, body).await?;

    let work = async {
        let command = Command::Access(AccessCommand::DeleteRule { name: name.clone() });
        let changed = change.propose(&hub, command, hub.deadline()).await?;
        if changed.reply == Reply::Changed(1) { Ok(changed.index) } else { Err(no_rule(&name)) }
    };

    let index = change.audited(&hub, "access.delete", &name, work).await?;
    Ok(change_response(&hub, index, StatusCode::NO_CONTENT))
}

/// Delete the access rule of a topic
#[utoipa::path(
    delete,
    path = "/api/v1/topics/{name}/access",
    operation_id = "deleteTopicAccess",
    tag = "access",
    params(("name" = String, Path, description = "The topic's name."), ReasonHeader, IdempotencyKeyHeader),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete_for_topic(
    hub: State<Arc<Hub>>,
    change: ChangeRequest,
    name: Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    delete(hub, change, name, params, body).await
}
