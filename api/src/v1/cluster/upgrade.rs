//! Finishing an upgrade.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use hub_core::access::Scope;
use hub_core::control::{Command, Formats};
use hub_core::error::code;

use super::view::UpgradeView;
use crate::extract::Params;
use crate::hub::Hub;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// Finish an upgrade
///
/// The nodes then also write formats that only their new version can read, so no node can go back to the previous version.
/// Until then, every node can. Has no effect if the upgrade is already finished.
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
    if state.formats < newest {
        // An older node could not read the command, so it is not even proposed while there is one.
        let work = change.propose(&hub, Command::FinishUpgrade(newest), deadline);
        change.audited(&hub, "cluster.finish_upgrade", "cluster", work).await?;
    }
    Ok(Json(UpgradeView::finished(newest.max(state.formats))))
}
