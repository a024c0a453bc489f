//! Two-phase messages: held until their sender confirms or discards them.

use std::sync::Arc;
use std::time::Instant;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::{HoldKind, Status};
use hub_core::port::{Consistency, HoldResolution, StoreError};
use hub_core::transaction::TransactionId;
use hub_types::message::HeldView;

use super::read::{audited_unless_sender, conflict, find, no_message, read_hold};
use crate::extract::{Caller, Params, message_id};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// Confirm a held message
///
/// Call this when the sender's own work is done: the hub then delivers the message, which was sent with
/// `?hold=true`. It is safe to repeat the call.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/confirm",
    operation_id = "confirmMessage",
    tag = "messages",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    responses((status = 200, description = "The message will be delivered.", body = HeldView)),
)]
pub(super) async fn confirm(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<HeldView>, Problem> {
    let confirmation = HoldDecision {
        action: "message.confirm",
        end: HoldResolution::Release,
        description: "confirmed",
        is_applied: |status| !matches!(status, Status::Held | Status::Cancelled | Status::Expired),
    };
    apply_decision(&hub, &change, &id, params, body, confirmation).await
}

/// Discard a held message
///
/// Call this when the sender's own work was not done: the hub then drops the message, which was sent with
/// `?hold=true`. It is safe to repeat the call.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/discard",
    operation_id = "discardMessage",
    tag = "messages",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    responses((status = 200, description = "The message will never be delivered.", body = HeldView)),
)]
pub(super) async fn discard(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<HeldView>, Problem> {
    let discard = HoldDecision {
        action: "message.discard",
        end: HoldResolution::Drop { reason: hub_core::hold::DISCARDED },
        description: "discarded",
        is_applied: |status| status == Status::Cancelled,
    };
    apply_decision(&hub, &change, &id, params, body, discard).await
}

/// What is decided about a held message.
struct HoldDecision {
    /// Its name in the audit log.
    action: &'static str,
    end: HoldResolution,
    /// What happens to the message, for the refusal.
    description: &'static str,
    /// Whether a message in this state has followed the decision.
    is_applied: fn(Status) -> bool,
}

/// Applies a decision to a message, and shows the state afterwards. Has no effect on a message that is no
/// longer held.
async fn apply_decision(
    hub: &Hub,
    change: &ChangeRequest,
    id: &str,
    params: Params,
    body: Body,
    decision: HoldDecision,
) -> Result<Json<HeldView>, Problem> {
    let caller = &change.caller;
    caller.require_any(&[Scope::MessagesSend, Scope::MessagesAdmin])?;
    change.require_path_only(hub, params, body).await?;
    let id = message_id(id)?;
    let record = find(hub, caller, id, Consistency::Linearizable, hub.deadline()).await?;
    caller.require_sender(&record.message.sender)?;
    let is_own = caller.0.is_service(&record.message.sender);
    let HoldDecision { action, end, description, is_applied } = decision;
    let work = async {
        let waits_for_backfill = record.status == Status::Held && record.message.publication().is_some();
        if waits_for_backfill && end == HoldResolution::Release {
            let detail = "this copy waits until its subscriber has the earlier publications: stop the backfill to release it";
            return Err(Problem::new(code::MESSAGE_CONFLICT, detail)
                .message_id(id)
                .message_status(Status::Held.into_str()));
        }

        let status =
            if record.status == Status::Held { end_hold(hub, caller, id, end).await? } else { record.status };
        if is_applied(status) {
            let may_have_arrived = status == Status::Cancelled
                && (hub.view.current().may_have_lost_writes(id)
                    || hub.store.may_lack_writes(id, hub.deadline()).await);
            Ok(Json(HeldView { id, status: status.into(), may_have_arrived }))
        } else {
            Err(conflict(id, status, description))
        }
    };
    audited_unless_sender(hub, change, action, (id, is_own), work).await
}

/// Ends the hold of a message, unless a transaction decides about it. If that transaction is known nowhere,
/// only an administrator can decide. Returns the state afterwards.
async fn end_hold(hub: &Hub, caller: &Caller, id: MessageId, end: HoldResolution) -> Result<Status, Problem> {
    let deadline = hub.deadline();
    if let Some(HoldKind::Transaction(transaction)) = read_hold(hub, id, deadline).await? {
        if transaction_exists(hub, transaction, deadline).await? {
            let detail = format!("transaction {transaction} decides about this message");
            return Err(Problem::new(code::MESSAGE_CONFLICT, detail)
                .message_id(id)
                .message_status(Status::Held.into_str()));
        }
        caller.require(Scope::MessagesAdmin)?;
    }
    let given = hub.transactions.end_hold(vec![(id, end)], deadline);
    let given = hub.store_call(deadline, given).await?;
    given.into_iter().next().flatten().ok_or_else(no_message)
}

/// Whether the control state or the archive has a transaction. The archive counts whichever cluster wrote it,
/// because the hub decides about held messages by it, too.
async fn transaction_exists(hub: &Hub, id: TransactionId, deadline: Instant) -> Result<bool, Problem> {
    if hub.view.current().transactions.get(id).is_some() {
        return Ok(true);
    }
    let state = hub.read_control(true, deadline).await;
    let state =
        state.map_err(|error| StoreError::Unavailable { reason: error.to_string(), retryable: true })?;
    if state.transactions.get(id).is_some() {
        return Ok(true);
    }
    let archived = hub.store_call(deadline, hub.transactions.archived(id, deadline)).await;
    Ok(archived.map_err(read_problem)?.is_some())
}
