//! Acks: of one message, with its reply, and of many.

use std::num::NonZeroU32;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use hub_core::control;
use hub_core::delivery::Ack;
use hub_core::error::{FieldError, code};
use hub_core::id::MessageId;
use hub_core::message::{Attempt, MAX_REPLY_BYTES, Summary};
use hub_core::port::{AckOutcome, Consistency};
use hub_core::saga::NO_ROOM_FOR_REPLY_ERROR;
use hub_types::consumer::{AckBatchInput, AckBatchView, AckInput, LeaseView};
use hub_types::message::MessageStatus;
use serde_json::value::RawValue;

use super::audit::ConsumerAudit;
use super::{MAX_BODY_BYTES, Outcome, admit_call, batch_item, is_stored, read_summaries, require_own};
use crate::extract::{Params, message_id, read_body, read_optional_body};
use crate::hub::Hub;
use crate::json::{self, Reader};
use crate::problem::Problem;
use crate::v1::control::ChangeRequest;
use crate::v1::message::{conflict, no_message};

/// Most ids in one call.
const MAX_IDS: usize = 1_000;

fn read_ack_batch(reader: &mut Reader<'_, '_, '_>) -> AckBatchInput {
    let ids = reader.array("ids", MAX_IDS, |item, path, errors| {
        let id: Option<MessageId> = serde_json::from_str(item.get()).ok();
        if id.is_none() {
            FieldError::invalid(path.pointer(), "must be the id of a message").add_to(errors);
        }
        id
    });
    if ids.is_none() && reader.has_no_errors() {
        reader.invalid("ids", "is required");
    }
    let ids = ids.unwrap_or_default();

    let attempts: Option<Vec<NonZeroU32>> = reader.typed("attempts", "an array of numbers from 1");
    if attempts.as_ref().is_some_and(|attempts| attempts.len() != ids.len()) && reader.has_no_errors() {
        reader.invalid("attempts", "must have one number for each id");
    }
    AckBatchInput { ids, attempts }
}

/// Reads `reply` and `reply_dropped`.
pub(super) fn read_reply<'a>(reader: &mut Reader<'a, '_, '_>) -> (Option<&'a RawValue>, bool) {
    let reply = reader.raw("reply");
    if reply.is_some_and(|reply| reply.get().len() > MAX_REPLY_BYTES) {
        reader.too_large("reply", format!("must be at most {MAX_REPLY_BYTES} bytes"));
    }
    (reply, reader.typed("reply_dropped", "true or false").unwrap_or(false))
}

/// Acknowledge a message
///
/// Ends a pulled or deferred message as `delivered`. This works for any open message that was handed out at
/// least once, even after its lease, and it is safe to repeat the call.
#[utoipa::path(
    post,
    path = "/api/v1/messages/{id}/ack",
    operation_id = "ackMessage",
    tag = "consumers",
    params(("id" = String, Path, description = "The message's id.", format = "uuid")),
    request_body = Option<AckInput>,
    responses((status = 200, description = "The message is delivered.", body = LeaseView)),
)]
pub(super) async fn ack(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    Path(id): Path<String>,
    params: Params,
    body: Body,
) -> Result<Json<LeaseView>, Problem> {
    admit_call(&change.caller, params)?;
    let message = message_id(&id)?;
    let body = read_optional_body(&hub, &change.headers, body, MAX_REPLY_BYTES + MAX_BODY_BYTES).await?;
    let AckInput { attempt, reply, reply_dropped } = json::read_valid(&body.bytes, |reader| {
        let (reply, reply_dropped) = read_reply(reader);
        AckInput { attempt: reader.number("attempt", 1, u32::MAX), reply, reply_dropped }
    })?;

    let ack = Ack { message, attempt, reply: reply.map(|reply| reply.get().into()), reply_dropped };
    ack_all(&hub, &change, vec![ack]).await?.pop().ok_or_else(Problem::internal)?.map(Json)
}

