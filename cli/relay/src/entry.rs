//! A row, read only as far as the relay must: the hub checks the message.

use std::collections::BTreeMap;

use hub_core::id::ServiceName;
use hub_core::message::{IdempotencyKey, MessageContext};
use hub_daemon::TOO_LARGE;
use hub_storage::outgoing::{Charset, Row, RowId};
use message_hub_client::batch::MAX_BATCH_BYTES;
use serde_json::value::RawValue;

use crate::broken_json;
use crate::saga::{SAGA_FIELDS, SagaRequest};

/// Of a larger row, only the beginning and the end are read for its key.
pub(crate) const MAX_ROW_BYTES: usize = 64 << 20;
/// Longer than any valid target or ordering key, and short enough for an index.
const MAX_NAME_CHARS: usize = 129;

pub(crate) const CORRECT_OR_DELETE: &str = "delete it, or correct it and set retry_at";
/// The fields of a message that count from the row's `created_at`.
const RELATIVE_TIMES: [&str; 2] = ["delay_seconds", "ttl_seconds"];

pub(crate) type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// Who sends the rows that name no sender.
#[derive(Clone, Copy)]
pub(crate) enum DefaultSender<'a> {
    /// The service of the token, which the hub fills in.
    Token,
    Named(&'a ServiceName),
    /// It is unknown, because a relay of this other service reads the table, too.
    SharedWith(&'a ServiceName),
}

/// What holds for all rows of a table.
#[derive(Clone, Copy)]
pub(crate) struct RowSource<'a> {
    pub(crate) sender: DefaultSender<'a>,
    pub(crate) charset: Charset,
    /// Whether the database has the table in which the SDKs record the steps of sagas.
    pub(crate) has_step_records: bool,
}

#[cfg(test)]
impl<'a> RowSource<'a> {
    pub(crate) const fn of(sender: DefaultSender<'a>) -> Self {
        Self { sender, charset: Charset::Unicode, has_step_records: true }
    }
}

#[derive(Debug)]
pub(crate) enum RowPayload {
    /// JSON text.
    Message(String),
    Saga(Box<SagaRequest>),
}

/// Why a row stays in the table.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) reason: String,
    /// Whether the relay tries again by itself.
    pub(crate) is_retried: bool,
}

impl Refusal {
    /// For a row that a retry could deliver wrongly.
    pub(crate) fn until_corrected(cause: &str) -> Self {
        Self::without_retry(cause, CORRECT_OR_DELETE)
    }

    /// For a row that waits until a person has done what `cure` says.
    pub(crate) fn without_retry(cause: &str, cure: &str) -> Self {
        Self { reason: format!("{cause}; the row is not retried: {cure}"), is_retried: false }
    }
}

impl From<String> for Refusal {
    fn from(reason: String) -> Self {
        Self { reason, is_retried: true }
    }
}

pub(crate) struct ParsedRow {
    pub(crate) id: RowId,
    pub(crate) context: MessageContext,
    pub(crate) attempts: u32,
    /// What to send, with the same bytes in each round, or why there is nothing.
    pub(crate) payload: Result<RowPayload, Refusal>,
    /// The service or topic.
    pub(crate) target: String,
    /// The ordering key with the target in which it counts, or the key of a saga.
    pub(crate) key: Option<String>,
}

impl ParsedRow {
    pub(crate) fn new(row: Row, source: RowSource<'_>) -> Self {
        let Row { id, message, message_end, mut context, attempts } = row;
        let parsed = if message_end.is_some() { Err(TOO_LARGE.to_owned()) } else { parse(&message) };

        let (payload, (target, key)) = match parsed {
            Ok((text, fields)) => {
                let payload = payload(text, &fields, &context, source);
                // The hub computes the fixed times. The text stays as it is, so that the hub recognises a
                // repeat whichever relay has sent it first.
                if !RELATIVE_TIMES.iter().any(|name| fields.contains_key(*name)) {
                    context.written_at = None;
                }
                (payload, target_and_key(|name| Some(fields.get(name)?.get())))
            }
            Err(reason) => {
                let text = String::from_utf8_lossy(&message);
                let end = String::from_utf8_lossy(message_end.as_deref().unwrap_or_default());
                let mut fields = broken_json::fields(&text);
                fields.extend(broken_json::last_fields(&end));
                (Err(reason.into()), target_and_key(|name| fields.get(name).copied()))
            }
        };
        Self { id, context, attempts, payload, target, key: key.map(|key| source.charset.escape(&key)) }
    }

