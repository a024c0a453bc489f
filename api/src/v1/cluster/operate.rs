//! Operator actions on the cluster: draining and removing nodes, handing over leadership, resuming after a
//! restore, and finishing an upgrade.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use hub_core::access::Scope;
use hub_core::control::Command;
use hub_core::error::code;
use hub_core::formats::Formats;
use hub_core::id::NodeId;
use hub_core::port::{ClusterError, Group};
use hub_types::cluster::{DrainInput, DrainView, ResumeView, TransferInput, TransferView, UpgradeView};
use hub_types::enums;

use super::view::finished_upgrade_view;
use crate::extract::{Params, has_no_body, read_body, reject_preconditions, reject_untyped_body};
use crate::hub::Hub;
use crate::json;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::consumer::shorten_leases;
use crate::v1::control::ChangeRequest;

/// Maximum size of the request bodies here, in bytes.
const MAX_BODY: usize = 16 << 10;

/// Drain a node
///
/// The node takes no more deliveries, hands over its leaderships and becomes unready, but keeps answering
/// requests. The call returns when the node leads nothing.
#[utoipa::path(
    post,
    path = "/api/v1/cluster/drain",
    operation_id = "drainNode",
    tag = "cluster",
    params(ReasonHeader),
    request_body(content = Option<DrainInput>),
    responses((status = 200, description = "The node is draining.", body = DrainView)),
)]
pub(super) async fn drain(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<DrainView>, Problem> {
    set_draining(&hub, &change, params, body, true).await
}

/// End a node's drain
#[utoipa::path(
    post,
    path = "/api/v1/cluster/undrain",
    operation_id = "undrainNode",
    tag = "cluster",
    params(ReasonHeader),
    request_body(content = Option<DrainInput>),
    responses((status = 200, description = "The node takes traffic again.", body = DrainView)),
)]
pub(super) async fn undrain(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<DrainView>, Problem> {
    set_draining(&hub, &change, params, body, false).await
}

async fn set_draining(
    hub: &Arc<Hub>,
    change: &ChangeRequest,
    params: Params,
    body: Body,
    draining: bool,
) -> Result<Json<DrainView>, Problem> {
    let node = requested_node(hub, change, params, body).await?;
    let work = async {
        let cluster = &hub.cluster;
        let deadline = hub.long_deadline();
        let call = if draining { cluster.drain(node, deadline) } else { cluster.undrain(node, deadline) };
        Ok(hub.with_deadline(deadline, call).await.unwrap_or_else(unfinished)?)
    };
    change.audited(hub, if draining { "cluster.drain" } else { "cluster.undrain" }, node, work).await?;
    change.log_change();
    Ok(Json(DrainView { node_id: node.0, draining }))
}

/// Hand over a leadership
///
/// The call returns when another node leads.
#[utoipa::path(
    post,
    path = "/api/v1/cluster/transfer-leader",
    operation_id = "transferLeader",
    tag = "cluster",
    params(ReasonHeader),
    request_body = TransferInput,
    responses((status = 200, description = "Another node leads.", body = TransferView)),
)]
pub(super) async fn transfer(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<TransferView>, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;
    let (group, to) = read_transfer(&body.bytes)?;
    let work = async {
        let deadline = hub.long_deadline();
        let done = hub.with_deadline(deadline, hub.cluster.transfer(group, to, deadline)).await;
        Ok(done.unwrap_or_else(unfinished)?)
    };
    let leader = change.audited(&hub, "cluster.transfer_leader", group.into_str(), work).await?;
    change.log_change();
    Ok(Json(TransferView { group: group.into_str().to_owned(), leader: leader.0 }))
}

/// Remove a node
///
/// The node leaves the cluster for good and cannot rejoin. If it leads, it hands over first. Refused if the
/// cluster would lose its majority.
#[utoipa::path(
    delete,
    path = "/api/v1/cluster/members/{id}",
    operation_id = "removeNode",
    tag = "cluster",
    params(
        ("id" = u64, Path, description = "The node."),
        ReasonHeader,
    ),
    responses((status = 204, description = "Removed.")),
)]
pub(super) async fn remove(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<StatusCode, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    change.require_path_only(&hub, params, body).await?;
    // No node has an id that cannot be parsed.
    let node = id.parse().map(NodeId).map_err(|_| Problem::from(ClusterError::NoNode))?;
    let work = async {
        let deadline = hub.long_deadline();
        let done = hub.with_deadline(deadline, hub.cluster.remove(node, deadline)).await;
        Ok(done.unwrap_or_else(unfinished)?)
    };
    change.audited(&hub, "cluster.remove_node", node, work).await?;
    change.log_change();
    Ok(StatusCode::NO_CONTENT)
}

