//! Prints the attempts of a message: what the target answered, or why it did not.

use bytes::Bytes;
use message_hub_client::Error;
use serde_json::{Value, json};

use super::output::{Column, one_line};
use super::{Failure, Output};

/// The longest answer of a target in the table, in characters.
const MAX_RESPONSE_CHARS: usize = 120;

const COLUMNS: &[Column] = &[
    ("ATTEMPT", "/number"),
    ("NODE", "/node"),
    ("INSTANCE", "/instance"),
    ("STARTED", "/started_at"),
    ("MS", "/duration_ms"),
    ("OUTCOME", "/outcome"),
    ("HTTP", "/http_status"),
    ("ERROR", "/error"),
];

/// Prints the attempts of a message.
pub(super) fn show(output: Output, message: &Bytes) -> Result<(), Failure> {
    let mut message: Value = serde_json::from_slice(message).map_err(|source| Error::Answer { source })?;
    let attempts = message.get_mut("attempts").and_then(Value::as_array_mut);
    for attempt in attempts.into_iter().flatten() {
        let error = error_text(attempt);
        if let Some(fields) = attempt.as_object_mut() {
            fields.insert("error".to_owned(), json!(error));
        }
    }
    output.nested_list(&message.to_string().into(), "/attempts", COLUMNS)
}

/// Why an attempt failed; nothing if it did not.
fn error_text(attempt: &Value) -> String {
    let text = |field: &str| attempt.get(field).and_then(Value::as_str).unwrap_or_default();
    match (text("outcome"), text("error_class")) {
        ("delivered", _) => String::new(),
        (_, "lease_expired") => "the node is gone; the message may have arrived".to_owned(),
        (_, "") => truncate(&one_line(text("response"))),
        (_, class) => class.to_owned(),
    }
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_RESPONSE_CHARS) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or(text)),
        None => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failed(response: &str) -> String {
        error_text(
            &json!({"outcome": "rejected", "http_status": 422, "error_class": null, "response": response}),
        )
    }

    #[test]
    fn the_targets_own_words_are_shown_as_one_plain_line() {
        assert_eq!(failed("{\"error\":\"no such sku\"}"), "{\"error\":\"no such sku\"}");
        assert_eq!(failed(" no\r\n\tsuch \u{1b}[31msku\u{7}\u{202e} "), "no such [31msku");
        assert_eq!(failed(&"ä".repeat(MAX_RESPONSE_CHARS)), "ä".repeat(MAX_RESPONSE_CHARS));
        assert_eq!(
            failed(&"ä".repeat(MAX_RESPONSE_CHARS + 1)),
            format!("{}…", "ä".repeat(MAX_RESPONSE_CHARS))
        );
    }

    #[test]
    fn a_node_that_is_gone_is_named_in_words() {
        let attempt = json!({"outcome": "no_answer", "error_class": "lease_expired", "response": null});
        assert_eq!(error_text(&attempt), "the node is gone; the message may have arrived");
        assert_eq!(error_text(&json!({"outcome": "not_sent", "error_class": "connect"})), "connect");
        assert_eq!(error_text(&json!({"outcome": "delivered", "response": "thanks"})), "");
    }
}
