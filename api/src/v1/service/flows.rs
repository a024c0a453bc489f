//! `GET /services/{name}/flows`.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use hub_core::error::code;
use hub_types::service::{WaitingFlow, WaitingFlowList};

use super::blocked_keys::readable_target;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::held_back_tenants::HeldBackTenants;

const MAX_FLOWS: usize = 10;

/// List the largest flows
///
/// Shows which senders and tenants have filled a service's backlog, and which of them are paused or limited.
#[utoipa::path(
    get,
    path = "/api/v1/services/{name}/flows",
    operation_id = "listServiceFlows",
    tag = "services",
    params(("name" = String, Path, description = "The service's name.")),
    responses((status = 200, description = "The largest flows.", body = WaitingFlowList)),
)]
pub(super) async fn list(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    Path(name): Path<String>,
    params: Params,
) -> Result<Json<WaitingFlowList>, Problem> {
    let name = readable_target(&hub, &caller, &name)?;
    params.finish()?;

    let deadline = hub.deadline();
    let sample = hub.store_call(deadline, hub.store.sample_flows(&name)).await.map_err(read_problem)?;
    if sample.population == 0 && hub.target(&name, deadline).await?.is_none() {
        return Err(Problem::new(code::NO_SERVICE, format!("no service {name} is registered")));
    }

    let (state, stats) = (hub.view.current(), hub.cached_stats().await);
    let held_back = match state.services.get(&name) {
        Some(service) => Some(
            HeldBackTenants::read(&hub, service, stats.paused_tenants(&name)).await.map_err(read_problem)?,
        ),
        None => None,
    };

    let items = sample.largest_flows().into_iter().take(MAX_FLOWS).map(|(flow, waiting)| WaitingFlow {
        sender_service: flow.sender.to_string(),
        tenant: flow.tenant.as_deref().map(String::from),
        waiting,
        waiting_for: held_back
            .as_ref()
            .zip(flow.tenant.as_deref())
            .and_then(|(all, tenant)| all.explain(tenant)),
    });
    Ok(Json(WaitingFlowList { items: items.collect(), estimated: !sample.is_complete }))
}
