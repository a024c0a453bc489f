//! The table `idempotency`: the callers' idempotency keys from before the upgrade to 0.4. Later ones are in
//! [`idempotency_log`](super::idempotency_log), with the same columns.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::id::MessageId;
use hub_core::message::{Fingerprint, IdempotencyKey};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;
use uuid::Uuid;

use super::select_list;
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::checksum::Checksum;
use crate::sqlite::column::{self, blob};
use crate::sqlite::error::DbError;

/// In the order of [`bind`]. `twin` is null in rows of earlier versions.
pub(super) const COLUMNS: &[&str] =
    &["caller", "key", "fingerprint", "message", "accepted_at", "stored_at", "twin"];

/// Size of the second copy: fingerprint, message, both times, and their checksum.
const TWIN_LEN: usize = 16 + 16 + 8 + 8 + 4;

/// The primary key: caller and key.
pub(in crate::sqlite) type ScopedKey = (String, String);

pub(in crate::sqlite) fn scoped_key(key: &IdempotencyKey) -> ScopedKey {
    (key.caller.clone(), key.key.clone())
}

/// A stored idempotency key. Its row holds it twice, so that a damaged row still shows which message it
/// belongs to. All nodes then judge a repeat alike, and a lone node needs no other node to repair it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct KeyRow {
    /// The number of its row in `idempotency_log`; `None` if it is in this table.
    pub(in crate::sqlite) seq: Option<i64>,
    pub(in crate::sqlite) fingerprint: Fingerprint,
    pub(in crate::sqlite) message: MessageId,
    pub(in crate::sqlite) accepted_at: Timestamp,
    pub(in crate::sqlite) stored_at: Timestamp,
}

impl KeyRow {
    /// The second copy.
    fn twin(&self) -> Vec<u8> {
        let Self { seq: _, fingerprint, message, accepted_at, stored_at } = self;
        let mut twin = Vec::with_capacity(TWIN_LEN);
        twin.extend(fingerprint.0);
        twin.extend(message.0.as_bytes());
        twin.extend(accepted_at.as_millis().to_be_bytes());
        twin.extend(stored_at.as_millis().to_be_bytes());
        let sum = Checksum::new().bytes(&twin).0;
        twin.extend(sum.to_be_bytes());
        twin
    }

    /// Reads the second copy; `None` if it is damaged.
    fn from_twin(twin: &[u8]) -> Option<Self> {
        let (fields, sum) = twin.split_at_checked(TWIN_LEN - 4)?;
        if sum != Checksum::new().bytes(fields).0.to_be_bytes() {
            return None;
        }
        let (fingerprint, rest) = fields.split_first_chunk()?;
        let (message, rest) = rest.split_first_chunk()?;
        let (accepted_at, rest) = rest.split_first_chunk()?;
        Some(Self {
            seq: None,
            fingerprint: Fingerprint(*fingerprint),
            message: MessageId(Uuid::from_bytes(*message)),
            accepted_at: Timestamp::from_millis(i64::from_be_bytes(*accepted_at)),
            stored_at: Timestamp::from_millis(i64::from_be_bytes(rest.try_into().ok()?)),
        })
    }
}

/// Selects all columns of a key `i`.
pub(in crate::sqlite) fn select_all() -> String {
    select_list("i", COLUMNS)
}

pub(in crate::sqlite) fn read_scoped_key(row: &SqliteRow) -> Result<ScopedKey, DbError> {
    Ok((column::get(row, "caller")?, column::get(row, "key")?))
}

pub(in crate::sqlite) fn read(row: &SqliteRow) -> Result<KeyRow, DbError> {
    let twin: Option<&[u8]> = column::get(row, "twin")?;
    if let Some(intact) = twin.and_then(KeyRow::from_twin) {
        return Ok(intact);
    }
    let fingerprint: &[u8] = column::get(row, "fingerprint")?;
    let fingerprint =
        fingerprint.try_into().map_err(|_| DbError::Corrupt("column fingerprint".to_owned()))?;
    Ok(KeyRow {
        seq: None,
        fingerprint: Fingerprint(fingerprint),
        message: column::message_id(row, "message")?,
        accepted_at: column::time(row, "accepted_at")?,
        stored_at: column::time(row, "stored_at")?,
    })
}

