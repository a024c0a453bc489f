//! Accepts messages with group commit.

mod batch;
pub(super) mod dedup;
mod flusher;
mod queue;
mod statement;
mod unstorable;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, StoreError};
use tokio::sync::oneshot;

use super::inner::Inner;
use super::promoter;
pub(super) use flusher::run;
pub(super) use queue::WriteQueue;
use queue::{AcceptResult, MAX_FLUSH_BYTES, MAX_FLUSH_ROWS, Ticket, WriteUnit};

/// A batch is split into units of this many messages, so that the flushers share the work.
const MAX_UNIT_ROWS: usize = MAX_FLUSH_ROWS;
/// An answer that takes longer may never come.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(500);
/// How long to wait for an answer once writes are known to hang. If the cause is a locked table, the answer
/// comes soon.
const BLOCKED_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

type ResponseReceiver = oneshot::Receiver<Result<Vec<AcceptResult>, StoreError>>;

/// A unit passed to the flushers.
struct QueuedUnit {
    response: ResponseReceiver,
    ticket: Arc<Ticket>,
}

/// Splits messages, in order, into units that are each written in one statement.
fn split_into_units(messages: Vec<NewMessage>, mode: AcceptMode) -> Vec<(usize, Vec<NewMessage>)> {
    let mut units = Vec::new();
    let mut chunk: Vec<NewMessage> = Vec::new();
    let mut bytes = 0;
    for message in messages {
        let size = message.size_hint();
        let full = chunk.len() >= MAX_UNIT_ROWS || bytes + size > MAX_FLUSH_BYTES;
        if mode != AcceptMode::Atomic && !chunk.is_empty() && full {
            units.push((bytes, std::mem::take(&mut chunk)));
            bytes = 0;
        }
        bytes += size;
        chunk.push(message);
    }
    if !chunk.is_empty() {
        units.push((bytes, chunk));
    }
    units
}

/// Writes messages, as described by the port.
pub(super) async fn accept(
    inner: &Inner,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
) -> Result<Vec<AcceptResult>, StoreError> {
    if let Some(fault) = inner.work.fail_fast_error() {
        return Err(fault.into());
    }
    // A replacement needs a transaction.
    let mode =
        if messages.iter().any(|message| message.replaces().is_some()) { AcceptMode::Atomic } else { mode };
    let joins_key = messages.iter().any(|message| message.ordering_key.is_some() && message.hold.is_none());
    let mut queued = Vec::new();
    let mut failed = None;
    for (bytes, messages) in split_into_units(messages, mode) {
        let (response, receiver) = oneshot::channel();
        let ticket = Arc::new(Ticket::default());
        let unit = WriteUnit { messages, mode, bytes, deadline, response, ticket: Arc::clone(&ticket) };
        match inner.queue.push(unit) {
            Ok(()) => queued.push(QueuedUnit { response: receiver, ticket }),
            Err(error) => {
                failed = Some(error);
                break;
            }
        }
    }
    let mut results = Vec::new();
    let mut unknown = false;
    for one in queued {
        match await_response(inner, one, deadline).await {
            Ok(chunk) => results.extend(chunk),
            Err(error) => {
                unknown |= matches!(error, StoreError::Unknown(_));
                failed = failed.filter(|_| !unknown).or(Some(error));
            }
        }
    }
    if joins_key && !results.is_empty() {
        promoter::promote(inner, deadline).await;
    }
    match failed {
        None => Ok(results),
        // Part of the batch was written, so the whole cannot be reported as certainly not done.
        Some(error) if !results.is_empty() || unknown => Err(StoreError::Unknown(error.to_string())),
        Some(error) => Err(error),
    }
}

async fn await_response(
    inner: &Inner,
    queued: QueuedUnit,
    deadline: Instant,
) -> Result<Vec<AcceptResult>, StoreError> {
    let QueuedUnit { mut response, ticket } = queued;
    let soon = deadline.min(inner.ports.clock.instant() + SLOW_WRITE_THRESHOLD);
    if let Ok(response) = tokio::time::timeout_at(soon.into(), &mut response).await {
        return flatten_response(response);
    }
    let blocked = tokio::select! {
        response = &mut response => return flatten_response(response),
        blocked = inner.work.wait_until_blocked() => Some(blocked),
        () = tokio::time::sleep_until(deadline.into()) => None,
    };
    if ticket.try_cancel() {
        let late = || StoreError::Unavailable {
            reason: "PostgreSQL did not accept earlier messages in time".to_owned(),
            retryable: true,
        };
        return Err(blocked.map_or_else(late, StoreError::from));
    }
    let Some(blocked) = blocked else {
        return Err(StoreError::Unknown("PostgreSQL did not confirm the write in time".to_owned()));
    };
    match tokio::time::timeout(BLOCKED_WRITE_TIMEOUT, response).await {
        Ok(response) => flatten_response(response),
        Err(_) => Err(StoreError::Unknown(blocked.to_string())),
    }
}

fn flatten_response(
    response: Result<Result<Vec<AcceptResult>, StoreError>, oneshot::error::RecvError>,
) -> Result<Vec<AcceptResult>, StoreError> {
    response.unwrap_or_else(|_| Err(StoreError::Unknown("the store stopped before it answered".to_owned())))
}
