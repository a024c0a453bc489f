//! Operator actions on transactions: resolving a branch by hand, and pausing all transactions.

use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use hub_core::access::Scope;
use hub_core::control::{Command, TransactionCommand};
use hub_core::error::code;
use hub_core::id::BranchId;
use hub_core::port::Consistency;
use hub_core::transaction::{BranchEnd, Pause, Refused, Transaction};
use hub_types::transaction::{BranchView, PausedView, ResolveInput};

use super::decide::propose;
use super::join::MAX_BODY;
use super::view::branch_view;
use crate::extract::{Params, read_body, reject_preconditions, transaction_id};
use crate::hub::Hub;
use crate::json;
use crate::parameters::ReasonHeader;
use crate::problem::Problem;
use crate::v1::consumer::shorten_leases;
use crate::v1::control::{ChangeRequest, set_revision_headers};
use crate::v1::note::check_note;
use crate::v1::transaction_lookup::find;

/// Resolve a branch by hand
///
/// For one that was told the decision and did not follow it. The decision stays as it is: the hub only stops
/// calling the participant, and shows it no more as one that needs a person. Repeating it is safe.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/participants/{branch}/resolve",
    operation_id = "resolveBranch",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ("branch" = String, Path, description = "The participant's id in the transaction."),
    ),
    request_body = ResolveInput,
    responses((status = 200, description = "The branch as it is now.", body = BranchView)),
)]
pub(super) async fn resolve(
    State(hub): State<Arc<Hub>>,
    mut change: ChangeRequest,
    Path((id, branch)): Path<(String, String)>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let id = transaction_id(&id)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY, false).await?;
    let input: ResolveInput = json::deserialize(&body.bytes)?;
    check_note(&input.note)?;

    let note = Arc::<str>::from(input.note);
    change.reason = Some(Arc::clone(&note));
    let branch: BranchId =
        branch.parse().map_err(|_| Problem::new(code::NO_BRANCH, "no branch can have this id"))?;
    let by = change.actor();
    let work = async {
        let deadline = hub.deadline();
        let mut found = find(&hub, id, Consistency::Stale, deadline).await?;
        if !found.archived {
            let command = TransactionCommand::Resolve {
                id,
                branch: branch.clone(),
                by: by.clone(),
                note: note.clone(),
            };
            found = propose(&hub, id, command, deadline).await?;
        }
        if found.archived && !is_resolved(&found.transaction, &branch, &by, &note)? {
            return Err(Refused::NotOpen.into());
        }
        let shown = found.transaction.branch(&branch).map(branch_view).ok_or(Refused::NoBranch)?;
        Ok(found.respond(&hub, Json(shown)))
    };
    change.audited(&hub, "transaction.resolve", format!("{id}/{branch}"), work).await
}

/// Whether it was already resolved with the same note: then the repeat succeeds.
fn is_resolved(
    transaction: &Transaction,
    id: &BranchId,
    by: &Arc<str>,
    note: &Arc<str>,
) -> Result<bool, Refused> {
    let branch = transaction.branch(id).ok_or(Refused::NoBranch)?;
    Ok(branch.end == BranchEnd::Resolved { by: Arc::clone(by), note: Arc::clone(note) })
}

/// Pause all transactions
///
/// Until they are resumed, participants are not called, and no undecided transaction times out. Decisions do
/// not change. Sagas do not move either, but their timeouts run on.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/pause",
    operation_id = "pauseTransactions",
    tag = "transactions",
    params(ReasonHeader),
    responses((status = 200, description = "Transactions are paused.", body = PausedView)),
)]
pub(super) async fn pause(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let command = TransactionCommand::Pause { by: change.actor() };
    set_paused(&hub, &change, params, body, command, true).await
}

/// Resume all transactions
///
/// A cluster that was restored from a backup refuses this until it is resumed: `POST /cluster/resume`.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/resume",
    operation_id = "resumeTransactions",
    tag = "transactions",
    params(ReasonHeader),
    responses((status = 200, description = "Transactions continue.", body = PausedView)),
)]
pub(super) async fn resume(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    set_paused(&hub, &change, params, body, TransactionCommand::Resume, false).await
}

async fn set_paused(
    hub: &Hub,
    change: &ChangeRequest,
    params: Params,
    body: Body,
    command: TransactionCommand,
    paused: bool,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    change.require_path_only(hub, params, body).await?;
    let action = if paused { "transactions.pause" } else { "transactions.resume" };
    let work = async {
        let deadline = hub.deadline();
        if !paused {
            reject_during_restore_hold(hub, deadline).await?;
            let state = hub.view.current();
            if state.transactions.pause.as_ref().is_some_and(|pause| &*pause.by == Pause::BY_RECOVERY) {
                shorten_leases(hub).await?;
            }
        }
        change.propose(hub, Command::Transaction(command), hub.deadline()).await
    };
    let changed = change.audited(hub, action, "transactions", work).await?;
    let mut response = Json(PausedView { paused }).into_response();
    set_revision_headers(hub, response.headers_mut(), changed.index, Consistency::Linearizable);
    Ok(response)
}

/// Refuses to resume transactions before the restored cluster itself is resumed: `cluster resume` would then
/// call their participants at once, before anyone has asked them how the transactions ended.
async fn reject_during_restore_hold(hub: &Hub, deadline: Instant) -> Result<(), Problem> {
    if hub.read_control(true, deadline).await?.restore_hold.is_none() {
        return Ok(());
    }
    let detail = "the cluster was restored from a backup and calls no participant yet: run `message-hub cluster \
                  resume` first";
    Err(Problem::new(code::UNSAFE, detail))
}