pub(super) fn bind(query: Query, ((caller, key), row): &(ScopedKey, KeyRow)) -> Query {
    let KeyRow { seq: _, fingerprint, message, accepted_at, stored_at } = row;
    query
        .bind(caller.clone())
        .bind(key.clone())
        .bind(fingerprint.0.to_vec())
        .bind(blob(*message))
        .bind(accepted_at.as_millis())
        .bind(stored_at.as_millis())
        .bind(row.twin())
}

fn bind_key(query: Query, (caller, key): &ScopedKey) -> Query {
    query.bind(caller.clone()).bind(key.clone())
}

/// Those of the keys that are stored.
pub(in crate::sqlite) async fn find(
    connection: &mut SqliteConnection,
    keys: &[ScopedKey],
) -> Result<HashMap<ScopedKey, KeyRow>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = format!("SELECT {} FROM idempotency i WHERE (i.caller, i.key) IN (VALUES ", select_all());
        BulkStatement::values("reading idempotency keys", head, 2, ")")
    });
    let rows = SELECT.fetch(connection, keys, bind_key).await?;
    rows.iter().map(|row| Ok((read_scoped_key(row)?, read(row)?))).collect()
}

pub(in crate::sqlite) async fn upsert(
    connection: &mut SqliteConnection,
    keys: &[(ScopedKey, KeyRow)],
) -> Result<(), DbError> {
    static UPSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::insert("writing idempotency keys", "REPLACE INTO idempotency", COLUMNS)
    });
    UPSERT.execute(connection, keys, bind).await
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    keys: &[ScopedKey],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> = LazyLock::new(|| {
        let head = "DELETE FROM idempotency WHERE (caller, key) IN (SELECT column1, column2 FROM (VALUES ";
        BulkStatement::values("replacing idempotency keys", head.to_owned(), 2, "))")
    });
    DELETE.execute(connection, keys, bind_key).await
}

/// Deletes the oldest `limit` keys that were stored until `before`, and returns their number.
pub(in crate::sqlite) async fn prune(
    connection: &mut SqliteConnection,
    before: Timestamp,
    limit: u32,
) -> Result<u64, DbError> {
    const DELETE: &str = "DELETE FROM idempotency WHERE (caller, key) IN (SELECT i.caller, i.key \
         FROM idempotency i INDEXED BY idempotency_age WHERE i.stored_at <= ?1 \
         ORDER BY i.stored_at, i.caller, i.key LIMIT +?2)";

    let done = sqlx::query(DELETE).bind(before.as_millis()).bind(limit).execute(connection).await;
    done.map(|done| done.rows_affected()).map_err(DbError::sql("deleting old idempotency keys"))
}

pub(in crate::sqlite) async fn is_empty(connection: &mut SqliteConnection) -> Result<bool, DbError> {
    let is_empty = sqlx::query_scalar("SELECT NOT EXISTS (SELECT 1 FROM idempotency NOT INDEXED)");
    is_empty.fetch_one(connection).await.map_err(DbError::sql("looking for old idempotency keys"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_twin_of_a_key_decodes_to_its_row_and_any_damage_is_detected() {
        let row = KeyRow {
            seq: None,
            fingerprint: Fingerprint([7; 16]),
            message: MessageId(Uuid::from_u128(9)),
            accepted_at: Timestamp::from_millis(1_000),
            stored_at: Timestamp::from_millis(-1),
        };
        let twin = row.twin();
        assert_eq!(twin.len(), TWIN_LEN);
        assert_eq!(KeyRow::from_twin(&twin), Some(row));
        for bit in 0..twin.len() * 8 {
            let mut damaged = twin.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(KeyRow::from_twin(&damaged), None, "bit {bit}");
        }
        assert_eq!(KeyRow::from_twin(&twin[1..]), None);
        assert_eq!(KeyRow::from_twin(&[]), None);
    }
}
