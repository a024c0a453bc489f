//! Converts between the values of single columns and the hub's types.
//!
//! Columns are read by name. SQLite promises the name of a result column only if the query gives it one with
//! `AS`.

use std::fmt::Display;
use std::str::FromStr;
use std::sync::Arc;

use hub_core::fairness::FlowKey;
use hub_core::id::MessageId;
use hub_core::message::{Extras, Priority};
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use sqlx::{Decode, Row, Sqlite, Type};
use uuid::Uuid;

use super::error::DbError;

/// Reads one column. A value of the wrong type counts as damage, not as a failure to retry.
pub(super) fn get<'r, T>(row: &'r SqliteRow, name: &'static str) -> Result<T, DbError>
where
    T: Decode<'r, Sqlite> + Type<Sqlite>,
{
    row.try_get(name).map_err(DbError::column(name))
}

/// Reads a `u64`, which SQLite stores as the `i64` with the same bits.
pub(super) fn unsigned(row: &SqliteRow, name: &'static str) -> Result<u64, DbError> {
    get(row, name).map(i64::cast_unsigned)
}

pub(super) fn time(row: &SqliteRow, name: &'static str) -> Result<Timestamp, DbError> {
    get(row, name).map(Timestamp::from_millis)
}

pub(super) fn optional_time(row: &SqliteRow, name: &'static str) -> Result<Option<Timestamp>, DbError> {
    Ok(get::<Option<i64>>(row, name)?.map(Timestamp::from_millis))
}

pub(super) fn text(row: &SqliteRow, name: &'static str) -> Result<Arc<str>, DbError> {
    get::<&str>(row, name).map(Arc::from)
}

pub(super) fn optional_text(row: &SqliteRow, name: &'static str) -> Result<Option<Arc<str>>, DbError> {
    Ok(get::<Option<&str>>(row, name)?.map(Arc::from))
}

/// Reads a text, such as a service name or a status, and parses it.
pub(super) fn parse<T: FromStr<Err: Display>>(row: &SqliteRow, name: &'static str) -> Result<T, DbError> {
    parse_text(get(row, name)?, name)
}

pub(super) fn optional_parse<T: FromStr<Err: Display>>(
    row: &SqliteRow,
    name: &'static str,
) -> Result<Option<T>, DbError> {
    get::<Option<&str>>(row, name)?.map(|text| parse_text(text, name)).transpose()
}

fn parse_text<T: FromStr<Err: Display>>(text: &str, name: &str) -> Result<T, DbError> {
    text.parse().map_err(|error| DbError::Corrupt(format!("column {name}: {text:?} {error}")))
}

pub(super) fn priority(row: &SqliteRow, name: &'static str) -> Result<Priority, DbError> {
    let value: u8 = get(row, name)?;
    Priority::new(value).ok_or_else(|| DbError::Corrupt(format!("column {name}: {value}")))
}

pub(super) fn extras(row: &SqliteRow, name: &'static str) -> Result<Option<Arc<Extras>>, DbError> {
    let extras = get::<Option<&str>>(row, name)?.map(Extras::from_json).transpose();
    extras.map_err(|error| DbError::Corrupt(format!("column {name}: {error}")))
}

pub(super) fn uuid(row: &SqliteRow, name: &'static str) -> Result<Uuid, DbError> {
    parse_uuid(get(row, name)?, name)
}

pub(super) fn optional_uuid(row: &SqliteRow, name: &'static str) -> Result<Option<Uuid>, DbError> {
    get::<Option<&[u8]>>(row, name)?.map(|bytes| parse_uuid(bytes, name)).transpose()
}

fn parse_uuid(bytes: &[u8], name: &str) -> Result<Uuid, DbError> {
    Uuid::from_slice(bytes)
        .map_err(|_| DbError::Corrupt(format!("column {name}: an id of {} bytes", bytes.len())))
}

pub(super) fn message_id(row: &SqliteRow, name: &'static str) -> Result<MessageId, DbError> {
    uuid(row, name).map(MessageId)
}

/// Converts an id for binding to a statement.
pub(super) fn blob(id: MessageId) -> Vec<u8> {
    id.0.as_bytes().to_vec()
}

/// The smallest possible id for this time: ids begin with the time, in milliseconds.
pub(super) fn first_id_at(time: Timestamp) -> Vec<u8> {
    let millis = u64::try_from(time.as_millis()).unwrap_or(0);
    let mut id = millis.to_be_bytes().into_iter().skip(2).collect::<Vec<u8>>();
    id.resize(16, 0);
    id
}

pub(super) fn flow(row: &SqliteRow, name: &'static str) -> Result<FlowKey, DbError> {
    get(row, name).map(FlowKey::from_stored)
}
