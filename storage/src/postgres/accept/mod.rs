//! Accepts messages with group commit.

mod batch;
mod flusher;
pub(super) mod judge;
mod queue;
mod statement;
mod unfit;

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::message::NewMessage;
use hub_core::port::{AcceptMode, StoreError};
use tokio::sync::oneshot;

use super::inner::Inner;
pub(super) use flusher::run;
pub(super) use queue::Queue;
use queue::{FLUSH_BYTES, FLUSH_ROWS, Judged, Ticket, Unit};

/// A batch is split into units of this many messages, so that the flushers share the work.
const UNIT_ROWS: usize = FLUSH_ROWS;
/// An answer that takes longer may never come.
const SLOW: Duration = Duration::from_millis(500);
/// How long to wait for an answer once writes are known to hang. If the cause is a locked table, the answer comes soon.
const LAST_WAIT: Duration = Duration::from_secs(1);

type Answer = oneshot::Receiver<Result<Vec<Judged>, StoreError>>;

/// A unit passed to the flushers.
struct Handed {
    answer: Answer,
    ticket: Arc<Ticket>,
}

/// Splits messages, in order, into parts that are each written in one statement.
fn cut(messages: Vec<NewMessage>, mode: AcceptMode) -> Vec<(usize, Vec<NewMessage>)> {
    let mut units = Vec::new();
    let mut part: Vec<NewMessage> = Vec::new();
    let mut bytes = 0;
    for message in messages {
        let size = message.size_hint();
        let full = part.len() >= UNIT_ROWS || bytes + size > FLUSH_BYTES;
        if mode == AcceptMode::Each && !part.is_empty() && full {
            units.push((bytes, std::mem::take(&mut part)));
            bytes = 0;
        }
        bytes += size;
        part.push(message);
    }
    if !part.is_empty() {
        units.push((bytes, part));
    }
    units
}

/// Writes messages, as described by the port.
pub(super) async fn accept(
    inner: &Inner,
    messages: Vec<NewMessage>,
    mode: AcceptMode,
    deadline: Instant,
) -> Result<Vec<Judged>, StoreError> {
    if let Some(fault) = inner.work.refusal() {
        return Err(fault.into());
    }
    let mut handed = Vec::new();
    let mut failed = None;
    for (bytes, messages) in cut(messages, mode) {
        let (answer, receiver) = oneshot::channel();
        let ticket = Arc::new(Ticket::default());
        let atomic = mode == AcceptMode::Atomic;
        let unit = Unit { messages, atomic, bytes, deadline, answer, ticket: Arc::clone(&ticket) };
        match inner.queue.push(unit) {
            Ok(()) => handed.push(Handed { answer: receiver, ticket }),
            Err(error) => {
                failed = Some(error);
                break;
            }
        }
    }
    let mut results = Vec::new();
    let mut unknown = false;
    for one in handed {
        match wait(inner, one, deadline).await {
            Ok(part) => results.extend(part),
            Err(error) => {
                unknown |= matches!(error, StoreError::Unknown(_));
                failed = failed.filter(|_| !unknown).or(Some(error));
            }
        }
    }
    match failed {
        None => Ok(results),
        // Part of the batch was written, so the whole cannot be reported as certainly not done.
        Some(error) if !results.is_empty() || unknown => Err(StoreError::Unknown(error.to_string())),
        Some(error) => Err(error),
    }
}

async fn wait(inner: &Inner, handed: Handed, deadline: Instant) -> Result<Vec<Judged>, StoreError> {
    let Handed { mut answer, ticket } = handed;
    let soon = deadline.min(inner.ports.clock.instant() + SLOW);
    if let Ok(answer) = tokio::time::timeout_at(soon.into(), &mut answer).await {
        return told(answer);
    }
    let hindered = tokio::select! {
        answer = &mut answer => return told(answer),
        hindered = inner.work.is_held() => Some(hindered),
        () = tokio::time::sleep_until(deadline.into()) => None,
    };
    if ticket.give_up() {
        let late = || StoreError::Unavailable {
            reason: "PostgreSQL did not accept earlier messages in time".to_owned(),
            retryable: true,
        };
        return Err(hindered.map_or_else(late, StoreError::from));
    }
    let Some(hindered) = hindered else {
        return Err(StoreError::Unknown("PostgreSQL did not confirm the write in time".to_owned()));
    };
    match tokio::time::timeout(LAST_WAIT, answer).await {
        Ok(answer) => told(answer),
        Err(_) => Err(StoreError::Unknown(hindered.to_string())),
    }
}

fn told(
    answer: Result<Result<Vec<Judged>, StoreError>, oneshot::error::RecvError>,
) -> Result<Vec<Judged>, StoreError> {
    answer.unwrap_or_else(|_| Err(StoreError::Unknown("the store stopped before it answered".to_owned())))
}
