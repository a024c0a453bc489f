//! Stores the messages of a request, and answers repeats with the present state of their first message. The
//! stores remember only the state in which they accepted it.

use std::time::Instant;

use axum::http::{HeaderName, HeaderValue};
use axum::response::Response;
use hub_core::error::code;
use hub_core::id::MessageId;
use hub_core::message::{HoldKind, NewMessage, Status};
use hub_core::port::{AcceptMode, AcceptRefusal, Accepted, Consistency, StoreError};
use hub_types::message::AcceptedView;

use super::held_limit::held_refusals;
use super::repeat::store_or_replay;
use crate::hub::Hub;
use crate::problem::Problem;

/// `Idempotent-Replayed`: an earlier request with the same key has done all of this.
const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");

fn accepted_view(Accepted { id, status, created_at, replayed }: Accepted) -> AcceptedView {
    AcceptedView {
        id,
        status: status.into(),
        created_at,
        replayed,
        deleted: false,
        error_message: None,
        target_reason: None,
        waiting_for: None,
    }
}

/// The outcome for one message.
pub(crate) type AcceptOutcome = Result<AcceptedView, Problem>;

/// Stores the messages, and returns the outcome of each, in order.
pub(crate) async fn accept(
    hub: &Hub,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, StoreError> {
    let mut refusals = held_refusals(hub, &messages, deadline).await.map_err(|error| match error {
        // Nothing is written yet.
        StoreError::Unknown(reason) => StoreError::Unavailable { reason, retryable: true },
        error => error,
    })?;
    if refusals.is_empty() {
        return store(hub, messages, mode, deadline).await;
    }

    let ids: Vec<_> = messages.iter().map(|message| message.id).collect();
    let others: Vec<_> = messages.into_iter().filter(|message| !refusals.contains_key(&message.id)).collect();
    let stored = if mode == AcceptMode::Atomic || others.is_empty() {
        Vec::new()
    } else {
        store(hub, others, mode, deadline).await?
    };

    let mut stored = stored.into_iter();
    let outcome = |id| match refusals.remove(id) {
        Some(problem) => Err(problem),
        None => stored.next().unwrap_or_else(|| Err(AcceptRefusal::BatchRefused.into())),
    };
    Ok(ids.iter().map(outcome).collect())
}

async fn store(
    hub: &Hub,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
) -> Result<Vec<AcceptOutcome>, StoreError> {
    let sender_decides = messages.iter().any(|message| matches!(message.hold, Some(HoldKind::Sender { .. })));
    let results = store_or_replay(hub, messages, mode, deadline).await?;
    let repeated = results.iter().flatten().filter(|accepted| accepted.replayed);
    let statuses = statuses(hub, repeated.map(|accepted| accepted.id).collect(), deadline).await;
    // Other messages of the request may be stored, so this is no rejection.
    let read_error = |error| StoreError::Unknown(format!("a repeated message could not be read: {error}"));
    let mut statuses = statuses.map_err(read_error)?.into_iter();
    let outcomes = results.into_iter().map(|result| {
        let accepted = accepted_view(result?);
        if !accepted.replayed {
            return Ok(accepted);
        }
        match statuses.next().flatten() {
            Some(status) => Ok(AcceptedView { status: status.into(), ..accepted }),
            // With the status `held`, the sender would commit its work for a message that may have been
            // dropped.
            None if sender_decides => Err(deleted(accepted.id)),
            None => Ok(AcceptedView { deleted: true, ..accepted }),
        }
    });
    Ok(outcomes.collect())
}

/// Marks the response to a request that repeats an earlier one.
pub(crate) fn mark_replayed(response: &mut Response) {
    response.headers_mut().insert(REPLAYED, HeaderValue::from_static("true"));
}

/// The present state of each message; `None` if it has ended and was deleted.
async fn statuses(
    hub: &Hub,
    ids: Vec<MessageId>,
    deadline: Instant,
) -> Result<Vec<Option<Status>>, StoreError> {
    if ids.is_empty() {
        return Ok(Vec::new());
    }

    // One read for all: senders repeat a batch when the store is slow, so a repeat must not cost more than
    // the first request.
    let read = hub.consumer_queue.statuses(&ids, Consistency::Linearizable, deadline);
    let summaries = hub.store_call(deadline, read).await?;
    Ok(summaries.into_iter().map(|summary| summary.map(|summary| summary.status)).collect())
}

fn deleted(id: MessageId) -> Problem {
    let detail = "the first message with this Idempotency-Key has ended, and its record was deleted. It may have been \
                  delivered: use a new key only if your own transaction did not commit";
    Problem::new(code::MESSAGE_CONFLICT, detail).message_id(id)
}
