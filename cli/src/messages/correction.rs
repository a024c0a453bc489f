//! The command that sends other content in place of a message that its target has refused.

use bytes::Bytes;
use hub_core::delivery::DeadReason;
use message_hub_client::Error;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::Failure;
use crate::arg_parsers::shell_quote;

/// Longer content, in bytes, comes from a file.
const MAX_INLINE_CONTENT: usize = 1_000;

/// The parts of a message that the new one takes over.
#[derive(Deserialize)]
struct Message {
    #[serde(default)]
    reason: Option<String>,
    sender_service: String,
    target_service: String,
    message_type: String,
    content: Box<RawValue>,
    #[serde(default)]
    contents_hidden: bool,
    #[serde(default)]
    metadata: Option<Box<RawValue>>,
    priority: u8,
}

impl Message {
    /// Sends the message again. The person who copies the command corrects the content in it.
    fn command(&self) -> String {
        let mut words = vec!["message-hub messages send".to_owned()];
        let mut put = |option: &str, value: &str| words.push(format!("--{option} {}", shell_quote(value)));
        put("sender", &self.sender_service);
        put("target", &self.target_service);
        put("type", &self.message_type);
        put("priority", &self.priority.to_string());
        if let Some(metadata) = self.metadata.as_deref().filter(|_| !self.contents_hidden) {
            put("metadata", &single_line(metadata));
        }
        match single_line(&self.content) {
            content if content.len() <= MAX_INLINE_CONTENT && !self.contents_hidden => {
                put("content", &content)
            }
            _ => put("content", "@FILE"),
        }
        words.join(" ")
    }
}

/// JSON text on one line. Its line breaks are all between tokens: in strings, they are escaped.
fn single_line(json: &RawValue) -> String {
    json.get().replace(['\n', '\r'], " ")
}

/// The message as people see it: if its target has refused it, with the command that sends it again once it is corrected.
pub(super) fn with_correction_command(message: &Bytes) -> Result<Bytes, Failure> {
    let mut shown: Value = serde_json::from_slice(message).map_err(|source| Error::Answer { source })?;
    if let Some(action) = shown.pointer_mut("/waiting_for/action")
        && let Ok(refused) = serde_json::from_slice::<Message>(message)
        && refused.reason.as_deref() == Some(DeadReason::Rejected.as_str())
    {
        *action = refused.command().into();
    }
    Ok(shown.to_string().into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// What helps, as it is shown for a dead letter with these differences.
    fn helps(changes: &[(&str, Value)]) -> String {
        let mut message = json!({
            "id": "m", "status": "dead_letter", "reason": "rejected", "waiting_for": {"action": "the hub's"},
            "sender_service": "story", "target_service": "stock", "message_type": "order placed",
            "content": {"note": "it's 2"}, "priority": 4,
        });
        for (name, value) in changes {
            message[name] = value.clone();
        }
        let shown: Value =
            serde_json::from_slice(&with_correction_command(&message.to_string().into()).unwrap()).unwrap();
        shown["waiting_for"]["action"].as_str().unwrap().to_owned()
    }

    #[test]
    fn a_refused_message_comes_with_the_command_that_corrects_it() {
        let start = "message-hub messages send --sender story --target stock --type 'order placed'";
        let start = format!("{start} --priority 4");
        assert_eq!(helps(&[]), format!(r#"{start} --content '{{"note":"it'\''s 2"}}'"#));
        let metadata = helps(&[("metadata", json!({"a": 1}))]);
        assert!(metadata.contains(r#" --metadata '{"a":1}' --content"#), "{metadata}");
        for hidden in [("contents_hidden", json!(true)), ("content", json!("x".repeat(MAX_INLINE_CONTENT)))] {
            assert_eq!(helps(&[hidden]), format!("{start} --content '@FILE'"));
        }
        assert_eq!(helps(&[("reason", json!("exhausted"))]), "the hub's");
    }
}
