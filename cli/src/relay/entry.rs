//! A row, read only as far as the relay must: the hub checks the message.

use std::collections::BTreeMap;

use hub_core::id::ServiceName;
use hub_core::message::{IdempotencyKey, MessageContext};
use hub_storage::outgoing::{Row, RowId};
use serde_json::value::RawValue;

use crate::batch_policy::MAX_BATCH_BYTES;

/// A larger row is not even read for its key.
pub(super) const MAX_ROW_BYTES: usize = 64 << 20;
/// Longer than any valid target or ordering key, and short enough for an index.
const MAX_NAME_CHARS: usize = 129;

pub(super) struct ParsedRow {
    pub(super) id: RowId,
    pub(super) context: MessageContext,
    pub(super) attempts: u32,
    /// The JSON to send, with the same bytes in each round, or why there is none.
    pub(super) message: Result<String, String>,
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
                    message: Err(reason),
                    target: String::new(),
                    key: None,
                };
            }
        };

        let field = |name: &str| fields.get(name).and_then(|value| name_text(value));
        let target = field("topic").or_else(|| field("target_service")).unwrap_or_default();
        let key = field("ordering_key").map(|key| format!("{target}/{key}"));

        let message = match sender.zip(text.strip_prefix('{')) {
            _ if text.len() > MAX_BATCH_BYTES => Err(too_large()),
            _ if !IdempotencyKey::is_valid(&id.idempotency_key) => {
                Err("the column idempotency_key must have 1 to 255 characters".to_owned())
            }
            Some((sender, rest)) if !fields.is_empty() && !fields.contains_key("sender_service") => {
                Ok(format!(r#"{{"sender_service":"{sender}",{rest}"#))
            }
            _ => Ok(text.to_owned()),
        };
        Self { id, context, attempts, message, target, key }
    }
}

fn parse(message: Option<&[u8]>) -> Result<(&str, BTreeMap<String, &RawValue>), String> {
    let bytes = message.ok_or_else(too_large)?;
    let text = str::from_utf8(bytes).map_err(|error| format!("the message is not UTF-8: {error}"))?;
    let text = text.trim_start_matches('\u{feff}').trim_ascii();
    if !text.starts_with('{') {
        return Err("the message is not a JSON object".to_owned());
    }

    let fields = serde_json::from_str(text).map_err(|error| format!("the message is not JSON: {error}"))?;
    Ok((text, fields))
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
