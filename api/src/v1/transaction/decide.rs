//! Preparing, committing and rolling back a transaction.

use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hub_core::control::{Command, DatabaseCommand, Refusal, TransactionCommand};
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::port::{Consistency, WaitUntil};
use hub_core::transaction::{Outcome, Refused, RequestedPhase, Status, Transaction, TransactionId};
use hub_types::transaction::{DecidedView, PreparedView};

use super::view::{decided_view, describe_reason, prepared_view, split_views};
use super::vote::branch_vote;
use crate::extract::{Params, if_match, reject_body, transaction_id};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, submit};
use crate::v1::transaction_lookup::{FoundTransaction, SCOPES, find, not_renewable, owns, require_owner};

/// Proposes a command for a transaction that the caller may control. A transaction that is only in the
/// archive is returned as it ended.
pub(super) async fn propose_as_owner(
    hub: &Hub,
    change: &ChangeRequest,
    id: TransactionId,
    action: &'static str,
    command: TransactionCommand,
) -> Result<FoundTransaction, Problem> {
    let deadline = hub.deadline();
    let found = find(hub, id, Consistency::Stale, deadline).await?;
    require_owner(&change.caller, &found.transaction)?;
    if found.archived {
        return Ok(found);
    }
    if matches!(command, TransactionCommand::RequestPhase { .. }) {
        roll_back_if_message_lost(hub, &found.transaction, deadline).await?;
    }

    let work = propose(hub, id, command, deadline);
    if change.is_routine(owns(&change.caller, &found.transaction)) {
        return work.await;
    }
    change.audited(hub, action, id, work).await
}

/// An external database may have lost a message since it joined, and no marker need show that yet.
async fn roll_back_if_message_lost(
    hub: &Hub,
    transaction: &Transaction,
    deadline: Instant,
) -> Result<(), Problem> {
    if transaction.decision().is_some() {
        return Ok(());
    }
    let Some(lost) = find_lost_message(hub, transaction, deadline).await? else { return Ok(()) };

    let command = Command::Database(DatabaseCommand::MessagesLost { messages: vec![(transaction.id, lost)] });
    submit(hub, hub.ids.request_id(), command, deadline).await??;
    Ok(())
}

/// Whether a commit that is repeated soon after a failover finds a message missing, before the leader has
/// recorded the loss.
async fn has_unrecorded_loss(hub: &Hub, found: &FoundTransaction) -> bool {
    // A first commit has just looked, and an old message may be past its retention.
    let retained_since = hub.clock.now().minus(hub.options.get().retention);
    let Some(decision) = found.transaction.decision() else { return false };
    if found.archived || decision.index == found.revision || decision.at < retained_since {
        return false;
    }

    // While the database is away, the commit stands and is answered.
    let lost = find_lost_message(hub, &found.transaction, hub.deadline()).await;
    lost.is_ok_and(|lost| lost.is_some())
}

/// A message of the transaction that an external database does not have.
async fn find_lost_message(
    hub: &Hub,
    transaction: &Transaction,
    deadline: Instant,
) -> Result<Option<MessageId>, Problem> {
    let messages = &transaction.messages;
    if messages.is_empty() || hub.view.current().database.marker.is_none() {
        return Ok(None);
    }

    let read = hub.consumer_queue.statuses(messages, Consistency::Linearizable, deadline);
    let found = hub.store_call(deadline, read).await.map_err(read_problem)?;
    Ok(messages.iter().zip(found).find_map(|(id, found)| found.is_none().then_some(*id)))
}

/// These commands are idempotent, so no request id needs to be remembered.
pub(super) async fn propose(
    hub: &Hub,
    id: TransactionId,
    command: TransactionCommand,
    deadline: Instant,
) -> Result<FoundTransaction, Problem> {
    let renews = matches!(command, TransactionCommand::Renew { .. });
    match submit(hub, hub.ids.request_id(), Command::Transaction(command), deadline).await? {
        Ok(changed) => FoundTransaction::from_change(changed),
        Err(Refusal::Transaction(Refused::NotActive { status })) if renews => Err(not_renewable(status)),
        // The leader removed it before this node saw its end: it is in the archive.
        Err(Refusal::Transaction(Refused::Missing)) => {
            find(hub, id, Consistency::Linearizable, deadline).await
        }
        Err(refusal) => Err(refusal.into()),
    }
}

