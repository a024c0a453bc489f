//! Reads typed values from the columns of rows.

use std::sync::Arc;
use std::time::Duration;

use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Extras, Priority, Status};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use sqlx::{Decode, Postgres, Row, Type};
use uuid::Uuid;

use super::error::PgError;

/// Converts a duration to whole milliseconds for a statement. The maximum is about three thousand years, so
/// that the database can add it to a time.
pub(super) fn millis(duration: Duration) -> i64 {
    const MAX_MILLIS: i64 = 100_000_000_000_000;
    i64::try_from(duration.as_millis()).unwrap_or(MAX_MILLIS).min(MAX_MILLIS)
}

/// Reads the only column of a row.
pub(super) fn scalar<'r, T>(row: &'r PgRow) -> Result<T, PgError>
where
    T: Decode<'r, Postgres> + Type<Postgres>,
{
    row.try_get(0).map_err(|error| PgError::Corrupt(format!("column 0: {error}")))
}

/// Reads a column by its name.
pub(super) fn get<'r, T>(row: &'r PgRow, column: &str) -> Result<T, PgError>
where
    T: Decode<'r, Postgres> + Type<Postgres>,
{
    row.try_get(column).map_err(|error| PgError::Corrupt(format!("column {column}: {error}")))
}

pub(super) fn flow(row: &PgRow, column: &str) -> Result<FlowKey, PgError> {
    get(row, column).map(FlowKey::from_stored)
}

pub(super) fn time(row: &PgRow, column: &str) -> Result<Timestamp, PgError> {
    get(row, column).map(Timestamp::from_millis)
}

pub(super) fn optional_time(row: &PgRow, column: &str) -> Result<Option<Timestamp>, PgError> {
    Ok(get::<Option<i64>>(row, column)?.map(Timestamp::from_millis))
}

pub(super) fn text(row: &PgRow, column: &str) -> Result<Option<Arc<str>>, PgError> {
    Ok(get::<Option<&str>>(row, column)?.map(Arc::from))
}

pub(super) fn extras(row: &PgRow, column: &str) -> Result<Option<Arc<Extras>>, PgError> {
    let extras = get::<Option<&str>>(row, column)?.map(Extras::from_json).transpose();
    extras.map_err(|error| PgError::Corrupt(format!("column {column}: {error}")))
}

/// Reads milliseconds; a negative number is no time at all.
pub(super) fn duration(row: &PgRow, column: &str) -> Result<Duration, PgError> {
    Ok(Duration::from_millis(u64::try_from(get::<i64>(row, column)?).unwrap_or(0)))
}

pub(super) fn node(row: &PgRow, column: &str) -> Result<NodeId, PgError> {
    get::<i64>(row, column).map(|id| NodeId(id.cast_unsigned()))
}

pub(super) fn message_id(row: &PgRow, column: &str) -> Result<MessageId, PgError> {
    get::<Uuid>(row, column).map(MessageId)
}

/// Reads a value that is stored as its name.
pub(super) fn parsed<T: std::str::FromStr<Err: std::fmt::Display>>(
    row: &PgRow,
    column: &str,
) -> Result<T, PgError> {
    let text: &str = get(row, column)?;
    text.parse().map_err(|error| PgError::Corrupt(format!("column {column}: {text:?} {error}")))
}

pub(super) fn service(row: &PgRow, column: &str) -> Result<ServiceName, PgError> {
    parsed(row, column)
}

pub(super) fn status(row: &PgRow, column: &str) -> Result<Status, PgError> {
    parsed(row, column)
}

pub(super) fn priority(row: &PgRow, column: &str) -> Result<Priority, PgError> {
    let value: i16 = get(row, column)?;
    u8::try_from(value)
        .ok()
        .and_then(Priority::new)
        .ok_or_else(|| PgError::Corrupt(format!("column {column}: priority {value}")))
}

/// Reads a sum of counters; a negative one is 0.
pub(super) fn sum(row: &PgRow, column: &str) -> Result<u64, PgError> {
    Ok(u64::try_from(get::<i64>(row, column)?).unwrap_or(0))
}

/// Reads a number that is never negative.
pub(super) fn count<T: TryFrom<i32>>(row: &PgRow, column: &str) -> Result<T, PgError> {
    let value: i32 = get(row, column)?;
    T::try_from(value).map_err(|_| PgError::Corrupt(format!("column {column}: {value}")))
}
