//! Counts and samples the queue of one target. In each statement, `$1` is the target.

use std::collections::HashMap;
use std::sync::LazyLock;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::backlog::BacklogSize;
use hub_core::fairness::{FlowCounts, FlowKey, FlowSample, Head, SampledMessage};
use hub_core::id::ServiceName;
use hub_core::message::Priority;
use hub_core::port::StoreError;
use parking_lot::Mutex;
use sqlx::postgres::PgRow;

use super::error::PgError;
use super::floors::above_floor;
use super::inner::Inner;
use super::planned_claim::read_head;
use super::row;
use super::tables::PgQuery;
use crate::queue_reader::QueueReader;

/// A count of later retries stays valid for this many times as long as it took.
const RETRIES_TTL_FACTOR: u32 = 100;

const IS_DUE: &str = "d.due <= (SELECT hub_now())";
const IS_LATER: &str = "d.due > (SELECT hub_now()) AND d.due < '9999-01-01'";
/// Behind the head of an ordering key.
const IS_BEHIND: &str = "d.due >= '9999-01-01'";

/// The waiting messages in a range of due times, as `w`. Looks up each priority, so that the index skips all
/// others. The order keeps the planner from a bitmap scan, which reads the whole range before its first row.
fn waiting(range: &str, limit: &str) -> String {
    format!(
        "generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (SELECT d.id, d.status, d.bytes, d.flow FROM deliveries d \
            WHERE d.target = $1 AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' AND {range} \
            ORDER BY d.due LIMIT {limit}) AS w"
    )
}

pub(super) static COUNT_DUE: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT count(*) + (SELECT coalesce(sum(b.in_flight), 0)::int8 FROM backlog b WHERE b.target = $1) AS count FROM {}",
        waiting(IS_DUE, "ALL")
    )
});

pub(super) static SUM_SCHEDULED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT count(*) FILTER (WHERE w.status = 'pending') AS count, \
            coalesce(sum(w.bytes) FILTER (WHERE w.status = 'pending'), 0) AS bytes \
         FROM {} HAVING count(*) < $2::int8",
        waiting(IS_LATER, "$2::int8")
    )
});

/// The result still includes the later retries.
pub(super) static SUBTRACT_UNSCHEDULED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT (SELECT coalesce(sum(b.depth), 0)::int8 FROM backlog b WHERE b.target = $1) - count(*) AS count, \
            (SELECT coalesce(sum(b.bytes), 0)::int8 FROM backlog b WHERE b.target = $1) - coalesce(sum(o.bytes), 0) AS bytes \
         FROM (SELECT w.bytes FROM {} UNION ALL SELECT w.bytes FROM {} \
            UNION ALL SELECT d.bytes FROM deliveries d WHERE d.owner IS NOT NULL AND d.lease_end > '-infinity' AND d.target = $1 \
            UNION ALL SELECT l.bytes FROM key_locks l WHERE l.target = $1 AND l.attempt IS NULL) AS o \
         HAVING count(*) < $2::int8",
        waiting(IS_DUE, "$2::int8"),
        waiting(IS_BEHIND, "$2::int8")
    )
});

static SUM_LATER_RETRIES: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT count(*) AS count, coalesce(sum(w.bytes), 0) AS bytes FROM {} WHERE w.status <> 'pending'",
        waiting(IS_LATER, "ALL")
    )
});

pub(super) static LIST_HEADS: LazyLock<String> = LazyLock::new(|| {
    format!(include_str!("sql/list_heads.sql"), above_floor = above_floor("$2", "$1::text"))
});

/// Looks for retries only among the first `$2` later messages, because a million scheduled ones may follow.
pub(super) static COUNT_FLOWS: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT a.flow, count(*) AS count FROM (SELECT w.flow FROM {} UNION ALL SELECT w.flow FROM {} \
            UNION ALL SELECT w.flow FROM {} WHERE w.status <> 'pending') AS a GROUP BY a.flow",
        waiting(IS_DUE, "ALL"),
        waiting(IS_BEHIND, "ALL"),
        waiting(IS_LATER, "$2::int8")
    )
});

/// Looks for retries only among the first `$3` later messages, because a million scheduled ones may follow.
pub(super) static PICK: LazyLock<String> = LazyLock::new(|| {
    format!(
        "WITH picked AS MATERIALIZED (SELECT a.id FROM (SELECT w.id FROM {} UNION ALL SELECT w.id FROM {} \
            UNION ALL SELECT w.id FROM {} WHERE w.status <> 'pending' OFFSET 0) AS a WHERE random() * $2::int8 < 1 LIMIT {}) \
         SELECT m.sender_service, m.extras, coalesce(m.deliver_at > m.created_at, false) AS is_delayed \
         FROM picked p JOIN messages m ON m.id = ANY (ARRAY[p.id])",
        waiting(IS_DUE, "ALL"),
        waiting(IS_BEHIND, "ALL"),
        waiting(IS_LATER, "$3::int8"),
        FlowSample::MAX_LEN
    )
});

