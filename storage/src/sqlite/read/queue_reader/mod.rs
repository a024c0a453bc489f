//! Counts and samples the queue of one target.
//!
//! The statements name every priority, so that a condition on `due` is a range of the index.

use async_trait::async_trait;
use hub_core::backlog::BacklogSize;
use hub_core::fairness::{FlowCounts, FlowKey, FlowSample, Head, SampledMessage};
use hub_core::id::ServiceName;
use hub_core::message::Priority;
use hub_core::port::{Clock, StoreError};
use hub_core::time::Timestamp;
use sqlx::Sqlite;
use sqlx::query::Query;
use sqlx::sqlite::{SqliteArguments, SqliteRow};
use tokio::sync::OnceCell;

use super::Reader;
use crate::queue_reader::QueueReader;
use crate::sqlite::column;
use crate::sqlite::error::DbError;

/// The due time of the messages behind the head of an ordering key.
const BEHIND_HEAD: Timestamp = Timestamp::MAX;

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
        let query = sqlx::query(include_str!("count_due.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis());
        self.fetch(query).await?.first().map_or(Ok(0), |row| column::unsigned(row, "count"))
    }

    async fn fetch(&self, query: Query<'_, Sqlite, SqliteArguments>) -> Result<Vec<SqliteRow>, DbError> {
        self.committed.get_or_try_init(|| async { self.reader.up_to_date_pool().await.map(drop) }).await?;

        query.fetch_all(&self.reader.pool()).await.map_err(DbError::sql("measuring a queue"))
    }
}

#[async_trait]
impl QueueReader for Queues<'_> {
    async fn sum_scheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        let query = sqlx::query(include_str!("sum_scheduled.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis())
            .bind(BEHIND_HEAD.as_millis())
            .bind(max_rows);
        Ok(self.fetch(query).await?.first().map(read_size).transpose()?)
    }

    async fn subtract_unscheduled(
        &self,
        target: &ServiceName,
        max_rows: u32,
    ) -> Result<Option<BacklogSize>, StoreError> {
        let query = sqlx::query(include_str!("subtract_unscheduled.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis())
            .bind(BEHIND_HEAD.as_millis())
            .bind(max_rows);
        Ok(self.fetch(query).await?.first().map(read_size).transpose()?)
    }

    async fn list_heads(&self, target: &ServiceName) -> Result<Vec<(Priority, FlowKey, Head)>, StoreError> {
        let query = sqlx::query(include_str!("list_heads.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis());
        let read = |row: &SqliteRow| {
            let head = Head { due: column::time(row, "due")?, id: column::message_id(row, "id")? };
            Ok((column::priority(row, "priority")?, column::flow(row, "flow")?, head))
        };
        self.fetch(query).await?.iter().map(read).collect()
    }

    async fn count_flows(&self, target: &ServiceName, _: BacklogSize) -> Result<FlowCounts, StoreError> {
        let query = sqlx::query(include_str!("count_flows.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis())
            .bind(BEHIND_HEAD.as_millis());
        let read = |row: &SqliteRow| Ok((column::flow(row, "flow")?, column::unsigned(row, "count")?));
        self.fetch(query).await?.iter().map(read).collect()
    }

    async fn pick(
        &self,
        target: &ServiceName,
        waiting: BacklogSize,
    ) -> Result<Vec<SampledMessage>, StoreError> {
        let query = sqlx::query(include_str!("pick.sql"))
            .bind(target.as_str())
            .bind(self.clock.now().as_millis())
            .bind(BEHIND_HEAD.as_millis())
            .bind(FlowSample::stride(waiting).cast_signed())
            .bind(FlowSample::MAX_LEN);
        Ok(self.fetch(query).await?.iter().map(read_sampled).collect::<Result<_, _>>()?)
    }
}

fn read_sampled(row: &SqliteRow) -> Result<SampledMessage, DbError> {
    Ok(SampledMessage::new(
        column::parse(row, "sender_service")?,
        column::extras(row, "extras")?.as_deref(),
        column::get(row, "is_delayed")?,
    ))
}

fn read_size(row: &SqliteRow) -> Result<BacklogSize, DbError> {
    Ok(BacklogSize { count: column::unsigned(row, "count")?, bytes: column::unsigned(row, "bytes")? })
}
