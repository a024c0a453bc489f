//! What only operators do to a saga: moving on one that is stuck, and ending a wait.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, SagaCommand};
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::{CancelOutcome, Consistency, DeadLetterOutcome};
use hub_core::saga::{Outcome, Refused, Resolution, Saga, Step};
use hub_types::enums::SagaResolution;
use hub_types::saga::{SagaExpireInput, SagaResolveInput, SagaRetryInput, SagaView};

use super::lookup::{FoundSaga, waiting_step};
use crate::extract::{Params, read_body, read_optional_body, reject_preconditions};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::note::check_note;

const MAX_BODY_BYTES: usize = 4 << 10;
/// No saga is stuck at this message. A command with it is refused, unless it repeats a request that has
/// succeeded.
const NO_MESSAGE: MessageId = MessageId(uuid::Uuid::nil());

/// Expire the wait of a saga
///
/// Ends the wait of a step now, as its timeout would. Tests use this in place of waiting. Refused unless the
/// saga waits at that step.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/{id}/expire",
    operation_id = "expireSagaWait",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), ReasonHeader, IdempotencyKeyHeader),
    request_body = SagaExpireInput,
    responses((status = 200, description = "The saga as it is now.", body = SagaView)),
)]
pub(super) async fn expire(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let input: SagaExpireInput = json::deserialize(&body.bytes)?;

    let saga = FoundSaga::by_id(&hub, &change.caller, &id, Consistency::Linearizable).await?.saga;
    let (step, _) = waiting_step(&saga, &input.step)?;
    let work = async {
        match change
            .propose(&hub, Command::Saga(SagaCommand::ExpireWait { id: saga.id, step }), hub.deadline())
            .await
        {
            // Only the archive has it.
            Err(problem) if problem.code() == code::NO_SAGA => Err(Refused::NotWaiting.into()),
            changed => FoundSaga::from_change(changed?)?.respond(&hub, &change.caller, StatusCode::OK).await,
        }
    };
    change.audited(&hub, "saga.expire", saga.id, work).await
}

/// Retry a stuck saga
///
/// Discards its dead letter, and sends the same action or compensation as a new message, which is delivered
/// with the same `Idempotency-Key`. After a restore, a saga that has not reached its pivot repeats all its
/// actions, without a timeout. It keeps its signals, and a wait that lacks one begins anew.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/{id}/retry",
    operation_id = "retrySaga",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), ReasonHeader, IdempotencyKeyHeader),
    request_body = Option<SagaRetryInput>,
    responses((status = 200, description = "The saga as it is now.", body = SagaView)),
)]
pub(super) async fn retry(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let SagaRetryInput { nothing_undone } = json::deserialize(&body.bytes)?;

    let saga = FoundSaga::by_id(&hub, &change.caller, &id, Consistency::Linearizable).await?.saga;
    let work = async {
        let stuck = stuck_message(&saga);
        if let Some(message) = stuck.filter(|_| !saga.is_abort_pending) {
            if saga.may_have_undone_steps() && !nothing_undone {
                let detail = "a step may have been compensated in the part that a restore has lost: confirm \
                              with `nothing_undone` (--nothing-undone) that none was";
                return Err(Problem::new(code::SAGA_RETRY_UNCONFIRMED, detail));
            }
            withdraw(&hub, message).await?;
        }
        let message = stuck.unwrap_or(NO_MESSAGE);
        propose(&hub, &change, &saga, SagaCommand::Retry { id: saga.id, message }).await
    };
    change.audited(&hub, "saga.retry", saga.id, work).await
}

