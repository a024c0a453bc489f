//! The audit log of operators' actions: each record is written once under its id, and read newest first.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::audit::{Filter, Page, Record};
use hub_core::port::{AuditLog, StoreError};
use hub_core::time::Timestamp;
use sqlx::postgres::PgRow;
use uuid::Uuid;

use super::error::PgError;
use super::pool_handle::PoolHandle;
use super::store::Store;
use super::tables::{PgQuery, array};
use super::text::{Charset, sanitize};
use super::{row, settle};

/// Existing rows are not changed, so a repeated write has no effect.
const INSERT: &str = "INSERT INTO audit (id, at, actor, action, target, reason) \
     SELECT a.id, hub_time(a.at), a.actor, a.action, a.target, a.reason \
     FROM UNNEST($1::uuid[], $2::int8[], $3::text[], $4::text[], $5::text[], $6::text[]) \
      AS a (id, at, actor, action, target, reason) ORDER BY a.id ON CONFLICT (id) DO NOTHING";
const SELECT_PAGE: &str = "SELECT a.id, hub_millis(a.at) AS at, a.actor, a.action, a.target, a.reason FROM audit a \
     WHERE ($1::uuid IS NULL OR a.id < $1) \
      AND ($2::text IS NULL OR a.actor = $2 OR starts_with(a.actor, $2 || ' (') \
       OR lower(right(a.actor, length($2) + 3)) = lower(' (' || $2 || ')')) \
      AND ($3::text IS NULL OR a.action = $3) AND ($4::text IS NULL OR a.target = $4) \
      AND ($5::int8 IS NULL OR a.at >= hub_time($5)) AND ($6::int8 IS NULL OR a.at < hub_time($6)) \
     ORDER BY a.id DESC LIMIT $7";
/// Ids begin with the time. Skips rows that another hub is deleting.
const PRUNE: &str = "WITH old AS MATERIALIZED (SELECT a.id FROM audit a \
      WHERE a.id < hub_id_at(hub_now() - $1 * interval '1 millisecond') ORDER BY a.id LIMIT $2 FOR UPDATE SKIP LOCKED), \
     gone AS (DELETE FROM audit a USING old o WHERE a.id = ANY (ARRAY[o.id]) RETURNING 1) SELECT count(*) FROM gone";

struct AuditRow<'a> {
    id: Uuid,
    at: i64,
    actor: Cow<'a, str>,
    action: Cow<'a, str>,
    target: Cow<'a, str>,
    reason: Option<Cow<'a, str>>,
}

impl<'a> AuditRow<'a> {
    fn new(record: &'a Record, charset: Charset) -> Self {
        let Record { id, at, actor, action, target, reason } = record;
        Self {
            id: *id,
            at: at.as_millis(),
            actor: charset.sanitize(actor),
            action: charset.sanitize(action),
            target: charset.sanitize(target),
            reason: reason.as_deref().map(|reason| charset.sanitize(reason)),
        }
    }
}

/// The statement that writes records.
pub(super) fn insert(records: &[Record], charset: Charset) -> PgQuery {
    let rows: Vec<AuditRow<'_>> = records.iter().map(|record| AuditRow::new(record, charset)).collect();
    sqlx::query(INSERT)
        .bind(array(&rows, |row| row.id))
        .bind(array(&rows, |row| row.at))
        .bind(array(&rows, |row| &*row.actor))
        .bind(array(&rows, |row| &*row.action))
        .bind(array(&rows, |row| &*row.target))
        .bind(array(&rows, |row| row.reason.as_deref()))
}

#[async_trait]
impl AuditLog for Store {
    /// Retries while the outcome is unknown.
    async fn write(&self, records: Vec<Record>, deadline: Instant) -> Result<(), StoreError> {
        if records.is_empty() {
            return Ok(());
        }
        let query = |_, charset| insert(&records, charset);
        settle::execute_with_retry(self.inner(), "writing the audit log", deadline, &mut false, query)
            .await
            .map(drop)
    }

    async fn page(&self, filter: &Filter, after: Option<Uuid>, limit: u32) -> Result<Page, StoreError> {
        let inner = self.inner();
        page(&inner.reads, filter, after, limit, inner.default_deadline())
            .await
            .map_err(PgError::into_read_error)
    }

    async fn prune(&self, retention: Duration, limit: u32, deadline: Instant) -> Result<bool, StoreError> {
        prune(&self.inner().work, retention, limit, deadline).await.map_err(PgError::into_read_error)
    }
}

/// Deletes old records; returns whether there may be more.
async fn prune(
    pool: &PoolHandle,
    retention: Duration,
    limit: u32,
    deadline: Instant,
) -> Result<bool, PgError> {
    let query = sqlx::query(PRUNE).bind(row::millis(retention)).bind(i64::from(limit));
    let rows = pool.write("deleting old audit records", deadline, query).await?;
    let gone = rows.first().map_or(Ok(0), row::scalar::<i64>)?;
    Ok(gone >= i64::from(limit))
}

/// Reads one page.
async fn page(
    pool: &PoolHandle,
    filter: &Filter,
    after: Option<Uuid>,
    limit: u32,
    deadline: Instant,
) -> Result<Page, PgError> {
    let text = |text: &Option<Arc<str>>| text.as_deref().map(|text| sanitize(text).into_owned());
    let query = || {
        sqlx::query(SELECT_PAGE)
            .bind(after)
            .bind(text(&filter.actor))
            .bind(text(&filter.action))
            .bind(text(&filter.target))
            .bind(filter.after.map(Timestamp::as_millis))
            .bind(filter.before.map(Timestamp::as_millis))
            .bind(i64::from(limit) + 1)
    };
    let rows = pool.read("reading the audit log", deadline, query).await?;
    Ok(Page::from_overfetch(rows.iter().map(read_record).collect::<Result<_, _>>()?, limit))
}

fn read_record(row: &PgRow) -> Result<Record, PgError> {
    let text = |column| row::get::<&str>(row, column).map(Arc::from);
    Ok(Record {
        id: row::get(row, "id")?,
        at: row::time(row, "at")?,
        actor: text("actor")?,
        action: text("action")?,
        target: text("target")?,
        reason: row::text(row, "reason")?,
    })
}
