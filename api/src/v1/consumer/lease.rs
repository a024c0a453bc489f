//! The calls that need the current lease on a message: nack, release and extend.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use hub_core::delivery::{ConsumerLease, LeaseRefusal, MAX_LEASE, Nack, Settlement, Unreadable};
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::Summary;
use hub_core::port::Consistency;
use hub_types::consumer::{ExtendInput, LeaseView, NackInput, ReleaseInput};
use hub_types::message::MessageStatus;

use super::audit::ConsumerAudit;
use super::returns::{LeaseReturn, return_one};
use super::{MAX_BODY_BYTES, admit_call, read_summaries, require_own};
use crate::extract::{Caller, Params, message_id, read_optional_body};
use crate::hub::Hub;
use crate::json::{self, Reader};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;

/// The longest reason of a nack, in characters.
const MAX_REASON_CHARS: usize = 1_024;
const MAX_LEASE_SECONDS: u32 = MAX_LEASE.as_secs() as u32;

/// Return a message
///
/// Ends the attempt of a pulled or deferred message as failed. The message is retried by its service's rules,
/// or becomes a dead letter if it has no retry left or `reject` is set. With `snooze`, it waits for
/// `delay_seconds` and uses no retry. 409 says that the attempt has ended already, for example with its
/// lease.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/nack",
    operation_id = "nackMessage",
    tag = "consumers",
    params(
        ("id" = String, Path, description = "The message's id.", format = "uuid"),
        ("Hub-Unreadable" = Option<String>, Header, description = "`type` if this release has no handler for the message, or `content` if the content does not fit it. The hub then decides between a retry and a rejection, and never rejects the step of a saga."),
    ),
    request_body = NackInput,
    responses((status = 200, description = "The message waits for a retry, or is a dead letter.", body = LeaseView)),
)]
pub(super) async fn nack(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<LeaseView>, Problem> {
    admit_call(&change.caller, params)?;
    let id = message_id(&id)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let input = json::read_valid(&body.bytes, read_nack)?;
    let unreadable = change.headers.get(Unreadable::HEADER).map(|value| Unreadable::parse(value.as_bytes()));

    let returned = LeaseReturn { id, attempt: input.attempt, nack: Some(to_nack(id, input, unreadable)) };
    return_one(&hub, &change, returned).await.map(Json)
}

/// Release a lease
///
/// Returns a message on which the consumer has not begun, for example because it shuts down. The message is
/// due at once, and uses up no retry.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/release",
    operation_id = "releaseLease",
    tag = "consumers",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    request_body = ReleaseInput,
    responses((status = 204, description = "The message waits for another consumer.")),
)]
pub(super) async fn release(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<StatusCode, Problem> {
    admit_call(&change.caller, params)?;
    let id = message_id(&id)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let ReleaseInput { attempt } =
        json::read_valid(&body.bytes, |reader| ReleaseInput { attempt: read_attempt(reader) })?;

    return_one(&hub, &change, LeaseReturn { id, attempt, nack: None }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Extend a lease
///
/// Sets the end of the lease on a pulled or deferred message. It can be extended again and again. 409 says
/// that the attempt has ended already: stop the work, or finish it and acknowledge the message. With
/// `saga_cause`, the lease is extended, but the message's saga no longer needs the work.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/extend",
    operation_id = "extendLease",
    tag = "consumers",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    request_body = ExtendInput,
    responses((status = 200, description = "The lease has its new end.", body = LeaseView)),
)]
pub(super) async fn extend(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<LeaseView>, Problem> {
    admit_call(&change.caller, params)?;
    let id = message_id(&id)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_BODY_BYTES).await?;
    let ExtendInput { attempt, seconds } = json::read_valid(&body.bytes, |reader| ExtendInput {
        attempt: read_attempt(reader),
        seconds: reader.required_number("seconds", 1, MAX_LEASE_SECONDS).unwrap_or_default(),
    })?;

    let deadline = hub.deadline();
    let summary = read_own(&hub, &change.caller, id, deadline).await?;
    let lease = find_lease(id, &summary, attempt)?;
    let until = hub.clock.now().plus(Duration::from_secs(seconds.into()));

    let audit = ConsumerAudit::new(&hub, &change, "message.extend", [(id, &summary.target)]);
    audit.around(settle(&hub, lease.extend(until), deadline), |(), _| true).await?;

    let cause = hub.view.with(|state| state.sagas.by_message().get(&id)?.interruption(hub.clock.now()));
    Ok(Json(LeaseView {
        lease_until: Some(until),
        saga_cause: cause.map(|cause| cause.into_str().to_owned()),
        ..LeaseView::new(id, MessageStatus::Delivering)
    }))
}

pub(super) fn read_attempt(reader: &mut Reader<'_, '_, '_>) -> u32 {
    reader.required_number("attempt", 1, u32::MAX).unwrap_or_default()
}

pub(super) fn read_nack(reader: &mut Reader<'_, '_, '_>) -> NackInput {
    let attempt = read_attempt(reader);
    let snooze = reader.typed("snooze", "true or false").unwrap_or(false);
    let delay_seconds = if snooze {
        // Without a delay, a consumer that always snoozes would get the message in a busy loop.
        reader.required_number("delay_seconds", 1, MAX_LEASE_SECONDS)
    } else {
        reader.number("delay_seconds", 0, MAX_LEASE_SECONDS)
    };
    let reject = reader.typed("reject", "true or false").unwrap_or(false);
    if reject && delay_seconds.is_some() {
        reader.invalid("delay_seconds", "cannot be combined with reject: a rejected message is not retried");
    }
    let reason = reader.text("reason");
    if reason
        .as_ref()
        .is_some_and(|reason| reason.chars().count() > MAX_REASON_CHARS || reason.contains('\0'))
    {
        reader.invalid("reason", format!("must be at most {MAX_REASON_CHARS} characters, none of them NUL"));
    }
    NackInput { attempt, delay_seconds, reject, snooze, reason: reason.map(String::from) }
}

pub(super) fn to_nack(id: MessageId, input: NackInput, unreadable: Option<Unreadable>) -> Nack {
    let NackInput { attempt: _, delay_seconds, reject, snooze, reason } = input;
    let delay = delay_seconds.map(|seconds| Duration::from_secs(seconds.into()));
    // A test message must end with its first attempt.
    Nack { delay, reject, snooze: snooze && !id.is_test(), unreadable, reason: reason.map(Arc::from) }
}

async fn read_own(hub: &Hub, caller: &Caller, id: MessageId, deadline: Instant) -> Result<Summary, Problem> {
    let found = read_summaries(hub, &[id], Consistency::Linearizable, deadline).await?.pop().flatten();
    require_own(hub, caller, found)
}

pub(super) fn find_lease(id: MessageId, summary: &Summary, attempt: u32) -> Result<ConsumerLease, Problem> {
    match ConsumerLease::find(id, summary, attempt) {
        Ok(lease) => Ok(lease),
        Err(LeaseRefusal::HeldByNode) => {
            let detail = format!("a node still holds attempt {attempt}: its deferral is not stored yet");
            Err(Problem::new(code::DEFERRAL_PENDING, detail)
                .message_id(id)
                .retry_after(Duration::from_secs(1)))
        }
        Err(LeaseRefusal::Lost(status)) if attempt > summary.attempt => {
            let detail = format!("attempt {attempt} has not begun: send the `attempt` that you received");
            Err(Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id).message_status(status.into_str()))
        }
        Err(LeaseRefusal::Lost(status)) => Err(lease_lost(id, attempt).message_status(status.into_str())),
    }
}

/// Fails if the lease has ended since it was read.
async fn settle(hub: &Hub, settlement: Settlement, deadline: Instant) -> Result<(), Problem> {
    let (id, attempt) = (settlement.claim.message, settlement.claim.attempt);
    let settled =
        hub.store_call(deadline, hub.consumer_queue.settle_leases(vec![settlement], deadline)).await?;
    if settled == [true] { Ok(()) } else { Err(lease_lost(id, attempt)) }
}

pub(super) fn lease_lost(id: MessageId, attempt: u32) -> Problem {
    let detail = format!(
        "attempt {attempt} holds no lease on the message: it has expired, or has ended with an ack or a nack"
    );
    Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id)
}
