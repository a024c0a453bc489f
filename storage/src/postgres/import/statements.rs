//! Converts the rows of a copy to columns, in the order that the statements expect. The times that the database compares with its
//! own clock are converted to that clock, as in `insert.sql`.

use std::borrow::Cow;

use hub_core::id::MessageId;
use hub_core::message::{Attempt, HoldKind};
use hub_core::time::Timestamp;
use sqlx::Postgres;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use uuid::Uuid;

use crate::copy::{DeliveryState, StoredKey, StoredMessage};
use crate::postgres::clock_offset::ClockOffset;
use crate::postgres::text;

const INSERT_MESSAGES: &str = include_str!("../sql/copy_messages.sql");
const INSERT_DELIVERIES: &str = include_str!("../sql/copy_open.sql");
const INSERT_HELD: &str = include_str!("../sql/copy_held.sql");
const INSERT_ATTEMPTS: &str = include_str!("../sql/copy_attempts.sql");
const INSERT_KEYS: &str = include_str!("../sql/copy_keys.sql");

type Statement<'q> = Query<'q, Postgres, PgArguments>;

fn number(count: u32) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}

fn column<'a, R, T>(rows: &'a [R], of: impl Fn(&'a R) -> T) -> Vec<T> {
    rows.iter().map(of).collect()
}

fn message_bytes(row: &StoredMessage) -> i32 {
    let bytes = row.message.content.len() + row.message.metadata.as_deref().map_or(0, str::len);
    i32::try_from(bytes).unwrap_or(i32::MAX)
}

fn millis(time: Option<Timestamp>) -> Option<i64> {
    time.map(Timestamp::as_millis)
}

fn database_millis(offset: ClockOffset, time: Option<Timestamp>) -> Option<i64> {
    time.map(|time| offset.to_database_millis(time))
}

fn sanitized(text: Option<&str>) -> Option<Cow<'_, str>> {
    text.map(text::sanitize)
}

pub(super) fn messages(rows: &[StoredMessage], offset: ClockOffset) -> Statement<'_> {
    sqlx::query(INSERT_MESSAGES)
        .bind(column(rows, |row| row.message.id.0))
        .bind(column(rows, |row| row.message.sender.as_str()))
        .bind(column(rows, |row| row.message.target.as_str()))
        .bind(column(rows, |row| &*row.message.message_type))
        .bind(column(rows, |row| &*row.message.content))
        .bind(column(rows, |row| row.message.created_at.as_millis()))
        .bind(column(rows, |row| database_millis(offset, row.processed_at)))
        .bind(column(rows, |row| row.status.as_str()))
        .bind(column(rows, |row| number(row.retry_count)))
        .bind(column(rows, |row| sanitized(row.error.as_deref())))
        .bind(column(rows, |row| row.message.metadata.as_deref()))
        .bind(column(rows, |row| row.message.metadata.as_deref().is_some_and(text::may_be_invalid_jsonb)))
        .bind(column(rows, |row| row.correlation_id.as_deref().map(text::escape)))
        .bind(column(rows, |row| row.message.traceparent.as_deref()))
        .bind(column(rows, |row| i16::from(row.message.priority.get())))
        .bind(column(rows, |row| row.message.max_retries.map(i16::from)))
        .bind(column(rows, |row| millis(row.deliver_at)))
        .bind(column(rows, |row| millis(row.message.expires_at)))
        .bind(column(rows, |row| row.too_old_at.as_millis()))
        .bind(column(rows, |row| number(row.attempt)))
        .bind(column(rows, |row| row.may_have_arrived))
        .bind(column(rows, |row| row.dead_reason.as_deref()))
        .bind(column(rows, |row| row.last_request))
}

/// Inserts the delivery state of open messages.
pub(super) fn open<'a>(
    rows: &[(&'a StoredMessage, &'a DeliveryState)],
    offset: ClockOffset,
) -> Statement<'a> {
    let pairs = || rows.iter().copied();
    sqlx::query(INSERT_DELIVERIES)
        .bind(pairs().map(|(row, _)| row.message.id.0).collect::<Vec<Uuid>>())
        .bind(pairs().map(|(row, _)| row.message.target.as_str()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| i16::from(row.message.priority.get())).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| waits.status.as_str()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| row.message.created_at.as_millis()).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| offset.to_database_millis(waits.due)).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| database_millis(offset, row.message.expires_at)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| offset.to_database_millis(waits.ends_at)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| number(waits.attempt)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| number(waits.retry_count)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| waits.may_have_arrived).collect::<Vec<_>>())
        .bind(pairs().map(|(_, waits)| sanitized(waits.error.as_deref())).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| message_bytes(row)).collect::<Vec<_>>())
}

/// Inserts the state of held messages.
pub(super) fn held<'a>(rows: &[(&'a StoredMessage, &'a HoldKind)], offset: ClockOffset) -> Statement<'a> {
    let pairs = || rows.iter().copied();
    let transaction = |hold: &HoldKind| match hold {
        HoldKind::Transaction(id) => Some(id.0),
        HoldKind::Sender { .. } => None,
    };
    let check = |hold: &'a HoldKind| match hold {
        HoldKind::Transaction(_) => None,
        HoldKind::Sender { path, check_at } => Some((&**path, check_at.as_millis())),
    };
    sqlx::query(INSERT_HELD)
        .bind(pairs().map(|(row, _)| row.message.id.0).collect::<Vec<Uuid>>())
        .bind(pairs().map(|(row, _)| row.message.sender.as_str()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| row.message.target.as_str()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| i16::from(row.message.priority.get())).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| row.message.created_at.as_millis()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| database_millis(offset, row.deliver_at)).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| database_millis(offset, row.message.expires_at)).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| row.too_old_at.as_millis()).collect::<Vec<_>>())
        .bind(pairs().map(|(row, _)| message_bytes(row)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, hold)| transaction(hold)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, hold)| check(hold).map(|(path, _)| path)).collect::<Vec<_>>())
        .bind(pairs().map(|(_, hold)| check(hold).map(|(_, at)| at)).collect::<Vec<_>>())
}

pub(super) fn attempts(rows: &[(MessageId, Attempt)]) -> Statement<'_> {
    sqlx::query(INSERT_ATTEMPTS)
        .bind(column(rows, |(id, _)| id.0))
        .bind(column(rows, |(_, attempt)| number(attempt.number)))
        .bind(column(rows, |(_, attempt)| attempt.node.0.cast_signed()))
        .bind(column(rows, |(_, attempt)| attempt.started_at.as_millis()))
        .bind(column(rows, |(_, attempt)| i64::from(attempt.duration_ms)))
        .bind(column(rows, |(_, attempt)| attempt.outcome.as_str()))
        .bind(column(rows, |(_, attempt)| attempt.http_status.map(i32::from)))
        .bind(column(rows, |(_, attempt)| attempt.instance.as_ref().map(|instance| instance.as_str())))
        .bind(column(rows, |(_, attempt)| sanitized(attempt.error_class.as_deref())))
        .bind(column(rows, |(_, attempt)| sanitized(attempt.response.as_deref())))
}

pub(super) fn keys(rows: &[StoredKey], offset: ClockOffset) -> Statement<'_> {
    sqlx::query(INSERT_KEYS)
        .bind(column(rows, |row| text::escape(&row.caller)))
        .bind(column(rows, |row| text::escape(&row.key)))
        .bind(column(rows, |row| row.fingerprint.as_slice()))
        .bind(column(rows, |row| row.message))
        .bind(column(rows, |row| row.accepted_at.as_millis()))
        .bind(column(rows, |row| offset.to_database_millis(row.stored_at)))
}
