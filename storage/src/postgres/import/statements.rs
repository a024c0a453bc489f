//! The statements that insert the rows of a copy. The times that the database compares with its own clock are
//! converted to that clock, as in `insert.sql`.

use std::borrow::Cow;
use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::message::{Attempt, HoldKind};
use hub_core::time::Timestamp;
use uuid::Uuid;

use crate::copy::{DeliveryState, StoredKey, StoredMessage};
use crate::postgres::clock_offset::ClockOffset;
use crate::postgres::tables::attempts::{self, AttemptRow};
use crate::postgres::tables::held::{self, HoldRow};
use crate::postgres::tables::messages::{self, MessageRow};
use crate::postgres::tables::{PgQuery, array};
use crate::postgres::text::{self, Charset};

static INSERT_MESSAGES: LazyLock<String> = LazyLock::new(|| {
    format!(
        include_str!("../sql/copy_messages.sql"),
        message_arrays = messages::COLUMNS.arrays(11),
        message_values = messages::COLUMNS.values("u"),
        message_columns = messages::COLUMNS.names(),
    )
});
static INSERT_HELD: LazyLock<String> = LazyLock::new(|| {
    format!(
        include_str!("../sql/copy_held.sql"),
        hold_arrays = held::COLUMNS.arrays(11),
        hold_values = held::COLUMNS.values("u"),
        hold_columns = held::COLUMNS.names(),
    )
});
static INSERT_ATTEMPTS: LazyLock<String> = LazyLock::new(|| {
    format!(
        include_str!("../sql/copy_attempts.sql"),
        attempt_arrays = attempts::COLUMNS.arrays(3),
        attempt_values = attempts::COLUMNS.values("u"),
        attempt_columns = attempts::COLUMNS.names(),
    )
});
const INSERT_DELIVERIES: &str = include_str!("../sql/copy_deliveries.sql");
const INSERT_KEYS: &str = include_str!("../sql/copy_keys.sql");

