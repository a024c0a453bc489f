//! Counts and samples the queue of one target. In each statement, `?1` is the target, `?2` the current time, `?3` the due time of
//! messages behind the head of an ordering key, and `?4` its own number.

use std::sync::LazyLock;

use async_trait::async_trait;
use hub_core::fairness::{DueProfile, FlowSample, SampledMessage};
use hub_core::id::ServiceName;
use hub_core::message::Priority;
use hub_core::port::{BacklogSize, Clock, StoreError};
use hub_core::time::Timestamp;
use sqlx::sqlite::SqliteRow;
use tokio::sync::OnceCell;

use super::Reader;
use crate::queue_reader::QueueReader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// These name every priority, so that a condition on `due` is a range of the index.
const WAITING: &str = "FROM deliveries d INDEXED BY deliveries_due \
     WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.owner IS NULL";
const LATER_RETRIES: &str = "FROM deliveries d INDEXED BY deliveries_retry \
     WHERE d.target = ?1 AND d.priority IN (0, 1, 2, 3, 4, 5, 6, 7, 8, 9) AND d.status = 'retrying' AND d.due > ?2 AND d.due < ?3";

static COUNT_DUE: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT b.in_flight + (SELECT count(*) {WAITING} AND d.due <= ?2) AS count FROM backlog b WHERE b.target = ?1"
    )
});

static SUM_SCHEDULED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT count(*) FILTER (WHERE status = 'pending') AS count, coalesce(sum(bytes) FILTER (WHERE status = 'pending'), 0) AS bytes \
         FROM (SELECT d.status, d.bytes {WAITING} AND d.due > ?2 AND d.due < ?3 LIMIT +?4) HAVING count(*) < ?4"
    )
});

static SUBTRACT_UNSCHEDULED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT max(b.depth - o.count, 0) AS count, max(b.bytes - o.bytes, 0) AS bytes \
         FROM backlog b CROSS JOIN (SELECT count(*) AS count, coalesce(sum(bytes), 0) AS bytes FROM ( \
            SELECT d.bytes {WAITING} AND d.due <= ?2 \
            UNION ALL SELECT d.bytes {WAITING} AND d.due = ?3 \
            UNION ALL SELECT d.bytes {LATER_RETRIES} \
            UNION ALL SELECT d.bytes FROM deliveries d INDEXED BY deliveries_lease WHERE d.owner IS NOT NULL AND d.target = ?1 \
            LIMIT +?4)) o \
         WHERE b.target = ?1 AND o.count < ?4"
    )
});

/// An `OFFSET` cannot come from a column, so each rank has its own part.
static DUE_TIMES: LazyLock<String> = LazyLock::new(|| {
    let parts = DueProfile::RANKS.map(|rank| {
        format!(
            "SELECT p.priority, (SELECT d.due FROM deliveries d INDEXED BY deliveries_due \
                WHERE d.target = ?1 AND d.priority = p.priority AND d.owner IS NULL AND d.due <= ?2 \
                ORDER BY d.due LIMIT 1 OFFSET {rank}) AS due FROM priorities p"
        )
    });
    format!(
        "WITH priorities (priority) AS (VALUES (0), (1), (2), (3), (4), (5), (6), (7), (8), (9)), times AS MATERIALIZED ({}) \
         SELECT priority, due FROM times WHERE due IS NOT NULL ORDER BY due",
        parts.join(" UNION ALL ")
    )
});

/// Reads only the index for the messages that it does not pick.
static PICK: LazyLock<String> = LazyLock::new(|| {
    format!(
        "WITH picked AS MATERIALIZED ( \
            SELECT d.id {WAITING} AND d.due <= ?2 AND random() % ?4 = 0 \
            UNION ALL SELECT d.id {WAITING} AND d.due = ?3 AND random() % ?4 = 0 \
            UNION ALL SELECT d.id {LATER_RETRIES} AND random() % ?4 = 0 \
            LIMIT {}) \
         SELECT m.sender_service, m.extras, d.priority, coalesce(m.deliver_at > m.created_at, 0) AS is_delayed \
         FROM picked p CROSS JOIN deliveries d ON d.id = p.id CROSS JOIN messages m ON m.seq = d.seq",
        FlowSample::MAX_LEN
    )
});

/// The queues, with the clock that says what is due.
pub(in crate::sqlite) struct Queues<'a> {
    reader: &'a Reader,
    clock: &'a dyn Clock,
    /// Only the first read forces a commit: one for each would slow down a busy node.
    committed: OnceCell<()>,
}

impl Reader {
    pub(in crate::sqlite) const fn queues<'a>(&'a self, clock: &'a dyn Clock) -> Queues<'a> {
        Queues { reader: self, clock, committed: OnceCell::const_new() }
    }
}

impl Queues<'_> {
    pub(in crate::sqlite) async fn count_due(&self, target: &ServiceName) -> Result<u64, DbError> {
        let counts = self.fetch(&COUNT_DUE, target, None, |row| column::unsigned(row, "count")).await?;
        Ok(counts.into_iter().sum())
    }

    async fn fetch<T>(
        &self,
        sql: &'static str,
        target: &ServiceName,
        number: Option<i64>,
        read: fn(&SqliteRow) -> Result<T, DbError>,
    ) -> Result<Vec<T>, DbError> {
        self.committed.get_or_try_init(|| async { self.reader.up_to_date_pool().await.map(drop) }).await?;

        let query = sqlx::query(sql)
            .bind(target.as_str())
            .bind(self.clock.now().as_millis())
            .bind(Timestamp::MAX.as_millis())
            .bind(number);
        let rows = query.fetch_all(&self.reader.pool()).await;
        rows.map_err(DbError::sql("measuring a queue"))?.iter().map(read).collect()
    }
}

#[async_trait]
impl QueueReader for Queues<'_> {
    async fn sum_scheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        Ok(self.fetch(&SUM_SCHEDULED, target, Some(max_rows.into()), read_size).await?.pop())
    }

    async fn subtract_unscheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        Ok(self.fetch(&SUBTRACT_UNSCHEDULED, target, Some(max_rows.into()), read_size).await?.pop())
    }

    async fn due_times(&self, target: &ServiceName) -> Result<Vec<(Priority, Timestamp)>, StoreError> {
        let read = |row: &SqliteRow| Ok((column::priority(row, "priority")?, column::time(row, "due")?));
        Ok(self.fetch(&DUE_TIMES, target, None, read).await?)
    }

    async fn pick(
        &self,
        target: &ServiceName,
        waiting: BacklogSize,
    ) -> Result<Vec<SampledMessage>, StoreError> {
        let read = |row: &SqliteRow| {
            let extras = column::extras(row, "extras")?;
            Ok(SampledMessage::new(
                column::parse(row, "sender_service")?,
                extras.as_deref(),
                column::priority(row, "priority")?,
                column::get(row, "is_delayed")?,
            ))
        };
        Ok(self.fetch(&PICK, target, Some(FlowSample::stride(waiting).cast_signed()), read).await?)
    }
}

fn read_size(row: &SqliteRow) -> Result<BacklogSize, DbError> {
    Ok(BacklogSize { count: column::unsigned(row, "count")?, bytes: column::unsigned(row, "bytes")? })
}
