//! Counts messages: the backlog of each target, and all by status.

use std::collections::HashMap;
use std::sync::LazyLock;

use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::id::ServiceName;
use hub_core::message::Status;
use sqlx::sqlite::SqliteRow;

use super::Reader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;
use crate::sqlite::table::backlog;

/// Selects the counters of targets `b`. The expression `oldest_claimed` says when the oldest claimed message
/// was created.
fn select_backlogs(oldest_claimed: &str, rest: &str) -> String {
    format!(
        "SELECT {}, (SELECT d.created_at FROM deliveries d INDEXED BY deliveries_target \
          WHERE d.target = b.target AND d.owner IS NULL ORDER BY d.id LIMIT 1) AS oldest_waiting, \
         {oldest_claimed} AS oldest_claimed FROM backlog b {rest}",
        backlog::select_all()
    )
}

/// No index leads from a target to its claimed messages. So this reads all of them once, instead of once for
/// each target.
static BACKLOGS: LazyLock<String> = LazyLock::new(|| {
    select_backlogs(
        "c.oldest",
        "LEFT JOIN (SELECT d.target, min(d.created_at) AS oldest FROM deliveries d INDEXED BY deliveries_lease \
          WHERE d.owner IS NOT NULL GROUP BY d.target) c ON c.target = b.target ORDER BY b.target",
    )
});

static BACKLOG: LazyLock<String> = LazyLock::new(|| {
    select_backlogs(
        "CASE WHEN b.in_flight > 0 THEN (SELECT min(d.created_at) FROM deliveries d INDEXED BY deliveries_lease \
          WHERE d.owner IS NOT NULL AND d.target = b.target) END",
        "WHERE b.target = ?",
    )
});

fn read_backlog(
    row: &SqliteRow,
    dead_heads: &HashMap<ServiceName, BacklogSize>,
) -> Result<(ServiceName, Backlog), DbError> {
    let (target, counters) = backlog::read(row)?;
    let waiting = column::optional_time(row, "oldest_waiting")?;
    let claimed = column::optional_time(row, "oldest_claimed")?;
    let oldest = waiting.into_iter().chain(claimed).min();

    let dead = dead_heads.get(&target).copied().unwrap_or_default();
    Ok((
        target,
        Backlog {
            oldest,
            depth: counters.depth + dead.count,
            bytes: counters.bytes + dead.bytes,
            ..counters.backlog()
        },
    ))
}

/// The status of an open message is in `deliveries`.
const COUNTS: &str = "SELECT coalesce(d.status, m.status) AS status, count(*) AS count FROM messages m \
     LEFT JOIN deliveries d ON d.id = m.id GROUP BY 1 ORDER BY 1";

impl Reader {
    /// One target's counters.
    pub(in crate::sqlite) async fn backlog(&self, target: &ServiceName) -> Result<Backlog, DbError> {
        let row = sqlx::query(BACKLOG.as_str())
            .bind(target.as_str())
            .fetch_optional(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading a backlog"))?;
        let dead_heads = self.dead_heads().await?;
        row.map_or_else(|| Ok(Backlog::default()), |row| Ok(read_backlog(&row, &dead_heads)?.1))
    }

    /// The counters of all targets.
    pub(in crate::sqlite) async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, DbError> {
        let rows = sqlx::query(BACKLOGS.as_str())
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("reading backlogs"))?;
        let dead_heads = self.dead_heads().await?;
        rows.iter().map(|row| read_backlog(row, &dead_heads)).collect()
    }

    /// What counts towards the limits of a target's backlog. Forces no commit.
    pub(in crate::sqlite) async fn load(&self, target: &ServiceName) -> Result<BacklogSize, DbError> {
        let Some(writer) = &self.writer else { return Ok(BacklogSize::default()) };
        writer.load(target).await
    }

    /// The counters of all targets, without their oldest messages. Forces no commit.
    pub(in crate::sqlite) async fn counters(&self) -> Result<HashMap<ServiceName, Backlog>, DbError> {
        let Some(writer) = &self.writer else { return Ok(HashMap::new()) };
        writer.counters().await
    }

    async fn dead_heads(&self) -> Result<HashMap<ServiceName, BacklogSize>, DbError> {
        let Some(writer) = &self.writer else { return Ok(HashMap::new()) };
        writer.dead_heads().await
    }

    /// Counts all messages. This scans the whole table, so use it only for a store that is not in use.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn counts(&self) -> Result<Vec<(Status, u64)>, DbError> {
        let rows = sqlx::query(COUNTS)
            .fetch_all(&self.up_to_date_pool().await?)
            .await
            .map_err(DbError::sql("counting messages"))?;
        let count = |row| Ok((column::parse(row, "status")?, column::unsigned(row, "count")?));
        rows.iter().map(count).collect()
    }
}
