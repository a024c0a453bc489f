//! Replies: which responses the hub keeps whole, and how it shows them.

use std::sync::Arc;

use hub_types::message::ReplyView;
use serde_json::value::{RawValue, to_raw_value};

use super::{Attempt, Limits, Record, Status};
use crate::delivery::AttemptOutcome;
use crate::json;

/// The longest reply, in bytes.
pub const MAX_REPLY_BYTES: usize = 64 << 10;

/// A whole response body as a reply; `None` if it is too long, or not a text that every store keeps
/// unchanged.
#[must_use]
pub fn reply_text(body: &[u8]) -> Option<Arc<str>> {
    let text = str::from_utf8(body).ok()?;
    (text.len() <= MAX_REPLY_BYTES && !text.contains('\0')).then(|| text.into())
}

impl Record {
    /// The response with which the target has accepted or rejected the message, if its sender asked to keep
    /// it. Needs the attempts.
    #[must_use]
    pub fn reply(&self) -> Option<ReplyView> {
        let has_reply = self.message.keeps_reply() && self.message.erased_at().is_none();
        let last = self.attempts.last().filter(|_| has_reply)?;
        let consumer_status = match (self.status, last.outcome) {
            (Status::Delivered, AttemptOutcome::Delivered) => 200,
            (Status::DeadLetter | Status::Discarded, AttemptOutcome::Rejected) => 422,
            _ => return None,
        };
        Some(ReplyView { status: last.http_status.unwrap_or(consumer_status), body: last.reply_body() })
    }
}

impl Attempt {
    /// Its response as JSON, for a message that keeps its reply; `None` if only a part of it was kept.
    pub(crate) fn reply_body(&self) -> Option<Box<RawValue>> {
        let response = self.response.as_deref().unwrap_or_default();
        let is_cut = match self.outcome {
            AttemptOutcome::Failed => response.len() >= Self::MAX_RESPONSE_BYTES,
            _ => self.error_class.as_deref() == Some(Self::REPLY_CUT),
        };
        if is_cut { None } else { as_json(response) }
    }
}

/// The text itself if it is JSON that a client can parse, or else the text as a string.
fn as_json(text: &str) -> Option<Box<RawValue>> {
    match json::scan(text, Limits::default().max_depth) {
        Ok(_) => RawValue::from_string(text.to_owned()).ok(),
        Err(_) => to_raw_value(text).ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_text_of_at_most_64_kib() {
        assert_eq!(reply_text(&[b'a'; 65_536]).map(|text| text.len()), Some(65_536));
        for cut in [&[b'a'; 65_537][..], b"a\0b", b"\xff"] {
            assert_eq!(reply_text(cut), None);
        }
    }

    #[test]
    fn a_body_is_json_if_it_parses_and_else_a_string() {
        let deep = "[".repeat(200) + &"]".repeat(200);
        for (body, shown) in [
            (" {\"n\": 1.50}\n", r#"{"n": 1.50}"#),
            ("null", "null"),
            ("done", r#""done""#),
            ("", r#""""#),
            ("{} {}", r#""{} {}""#),
            (&deep, &format!("\"{deep}\"")),
        ] {
            assert_eq!(as_json(body).unwrap().get(), shown);
        }
    }
}
