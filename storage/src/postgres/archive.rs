//! The archive of ended transactions and sagas: written once, and read when no node has them in memory any
//! more.

use std::time::{Duration, Instant};

use hub_core::control::ArchiveRow;
use hub_core::port::StoreError;
use sqlx::Postgres;
use sqlx::postgres::PgArguments;
use sqlx::query::Query;
use uuid::Uuid;

use super::error::PgError;
use super::inner::Inner;
use super::{row, settle};

/// Existing rows are not changed, so a repeated write has no effect.
const INSERT: &str = "INSERT INTO archive (id, ended_at, record) SELECT a.id, hub_time(a.ended_at), a.record \
     FROM unnest($1::uuid[], $2::int8[], $3::bytea[]) AS a(id, ended_at, record) ORDER BY a.id ON CONFLICT (id) DO NOTHING";
pub(super) const SELECT: &str = "SELECT a.record FROM archive a WHERE a.id = $1";
pub(super) const LIST: &str = "SELECT a.id, hub_millis(a.ended_at) AS ended_at, a.record FROM archive a \
     WHERE a.id >= $1 ORDER BY a.id LIMIT $2";
/// Deletes the oldest rows, up to those of `$2` transactions. Skips rows that another hub is deleting. The
/// second row of a transaction does not count: its id has another UUID version than that of any transaction.
pub(super) const PRUNE: &str = "WITH old AS MATERIALIZED (SELECT a.id, a.ended_at FROM archive a \
      WHERE a.ended_at < hub_now() - $1 * interval '1 millisecond' ORDER BY a.ended_at LIMIT 2 * $2 FOR UPDATE SKIP LOCKED), \
     counted AS (SELECT o.id, count(*) FILTER (WHERE substr(o.id::text, 15, 1) <> '5') OVER (ORDER BY o.ended_at, o.id) AS \
      transactions FROM old o), \
     gone AS (DELETE FROM archive a USING counted c WHERE c.transactions <= $2 AND a.id = ANY (ARRAY[c.id]) RETURNING a.id) \
     SELECT count(*) >= 2 * $2 OR count(*) FILTER (WHERE substr(g.id::text, 15, 1) <> '5') >= $2 FROM gone g";

/// The statement that writes ids, end times in milliseconds, and records.
pub(super) fn insert(
    ids: Vec<Uuid>,
    ends: Vec<i64>,
    records: Vec<Vec<u8>>,
) -> Query<'static, Postgres, PgArguments> {
    sqlx::query(INSERT).bind(ids).bind(ends).bind(records)
}

/// Writes the rows in one statement. Retries while the outcome is unknown.
pub(super) async fn write(
    inner: &Inner,
    groups: Vec<Vec<ArchiveRow>>,
    deadline: Instant,
) -> Result<(), StoreError> {
    let mut ids = Vec::new();
    let mut ends = Vec::new();
    let mut records = Vec::new();
    for row in groups.into_iter().flatten() {
        ids.push(row.id);
        ends.push(row.ended_at.as_millis());
        records.push(row.record);
    }
    if ids.is_empty() {
        return Ok(());
    }
    let query = |_, _| insert(ids.clone(), ends.clone(), records.clone());
    settle::execute_with_retry(inner, "archiving transactions", deadline, &mut false, query).await.map(drop)
}

/// Reads the record of one row.
pub(super) async fn read(inner: &Inner, id: Uuid, deadline: Instant) -> Result<Option<Vec<u8>>, PgError> {
    let rows = inner.reads.read("reading the archive", deadline, || sqlx::query(SELECT).bind(id)).await?;
    rows.first().map(row::scalar).transpose()
}

/// Reads the first rows from an id on.
pub(super) async fn list(
    inner: &Inner,
    from: Uuid,
    limit: u32,
    deadline: Instant,
) -> Result<Vec<ArchiveRow>, PgError> {
    let query = || sqlx::query(LIST).bind(from).bind(i64::from(limit));
    let rows = inner.reads.read("reading the archive", deadline, query).await?;

    let read = |row| {
        Ok(ArchiveRow {
            id: row::get(row, "id")?,
            ended_at: row::time(row, "ended_at")?,
            record: row::get(row, "record")?,
        })
    };
    rows.iter().map(read).collect()
}

/// Deletes old transactions; returns whether there may be more.
pub(super) async fn prune(
    inner: &Inner,
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<bool, PgError> {
    let query = sqlx::query(PRUNE).bind(row::millis(retention)).bind(i64::from(limit));
    let rows = inner.work.write("deleting old transactions", deadline, query).await?;
    rows.first().map_or(Ok(false), row::scalar)
}