/// The transaction once it reaches this state, or as it is after the time limit. Nothing moves while
/// transactions are paused.
pub(super) async fn wait(
    hub: &Hub,
    current: &Arc<Transaction>,
    until: WaitUntil,
    deadline: Instant,
) -> Arc<Transaction> {
    if until.is_reached(current) || hub.view.current().transactions_paused() {
        return Arc::clone(current);
    }
    let progress = hub.transaction_notifier.wait(Arc::clone(current), until, deadline);
    hub.with_deadline(deadline, progress).await.unwrap_or_else(|| Arc::clone(current))
}

/// The problem when participants have not voted in time, so the outcome is unknown.
fn undecided(hub: &Hub, transaction: &Transaction) -> Problem {
    let detail = if hub.view.current().transactions_paused() {
        "transactions are paused: participants are not asked to vote until an operator resumes them"
    } else {
        "there is no decision yet: ask again, or ask for its outcome"
    };
    Problem::new(code::UNKNOWN_OUTCOME, detail).transaction(transaction).outcome_unknown()
}

/// The problem when a transaction should be prepared or committed, but is rolled back.
fn rolled_back(transaction: &Transaction) -> Problem {
    let why = transaction
        .decision()
        .map(|decision| describe_reason(transaction, &decision.reason))
        .unwrap_or_default();
    let votes = transaction.branches.iter().map(branch_vote).collect();
    let mut detail = format!("the transaction is rolled back: {why}");
    for split in split_views(transaction) {
        detail.push_str(&format!("; {} did not follow: {}", split.service, split.note));
    }
    Problem::new(code::ROLLED_BACK, detail).transaction(transaction).votes(votes)
}

/// Waits for the decision, which should be a commit, and briefly for all participants to follow it.
pub(super) async fn await_commit(hub: &Hub, mut found: FoundTransaction) -> Result<Response, Problem> {
    let has_lost_message = has_unrecorded_loss(hub, &found).await;

    // After a recovery, the cluster keeps no request to commit while it looks for a lost decision. The caller
    // has to repeat it.
    if matches!(found.transaction.status(), Status::Active | Status::Prepared) {
        return Err(undecided(hub, &found.transaction));
    }
    found.transaction = wait(hub, &found.transaction, WaitUntil::Decided, hub.long_deadline()).await;
    match found.transaction.decision().map(|decision| decision.outcome) {
        Some(Outcome::Committed) => await_phase2(hub, found, Outcome::Committed, has_lost_message).await,
        Some(Outcome::Aborted) => Err(rolled_back(&found.transaction)),
        None => Err(undecided(hub, &found.transaction)),
    }
}

/// 200 if all were told the decision within a moment; else 202: it stands, and they will.
async fn await_phase2(
    hub: &Hub,
    mut found: FoundTransaction,
    outcome: Outcome,
    has_lost_message: bool,
) -> Result<Response, Problem> {
    let deadline = hub.clock.instant() + hub.options.get().transaction_wait;
    found.transaction = wait(hub, &found.transaction, WaitUntil::Ended, deadline).await;
    let done = found.transaction.status().is_final();
    let status = if done { StatusCode::OK } else { StatusCode::ACCEPTED };

    // A cluster that is restored without the decision would roll back. One that was sent has been copied.
    if let Some(decision) = found.transaction.decision().filter(|_| outcome == Outcome::Committed && !done) {
        hub.await_copy(decision.index).await.map_err(|problem| problem.transaction(&found.transaction))?;
    }

    let mut view = decided_view(&found.transaction, outcome, hub.view.current().database.loss.as_ref());
    view.message_lost |= has_lost_message;
    Ok(found.respond(hub, (status, Json(view)).into_response()))
}

