//! The columns of `messages` that hold what a sender sent. They do not change after the insert.
//!
//! To add one, write its migration and add it to [`COLUMNS`], [`MessageRow`] and [`bind`]. The statements
//! that accept, import, claim and read messages then include it, and the compiler points to the conversions
//! that lack it.

use std::borrow::Cow;

use hub_core::fairness::FlowKey;
use hub_core::message::{Extras, Message, NewMessage};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::{ColumnType, Columns, PgQuery, array};
use crate::copy::StoredMessage;
use crate::postgres::error::PgError;
use crate::postgres::{row, text};

pub(in crate::postgres) const COLUMNS: Columns = Columns(&[
    ("id", ColumnType::Uuid),
    ("sender_service", ColumnType::Text),
    ("target_service", ColumnType::Text),
    ("message_type", ColumnType::Text),
    ("content", ColumnType::Json),
    ("metadata_text", ColumnType::Text),
    ("correlation_id", ColumnType::Text),
    ("traceparent", ColumnType::Text),
    ("priority", ColumnType::Int2),
    ("max_retries", ColumnType::Int2),
    ("created_at", ColumnType::Time),
    ("deliver_at", ColumnType::Time),
    ("expires_at", ColumnType::Time),
    ("too_old_at", ColumnType::Time),
    ("ordering_key", ColumnType::Text),
    ("extras", ColumnType::Text),
    ("flow", ColumnType::Int8),
]);

/// The columns that a [`Message`] has no field for. Claims do not fetch them.
const NOT_IN_MESSAGE: [&str; 4] = ["correlation_id", "deliver_at", "too_old_at", "flow"];

/// The values of [`COLUMNS`] for one message.
pub(in crate::postgres) struct MessageRow<'a> {
    id: Uuid,
    sender_service: &'a str,
    target_service: &'a str,
    message_type: &'a str,
    content: &'a str,
    metadata_text: Option<&'a str>,
    correlation_id: Option<Cow<'a, str>>,
    traceparent: Option<&'a str>,
    priority: i16,
    max_retries: Option<i16>,
    created_at: i64,
    deliver_at: Option<i64>,
    expires_at: Option<i64>,
    too_old_at: i64,
    ordering_key: Option<&'a str>,
    extras: Option<String>,
    flow: i64,
}

impl MessageRow<'_> {
    /// Whether `jsonb` may reject the metadata. The statement then converts it with `hub_jsonb`, which is
    /// slower.
    pub(in crate::postgres) fn may_have_invalid_jsonb(&self) -> bool {
        self.metadata_text.is_some_and(text::may_be_invalid_jsonb)
    }
}

/// Binds one array for each of [`COLUMNS`].
pub(in crate::postgres) fn bind(query: PgQuery, rows: &[MessageRow<'_>]) -> PgQuery {
    query
        .bind(array(rows, |row| row.id))
        .bind(array(rows, |row| row.sender_service))
        .bind(array(rows, |row| row.target_service))
        .bind(array(rows, |row| row.message_type))
        .bind(array(rows, |row| row.content))
        .bind(array(rows, |row| row.metadata_text))
        .bind(array(rows, |row| row.correlation_id.as_deref()))
        .bind(array(rows, |row| row.traceparent))
        .bind(array(rows, |row| row.priority))
        .bind(array(rows, |row| row.max_retries))
        .bind(array(rows, |row| row.created_at))
        .bind(array(rows, |row| row.deliver_at))
        .bind(array(rows, |row| row.expires_at))
        .bind(array(rows, |row| row.too_old_at))
        .bind(array(rows, |row| row.ordering_key))
        .bind(array(rows, |row| row.extras.as_deref()))
        .bind(array(rows, |row| row.flow))
}

impl<'a> From<&'a NewMessage> for MessageRow<'a> {
    fn from(message: &'a NewMessage) -> Self {
        let NewMessage {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            created_at,
            deliver_at,
            expires_at,
            too_old_at,
            max_retries,
            traceparent,
            ordering_key,
            extras,
            // These have tables of their own.
            idempotency: _,
            hold: _,
        } = message;
        Self {
            id: id.0,
            sender_service: sender.as_str(),
            target_service: target.as_str(),
            message_type,
            content,
            metadata_text: metadata.as_deref(),
            correlation_id: correlation_id.as_deref().map(text::escape),
            traceparent: traceparent.as_deref(),
            priority: priority.get().into(),
            max_retries: max_retries.map(i16::from),
            created_at: created_at.as_millis(),
            deliver_at: deliver_at.map(Timestamp::as_millis),
            expires_at: expires_at.map(Timestamp::as_millis),
            too_old_at: too_old_at.as_millis(),
            ordering_key: ordering_key.as_deref(),
            extras: extras.as_deref().map(Extras::to_json),
            flow: FlowKey::from(message).to_stored(),
        }
    }
}

impl<'a> From<&'a StoredMessage> for MessageRow<'a> {
    fn from(stored: &'a StoredMessage) -> Self {
        let StoredMessage {
            first_place: _,
            message,
            correlation_id,
            deliver_at,
            too_old_at,
            seq: _,
            // The import writes the message's state itself.
            status: _,
            processed_at: _,
            retry_count: _,
            attempt: _,
            may_have_arrived: _,
            dead_reason: _,
            error: _,
            last_request: _,
            delivery: _,
            hold: _,
        } = stored;
        let Message {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            priority,
            created_at,
            expires_at,
            max_retries,
            traceparent,
            ordering_key,
            extras,
        } = message;
        Self {
            id: id.0,
            sender_service: sender.as_str(),
            target_service: target.as_str(),
            message_type,
            content,
            metadata_text: metadata.as_deref(),
            correlation_id: correlation_id.as_deref().map(text::escape),
            traceparent: traceparent.as_deref(),
            priority: priority.get().into(),
            max_retries: max_retries.map(i16::from),
            created_at: created_at.as_millis(),
            deliver_at: deliver_at.map(Timestamp::as_millis),
            expires_at: expires_at.map(Timestamp::as_millis),
            too_old_at: too_old_at.as_millis(),
            ordering_key: ordering_key.as_deref(),
            extras: extras.as_deref().map(Extras::to_json),
            flow: FlowKey::from(message).to_stored(),
        }
    }
}

/// The select list for [`read`], from `messages m`.
pub(in crate::postgres) fn select_list() -> String {
    let columns = COLUMNS.0.iter().filter(|(name, _)| !NOT_IN_MESSAGE.contains(name));
    super::select_list(columns, "m")
}

/// Reads a message from a row with the columns of [`select_list`].
pub(in crate::postgres) fn read(row: &PgRow) -> Result<Message, PgError> {
    let max_retries: Option<i16> = row::get(row, "max_retries")?;
    Ok(Message {
        id: row::message_id(row, "id")?,
        sender: row::service(row, "sender_service")?,
        target: row::service(row, "target_service")?,
        message_type: row::get::<&str>(row, "message_type")?.into(),
        content: row::get::<&str>(row, "content")?.into(),
        metadata: row::text(row, "metadata_text")?,
        priority: row::priority(row, "priority")?,
        created_at: row::time(row, "created_at")?,
        expires_at: row::optional_time(row, "expires_at")?,
        max_retries: max_retries.and_then(|retries| u8::try_from(retries).ok()),
        traceparent: row::text(row, "traceparent")?,
        ordering_key: row::text(row, "ordering_key")?,
        extras: row::extras(row, "extras")?,
    })
}
