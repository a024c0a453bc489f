//! The store's interface for backfills.

use std::time::Instant;

use async_trait::async_trait;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{BackfillStore, HeldCopy, HoldResolution, StoreError};
use hub_core::topic::SubscriptionId;

use super::error::PgError;
use super::{Store, held, row, settle};

/// Does what [`add_subscriber`](hub_core::topic::add_subscriber) does, in one statement: two backfills may
/// write the same row.
pub(super) const RECORD_COPIES: &str = "UPDATE attempts a \
     SET response = jsonb_insert(a.response::jsonb, '{subscribers,-1}', to_jsonb($2::text), true)::text \
     FROM unnest($1::uuid[]) AS u(id) WHERE a.id = ANY (ARRAY[u.id]) AND CASE WHEN a.outcome = 'delivered' AND a.node <> 0 AND a.instance IS NULL \
      THEN NOT (a.response::jsonb -> 'subscribers') @> to_jsonb($2::text) END";

pub(super) const SELECT_COPIES: &str = "SELECT h.id, h.bytes FROM held h WHERE h.backfill_topic = $1 AND h.target = $2 ORDER BY h.place LIMIT $3";

const SELECT_SUBSCRIPTIONS: &str =
    "SELECT DISTINCT h.backfill_topic, h.target FROM held h WHERE h.backfill_topic IS NOT NULL";

#[async_trait]
impl BackfillStore for Store {
    async fn record_copies(
        &self,
        publications: &[MessageId],
        subscriber: &ServiceName,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        // Sorted, so that two backfills never deadlock.
        let mut ids: Vec<_> = publications.iter().map(|id| id.0).collect();
        ids.sort_unstable();

        let query = |_, _| sqlx::query(RECORD_COPIES).bind(&ids).bind(subscriber.as_str());
        settle::execute_with_retry(self.inner(), "recording copies", deadline, &mut false, query)
            .await
            .map(drop)
    }

    async fn held_copies(
        &self,
        subscription: &SubscriptionId,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<HeldCopy>, StoreError> {
        let SubscriptionId { topic, subscriber } = subscription;
        let query = || {
            sqlx::query(SELECT_COPIES).bind(topic.as_str()).bind(subscriber.as_str()).bind(i64::from(limit))
        };
        let rows = self.inner().work.read("reading held copies", deadline, query).await;
        let rows = rows.map_err(PgError::into_read_error)?;

        let read = |row| Ok(HeldCopy { id: row::message_id(row, "id")?, bytes: row::count(row, "bytes")? });
        rows.iter().map(read).collect::<Result<_, _>>().map_err(PgError::into_read_error)
    }

    async fn holding_subscriptions(&self) -> Result<Vec<SubscriptionId>, StoreError> {
        let inner = self.inner();
        let query = || sqlx::query(SELECT_SUBSCRIPTIONS);
        let rows = inner.reads.read("looking for held copies", inner.default_deadline(), query).await;
        let rows = rows.map_err(PgError::into_read_error)?;

        let read = |row| {
            Ok(SubscriptionId {
                topic: row::service(row, "backfill_topic")?,
                subscriber: row::service(row, "target")?,
            })
        };
        rows.iter().map(read).collect::<Result<_, _>>().map_err(PgError::into_read_error)
    }

    async fn release_copies(&self, copies: &[HeldCopy], deadline: Instant) -> Result<(), StoreError> {
        let releases: Vec<_> = copies.iter().map(|copy| (copy.id, HoldResolution::Release)).collect();
        held::end_hold(self.inner(), &releases, deadline).await.map(drop)
    }
}
