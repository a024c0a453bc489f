//! Sending messages in batches: the size of a request, its results, and when to send it again.

use std::time::Duration;

use hub_types::error::code;
use hub_types::id::MessageId;
use hub_types::message::{BatchItem, MessageContext};
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::Problem;

/// Where a batch is posted.
pub const BATCH_PATH: &str = "/api/v1/messages/batch";
/// Maximum number of messages in a request: the default limit of the hub.
pub const MAX_BATCH_SIZE: usize = 1_000;

/// The size at which a request is full.
pub const MAX_BATCH_BYTES: usize = 4 << 20;

/// How long to keep trying while the hub accepts no message.
pub const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The backoff before another try if the hub does not name one.
pub const DEFAULT_BACKOFF: Duration = Duration::from_secs(1);

/// The hub's id of a message, or why it has not accepted it.
pub type MessageOutcome = Result<MessageId, Box<Problem>>;

/// The body of a request, from the JSON text of each message and its context. The texts keep their bytes, so
/// that the hub recognises a repeat.
pub fn request_body<'a>(messages: impl IntoIterator<Item = (&'a str, &'a MessageContext)>) -> String {
    let (texts, contexts): (Vec<_>, Vec<_>) = messages.into_iter().unzip();
    format!(r#"{{"messages":[{}],"contexts":{}}}"#, texts.join(","), json!(contexts))
}

/// Whether the hub has accepted the message's key earlier, with other bytes.
pub fn is_key_reused(problem: &Problem) -> bool {
    problem.code == code::KEY_REUSED.to_string()
}

/// Whether another try may succeed.
pub fn is_transient(problem: &Problem) -> bool {
    problem.status == 429 || problem.is_passing()
}

/// Whether the hub may accept a smaller request: one with fewer bytes or messages, or within a rate limit.
pub fn may_accept_smaller(problem: &Problem) -> bool {
    matches!(problem.status, 400 | 413 | 422 | 429)
}

/// How long to wait before another try.
pub fn backoff_for(problem: &Problem) -> Duration {
    problem.retry_after_ms.map_or(DEFAULT_BACKOFF, Duration::from_millis).min(STALL_TIMEOUT)
}

/// Whether an atomic batch was refused as a whole.
pub fn is_batch_refusal(problem: &Problem) -> bool {
    problem.code == code::BATCH_REFUSED.to_string()
}

/// The problem of each of the `count` messages, if an atomic batch was refused because of some of them.
pub fn atomic_results<T: DeserializeOwned>(problem: &Problem, count: usize) -> Option<Vec<T>> {
    let results: Vec<T> = serde_json::from_str(problem.results.as_ref()?.get()).ok()?;
    (is_batch_refusal(problem) && results.len() == count).then_some(results)
}

/// The outcome of each of the `count` messages; `None` if the response does not match the request.
pub fn into_outcomes(results: Vec<BatchItem>, count: usize) -> Option<Vec<MessageOutcome>> {
    let outcome = |result| match result {
        BatchItem::Accepted(accepted) => Ok(accepted.id),
        BatchItem::Refused(problem) => Err(problem),
    };
    (results.len() == count).then(|| results.into_iter().map(outcome).collect())
}

#[cfg(test)]
mod tests {
    use hub_types::message::{BatchInput, MessageInput};

    use super::*;

    #[test]
    fn a_body_from_texts_equals_that_from_the_input_type() {
        let message = MessageInput { content: Some("1.50".into()), ..MessageInput::default() };
        let context = MessageContext { idempotency_key: Some("7".to_owned()), ..MessageContext::default() };
        let text = serde_json::to_string(&message).unwrap();

        let body = request_body([(text.as_str(), &context); 2]);

        let input = BatchInput { messages: vec![message; 2], contexts: Some(vec![context; 2]) };
        assert_eq!(serde_json::from_str::<serde_json::Value>(&body).unwrap(), json!(input));
        assert_eq!(body.matches(&text).count(), 2, "the messages keep their bytes");
    }
}
