//! Aborting a saga, by its id or by its key.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::control::{Command, SagaCommand};
use hub_core::error::code;
use hub_core::port::Consistency;
use hub_core::saga::{Refused, Saga, StuckReason};
use hub_types::saga::{SagaKeyInput, SagaView};

use super::key::read_saga_key;
use super::lookup::FoundSaga;
use super::operate::withdraw;
use super::rights::{may_abort, owns};
use crate::extract::{Params, read_body, reject_preconditions};
use crate::hub::Hub;
use crate::json;
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::transaction_lookup::SCOPES;

const MAX_BODY_BYTES: usize = 4 << 10;
/// How long a response waits for the leader to withdraw a pivot. That takes milliseconds, unless sagas are
/// paused or the store is down.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(3);

/// Abort a saga
///
/// The saga cancels its current action or ends its wait, and compensates. If that action is the last one and
/// succeeds first, the saga completes. Refused once the pivot has had an attempt. A repeat changes nothing.
/// After a restore, it needs `cluster:admin`. Any other caller then only stops a saga with a key or a wait,
/// and an operator decides.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/{id}/abort",
    operation_id = "abortSaga",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), ReasonHeader, IdempotencyKeyHeader),
    responses(
        (status = 200, description = "The saga as it is now.", body = SagaView),
        (status = 202, description = "The abort is stored, and takes effect unless the pivot has had an attempt. The hub could not find that out in time, or after a restore leaves it to an operator.", body = SagaView),
    ),
)]
pub(super) async fn abort(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.reach(&SCOPES)?;
    change.require_path_only(&hub, params, body).await?;

    let found = FoundSaga::by_id(&hub, &change.caller, &id, Consistency::Linearizable).await?;
    if !may_abort(&change.caller, &found.saga) {
        return Err(Problem::new(code::FOREIGN_SERVICE, "the token does not manage the sender of this saga"));
    }
    abort_found(&hub, &change, found).await
}

/// Abort a saga by its key
///
/// Aborts the newest saga that the sender has started with this key. A repeat with the same `Idempotency-Key`
/// goes to the same saga, even if the key has started another one since.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/abort",
    operation_id = "abortSagaByKey",
    tag = "sagas",
    params(ReasonHeader, IdempotencyKeyHeader),
    request_body = SagaKeyInput,
    responses(
        (status = 200, description = "The saga as it is now.", body = SagaView),
        (status = 202, description = "As for an abort by id.", body = SagaView),
    ),
)]
pub(super) async fn abort_by_key(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    change.caller.reach(&SCOPES)?;
    params.finish()?;
    reject_preconditions(&change.headers)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let key = json::read_valid(&body.bytes, read_saga_key)?;

    let found =
        FoundSaga::by_key(&hub, &change, &key, "abort", |saga| may_abort(&change.caller, saga)).await?;
    abort_found(&hub, &change, found).await
}

async fn abort_found(hub: &Hub, change: &ChangeRequest, found: FoundSaga) -> Result<Response, Problem> {
    let saga = &found.saga;
    let too_late = |saga: &Saga| Problem::from(Refused::PastPivot).saga(saga.id, saga.status());

    // What the state machine would refuse needs no proposal, and the archive has no state machine.
    let formats = hub.view.with(|state| state.formats);
    Saga::clone(saga).abort_under(formats, hub.clock.now()).map_err(|_| too_late(saga))?;
    if saga.ended_at().is_some() {
        return found.respond(hub, &change.caller, StatusCode::OK).await;
    }

    // The lost part may have passed the pivot. A saga that can wait for days still has to take a
    // cancellation, so that is stored for an operator.
    let is_request = saga.was_restored && !change.caller.0.has_scope(Scope::ClusterAdmin);
    if is_request && saga.definition.key.is_none() && !saga.definition.has_waits() {
        change.caller.require(Scope::ClusterAdmin)?;
    }

    let work = async {
        if saga.stuck_reason() == Some(StuckReason::Restored) && !is_request {
            withdraw(hub, saga.current.message).await?;
        }
        change.set_resource(saga.id);
        let id = saga.id;
        let command = Command::Saga(if is_request {
            SagaCommand::RequestAbort { id }
        } else {
            SagaCommand::Abort { id }
        });
        let mut found = match change.propose(hub, command, hub.deadline()).await {
            // It has gone on since it was read.
            Err(problem) if problem.code() == code::SAGA_CONFLICT => {
                return Err(hub.view.with(|state| too_late(state.sagas.get(saga.id).unwrap_or(saga))));
            }
            changed => FoundSaga::from_change(changed?)?,
        };

        found.wait_for_abort(hub, WITHDRAWAL_TIMEOUT).await;
        if !found.saga.is_rolling_back() {
            return Err(too_late(&found.saga));
        }
        found.await_copy(hub).await?;

        let status = if found.saga.is_abort_pending { StatusCode::ACCEPTED } else { StatusCode::OK };
        found.respond(hub, &change.caller, status).await
    };

    if change.is_routine(owns(&change.caller, saga) && !saga.was_restored) {
        work.await
    } else {
        change.audited(hub, "saga.abort", saga.id, work).await
    }
}
