//! Signalling a step of a saga, by the saga's id or by its key.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::Response;
use hub_core::canonical_json::canonical;
use hub_core::control::{Command, Refusal, SagaCommand};
use hub_core::error::{FieldError, code};
use hub_core::id::{RequestId, StepName};
use hub_core::port::Consistency;
use hub_core::saga::{MAX_SIGNAL_BYTES, Outcome, Refused, Saga, Signal, SignalContent, Step};
use hub_types::saga::{SagaSignalByKeyInput, SagaSignalInput, SagaView};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::key::read_saga_key;
use super::lookup::{FoundSaga, archive, saga_id, waiting_step};
use super::rights::{SIGNAL_SCOPES, is_signalling_service, may_signal, may_signal_any_step};
use crate::extract::{Params, bad_field, fingerprint, read_body, reject_preconditions};
use crate::hub::Hub;
use crate::json::{self, Reader};
use crate::parameters::{IdempotencyKeyHeader, ReasonHeader};
use crate::problem::Problem;
use crate::v1::control::{ChangeRequest, submit};

/// Leaves room for a reason in which each character is escaped.
const MAX_BODY_BYTES: usize = 32 << 10;
const MAX_REASON_CHARS: usize = 1_024;

fn read_signal<'a>(reader: &mut Reader<'a, '_, '_>) -> Option<SagaSignalInput<'a>> {
    let step = reader.required("step", Reader::parsed);
    let value = reader.value("value");
    let reject = reader.string("reject");

    if reject.as_ref().is_some_and(|reason| !(1..=MAX_REASON_CHARS).contains(&reason.chars().count())) {
        reader.invalid("reject", format!("must be 1 to {MAX_REASON_CHARS} characters"));
    } else if reject.is_some() && value.is_some() {
        reader.invalid("reject", "cannot be combined with `value`");
    }
    Some(SagaSignalInput { step: step?, value, reject })
}

/// What a signal says, if later steps can be given that.
fn signal_content(hub: &Hub, input: &SagaSignalInput<'_>) -> Result<SignalContent, Problem> {
    if let Some(reason) = &input.reject {
        return Ok(SignalContent::Rejection(reason.as_str().into()));
    }

    let value = input.value.map_or("null", RawValue::get);
    if value.len() > MAX_SIGNAL_BYTES {
        let detail = format!("must be at most {MAX_SIGNAL_BYTES} bytes");
        return Err(Problem::fields(vec![FieldError::too_large("/value", detail)]));
    }
    hub_core::json::scan(value, hub.options.get().limits.max_depth)
        .map_err(|error| bad_field("/value", error.to_string()))?;
    Ok(SignalContent::Value(value.into()))
}

/// Signal a step of a saga
///
/// Lets a step that waits go on, or rejects it. A signal that comes early is kept. The first signal of a step
/// wins: the same one again gets 200, and another gets 409. So does one that comes after the saga has begun
/// to compensate. For the saga's sender, the step's target, their managers, and with `cluster:admin`.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/{id}/signal",
    operation_id = "signalSaga",
    tag = "sagas",
    params(("id" = String, Path, description = "The saga's id.", format = "uuid"), ReasonHeader),
    request_body = SagaSignalInput,
    responses((status = 200, description = "The signal is on stable storage. The saga as it is now; a target is shown no contents.", body = SagaView)),
)]
pub(super) async fn signal(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    admit_call(&change, params)?;
    let id = saga_id(&id)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let input = json::read_valid(&body.bytes, read_signal)?.ok_or_else(Problem::internal)?;
    let content = signal_content(&hub, &input)?;

    let is_shown = |saga: &Saga| may_signal_any_step(&change.caller, saga);
    let found = FoundSaga::by_id_if(&hub, id, Consistency::Linearizable, is_shown).await?;
    signal_found(&hub, &change, found, &input.step, content).await
}