/// The transaction in the path, and its expected version.
async fn parse_request(
    hub: &Hub,
    change: &ChangeRequest,
    id: &str,
    params: Params,
    body: Body,
) -> Result<(TransactionId, Option<u64>), Problem> {
    change.caller.require_any(&SCOPES)?;
    params.finish()?;
    let expected = if_match(&change.headers)?;
    reject_body(hub, body).await?;
    let id = transaction_id(id)?;
    let current = hub.view.current().transactions.get(id).map(|transaction| transaction.version);
    Ok((id, expected.and_then(|expected| expected.pick(current))))
}

/// Prepare a transaction
///
/// Asks the participants to vote; after that, no one else can join. If all vote yes, they stay prepared for
/// 30 s: commit within that time. It is safe to repeat the call.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/prepare",
    operation_id = "prepareTransaction",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ("If-Match" = Option<String>, Header, description = "Only if the transaction is at this version: no one has joined meanwhile."),
    ),
    responses((status = 200, description = "All voted yes.", body = PreparedView)),
)]
pub(super) async fn prepare(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let (id, if_version) = parse_request(&hub, &change, &id, params, body).await?;
    let command =
        TransactionCommand::RequestPhase { id, requested_phase: RequestedPhase::Prepare, if_version };
    let mut found = propose_as_owner(&hub, &change, id, "transaction.prepare", command).await?;
    found.transaction = wait(&hub, &found.transaction, WaitUntil::Voted, hub.long_deadline()).await;
    if !WaitUntil::Voted.is_reached(&found.transaction) {
        return Err(undecided(&hub, &found.transaction));
    }
    if found.transaction.decision().is_some_and(|decision| decision.outcome == Outcome::Aborted) {
        return Err(rolled_back(&found.transaction));
    }
    Ok(found.respond(&hub, Json(prepared_view(&found.transaction))))
}

/// Commit a transaction
///
/// One that is active is prepared first. 200: all participants were told; `phase2` says whether all of them
/// followed. 202: it is committed for good, and some participants are still to be told; the hub does that
/// however long it takes. Repeating it is safe, also after a 504.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/commit",
    operation_id = "commitTransaction",
    tag = "transactions",
    params(
        ("id" = String, Path, description = "The transaction's id.", format = "uuid"),
        ("If-Match" = Option<String>, Header, description = "Only if the transaction is at this version: no one has joined meanwhile."),
    ),
    responses(
        (status = 200, description = "Committed, and all participants were told.", body = DecidedView),
        (status = 202, description = "Committed; some participants have not followed yet.", body = DecidedView),
    ),
)]
pub(super) async fn commit(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    let (id, if_version) = parse_request(&hub, &change, &id, params, body).await?;
    let command =
        TransactionCommand::RequestPhase { id, requested_phase: RequestedPhase::Commit, if_version };
    let found = propose_as_owner(&hub, &change, id, "transaction.commit", command).await?;
    await_commit(&hub, found).await
}

/// Roll a transaction back
///
/// 200: all participants were told; `phase2` says whether all of them followed. 202: it is rolled back for
/// good, and some participants are still to be told. Repeating it is safe.
#[utoipa::path(
    post,
    path = "/api/v1/transactions/{id}/rollback",
    operation_id = "rollBackTransaction",
    tag = "transactions",
    params(("id" = String, Path, description = "The transaction's id.", format = "uuid")),
    responses(
        (status = 200, description = "Rolled back, and all participants were told.", body = DecidedView),
        (status = 202, description = "Rolled back; some participants have not followed yet.", body = DecidedView),
    ),
)]
pub(super) async fn roll_back(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require_any(&SCOPES)?;
    change.require_path_only(&hub, params, body).await?;
    let id = transaction_id(&id)?;
    // Verbatim, because the cluster compares it with the owner.
    let by = change.caller.0.subject.as_str().into();
    let command = TransactionCommand::RollBack { id, by };
    let found = propose_as_owner(&hub, &change, id, "transaction.rollback", command).await?;
    match found.transaction.decision().map(|decision| decision.outcome) {
        Some(Outcome::Aborted) => await_phase2(&hub, found, Outcome::Aborted, false).await,
        Some(Outcome::Committed) => {
            let detail = "the transaction is committed, for good";
            Err(Problem::new(code::COMMITTED, detail).transaction(&found.transaction))
        }
        None => Err(undecided(&hub, &found.transaction)),
    }
}
