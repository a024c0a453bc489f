//! Showing the cluster.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_types::cluster::{ClusterView, QuorumView};

use super::view::cluster_view;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::problem::Problem;

/// Scopes that may read the cluster.
const READERS: [Scope; 2] = [Scope::ServicesRead, Scope::ClusterAdmin];

/// Show the cluster
///
/// Nodes, groups, their leaders and log positions, as the answering node knows them.
#[utoipa::path(
    get,
    path = "/api/v1/cluster",
    operation_id = "getCluster",
    tag = "cluster",
    responses((status = 200, description = "The cluster.", body = ClusterView)),
)]
pub(super) async fn status(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    params: Params,
) -> Result<Json<ClusterView>, Problem> {
    caller.require_any(&READERS)?;
    params.finish()?;
    let mut cluster = hub.cluster.status();
    if let Some(own) = cluster.nodes.iter_mut().find(|node| node.id == cluster.node_id) {
        own.troubles = hub.cluster.readiness().troubles();
    }

    let restricted = hub.view.current().subscriptions_restricted_by_upgrade();
    Ok(Json(cluster_view(cluster, restricted)))
}

/// Check whether a node can be stopped
#[utoipa::path(
    get,
    path = "/api/v1/cluster/quorum",
    operation_id = "checkQuorum",
    tag = "cluster",
    params(("without" = u64, Query, description = "The node to stop.")),
    responses((status = 200, description = "The verdict.", body = QuorumView)),
)]
pub(super) async fn quorum(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Json<QuorumView>, Problem> {
    caller.require_any(&READERS)?;
    let node = params.parsed::<u64>("without", "a node's id");
    params.finish()?;
    let node = node.ok_or_else(|| Problem::new(code::BAD_REQUEST, "in the query: `without` is required"))?;
    let check = hub.cluster.quorum_without(NodeId(node)).await;
    let check =
        check.ok_or_else(|| Problem::new(code::NO_NODE, format!("no node {node} belongs to the cluster")))?;
    Ok(Json(QuorumView { safe: check.safe, reason: check.reason }))
}
