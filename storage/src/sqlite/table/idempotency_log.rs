//! The table `idempotency_log`: the idempotency keys since the upgrade to 0.4, in the order in which they
//! were stored and expire. A row has the `seq` of its message, and the columns of [`idempotency`].

use std::collections::HashMap;
use std::ops::{Range, RangeInclusive};
use std::sync::LazyLock;

use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _};
use hub_core::time::Timestamp;
use sqlx::SqliteConnection;
use sqlx::sqlite::SqliteRow;

use super::idempotency::{self, KeyRow, ScopedKey, read_scoped_key};
use crate::sqlite::bulk::{BulkStatement, Query};
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// Selects all columns of a key `i`.
pub(in crate::sqlite) fn select_all() -> String {
    format!("i.seq AS seq, {}", idempotency::select_all())
}

fn read(row: &SqliteRow) -> Result<KeyRow, DbError> {
    Ok(KeyRow { seq: Some(column::get(row, "seq")?), ..idempotency::read(row)? })
}

pub(in crate::sqlite) async fn insert(
    connection: &mut SqliteConnection,
    keys: &[(ScopedKey, KeyRow)],
) -> Result<(), DbError> {
    static INSERT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let columns = [&["seq"], idempotency::COLUMNS].concat();
        BulkStatement::insert("writing idempotency keys", "INSERT OR FAIL INTO idempotency_log", &columns)
    });
    INSERT.execute(connection, keys, |query, key| idempotency::bind(query.bind(key.1.seq), key)).await
}

/// Those of the rows that exist and hold the key which they are listed with.
pub(in crate::sqlite) async fn find(
    connection: &mut SqliteConnection,
    candidates: &[(i64, &ScopedKey)],
) -> Result<HashMap<ScopedKey, KeyRow>, DbError> {
    static SELECT: LazyLock<BulkStatement> = LazyLock::new(|| {
        let tail = ") v CROSS JOIN idempotency_log i ON i.seq = v.column1 AND i.caller = v.column2 AND i.key = v.column3";
        BulkStatement::values(
            "reading idempotency keys",
            format!("SELECT {} FROM (VALUES ", select_all()),
            3,
            tail,
        )
    });
    let bind = |query: Query, (seq, (caller, key)): &(i64, &ScopedKey)| {
        query.bind(*seq).bind(caller.clone()).bind(key.clone())
    };

    let rows = SELECT.fetch(connection, candidates, bind).await?;
    rows.iter().map(|row| Ok((read_scoped_key(row)?, read(row)?))).collect()
}

/// Reads all these rows to find the one with the key.
pub(in crate::sqlite) async fn scan(
    connection: &mut SqliteConnection,
    seqs: RangeInclusive<i64>,
    (caller, key): &ScopedKey,
) -> Result<Option<i64>, DbError> {
    sqlx::query_scalar("SELECT seq FROM idempotency_log WHERE seq BETWEEN ? AND ? AND caller = ? AND key = ?")
        .bind(seqs.start())
        .bind(seqs.end())
        .bind(caller)
        .bind(key)
        .fetch_optional(connection)
        .await
        .map_err(DbError::sql("searching for an idempotency key"))
}

/// A row's number, caller and key. The texts are bytes, because damage may have made them invalid.
type RawKey = (i64, Vec<u8>, Vec<u8>);

pub(in crate::sqlite) fn keys(
    connection: &mut SqliteConnection,
    seqs: Range<i64>,
) -> BoxStream<'_, Result<RawKey, DbError>> {
    const SELECT: &str =
        "SELECT seq, CAST(caller AS BLOB), CAST(key AS BLOB) FROM idempotency_log WHERE seq >= ? AND seq < ?";

    let rows = sqlx::query_as(SELECT).bind(seqs.start).bind(seqs.end).fetch(connection);
    rows.map_err(|error| DbError::sql("indexing idempotency keys")(error)).boxed()
}

/// The last of the first `limit` rows that was stored until `before`. Goes by the second copy of each time,
/// so that a damaged one does not make this node differ.
pub(in crate::sqlite) async fn last_expired(
    connection: &mut SqliteConnection,
    before: Timestamp,
    limit: u32,
) -> Result<Option<i64>, DbError> {
    static SELECT: LazyLock<String> =
        LazyLock::new(|| format!("SELECT {} FROM idempotency_log i ORDER BY i.seq LIMIT +?", select_all()));

    let mut last = None;
    let mut rows = sqlx::query(SELECT.as_str()).bind(limit).fetch(connection);
    while let Some(row) = rows.try_next().await.map_err(DbError::sql("looking for old idempotency keys"))? {
        let key = read(&row)?;
        if key.stored_at > before {
            break;
        }
        last = key.seq;
    }
    Ok(last)
}

pub(in crate::sqlite) async fn delete(
    connection: &mut SqliteConnection,
    seqs: &[i64],
) -> Result<(), DbError> {
    static DELETE: LazyLock<BulkStatement> = LazyLock::new(|| {
        BulkStatement::in_list("replacing idempotency keys", "DELETE FROM idempotency_log WHERE seq")
    });
    DELETE.execute(connection, seqs, |query, seq| query.bind(*seq)).await
}

/// Returns the number of deleted rows.
pub(in crate::sqlite) async fn delete_until(
    connection: &mut SqliteConnection,
    last_seq: i64,
) -> Result<u64, DbError> {
    let done =
        sqlx::query("DELETE FROM idempotency_log WHERE seq <= ?").bind(last_seq).execute(connection).await;
    done.map(|done| done.rows_affected()).map_err(DbError::sql("deleting old idempotency keys"))
}
