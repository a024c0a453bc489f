//! Replies: which responses the hub keeps whole, and how it shows them.

use std::sync::Arc;

use hub_types::message::ReplyView;
use serde_json::value::{RawValue, to_raw_value};

use super::{Attempt, AttemptOutcome, Limits, Record, Status};
use crate::json::{self, RootKind};

/// The longest reply, in bytes.
pub const MAX_REPLY_BYTES: usize = 64 << 10;

/// A whole response body as a reply; `None` if it is too long, or not a text that every store keeps
/// unchanged.
///
/// No store keeps the content type, so a text that would pass for a JSON value is kept as a JSON string.
#[must_use]
pub fn reply_text(body: &[u8], content_type: Option<&[u8]>) -> Option<Arc<str>> {
    let text = str::from_utf8(body).ok()?;
    let is_text =
        content_type.is_some_and(|name| !name.windows(4).any(|part| part.eq_ignore_ascii_case(b"json")));
    let text: Arc<str> =
        if is_text && is_json_scalar(text) { to_raw_value(text).ok()?.get().into() } else { text.into() };

    (text.len() <= MAX_REPLY_BYTES && !text.contains('\0')).then_some(text)
}

/// Whether a text such as `12e45` or `true` is also JSON. An object or an array is JSON under any content
/// type, because Go, Flask and PHP label them as text by default.
fn is_json_scalar(text: &str) -> bool {
    json::scan(text, Limits::default().max_depth).is_ok_and(|shape| shape.root == RootKind::Scalar)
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
        // A consumer rejects a message with a reason, which is text.
        let is_reason = self.outcome == AttemptOutcome::Rejected && self.http_status.is_none();

        if is_cut {
            None
        } else if is_reason && is_json_scalar(response) {
            to_raw_value(response).ok()
        } else {
            as_json(response)
        }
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
    use crate::id::NodeId;
    use crate::time::Timestamp;

    #[test]
    fn a_reply_is_text_of_at_most_64_kib() {
        assert_eq!(reply_text(&[b'a'; 65_536], None).map(|text| text.len()), Some(65_536));
        for cut in [&[b'a'; 65_537][..], b"a\0b", b"\xff"] {
            assert_eq!(reply_text(cut, None), None);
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

    #[test]
    fn a_text_is_not_taken_for_a_number_or_another_scalar() {
        for (body, content_type, shown) in [
            ("12e45", Some("text/plain"), r#""12e45""#),
            ("null", Some("text/html; charset=utf-8"), r#""null""#),
            (r#""Ada""#, Some("text/plain"), r#""\"Ada\"""#),
            ("done", Some("text/plain"), r#""done""#),
            (r#"{"n":1}"#, Some("text/plain"), r#"{"n":1}"#),
            ("12e45", Some("application/JSON"), "12e45"),
            ("7", Some("application/problem+json"), "7"),
            ("7", None, "7"),
        ] {
            let kept = reply_text(body.as_bytes(), content_type.map(str::as_bytes)).unwrap();
            assert_eq!(as_json(&kept).unwrap().get(), shown, "{body} as {content_type:?}");
        }
    }

    #[test]
    fn the_reason_of_a_consumer_is_text() {
        let rejection = |http_status| Attempt {
            number: 1,
            node: NodeId(0),
            instance: None,
            started_at: Timestamp::EPOCH,
            duration_ms: 0,
            outcome: AttemptOutcome::Rejected,
            http_status,
            error_class: None,
            response: Some("404".into()),
        };

        assert_eq!(rejection(None).reply_body().unwrap().get(), r#""404""#);
        assert_eq!(rejection(Some(422)).reply_body().unwrap().get(), "404");
    }
}