/// Signal a step of a saga by its key
///
/// Signals the newest saga that the sender has started with this key. A repeat with the same
/// `Idempotency-Key` goes to the same saga, even if the key has started another one since.
#[utoipa::path(
    post,
    path = "/api/v1/sagas/signal",
    operation_id = "signalSagaByKey",
    tag = "sagas",
    params(ReasonHeader, IdempotencyKeyHeader),
    request_body = SagaSignalByKeyInput,
    responses((status = 200, description = "As for a signal by id.", body = SagaView)),
)]
pub(super) async fn signal_by_key(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Response, Problem> {
    admit_call(&change, params)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let input = json::read_valid(&body.bytes, |reader| {
        Some(SagaSignalByKeyInput { saga: read_saga_key(reader), signal: read_signal(reader)? })
    });
    let SagaSignalByKeyInput { saga: key, signal: input } = input?.ok_or_else(Problem::internal)?;
    let content = signal_content(&hub, &input)?;

    let is_shown = |saga: &Saga| may_signal_any_step(&change.caller, saga);
    let found = FoundSaga::by_key(&hub, &change, &key, &format!("signal {}", input.step), is_shown).await?;
    signal_found(&hub, &change, found, &input.step, content).await
}

fn admit_call(change: &ChangeRequest, params: Params) -> Result<(), Problem> {
    change.caller.reach(&SIGNAL_SCOPES)?;
    params.finish()?;
    reject_preconditions(&change.headers)
}

async fn signal_found(
    hub: &Hub,
    change: &ChangeRequest,
    found: FoundSaga,
    name: &StepName,
    content: SignalContent,
) -> Result<Response, Problem> {
    let saga = Arc::clone(&found.saga);
    let (index, step) = waiting_step(&saga, name)?;
    if !may_signal(&change.caller, &saga, step) {
        let detail =
            format!("only the saga's sender, {} and their managers may signal this step", step.target);
        return Err(Problem::new(code::FOREIGN_SERVICE, detail));
    }

    let identity = match &content {
        SignalContent::Value(value) => format!("value {}", canonical(value)),
        SignalContent::Rejection(reason) => format!("reject {reason}"),
    };
    let signal = Signal {
        step: index,
        content,
        fingerprint: fingerprint(identity.as_bytes()),
        by: change.actor(),
        received_at: hub.clock.now(),
    };

    let work = async {
        match store(hub, found, &signal).await? {
            Ok(found) => {
                found.await_copy(hub).await?;
                found.respond(hub, &change.caller, StatusCode::OK).await
            }
            Err(refused @ Refused::LateSignal { status }) => {
                record_late(hub, &saga, name, &signal).await?;
                let is_own = change.caller.0.may_send_as(&step.target);
                let compensated_by = (is_own && undoes(&saga, index, step)).then(|| step.target.clone());
                Err(Problem::from(refused).saga(saga.id, status).compensated_by(compensated_by))
            }
            Err(refused @ Refused::OtherSignal { status }) => {
                Err(Problem::from(refused).saga(saga.id, status))
            }
            Err(refused) => Err(refused.into()),
        }
    };

    if change.is_routine(is_signalling_service(&change.caller, &saga, step)) {
        work.await
    } else {
        change.audited(hub, "saga.signal", saga.id, work).await
    }
}

/// Whether a saga that compensates sends the compensation of this step, or has sent it.
fn undoes(saga: &Saga, index: usize, step: &Step) -> bool {
    let mut moves = saga.history.iter().chain([&saga.current]).filter(|one| one.step == index);
    step.compensation.is_some()
        && moves.any(|one| one.report.as_ref().is_none_or(|report| report.outcome != Outcome::NotSent))
}

/// Returns the saga with the signal, or its refusal.
async fn store(hub: &Hub, found: FoundSaga, signal: &Signal) -> Result<Result<FoundSaga, Refused>, Problem> {
    // A repeat and a refusal need no proposal. For a saga that has ended, every signal is one of the two.
    let is_repeat = found.saga.signal_of(signal.step).is_some();
    match Saga::clone(&found.saga).signal(signal.clone(), signal.received_at) {
        Err(refused) => return Ok(Err(refused)),
        Ok(()) if is_repeat => return Ok(Ok(found)),
        Ok(()) => {}
    }

    // The saga recognises a repeat by itself, so this needs no room in the table of requests.
    let command = Command::Saga(SagaCommand::Signal { id: found.saga.id, signal: signal.clone() });
    match submit(hub, RequestId(Uuid::nil()), command, hub.deadline()).await? {
        Ok(changed) => FoundSaga::from_change(changed).map(Ok),
        Err(Refusal::Saga(refused)) => Ok(Err(refused)),
        Err(refusal) => Err(refusal.into()),
    }
}

/// If this fails, the caller gets no 409 and tries again, so that no late signal is lost in silence.
async fn record_late(hub: &Hub, saga: &Saga, step: &StepName, signal: &Signal) -> Result<(), Problem> {
    let deadline = hub.deadline();
    hub.store_call(deadline, archive(hub, deadline).record_late_signal(saga.id, signal.step, &signal.into()))
        .await?;

    hub.metrics.late_signals.inc();
    tracing::info!(saga = %saga.id, %step, "a signal came after its saga had begun to compensate");
    Ok(())
}