/// Acknowledge several messages
///
/// Each message is acknowledged or refused on its own, and the answer is 200 even if all fail.
#[utoipa::path(
    post,
    path = "/api/v1/messages/ack",
    operation_id = "ackMessages",
    tag = "consumers",
    request_body = AckBatchInput,
    responses((status = 200, description = "The result for each message, in the order of the request.", body = AckBatchView)),
)]
pub(super) async fn ack_batch(
    State(hub): State<Arc<Hub>>,
    change: ChangeRequest,
    params: Params,
    body: Body,
) -> Result<Json<AckBatchView>, Problem> {
    admit_call(&change.caller, params)?;
    let body = read_body(&hub, &change.headers, body, MAX_BODY_BYTES, false).await?;
    let AckBatchInput { ids, attempts } = json::read_valid(&body.bytes, read_ack_batch)?;
    let mut attempts = attempts.into_iter().flatten().map(NonZeroU32::get);
    let acks = ids.into_iter().map(|message| Ack { attempt: attempts.next(), ..Ack::new(message) }).collect();

    let outcomes = ack_all(&hub, &change, acks).await?;
    Ok(Json(AckBatchView { results: outcomes.iter().map(batch_item).collect() }))
}

/// Acknowledges the caller's messages in one write. Returns a result for each ack, in order.
pub(super) async fn ack_all(
    hub: &Hub,
    change: &ChangeRequest,
    acks: Vec<Ack>,
) -> Result<Vec<Outcome>, Problem> {
    if acks.is_empty() {
        return Ok(Vec::new());
    }

    let deadline = hub.deadline();
    let ids: Vec<MessageId> = acks.iter().map(|ack| ack.message).collect();
    // After the ack, the saga soon has another message.
    let warnings: Vec<_> = hub.view.with(|state| acks.iter().map(|ack| warnings(state, ack)).collect());
    // The target of a message never changes, so this node must catch up only if it lacks one.
    let mut summaries = read_summaries(hub, &ids, Consistency::Stale, deadline).await?;
    if summaries.contains(&None) {
        summaries = read_summaries(hub, &ids, Consistency::Linearizable, deadline).await?;
    }
    let mut allowed = Vec::with_capacity(acks.len());
    let mut checks = Vec::with_capacity(acks.len());
    for (ack, summary) in acks.into_iter().zip(summaries) {
        checks.push(
            require_own(hub, &change.caller, summary)
                .map(|summary| allowed.push((with_kept_reply(ack, &summary), summary))),
        );
    }

    let acked = allowed.iter().map(|(ack, summary)| (ack.message, &summary.target));
    let audit = ConsumerAudit::new(hub, change, "message.ack", acked);

    let work = async {
        let outcomes = if allowed.is_empty() {
            Vec::new()
        } else {
            hub.store_call(deadline, hub.consumers.ack(allowed, deadline)).await?
        };
        let mut outcomes = outcomes.into_iter();
        let results = ids.into_iter().zip(checks).zip(warnings).map(|((id, check), warnings)| {
            let outcome = check.and_then(|()| outcomes.next().ok_or_else(Problem::internal));
            let view = outcome.and_then(|outcome| ack_view(id, outcome));
            view.map(|view| LeaseView { warnings, ..view }).map_err(|problem| problem.message_id(id))
        });
        Ok(results.collect::<Vec<_>>())
    };
    audit.around(work, |outcomes, id| is_stored(outcomes, id)).await
}

fn warnings(state: &control::State, ack: &Ack) -> Vec<String> {
    let is_lost = ack.reply.as_ref().is_some_and(|reply| {
        state.sagas.by_message().get(&ack.message).is_some_and(|saga| !saga.has_room_for_reply(reply.len()))
    });
    if is_lost { vec![NO_ROOM_FOR_REPLY_ERROR.to_owned()] } else { Vec::new() }
}

/// Unless the sender asked for the reply, only its start is kept, like that of any response.
fn with_kept_reply(ack: Ack, summary: &Summary) -> Ack {
    if summary.keeps_reply() {
        return ack;
    }
    let start =
        |reply: Arc<str>| reply.get(..reply.floor_char_boundary(Attempt::MAX_RESPONSE_BYTES)).map(Arc::from);
    Ack { reply: ack.reply.and_then(start), ..ack }
}

fn ack_view(id: MessageId, outcome: AckOutcome) -> Result<LeaseView, Problem> {
    match outcome {
        AckOutcome::Delivered | AckOutcome::Repeated => Ok(LeaseView::new(id, MessageStatus::Delivered)),
        AckOutcome::Conflict(status) if status.is_open() => {
            let detail = format!("the message is {status}, and nobody has received it yet");
            Err(Problem::new(code::MESSAGE_CONFLICT, detail).message_status(status.into_str()))
        }
        AckOutcome::Conflict(status) => Err(conflict(id, status, "acknowledged")),
        AckOutcome::NotFound => Err(no_message()),
    }
}