/// Resolve a stuck saga by hand
///
/// Discards its dead letter. With `done`, the saga goes on as if the message had been delivered. With
/// `failed`, it compensates the steps before its pivot.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/{id}/resolve",
    operation_id = "resolveSaga",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), IdempotencyKeyHeader),
    request_body = SagaResolveInput,
    responses((status = 200, description = "The saga as it is now.", body = SagaView)),
)]
pub(super) async fn resolve(
    State(hub): State<Arc<Hub>>,
    mut change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.require(Scope::ClusterAdmin)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let SagaResolveInput { outcome, note, step } = json::deserialize(&body.bytes)?;
    check_note(&note)?;

    let is_done = outcome == SagaResolution::Done;
    let note = Arc::<str>::from(note);
    change.reason = Some(Arc::clone(&note));
    let found = FoundSaga::by_id(&hub, &change.caller, &id, Consistency::Linearizable).await?;
    let saga = Arc::clone(&found.saga);
    let work = async {
        // Whoever cancels a pivot and then resolves it cannot know whether the saga needs that.
        if !is_done
            && unsent_pivot(&saga).is_some_and(|pivot| step.as_ref().is_none_or(|name| *name == pivot.name))
        {
            return found.respond(&hub, &change.caller, StatusCode::OK).await;
        }

        let is_meant = step.is_none_or(|name| saga.step().is_some_and(|current| current.name == name));
        let stuck = stuck_message(&saga).filter(|_| is_meant);
        // A command that will be refused leaves the dead letter alone.
        if let Some(message) = stuck.filter(|_| is_done || saga.is_at_pivot()) {
            let status = withdraw(&hub, message).await?;
            if !is_done && status == Some(Status::Delivered) {
                return Err(Problem::new(
                    code::SAGA_CONFLICT,
                    "the pivot has not failed: its message was delivered",
                )
                .message_id(message));
            }
        }
        let message = stuck.unwrap_or(NO_MESSAGE);
        let resolution = Resolution { is_done, by: change.actor(), note };
        propose(&hub, &change, &saga, SagaCommand::Resolve { id: saga.id, message, resolution }).await
    };
    change.audited(&hub, "saga.resolve", saga.id, work).await
}

/// The pivot, if the saga compensates because that was cancelled before it was sent.
fn unsent_pivot(saga: &Saga) -> Option<&Step> {
    let pivot = saga.definition.pivot();
    let report = saga.moves().rfind(|one| one.step == pivot)?.report.as_ref()?;
    saga.definition.steps.get(pivot).filter(|_| report.outcome == Outcome::NotSent)
}

fn stuck_message(saga: &Saga) -> Option<MessageId> {
    saga.stuck_reason().map(|_| saga.current.message)
}

/// Ends the message of a stuck saga, so that nobody can deliver it after the saga has gone on. Returns its
/// final state; `None` if it was deleted. If this node dies afterwards, the saga just stays stuck.
pub(super) async fn withdraw(hub: &Hub, id: MessageId) -> Result<Option<Status>, Problem> {
    let deadline = hub.deadline();
    match hub.store_call(deadline, hub.store.discard(id, deadline)).await? {
        DeadLetterOutcome::Done(status) | DeadLetterOutcome::Conflict(status) if status.is_final() => {
            return Ok(Some(status));
        }
        DeadLetterOutcome::NotFound => return Ok(None),
        _ => {}
    }
    match hub.store_call(deadline, hub.store.cancel(id, deadline)).await? {
        CancelOutcome::Cancelled { .. } => Ok(Some(Status::Cancelled)),
        CancelOutcome::NotFound => Ok(None),
        CancelOutcome::Conflict(status) if status.is_final() => Ok(Some(status)),
        CancelOutcome::Conflict(status) => {
            let detail = "the saga's message is being delivered: try again when that attempt has ended";
            Err(Problem::new(code::SAGA_CONFLICT, detail).message_id(id).message_status(status.into_str()))
        }
    }
}

async fn propose(
    hub: &Hub,
    change: &ChangeRequest,
    saga: &Saga,
    command: SagaCommand,
) -> Result<Response, Problem> {
    change.set_resource(saga.id);
    match change.propose(hub, Command::Saga(command), hub.deadline()).await {
        // Only the archive has it.
        Err(problem) if problem.code() == code::NO_SAGA => {
            Err(Refused::NotStuck { status: saga.status() }.into())
        }
        changed => FoundSaga::from_change(changed?)?.respond(hub, &change.caller, StatusCode::OK).await,
    }
}
