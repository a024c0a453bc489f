//! Ending the standstill of a restored cluster.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use hub_core::access::Scope;
use hub_core::control::Command;

use super::view::ResumeView;
use crate::extract::Params;
use crate::hub::Hub;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// Resume a restored cluster
///
/// The cluster then delivers messages and checks the health of services again. Has no effect if the cluster was not restored,
/// or was resumed before. Transactions that were open in the backup stay paused: start
/// their participants, then resume transactions.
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
    // A cluster that needs no resuming may have nodes of an earlier version, which cannot read the command.
    let resumed = state.standstill.is_some();
    if resumed {
        let work = change.propose(&hub, Command::Resume, deadline);
        change.audited(&hub, "cluster.resume", "cluster", work).await?;
    }
    Ok(Json(ResumeView { resumed, transactions_paused: state.transactions.pause.is_some() }))
}
