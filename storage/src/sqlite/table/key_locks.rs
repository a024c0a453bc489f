//! The table `key_locks`: the ordering keys that wait for a message which is no longer open.

use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::deliveries::TargetKey;
use super::select_list;
use crate::sqlite::bulk::{BulkStatement, Query, bind_id};
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;

/// In the order of [`bind`].
pub(super) const COLUMNS: &[&str] =
    &["id", "target", "ordering_key", "attempt", "bytes", "locked_at", "expires_at", "checksum"];

/// Keeps an ordering key from getting a new head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct KeyLock {
    /// The last head.
    pub(in crate::sqlite) id: MessageId,
    pub(in crate::sqlite) key: TargetKey,
    /// The attempt whose holder may still be at work after a late ack; `None` for a strict dead letter.
    pub(in crate::sqlite) attempt: Option<u32>,
    pub(in crate::sqlite) bytes: u64,
    pub(in crate::sqlite) locked_at: Timestamp,
    pub(in crate::sqlite) expires_at: Option<Timestamp>,
}

impl KeyLock {
    pub(in crate::sqlite) const fn is_dead_letter(&self) -> bool {
        self.attempt.is_none()
    }

    fn checksum(&self) -> i64 {
        let Self { id, key: (target, key), attempt, bytes, locked_at, expires_at } = self;
        let mut sum = Checksum::new();
        sum.bytes(id.0.as_bytes()).text(target.as_str()).text(key).option(attempt.map(i64::from));
        sum.int(bytes.cast_signed()).int(locked_at.as_millis()).option(expires_at.map(Timestamp::as_millis));
        sum.0.into()
    }
}

fn read(row: &SqliteRow) -> Result<KeyLock, DbError> {
    let lock = KeyLock {
        id: column::message_id(row, "id")?,
        key: (column::parse(row, "target")?, column::text(row, "ordering_key")?),
        attempt: column::get(row, "attempt")?,
        bytes: column::unsigned(row, "bytes")?,
        locked_at: column::time(row, "locked_at")?,
        expires_at: column::optional_time(row, "expires_at")?,
    };

    if lock.checksum() != column::get::<i64>(row, "checksum")? {
        return Err(DbError::Corrupt(format!(
            "the key lock of message {} does not match its checksum (on a lone node, `message-hub cluster recover` repairs it)",
            lock.id
        )));
    }
    Ok(lock)
}

fn bind(query: Query, lock: &KeyLock) -> Query {
    let KeyLock { id, key: (target, key), attempt, bytes, locked_at, expires_at } = lock;
    query
        .bind(blob(*id))
        .bind(target.as_str().to_owned())
        .bind(key.clone())
        .bind(*attempt)
        .bind(bytes.cast_signed())
        .bind(locked_at.as_millis())
        .bind(expires_at.map(Timestamp::as_millis))
        .bind(lock.checksum())
}

pub(in crate::sqlite) async fn load(connection: &mut SqliteConnection) -> Result<Vec<KeyLock>, DbError> {
    static SELECT: LazyLock<String> =
        LazyLock::new(|| format!("SELECT {} FROM key_locks k", select_list("k", COLUMNS)));
    let rows = sqlx::query(SELECT.as_str()).fetch_all(connection).await;
    rows.map_err(DbError::sql("reading key locks"))?.iter().map(read).collect()
}

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    locks: &[KeyLock],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::insert("writing key locks", "INSERT INTO key_locks", COLUMNS));
    INSERT.execute(connection, locks, bind).await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    ids: &[MessageId],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> =
        LazyLock::new(|| BulkStatement::in_list("deleting key locks", "DELETE FROM key_locks WHERE id"));
    DELETE.execute(connection, ids, bind_id).await
}
