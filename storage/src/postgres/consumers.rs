//! The store as consumers use it. Their messages never pass through a broker.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::delivery::{Ack, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Cursor, Page, Status, Summary};
use hub_core::port::{
    AckOutcome, Claimed, Consistency, ConsumerQueue, DeliveryQueue, FreeSlots, StoreError, StoreListener,
    Take,
};

use super::error::PgError;
use super::store::Store;
use super::tables::array;
use super::text::Charset;
use super::{claim, list, record, settle};

pub(super) const ACK: &str = include_str!("sql/ack.sql");

#[async_trait]
impl ConsumerQueue for Store {
    async fn take(&self, take: Take, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        let Take { target, count, max_bytes, lease } = take;
        claim::claim(
            self.inner(),
            NodeId::CONSUMER,
            vec![FreeSlots { target, count, lease }],
            max_bytes,
            deadline,
        )
        .await
    }

    async fn ack(&self, acks: Vec<Ack>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        let inner = self.inner();
        // Sorted by id, so that two statements never deadlock. If a message appears twice, the first ack counts.
        let by_id: BTreeMap<MessageId, &Ack> = acks.iter().rev().map(|ack| (ack.message, ack)).collect();
        let sorted: Vec<&Ack> = by_id.into_values().collect();
        let query = |shard, charset: Charset| {
            sqlx::query(ACK)
                .bind(shard)
                .bind(array(&sorted, |ack| ack.message.0))
                .bind(array(&sorted, |ack| ack.reply.as_deref().map(|reply| charset.sanitize(reply))))
                .bind(inner.ports.clock.now().as_millis())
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
        let outcome = |(id, is_first)| match found.get(&id).map(|summary| summary.status) {
            _ if is_first => AckOutcome::Delivered,
            Some(Status::Delivered) => AckOutcome::Repeated,
            Some(status) => AckOutcome::Conflict(status),
            None => AckOutcome::NotFound,
        };
        Ok(is_first.into_iter().map(outcome).collect())
    }

    async fn settle_leases(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        self.settle(settlements, deadline).await
    }

    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError> {
        Ok(self.due().await?.0)
    }

    async fn statuses(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError> {
        let read = || record::summaries(self.inner(), ids, deadline);
        let mut found = read().await.map_err(PgError::into_read_error)?;

        // Only a primary can say that a message is missing. The first read may have come just before a promotion.
        if consistency == Consistency::Linearizable && ids.iter().any(|id| !found.contains_key(id)) {
            if !self.is_writable(deadline).await? {
                return Err(PgError::Blocked("it is a standby, or was made read-only".to_owned()).into());
            }
            found = read().await.map_err(PgError::into_read_error)?;
        }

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

    fn listen(&self, listener: Arc<dyn StoreListener>) {
        self.inner().signals.listen(listener);
    }
}
