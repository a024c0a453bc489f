//! Fixtures for the unit tests of commands.

use serde_json::{Value, json};

/// The arguments in these words, as after the command's name on the command line.
pub(crate) fn arguments<A: clap::Args>(words: &[&str]) -> Result<A, clap::Error> {
    let command = A::augment_args(clap::Command::new("message-hub"));
    let matches = command.try_get_matches_from(std::iter::once(&"message-hub").chain(words))?;
    <A as clap::FromArgMatches>::from_arg_matches(&matches)
}

/// A pending message as a node shows it, with the fields of `overrides` in place of its own.
pub(crate) fn message(overrides: &Value) -> String {
    let mut message = json!({
        "id": "00000000-0001-7000-8000-000000000005", "status": "pending", "sender_service": "story",
        "target_service": "stock", "message_type": "order placed", "content": {"note": "it's 2"}, "priority": 4,
        "retry_count": 0, "created_at": "2026-11-23T08:00:00Z",
    });
    message.as_object_mut().unwrap().extend(overrides.as_object().unwrap().clone());
    message.to_string()
}
