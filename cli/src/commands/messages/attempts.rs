//! The table of the attempts of a message: what the target answered, or why it did not.

use hub_core::id::NodeId;
use hub_types::shell::one_line;
use message_hub_client::AttemptView;

use crate::output::{Column, optional};

/// The longest response of a target in the table, in characters.
const MAX_RESPONSE_CHARS: usize = 120;

pub(super) const COLUMNS: &[Column<AttemptView>] = &[
    ("ATTEMPT", |attempt| attempt.number.to_string()),
    ("NODE", |attempt| if is_consumer(attempt) { "consumer".to_owned() } else { attempt.node.to_string() }),
    ("INSTANCE", |attempt| optional(attempt.instance.as_ref())),
    ("STARTED", |attempt| attempt.started_at.to_string()),
    ("MS", |attempt| attempt.duration_ms.to_string()),
    ("OUTCOME", |attempt| attempt.outcome.to_string()),
    ("HTTP", |attempt| optional(attempt.http_status)),
    ("ERROR", error_text),
];

fn is_consumer(attempt: &AttemptView) -> bool {
    NodeId(attempt.node) == NodeId::CONSUMER
}

/// Why an attempt failed; nothing if it did not.
fn error_text(attempt: &AttemptView) -> String {
    match (&*attempt.outcome, attempt.error_class.as_deref()) {
        ("delivered", _) => String::new(),
        (_, Some("lease_expired")) if is_consumer(attempt) => "the lease expired without an ack".to_owned(),
        (_, Some("lease_expired")) => "the node is gone; the message may have arrived".to_owned(),
        (_, Some(class)) if class == "snoozed" || !is_consumer(attempt) => class.to_owned(),
        _ => truncate(&one_line(attempt.response.as_deref().unwrap_or_default())),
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
    use hub_core::time::Timestamp;

    use super::*;

    fn error_of(outcome: &'static str, error_class: Option<&str>, response: Option<&str>) -> String {
        error_text(&AttemptView {
            number: 1,
            node: 1,
            instance: None,
            started_at: Timestamp::EPOCH,
            duration_ms: 5,
            outcome: outcome.into(),
            http_status: None,
            error_class: error_class.map(Into::into),
            response: response.map(Into::into),
        })
    }

    fn failed(response: &str) -> String {
        error_of("rejected", None, Some(response))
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
        let gone = error_of("no_answer", Some("lease_expired"), None);
        assert_eq!(gone, "the node is gone; the message may have arrived");
        assert_eq!(error_of("not_sent", Some("connect"), None), "connect");
        assert_eq!(error_of("delivered", None, Some("thanks")), "");
    }
}
