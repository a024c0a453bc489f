//! A row, read only as far as the relay must: the hub checks the message.

use std::collections::BTreeMap;

use hub_core::id::ServiceName;
use hub_core::message::{IdempotencyKey, MessageContext};
use hub_storage::outgoing::{Row, RowId};
use serde_json::value::RawValue;

use super::saga::SagaStart;
use crate::batch_policy::MAX_BATCH_BYTES;

/// A larger row is not even read for its key.
pub(super) const MAX_ROW_BYTES: usize = 64 << 20;
/// Longer than any valid target or ordering key, and short enough for an index.
const MAX_NAME_CHARS: usize = 129;

type Fields<'a> = BTreeMap<String, &'a RawValue>;

#[derive(Debug)]
pub(super) enum RowPayload {
    /// JSON text.
    Message(String),
    Saga(Box<SagaStart>),
}

pub(super) struct ParsedRow {
    pub(super) id: RowId,
    pub(super) context: MessageContext,
    pub(super) attempts: u32,
    /// What to send, with the same bytes in each round, or why there is nothing.
    pub(super) payload: Result<RowPayload, String>,
    /// The service or topic.
    pub(super) target: String,
    /// The ordering key, with the target in which it counts.
    pub(super) key: Option<String>,
}

impl ParsedRow {
    pub(super) fn new(row: Row, sender: Option<&ServiceName>) -> Self {
        let Row { id, message, context, attempts } = row;
        let (text, fields) = match parse(message.as_deref()) {
            Ok(parsed) => parsed,
            Err(reason) => {
                return Self {
                    id,
                    context,
                    attempts,
                    payload: Err(reason),
                    target: String::new(),
                    key: None,
                };
            }
        };

        let field = |name: &str| fields.get(name).and_then(|value| name_text(value));
        let target = field("topic").or_else(|| field("target_service")).unwrap_or_default();
        let key = field("ordering_key").map(|key| format!("{target}/{key}"));

        let payload = if text.len() > MAX_BATCH_BYTES {
            Err(too_large())
        } else if !IdempotencyKey::is_valid(&id.idempotency_key) {
            Err("the column idempotency_key must have 1 to 255 characters".to_owned())
        } else if fields.contains_key("saga") {
            SagaStart::parse(text, &context, sender).map(|start| RowPayload::Saga(Box::new(start)))
        } else {
            Ok(RowPayload::Message(with_sender(text, &fields, sender)))
        };
        Self { id, context, attempts, payload, target, key }
    }

    pub(super) fn message(&self) -> Option<&str> {
        if let Ok(RowPayload::Message(text)) = &self.payload { Some(text) } else { None }
    }

    pub(super) fn saga(&self) -> Option<&SagaStart> {
        if let Ok(RowPayload::Saga(start)) = &self.payload { Some(start) } else { None }
    }
}

/// Adds the sender to the text of an object that names none.
pub(super) fn with_sender(text: &str, fields: &Fields<'_>, sender: Option<&ServiceName>) -> String {
    match sender.zip(text.strip_prefix('{')) {
        Some((sender, rest)) if !fields.is_empty() && !fields.contains_key("sender_service") => {
            format!(r#"{{"sender_service":"{sender}",{rest}"#)
        }
        _ => text.to_owned(),
    }
}

fn parse(message: Option<&[u8]>) -> Result<(&str, Fields<'_>), String> {
    let bytes = message.ok_or_else(too_large)?;
    let text = str::from_utf8(bytes).map_err(|error| format!("the message is not UTF-8: {error}"))?;
    let text = text.trim_start_matches('\u{feff}').trim_ascii();
    Ok((text, parse_object(text, "the message")?))
}

pub(super) fn parse_object<'a>(text: &'a str, what: &str) -> Result<Fields<'a>, String> {
    if !text.starts_with('{') {
        return Err(format!("{what} is not a JSON object"));
    }
    serde_json::from_str(text).map_err(|error| format!("{what} is not JSON: {error}"))
}

fn too_large() -> String {
    format!("the message has more than {MAX_BATCH_BYTES} bytes")
}

/// The hub refuses a key such as the number 7, but the row must still block the key `"7"`.
fn name_text(value: &RawValue) -> Option<String> {
    let text = serde_json::from_str::<Option<String>>(value.get())
        .unwrap_or_else(|_| Some(value.get().to_owned()))?;
    Some(storable(&text, MAX_NAME_CHARS))
}

/// PostgreSQL cannot store NUL.
pub(super) fn storable(text: &str, max_chars: usize) -> String {
    text.chars().filter(|char| *char != '\0').take(max_chars).collect()
}