fn int4(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn message_bytes(row: &StoredMessage) -> i32 {
    let bytes = row.message.content.len() + row.message.metadata.as_deref().map_or(0, str::len);
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

fn database_millis(offset: ClockOffset, time: Option<Timestamp>) -> Option<i64> {
    time.map(|time| offset.to_database_millis(time))
}

/// Below all places that a sequence gives out. A user that may only write rows could not advance it.
const fn copied_place(place: i64) -> i64 {
    place - i64::MAX
}

/// Inserts messages with their state.
pub(super) fn insert_messages(rows: &[StoredMessage], offset: ClockOffset) -> PgQuery {
    let message_rows: Vec<MessageRow<'_>> = rows.iter().map(MessageRow::from).collect();
    let query = sqlx::query(INSERT_MESSAGES.as_str())
        .bind(array(rows, |row| row.status.into_str()))
        .bind(array(rows, |row| database_millis(offset, row.processed_at)))
        .bind(array(rows, |row| int4(row.retry_count)))
        .bind(array(rows, |row| int4(row.attempt)))
        .bind(array(rows, |row| row.may_have_arrived))
        .bind(array(rows, |row| row.error.as_deref().map(text::sanitize)))
        .bind(array(rows, |row| row.dead_reason.as_deref()))
        .bind(array(rows, |row| row.last_request))
        .bind(array(&message_rows, MessageRow::may_have_invalid_jsonb))
        .bind(array(rows, |row| row.first_place.map(copied_place)));
    messages::bind(query, &message_rows)
}

/// A row of `deliveries`, without a claim.
struct DeliveryRow<'a> {
    id: Uuid,
    target: &'a str,
    priority: i16,
    status: &'static str,
    created_at: i64,
    due: i64,
    expires_at: Option<i64>,
    ends_at: i64,
    attempt: i32,
    retry_count: i32,
    may_have_arrived: bool,
    error_message: Option<Cow<'a, str>>,
    bytes: i32,
    ordering_key: Option<&'a str>,
    place: Option<i64>,
    own_due: Option<i64>,
}

impl<'a> DeliveryRow<'a> {
    fn new(stored: &'a StoredMessage, delivery: &'a DeliveryState, offset: ClockOffset) -> Self {
        let DeliveryState {
            status,
            due,
            ends_at,
            attempt,
            retry_count,
            may_have_arrived,
            error,
            place,
            own_due,
        } = delivery;
        let message = &stored.message;
        Self {
            id: message.id.0,
            target: message.target.as_str(),
            priority: message.priority.get().into(),
            status: status.into_str(),
            created_at: message.created_at.as_millis(),
            due: offset.to_database_millis(*due),
            expires_at: database_millis(offset, message.expires_at),
            ends_at: offset.to_database_millis(*ends_at),
            attempt: int4(*attempt),
            retry_count: int4(*retry_count),
            may_have_arrived: *may_have_arrived,
            error_message: error.as_deref().map(text::sanitize),
            bytes: message_bytes(stored),
            ordering_key: message.ordering_key.as_deref(),
            place: place.map(copied_place),
            own_due: database_millis(offset, *own_due),
        }
    }
}

/// Inserts the delivery state of open messages.
pub(super) fn insert_deliveries(open: &[(&StoredMessage, &DeliveryState)], offset: ClockOffset) -> PgQuery {
    let rows: Vec<DeliveryRow<'_>> =
        open.iter().map(|(stored, delivery)| DeliveryRow::new(stored, delivery, offset)).collect();
    sqlx::query(INSERT_DELIVERIES)
        .bind(array(&rows, |row| row.id))
        .bind(array(&rows, |row| row.target))
        .bind(array(&rows, |row| row.priority))
        .bind(array(&rows, |row| row.status))
        .bind(array(&rows, |row| row.created_at))
        .bind(array(&rows, |row| row.due))
        .bind(array(&rows, |row| row.expires_at))
        .bind(array(&rows, |row| row.ends_at))
        .bind(array(&rows, |row| row.attempt))
        .bind(array(&rows, |row| row.retry_count))
        .bind(array(&rows, |row| row.may_have_arrived))
        .bind(array(&rows, |row| row.error_message.as_deref()))
        .bind(array(&rows, |row| row.bytes))
        .bind(array(&rows, |row| row.ordering_key))
        .bind(array(&rows, |row| row.place))
        .bind(array(&rows, |row| row.own_due))
}

/// Inserts the state of held messages.
pub(super) fn insert_held(rows: &[(&StoredMessage, &HoldKind)], offset: ClockOffset) -> PgQuery {
    let hold_rows: Vec<HoldRow<'_>> =
        rows.iter().map(|(row, hold)| HoldRow::new(Some(*hold), row.message.extras.as_deref())).collect();
    let query = sqlx::query(INSERT_HELD.as_str())
        .bind(array(rows, |(row, _)| row.message.id.0))
        .bind(array(rows, |(row, _)| row.message.sender.as_str()))
        .bind(array(rows, |(row, _)| row.message.target.as_str()))
        .bind(array(rows, |(row, _)| i16::from(row.message.priority.get())))
        .bind(array(rows, |(row, _)| row.message.created_at.as_millis()))
        .bind(array(rows, |(row, _)| database_millis(offset, row.deliver_at)))
        .bind(array(rows, |(row, _)| database_millis(offset, row.message.expires_at)))
        .bind(array(rows, |(row, _)| row.too_old_at.as_millis()))
        .bind(array(rows, |(row, _)| message_bytes(row)))
        .bind(array(rows, |(row, _)| row.message.ordering_key.as_deref()));
    held::bind(query, &hold_rows)
}

pub(super) fn insert_attempts(rows: &[(MessageId, Attempt)]) -> PgQuery {
    let attempt_rows: Vec<AttemptRow<'_>> =
        rows.iter().map(|(_, attempt)| AttemptRow::new(attempt, Charset::Unicode)).collect();
    let query = sqlx::query(INSERT_ATTEMPTS.as_str())
        .bind(array(rows, |(id, _)| id.0))
        .bind(array(rows, |(_, attempt)| int4(attempt.number)));
    attempts::bind(query, &attempt_rows)
}

pub(super) fn insert_keys(rows: &[StoredKey], offset: ClockOffset) -> PgQuery {
    sqlx::query(INSERT_KEYS)
        .bind(array(rows, |row| text::escape(&row.caller)))
        .bind(array(rows, |row| text::escape(&row.key)))
        .bind(array(rows, |row| row.fingerprint.as_slice()))
        .bind(array(rows, |row| row.message))
        .bind(array(rows, |row| row.accepted_at.as_millis()))
        .bind(array(rows, |row| offset.to_database_millis(row.stored_at)))
}
