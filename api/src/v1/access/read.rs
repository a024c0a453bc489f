//! Reading access rules.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::response::Response;
use hub_core::access::{AccessRule, RuleValues, Scope};
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::ownership::Owned;
use hub_types::access::{AccessRuleItem, AccessRulePage};

use super::no_rule;
use crate::extract::{Caller, Params, service_name};
use crate::hub::Hub;
use crate::parameters::ConsistencyParam;
use crate::problem::Problem;
use crate::v1::control::read;
use crate::v1::owners;
use crate::v1::page::Pager;

const READERS: [Scope; 2] = [Scope::ServicesRead, Scope::ClusterAdmin];

/// List access rules
///
/// Those of services and of topics, registered or not. `denials` in `GET /stats` shows what they have not
/// allowed.
#[utoipa::path(
    get,
    path = "/api/v1/access",
    operation_id = "listAccessRules",
    tag = "access",
    params(
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 100.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
        ConsistencyParam,
    ),
    responses((status = 200, description = "A page.", body = AccessRulePage)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Response, Problem> {
    let reach = caller.reach(&READERS)?;
    let consistency = params.consistency();
    let pager = Pager::<ServiceName>::from_params(&mut params);
    params.finish()?;

    let control_read = read(&hub, consistency).await?;
    let state = &control_read.state;
    let rules = state.access.0.range(pager.range()).filter(|(name, _)| reach.includes(name));
    let (items, next_cursor) = pager.take(rules.map(|(name, rule)| {
        (name, rule_item(state, name.clone(), AccessRule::clone(rule), &state.rule_values(name).values))
    }));
    Ok(control_read.respond(&hub, Json(AccessRulePage { items, next_cursor })))
}

pub(super) fn rule_item(
    state: &control::State,
    name: ServiceName,
    rule: AccessRule,
    values: &Owned<RuleValues>,
) -> AccessRuleItem {
    let (owners, overridden) = (owners::owner_names(state, values), owners::overridden(values));
    AccessRuleItem { name, rule, owners, overridden, warnings: Vec::new() }
}

/// Show the access rule of a service
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/access",
    operation_id = "getServiceAccess",
    tag = "access",
    params(("name" = String, Path, description = "The service's name."), ConsistencyParam),
    responses((status = 200, description = "The rule.", body = AccessRule)),
)]
pub(super) async fn get(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    mut params: Params,
) -> Result<Response, Problem> {
    let reach = caller.reach(&READERS)?;
    let name = service_name(&name)?;
    reach.require(&name)?;
    let consistency = params.consistency();
    params.finish()?;

    let control = read(&hub, consistency).await?;
    let rule = control.state.access.0.get(&name).ok_or_else(|| no_rule(&name))?;
    Ok(control.respond(&hub, Json(rule)))
}

/// Show the access rule of a topic
#[utoipa::path(
    get,
    path = "/api/v1/topics/{name}/access",
    operation_id = "getTopicAccess",
    tag = "access",
    params(("name" = String, Path, description = "The topic's name."), ConsistencyParam),
    responses((status = 200, description = "The rule.", body = AccessRule)),
)]
pub(super) async fn get_for_topic(
    hub: State<Arc<Hub>>,
    caller: Caller,
    name: Path<String>,
    params: Params,
) -> Result<Response, Problem> {
    get(hub, caller, name, params).await
}
