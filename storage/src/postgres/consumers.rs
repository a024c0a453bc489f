//! The store as consumers use it. Their messages never pass through a broker.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use async_trait::async_trait;
use hub_core::delivery::{Ack, LEASE_EXPIRED_ERROR, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{BlockedKey, BlockedKeyCount, Cursor, Page, Status, Summary};
use hub_core::port::{
    AcceptRefusal, AckOutcome, Claimed, Consistency, ConsumerQueue, DeliveryQueue, FreeSlots, MessageStore,
    StoreError, StoreListener, Take,
};

use super::error::PgError;
use super::floors::above_floor;
use super::store::Store;
use super::tables::array;
use super::text::Charset;
use super::{blocked_keys, claim, commands, key_locks, list, record, row, settle};
use crate::rabbitmq::RowClaimRequest;

pub(super) const ACK: &str = include_str!("sql/ack.sql");

/// Messages of a target that have had more retries than they may. An expired lease leaves its message at the
/// front of the queue, so this reads no further.
pub(super) static EXHAUSTED: LazyLock<String> = LazyLock::new(|| {
    format!(
        "SELECT f.id FROM generate_series(0, 9) AS level(priority) CROSS JOIN LATERAL ( \
          SELECT d.id, d.retry_count, d.error_message FROM deliveries d WHERE d.target = $1 AND d.priority = level.priority \
          AND d.owner IS NULL AND d.due > '-infinity' AND d.due <= (SELECT hub_now()) AND {} ORDER BY d.due LIMIT 1000) AS f \
         WHERE f.error_message = $2 \
          AND f.retry_count > coalesce((SELECT m.max_retries FROM messages m WHERE m.id = ANY (ARRAY[f.id])), $3::int8) LIMIT $4",
        above_floor("$5", "$1::text")
    )
});

#[async_trait]
impl ConsumerQueue for Store {
    async fn take(&self, take: Take, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        let (count, ahead) = (take.total(), take.ahead_limit());
        let Take { target, max_bytes, lease, .. } = take;
        claim::claim(
            self.inner(),
            NodeId::CONSUMER,
            vec![FreeSlots::new(target, count, lease)],
            max_bytes,
            ahead,
            deadline,
        )
        .await
    }

    async fn take_exhausted(
        &self,
        take: Take,
        max_retries: u32,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError> {
        let inner = self.inner();
        let query = || {
            sqlx::query(EXHAUSTED.as_str())
                .bind(take.target.as_str())
                .bind(LEASE_EXPIRED_ERROR)
                .bind(i64::from(max_retries))
                .bind(i64::from(take.count))
                .bind(inner.floors.to_json())
        };
        let rows = inner.work.read("looking for messages without retries", deadline, query).await;
        let rows = rows.map_err(PgError::into_read_error)?;
        if rows.is_empty() {
            return Ok(Vec::new());
        }

        let ids: Vec<MessageId> =
            rows.iter().map(|row| row::message_id(row, "id")).collect::<Result<_, _>>()?;
        let requests: Vec<_> = ids
            .into_iter()
            .map(|id| RowClaimRequest { id, claim_duration: take.lease, max_bytes: take.max_bytes })
            .collect();
        claim::claim_by_id(inner, NodeId::CONSUMER, &requests, take.max_bytes, deadline).await
    }

    async fn ack(&self, acks: Vec<Ack>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        let inner = self.inner();
        // Sorted by id, so that two statements never deadlock. If a message appears twice, the first ack
        // counts.
        let by_id: BTreeMap<MessageId, &Ack> = acks.iter().rev().map(|ack| (ack.message, ack)).collect();
        let sorted: Vec<&Ack> = by_id.into_values().collect();
        let query = |shard, charset: Charset| {
            sqlx::query(ACK)
                .bind(shard)
                .bind(array(&sorted, |ack| ack.message.0))
                .bind(array(&sorted, |ack| ack.reply.as_deref().map(|reply| charset.sanitize(reply))))
                .bind(inner.ports.clock.now().as_millis())
                .bind(array(&sorted, |ack| ack.attempt.map(i64::from)))
                .bind(array(&sorted, |ack| ack.error_class()))
        };
        let rows = settle::execute_with_retry(inner, "writing acks", deadline, &mut false, query).await?;
        let mut ended: HashSet<MessageId> =
            settle::on_ended(inner, &rows, deadline).await?.into_iter().collect();
        let is_first: Vec<(MessageId, bool)> =
            acks.iter().map(|ack| (ack.message, ended.remove(&ack.message))).collect();
        let others: Vec<MessageId> =
            is_first.iter().filter(|(_, is_first)| !is_first).map(|(id, _)| *id).collect();
        let found: HashMap<MessageId, Summary> = record::summaries(inner, &others, deadline)
            .await
            .map_err(|error| StoreError::Unknown(error.to_string()))?;

        let is_from_last_holder = |ack: &&Ack| {
            found
                .get(&ack.message)
                .is_some_and(|summary| summary.has_ordering_key && !ack.is_late(summary.attempt))
        };
        let unlocked: Vec<MessageId> =
            acks.iter().filter(is_from_last_holder).map(|ack| ack.message).collect();
        key_locks::unlock_acked(inner, &unlocked, deadline)
            .await
            .map_err(|error| StoreError::Unknown(error.to_string()))?;

        let mut outcomes = Vec::with_capacity(acks.len());
        for (ack, (id, is_first)) in acks.iter().zip(is_first) {
            outcomes.push(match found.get(&id).map(|summary| summary.status) {
                _ if is_first => AckOutcome::Delivered,
                Some(Status::Delivered) => AckOutcome::Repeated,
                Some(Status::DeadLetter) => commands::ack_dead_letter(inner, ack, deadline)
                    .await
                    .map_err(|error| StoreError::Unknown(error.to_string()))?,
                Some(status) => AckOutcome::Conflict(status),
                None => AckOutcome::NotFound,
            });
        }
        Ok(outcomes)
    }

    async fn settle_leases(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        self.settle(settlements, deadline).await
    }

    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError> {
        let inner = self.inner();
        let due = claim::due(inner, claim::ClaimFilter::Expired, inner.default_deadline()).await;
        Ok(due.map_err(PgError::into_read_error)?.0)
    }

    async fn statuses(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError> {
        let read = || record::summaries(self.inner(), ids, deadline);
        let has_all = |found: &HashMap<_, _>| ids.iter().all(|id| found.contains_key(id));
        let found = record::confirm_missing(self.inner(), consistency, deadline, read, has_all).await?;
        Ok(ids.iter().map(|id| found.get(id).cloned()).collect())
    }

    async fn list_key(
        &self,
        target: &ServiceName,
        key: &str,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<Page, StoreError> {
        list::list_key(self.inner(), target, key, after, limit).await.map_err(PgError::into_read_error)
    }

    async fn blocked_keys(&self, target: &ServiceName, limit: u32) -> Result<Vec<BlockedKey>, StoreError> {
        blocked_keys::list(self.inner(), target, limit).await.map_err(PgError::into_read_error)
    }

    async fn late_acked(&self) -> Result<Vec<MessageId>, StoreError> {
        blocked_keys::late_acked(self.inner()).await.map_err(PgError::into_read_error)
    }

    async fn blocked_key_counts(&self) -> Result<Vec<BlockedKeyCount>, StoreError> {
        blocked_keys::count(self.inner()).await.map_err(PgError::into_read_error)
    }

    async fn backlog_refusal(
        &self,
        target: &ServiceName,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Option<AcceptRefusal>, StoreError> {
        let inner = self.inner();
        let limits = inner.options.backlog.get();
        let retry_after = inner.options.backlog_retry_after;

        let exceeded_bound = |limits| async move {
            let bound = inner.loads.exceeded_bound(
                &inner.work,
                target,
                bytes,
                &limits,
                inner.ports.clock.now(),
                deadline,
            );
            bound.await.map_err(PgError::into_read_error)
        };

        if exceeded_bound(*limits).await?.is_none() {
            return Ok(None);
        }
        let bound = exceeded_bound(self.limits_with_scheduled(target, *limits).await?).await?;
        Ok(bound.map(|bound| AcceptRefusal::BacklogFull { target: target.clone(), bound, retry_after }))
    }

    fn listen(&self, listener: Arc<dyn StoreListener>) {
        self.inner().signals.listen(listener);
    }
}