    pub(crate) fn message(&self) -> Option<&str> {
        if let Ok(RowPayload::Message(text)) = &self.payload { Some(text) } else { None }
    }

    pub(crate) fn saga(&self) -> Option<&SagaRequest> {
        if let Ok(RowPayload::Saga(request)) = &self.payload { Some(request) } else { None }
    }
}

fn payload(
    text: &str,
    fields: &Fields<'_>,
    context: &MessageContext,
    source: RowSource<'_>,
) -> Result<RowPayload, Refusal> {
    if text.len() > MAX_BATCH_BYTES {
        Err(TOO_LARGE.to_owned().into())
    } else if !context.idempotency_key.as_deref().is_some_and(IdempotencyKey::is_valid) {
        Err("the column idempotency_key must have 1 to 255 characters in UTF-8".to_owned().into())
    } else if SAGA_FIELDS.iter().any(|name| fields.contains_key(*name)) {
        SagaRequest::parse(text, context, source).map(|request| RowPayload::Saga(Box::new(request)))
    } else {
        with_sender(text, fields, source.sender).map(RowPayload::Message)
    }
}

/// `field` gives the JSON text of a field's value.
fn target_and_key<'a>(field: impl Fn(&str) -> Option<&'a str>) -> (String, Option<String>) {
    let name = |name: &str| name_text(field(name)?);
    let target = name("topic").or_else(|| name("target_service")).unwrap_or_default();
    let key = name("ordering_key").map(|key| format!("{target}/{key}"));

    // No target has a colon in its name.
    let by_id = || Some(format!("saga-id:{}", name("saga_id")?.to_lowercase()));
    let of_saga = || name("key").map(|key| format!("saga:{key}")).or_else(by_id);
    let key = key.or_else(|| of_saga().filter(|_| target.is_empty()));
    (target, key)
}

/// Adds the sender to the text of an object that names none.
pub(crate) fn with_sender(
    text: &str,
    fields: &Fields<'_>,
    sender: DefaultSender<'_>,
) -> Result<String, Refusal> {
    let named = fields.get("sender_service").map(|value| value.get());

    match (sender, named, text.strip_prefix('{')) {
        (DefaultSender::SharedWith(other), None | Some("null"), _) => {
            Err(Refusal::until_corrected(&format!(
                "the row has no sender_service, and a relay of {other} reads this table, too: give each service a table of its own, and \
             restart its relays"
            )))
        }
        (DefaultSender::Named(sender), None, Some(rest)) if !fields.is_empty() => {
            Ok(format!(r#"{{"sender_service":"{sender}",{rest}"#))
        }
        _ => Ok(text.to_owned()),
    }
}

fn parse(bytes: &[u8]) -> Result<(&str, Fields<'_>), String> {
    let text = str::from_utf8(bytes).map_err(|error| format!("the message is not UTF-8: {error}"))?;
    let text = text.trim_start_matches('\u{feff}').trim_ascii();
    Ok((text, parse_object(text, "the message")?))
}

pub(crate) fn parse_object<'a>(text: &'a str, what: &str) -> Result<Fields<'a>, String> {
    if !text.starts_with('{') {
        return Err(format!("{what} is not a JSON object"));
    }
    serde_json::from_str(text).map_err(|error| format!("{what} is not JSON: {error}"))
}

/// The hub refuses a key such as the number 7, but the row must still block the key `"7"`.
fn name_text(value: &str) -> Option<String> {
    let text = serde_json::from_str::<Option<String>>(value).unwrap_or_else(|_| Some(value.to_owned()))?;
    Some(storable(&text, MAX_NAME_CHARS))
}

/// PostgreSQL cannot store NUL.
pub(crate) fn storable(text: &str, max_chars: usize) -> String {
    text.chars().filter(|char| *char != '\0').take(max_chars).collect()
}
