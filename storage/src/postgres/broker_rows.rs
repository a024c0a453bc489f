//! What the broker needs from the rows: which messages to publish, and claims on consumed ones.

use std::sync::LazyLock;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::AGING_INTERVAL;
use hub_core::port::{Claimed, StoreError};
use sqlx::Postgres;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use uuid::Uuid;

use super::broker_publisher::Outgoing;
use super::claim;
use super::error::PgError;
use super::floors::above_floor;
use super::row::{self, millis};
use super::store::Store;
use super::unpublished::PARK;
use crate::rabbitmq::{PUBLISH_GRACE, PendingPublishes, RowClaimRequest, RowStore};

pub(super) static TAKE_PARKED: LazyLock<String> = LazyLock::new(|| {
    format!(include_str!("sql/take_parked.sql"), above_floor = above_floor("$5", "$1::text"))
});
pub(super) const TAKE_OVERDUE: &str = include_str!("sql/take_overdue.sql");
pub(super) const PENDING_PUBLISHES: &str = include_str!("sql/pending_publishes.sql");
pub(super) static TARGETS_WITH_PARKED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT w.target FROM unnest($1::text[]) AS w(target) WHERE EXISTS ( \
         SELECT 1 FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL (SELECT 1 FROM deliveries d \
          WHERE d.target = w.target AND d.priority = level.priority AND d.owner IS NULL AND d.due > '-infinity' \
          AND d.due <= hub_now() AND {} AND d.publish_after IS NULL LIMIT 1) AS x)",
        above_floor("$2", "w.target")
    )
});

/// Reads the columns `id`, `target` and `priority`.
pub(super) fn read_outgoing(row: &PgRow) -> Result<Outgoing, PgError> {
    Ok(Outgoing {
        id: row::message_id(row, "id")?,
        target: row::service(row, "target")?,
        priority: row::priority(row, "priority")?,
    })
}

fn read_count(row: &PgRow, column: &str) -> Result<u32, PgError> {
    Ok(u32::try_from(row::get::<i64>(row, column)?).unwrap_or(u32::MAX))
}

/// A statement that takes at most `limit` rows of `target` for this node to publish.
fn take_query<'a>(
    statement: &'static str,
    target: &'a ServiceName,
    limit: u32,
) -> Query<'a, Postgres, PgArguments> {
    sqlx::query(statement).bind(target.as_str()).bind(i64::from(limit)).bind(millis(PUBLISH_GRACE))
}

impl Store {
    /// Runs a statement that changes `publish_after`, and returns the rows.
    async fn take_for_publishing(
        &self,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<Outgoing>, StoreError> {
        let inner = self.inner();
        let taken = async {
            let rows =
                inner.work.write("taking messages to publish", inner.default_deadline(), query).await?;
            rows.iter().map(read_outgoing).collect::<Result<Vec<_>, _>>()
        };
        let mut taken: Vec<Outgoing> = taken.await.map_err(PgError::into_read_error)?;
        taken.sort_by_key(|one| (std::cmp::Reverse(one.priority), one.id));
        Ok(taken)
    }
}

#[async_trait]
impl RowStore for Store {
    async fn take_parked(&self, target: &ServiceName, limit: u32) -> Result<Vec<Outgoing>, StoreError> {
        let query = take_query(TAKE_PARKED.as_str(), target, limit).bind(millis(AGING_INTERVAL));
        self.take_for_publishing(query.bind(self.inner().floors.to_json())).await
    }

    async fn take_overdue(&self, target: &ServiceName, limit: u32) -> Result<Vec<Outgoing>, StoreError> {
        self.take_for_publishing(take_query(TAKE_OVERDUE, target, limit)).await
    }

    async fn pending_publishes(&self) -> Result<Vec<PendingPublishes>, StoreError> {
        let inner = self.inner();
        let read = async {
            let query = || sqlx::query(PENDING_PUBLISHES);
            let rows = inner.work.read("looking for lost messages", inner.default_deadline(), query).await?;
            let pending = |row: &PgRow| {
                let target = row::service(row, "target")?;
                Ok(PendingPublishes {
                    target,
                    total: read_count(row, "total")?,
                    overdue: read_count(row, "overdue")?,
                })
            };
            rows.iter().map(pending).collect::<Result<Vec<_>, PgError>>()
        };
        read.await.map_err(PgError::into_read_error)
    }

    async fn targets_with_parked(&self, targets: Vec<ServiceName>) -> Result<Vec<ServiceName>, StoreError> {
        let inner = self.inner();
        let names: Vec<&str> = targets.iter().map(ServiceName::as_str).collect();
        let read = async {
            let query =
                || sqlx::query(TARGETS_WITH_PARKED.as_str()).bind(names.clone()).bind(inner.floors.to_json());
            let rows =
                inner.work.read("looking for messages to publish", inner.default_deadline(), query).await?;
            rows.iter().map(|row| row::service(row, "target")).collect::<Result<Vec<_>, PgError>>()
        };
        read.await.map_err(PgError::into_read_error)
    }

    fn bypasses_broker(&self, target: &ServiceName) -> bool {
        self.inner().bypasses_broker(target)
    }

    async fn oldest_due(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        let inner = self.inner();
        claim::queue_delays(inner, inner.default_deadline()).await.map_err(PgError::into_read_error)
    }

    async fn park(&self, ids: Vec<MessageId>) -> Result<(), StoreError> {
        let inner = self.inner();
        let ids: Vec<Uuid> = ids.into_iter().map(|id| id.0).collect();
        let query = sqlx::query(PARK).bind(ids);
        // The write can be repeated, so it does not matter if the outcome is unknown.
        inner
            .work
            .write("parking messages", inner.default_deadline(), query)
            .await
            .map(drop)
            .map_err(PgError::into_read_error)
    }

    async fn claim_by_id(
        &self,
        requests: Vec<RowClaimRequest>,
        total_bytes: u64,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let inner = self.inner();
        claim::expire_claims(inner, deadline).await.map_err(PgError::into_read_error)?;
        claim::claim_by_id(inner, inner.ports.node, &requests, total_bytes, deadline).await
    }
}
