//! What the commands that send batches of messages share: the size of a request, and when to send it again.

use std::time::Duration;

use hub_core::error::code;
use hub_core::id::MessageId;
use message_hub_client::Problem;
use serde::Deserialize;
use serde_json::Value;

pub(crate) const BATCH_PATH: &str = "/api/v1/messages/batch";
/// Maximum number of messages in a request: the default limit of the hub.
pub(crate) const MAX_BATCH_SIZE: usize = 1_000;

/// The size at which a request is full.
pub(crate) const MAX_BATCH_BYTES: usize = 4 << 20;

/// Why a message that fits into no request is refused. Only the hub knows its own limit, which is lower.
pub(crate) const TOO_LARGE: &str = "the message is too large: the hub takes content of up to 1 MiB, or \
    `messages.max_content_bytes`, which is at most 3 MiB";

/// How long to keep trying while the hub accepts no message.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The backoff before another try if the hub does not name one.
pub(crate) const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);

/// The hub's id of a message, or why it has not accepted it.
pub(crate) type MessageOutcome = Result<MessageId, Box<Problem>>;

#[derive(Deserialize)]
pub(crate) struct BatchResponse {
    /// For each message its id, or its problem.
    pub(crate) results: Vec<Value>,
}

/// Whether the hub has accepted the message's key earlier, with other bytes.
pub(crate) fn is_key_reused(problem: &Problem) -> bool {
    problem.code == code::KEY_REUSED.to_string()
}

/// Whether another try may succeed.
pub(crate) fn is_transient(problem: &Problem) -> bool {
    problem.status == 429 || problem.is_passing()
}

/// Whether the hub may accept a smaller request: one with fewer bytes or messages, or within a rate limit.
pub(crate) fn may_accept_smaller(problem: &Problem) -> bool {
    matches!(problem.status, 400 | 413 | 422 | 429)
}

pub(crate) fn backoff_for(problem: &Problem) -> Duration {
    problem.retry_after_ms.map_or(DEFAULT_BACKOFF, Duration::from_millis).min(STALL_TIMEOUT)
}

pub(crate) fn is_batch_refusal(problem: &Problem) -> bool {
    problem.code == code::BATCH_REFUSED.to_string()
}

/// The problem of each of the `count` messages, if an atomic batch was refused because of some of them.
pub(crate) fn atomic_results(problem: &Problem, count: usize) -> Option<Vec<Value>> {
    let results = problem.raw.as_ref()?.get("results")?.as_array()?;
    (is_batch_refusal(problem) && results.len() == count).then(|| results.clone())
}

/// The outcome of each of the `count` messages; `None` if the response does not match the request.
pub(crate) fn parse_results(results: Vec<Value>, count: usize) -> Option<Vec<MessageOutcome>> {
    if results.len() != count {
        return None;
    }

    let parse = |result: Value| match result.get("id") {
        Some(id) => MessageId::deserialize(id).ok().map(Ok),
        None => serde_json::from_value(result).ok().map(Err),
    };
    results.into_iter().map(parse).collect()
}
