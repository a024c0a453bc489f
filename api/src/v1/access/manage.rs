//! Changing access rules. Topics and services share one set of names, and so one set of rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::{AccessRule, RuleField, RuleValues, Scope, check_rule};
use hub_core::control::{self, Reply, RuleUpdate};
use hub_core::id::ServiceName;
use hub_core::ownership::{Change, Owner, Update};
use hub_types::access::AccessRuleItem;
use serde::de::IgnoredAny;

use super::no_rule;
use super::read::rule_item;
use crate::extract::{Params, read_body, reject_preconditions, service_name};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ManifestParams, PruneParam, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, change_response};
use crate::v1::label;
use crate::v1::owners::{self, Author};

const MAX_BODY_BYTES: usize = 256 << 10;

/// Set the access rule of a service
///
/// It applies to new messages, and stays when the service registers again or is removed. You can set it
/// before the service registers. The body replaces all that operators have set of the rule. A field that it
/// leaves out stays as a manifest has set it.
#[utoipa::path(
    put,
    path = "/api/v1/services/{name}/access",
    operation_id = "putServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), ManifestParams, ReasonHeader, IdempotencyKeyHeader),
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
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = authorized_name(&change, &name)?;
    let mut author = Author::read(&mut params, true);
    // No service sets a rule for itself.
    if author.owner == Owner::Registration {
        author.owner = Owner::Operator;
    }
    params.finish()?;
    reject_preconditions(&change.headers)?;

    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let rule: AccessRule = json::deserialize(&body.bytes)?;

    let state = hub.read_control(true, hub.deadline()).await?;
    require_valid(&state, &name, &rule)?;
    let old_label = state.access.0.get(&name).and_then(|old| old.label.as_deref());
    let new_label = rule.label.as_deref().filter(|label| old_label != Some(label));
    label::authorize(&hub, &change.caller, new_label, Scope::ClusterAdmin).await?;

    let label = rule.label.as_deref().map(Arc::from);
    let update = RuleUpdate { name, update: author.replace(rule.into(), label) };
    let (index, status, item) = set(&hub, &change, &state, update).await?;
    Ok(change_response(&hub, index, (status, Json(item.rule))))
}

/// Change some fields of a service's access rule
///
/// The body is a merge patch (RFC 7396). The named fields become an operator's: they override those of a
/// manifest, and the others stay. `null` gives a field back.
#[utoipa::path(
    patch,
    path = "/api/v1/services/{name}/access",
    operation_id = "patchServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), ReasonHeader, IdempotencyKeyHeader),
    request_body = RuleValues,
    responses(
        (status = 201, description = "Created.", body = AccessRuleItem),
        (status = 200, description = "Changed, or unchanged.", body = AccessRuleItem),
    ),
)]
pub(super) async fn patch(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = authorized_name(&change, &name)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;

    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let values: RuleValues = json::deserialize(&body.bytes)?;
    let given: BTreeMap<String, Option<IgnoredAny>> = json::deserialize(&body.bytes)?;
    let is_null = |field: &RuleField| matches!(given.get(&field.to_string()), Some(None));
    let unset = RuleField::ALL.into_iter().filter(is_null).collect();

    let state = hub.read_control(true, hub.deadline()).await?;
    let update =
        RuleUpdate { name, update: Update::new(Owner::Operator, Change::Patch { set: values, unset }) };
    let (index, status, item) = set(&hub, &change, &state, update).await?;
    Ok(change_response(&hub, index, (status, Json(item))))
}

/// Makes an update. Returns its log index, the status of the response, and the rule as it applies.
async fn set(
    hub: &Hub,
    change: &ChangeRequest,
    state: &control::State,
    update: RuleUpdate,
) -> Result<(u64, StatusCode, AccessRuleItem), Problem> {
    let name = update.name.clone();
    let (rule, owned) = state.resolve_rule(&update)?;
    require_valid(state, &name, &rule)?;
    let warnings = owners::warnings(state, &update.update, &state.rule_values(&name).values, &owned.values);

    let command = update.into_command(state)?;
    let work = async {
        // First, so that the log has the rule even if the outcome stays unknown.
        change.audit_details(hub, "access.rule", &name, serde_json::json!(rule).to_string()).await;
        change.propose(hub, command, hub.deadline()).await
    };
    let changed = change.audited(hub, "access.set", &name, work).await?;

    let status = if changed.reply == Reply::Changed(1) { StatusCode::CREATED } else { StatusCode::OK };
    Ok((changed.index, status, AccessRuleItem { warnings, ..rule_item(state, name, rule, &owned.values) }))
}

fn authorized_name(change: &ChangeRequest, name: &str) -> Result<ServiceName, Problem> {
    let reach = change.caller.reach(&[Scope::ClusterAdmin])?;
    let name = service_name(name)?;
    reach.require(&name)?;
    Ok(name)
}

fn require_valid(state: &control::State, name: &ServiceName, rule: &AccessRule) -> Result<(), Problem> {
    let errors = check_rule(rule, state.services.get(name).is_some_and(|service| !service.is_topic()));
    if errors.is_empty() { Ok(()) } else { Err(Problem::fields(errors)) }
}

/// Set the access rule of a topic
///
/// As for a service. A subscriber that it does not allow keeps its subscription, but gets no more copies.
#[utoipa::path(
    put,
    path = "/api/v1/topics/{name}/access",
    operation_id = "putTopicAccess",
    tag = "access",
    params(("name" = String, Path, description = "The topic's name."), ManifestParams, ReasonHeader, IdempotencyKeyHeader),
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

/// Change some fields of a topic's access rule
///
/// As for a service.
#[utoipa::path(
    patch,
    path = "/api/v1/topics/{name}/access",
    operation_id = "patchTopicAccess",
    tag = "access",
    params(("name" = String, Path, description = "The topic's name."), ReasonHeader, IdempotencyKeyHeader),
    request_body = RuleValues,
    responses(
        (status = 201, description = "Created.", body = AccessRuleItem),
        (status = 200, description = "Changed, or unchanged.", body = AccessRuleItem),
    ),
)]
pub(super) async fn patch_for_topic(
    hub: State<Arc<Hub>>,
    change: ChangeRequest,
    name: Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    patch(hub, change, name, params, body).await
}

/// Delete the access rule of a service
#[utoipa::path(
    delete,
    path = "/api/v1/services/{name}/access",
    operation_id = "deleteServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), PruneParam, ReasonHeader, IdempotencyKeyHeader),
    responses((status = 204, description = "Deleted.")),
)]
pub(super) async fn delete(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(name): Path<String>,
    mut params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let name = authorized_name(&change, &name)?;
    let update = RuleUpdate { name: name.clone(), update: owners::read_removal(&mut params, true) };
    change.require_path_only(&hub, params, body).await?;

    let command = update.into_command(&hub.read_control(true, hub.deadline()).await?)?;
    let work = async {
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
    params(("name" = String, Path, description = "The topic's name."), PruneParam, ReasonHeader, IdempotencyKeyHeader),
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