/// Resume a restored cluster
///
/// The cluster then delivers messages and checks the health of services again. Transactions that were open in
/// the backup stay paused: start their participants, then resume transactions. If the cluster delivers
/// already, this only acknowledges the finding `data_loss`, if there is one.
#[utoipa::path(
    post,
    path = "/api/v1/cluster/resume",
    operation_id = "resumeCluster",
    tag = "cluster",
    params(ReasonHeader),
    responses((status = 200, description = "The cluster calls services again.", body = ResumeView)),
)]
pub(super) async fn resume(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<ResumeView>, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    change.require_path_only(&hub, params, body).await?;
    let deadline = hub.deadline();
    let state = hub.read_control(true, deadline).await?;
    let resumed = state.restore_hold.is_some();
    let data_loss_acknowledged = !resumed && state.database.loss.is_some();
    if resumed {
        shorten_leases(&hub).await?;
    }
    if resumed || data_loss_acknowledged {
        let work = change.propose(&hub, Command::Resume, hub.deadline());
        change.audited(&hub, "cluster.resume", "cluster", work).await?;
    }
    Ok(Json(ResumeView {
        resumed,
        data_loss_acknowledged,
        transactions_paused: state.transactions.pause.is_some(),
    }))
}

/// Finish an upgrade
///
/// The nodes then also write formats that only their new version can read, so no node can go back to the
/// previous version. A cluster that has kept all dead letters since version 0.1 begins to delete old ones
/// seven days later. Look at `upgrade.restricted_subscriptions` in `GET /cluster` first. Has no effect if the
/// upgrade is already finished.
#[utoipa::path(
    post,
    path = "/api/v1/cluster/upgrade/finish",
    operation_id = "finishUpgrade",
    tag = "cluster",
    params(ReasonHeader),
    responses((status = 200, description = "The upgrade is finished.", body = UpgradeView)),
)]
pub(super) async fn finish(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<UpgradeView>, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    change.require_path_only(&hub, params, body).await?;
    let deadline = hub.deadline();
    let state = hub.read_control(true, deadline).await?;
    let newest = Formats::NEWEST;
    let old: Vec<String> =
        state.too_old_for(newest).map(|member| format!("{} ({})", member.id, member.version)).collect();
    if !old.is_empty() {
        let since = newest.min_version();
        let detail = format!("upgrade these nodes to {since} or newer, or remove them: {}", old.join(", "));
        return Err(Problem::new(code::OLD_NODES, detail));
    }
    if !state.is_upgrade_finished() {
        // An older node could not read the command, so it is not even proposed while there is one.
        let work = change.propose(&hub, Command::FinishUpgrade(newest), deadline);
        change.audited(&hub, "cluster.finish_upgrade", "cluster", work).await?;
    }
    Ok(Json(finished_upgrade_view(newest.max(state.formats))))
}

fn unfinished<T>() -> Result<T, ClusterError> {
    Err(ClusterError::Unfinished("the deadline has passed".into()))
}

/// The node to drain or undrain: the one named in the body, or this one.
async fn requested_node(
    hub: &Arc<Hub>,
    change: &ChangeRequest,
    params: Params,
    body: Body,
) -> Result<NodeId, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    if has_no_body(&change.headers) {
        reject_untyped_body(hub, &change.headers, body).await?;
        return Ok(hub.cluster.node_id());
    }
    let body = read_body(hub, &change.headers, body, MAX_BODY, false).await?;
    let DrainInput { node_id } = json::deserialize(body.or_empty_object())?;
    Ok(node_id.map_or_else(|| hub.cluster.node_id(), NodeId))
}

fn read_transfer(body: &[u8]) -> Result<(Group, Option<NodeId>), Problem> {
    let TransferInput { group, to } = json::deserialize(body)?;

    let group = match group {
        enums::Group::Control => Group::Control,
        enums::Group::Messages => Group::Messages,
    };
    Ok((group, to.map(NodeId)))
}
