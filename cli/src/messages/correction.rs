//! The command that sends other content in place of a message that its target has refused.

use hub_core::delivery::DeadReason;
use message_hub_client::{MessageInput, MessageView, ResendKind};

use crate::Failure;
use crate::arg_parsers::shell_quote;

/// Longer content, in bytes, comes from a file.
const MAX_INLINE_CONTENT: usize = 1_000;

/// The command that sends a rejected message again; `None` for other messages. The person who copies it corrects the content.
pub(super) fn command(message: &MessageView<'_>) -> Result<Option<String>, Failure> {
    if message.saga.is_some() || message.reason.as_deref() != Some(DeadReason::Rejected.as_str()) {
        return Ok(None);
    }
    let MessageInput {
        sender_service,
        target_service,
        message_type,
        content,
        metadata,
        priority,
        max_retries,
        ordering_key,
        keep_reply,
        // A correction has none of these.
        delay_seconds: _,
        deliver_at: _,
        ttl_seconds: _,
        expires_at: _,
        idempotency_key: _,
        transaction_id: _,
        check: _,
        check_after_seconds: _,
        topic: _,
    } = message.to_input(ResendKind::Corrected).map_err(Failure::failed)?;
    let content = content.as_deref().map(single_line).filter(|content| content.len() <= MAX_INLINE_CONTENT);
    let options = [
        ("sender", sender_service),
        ("target", target_service),
        ("type", message_type),
        ("ordering-key", ordering_key),
        ("priority", priority.map(|priority| priority.to_string())),
        ("max-retries", max_retries.map(|retries| retries.to_string())),
        ("metadata", metadata.as_deref().map(single_line)),
        ("content", Some(content.unwrap_or_else(|| "@FILE".to_owned()))),
    ];
    let options: String = options
        .into_iter()
        .filter_map(|(name, value)| Some(format!(" --{name} {}", shell_quote(&value?))))
        .collect();
    let keep_reply = if keep_reply == Some(true) { " --keep-reply" } else { "" };
    Ok(Some(format!("message-hub messages send{keep_reply}{options}")))
}

/// JSON text on one line. Its line breaks are all between tokens: in strings, they are escaped.
fn single_line(json: &str) -> String {
    json.replace(['\n', '\r'], " ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::testing::message;

    /// The command for a rejected dead letter in which `field` has this value.
    fn command_with(field: &str, value: Value) -> Option<String> {
        let mut overrides = json!({"status": "dead_letter", "reason": "rejected"});
        overrides[field] = value;
        command(&serde_json::from_str(&message(&overrides)).unwrap()).unwrap()
    }

    #[test]
    fn a_refused_message_comes_with_the_command_that_corrects_it() {
        let start = "message-hub messages send --sender story --target stock --type 'order placed'";
        let start = format!("{start} --priority 4");
        let plain = command_with("metadata", Value::Null).unwrap();
        assert_eq!(plain, format!(r#"{start} --content '{{"note":"it'\''s 2"}}'"#));
        let metadata = command_with("metadata", json!({"a": 1})).unwrap();
        assert!(metadata.contains(r#" --metadata '{"a":1}' --content"#), "{metadata}");
        for (field, value) in
            [("contents_hidden", json!(true)), ("content", json!("x".repeat(MAX_INLINE_CONTENT)))]
        {
            assert_eq!(command_with(field, value).unwrap(), format!("{start} --content '@FILE'"));
        }
        assert_eq!(command_with("reason", json!("exhausted")), None);
    }
}