/// The last count of each target's retries that are not due, and until when it is valid. No index tells them
/// from scheduled messages, so a count reads all of both.
#[derive(Default)]
pub(super) struct LaterRetries(Mutex<HashMap<ServiceName, (BacklogSize, Instant)>>);

impl Inner {
    pub(super) async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError> {
        Ok(self.read_queue(&COUNT_DUE, target, &[], |row| row::sum(row, "count")).await?.into_iter().sum())
    }

    async fn sum_later_retries(&self, target: &ServiceName) -> Result<BacklogSize, StoreError> {
        let started = self.ports.clock.instant();
        self.later_retries.0.lock().retain(|_, (_, valid_until)| *valid_until > started);
        if let Some((retries, _)) = self.later_retries.0.lock().get(target) {
            return Ok(*retries);
        }

        let retries =
            self.read_queue(&SUM_LATER_RETRIES, target, &[], read_size).await?.pop().unwrap_or_default();
        let took = self.ports.clock.instant().saturating_duration_since(started);
        self.later_retries.0.lock().insert(target.clone(), (retries, started + took * RETRIES_TTL_FACTOR));
        Ok(retries)
    }

    /// `numbers` are the parameters from `$2` on.
    async fn read_queue<T>(
        &self,
        sql: &'static str,
        target: &ServiceName,
        numbers: &[u64],
        read: fn(&PgRow) -> Result<T, PgError>,
    ) -> Result<Vec<T>, StoreError> {
        let query = || {
            numbers.iter().fold(sqlx::query(sql).bind(target.as_str().to_owned()), |query, number| {
                query.bind(number.cast_signed())
            })
        };
        self.read_rows(query, read).await
    }

    async fn read_rows<T>(
        &self,
        query: impl Fn() -> PgQuery + Send,
        read: fn(&PgRow) -> Result<T, PgError>,
    ) -> Result<Vec<T>, StoreError> {
        let rows = self.reads.read("measuring a queue", self.default_deadline(), query).await;
        rows.and_then(|rows| rows.iter().map(read).collect()).map_err(PgError::into_read_error)
    }
}

#[async_trait]
impl QueueReader for Inner {
    async fn sum_scheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        Ok(self.read_queue(&SUM_SCHEDULED, target, &[max_rows.into()], read_size).await?.pop())
    }

    async fn subtract_unscheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        match self.read_queue(&SUBTRACT_UNSCHEDULED, target, &[max_rows.into()], read_size).await?.pop() {
            Some(later) => Ok(Some(later.minus(self.sum_later_retries(target).await?))),
            None => Ok(None),
        }
    }

    async fn list_heads(&self, target: &ServiceName) -> Result<Vec<(Priority, FlowKey, Head)>, StoreError> {
        let read =
            |row: &PgRow| Ok((row::priority(row, "priority")?, row::flow(row, "flow")?, read_head(row)?));

        let query = || sqlx::query(LIST_HEADS.as_str()).bind(target.as_str()).bind(self.floors.to_json());
        self.read_rows(query, read).await
    }

    async fn count_flows(
        &self,
        target: &ServiceName,
        waiting: BacklogSize,
    ) -> Result<FlowCounts, StoreError> {
        let read = |row: &PgRow| Ok((row::flow(row, "flow")?, row::sum(row, "count")?));
        Ok(self.read_queue(&COUNT_FLOWS, target, &[waiting.count], read).await?.into_iter().collect())
    }

    async fn pick(
        &self,
        target: &ServiceName,
        waiting: BacklogSize,
    ) -> Result<Vec<SampledMessage>, StoreError> {
        let read = |row: &PgRow| {
            let extras = row::extras(row, "extras")?;
            Ok(SampledMessage::new(
                row::service(row, "sender_service")?,
                extras.as_deref(),
                row::get(row, "is_delayed")?,
            ))
        };
        self.read_queue(&PICK, target, &[FlowSample::stride(waiting), waiting.count], read).await
    }
}

fn read_size(row: &PgRow) -> Result<BacklogSize, PgError> {
    Ok(BacklogSize { count: row::sum(row, "count")?, bytes: row::sum(row, "bytes")? })
}
