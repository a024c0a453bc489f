//! A row of the table, and what a round decides about it.
//!
//! A row is `pending`, `refused`, or `blocked` behind an earlier row of its ordering key. The latter two have
//! that key in `blocked_key`.

use hub_core::message::MessageContext;
use hub_core::time::Timestamp;
use serde::Serialize;
use sqlx::{ColumnIndex, Decode, FromRow, Type};

/// Identifies a row, even if ids begin again after a `TRUNCATE`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize)]
pub struct RowId {
    pub id: i64,
    /// The end of its idempotency key, in hexadecimal.
    pub key_hex: String,
}

#[derive(Clone, Debug)]
pub struct Row {
    pub id: RowId,
    /// Unchecked; only the beginning if it exceeds [`super::ReadLimit::message_bytes`].
    pub message: Vec<u8>,
    /// The end of such a message.
    pub message_end: Option<Vec<u8>>,
    /// Its key, trace, correlation id and `created_at`, as far as they can be read.
    pub context: MessageContext,
    /// How often it was refused.
    pub attempts: u32,
}

/// Reads a result of the statement `read_rows`, from either database.
impl<'r, R: sqlx::Row> FromRow<'r, R> for Row
where
    &'static str: ColumnIndex<R>,
    i64: Decode<'r, R::Database> + Type<R::Database>,
    f64: Decode<'r, R::Database> + Type<R::Database>,
    String: Decode<'r, R::Database> + Type<R::Database>,
    Vec<u8>: Decode<'r, R::Database> + Type<R::Database>,
{
    fn from_row(row: &'r R) -> sqlx::Result<Self> {
        let bytes = |column: &'static str| row.try_get::<Option<Vec<u8>>, _>(column);
        let text = |column| bytes(column).map(|found| String::from_utf8(found?).ok());
        let attempts: Option<i64> = row.try_get("attempts")?;
        let created_seconds: Option<f64> = row.try_get("created_seconds")?;

        Ok(Self {
            id: RowId { id: row.try_get("id")?, key_hex: row.try_get("key_hex")? },
            message: bytes("message")?.unwrap_or_default(),
            message_end: bytes("message_end")?,
            context: MessageContext {
                idempotency_key: text("idempotency_key")?,
                traceparent: text("traceparent")?,
                tracestate: text("tracestate")?,
                correlation_id: text("correlation_id")?,
                written_at: created_seconds.and_then(written_at),
            },
            // One more must still fit into the column.
            attempts: attempts.unwrap_or_default().clamp(0, i64::from(i32::MAX - 1)) as u32,
        })
    }
}

/// SQLite's `CURRENT_TIMESTAMP` cuts off the fraction of a second. The end of that second lets no row expire
/// or become due early.
fn written_at(seconds: f64) -> Option<Timestamp> {
    let latest = if seconds.fract() == 0.0 { seconds + 1.0 } else { seconds };
    latest.is_finite().then(|| Timestamp::from_millis((latest * 1_000.0).ceil() as i64))
}

/// What a round has found out.
#[derive(Debug, Default)]
pub struct RowChanges {
    /// The rows to delete because the hub has them.
    pub accepted: Vec<RowId>,
    pub refused: Vec<RefusedRow>,
    pub blocked: Vec<BlockedRow>,
}

/// A row that the hub has not accepted.
#[derive(Debug, Serialize)]
pub struct RefusedRow {
    #[serde(flatten)]
    pub row: RowId,
    /// The key that it blocks. With `None`, it keeps the one that it has had, and with an empty one, it
    /// releases that.
    pub blocked_key: Option<String>,
    pub reason: String,
    /// How often it was refused, including this time.
    pub attempts: u32,
    /// When to try again; `None` if a person has to decide that.
    pub backoff_seconds: Option<f64>,
}

/// A row that waits for an earlier one of its key.
#[derive(Debug, Serialize)]
pub struct BlockedRow {
    #[serde(flatten)]
    pub row: RowId,
    pub blocked_key: String,
}
