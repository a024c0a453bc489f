//! The ports of consumers and waiting callers, over the records of the fake store.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::delivery::{Ack, Claim, RetryPolicy, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{
    BlockedKey, BlockedKeyCount, ClaimHolder, ClaimSummary, Cursor, Page, Record, Status, Summary,
};
use hub_core::port::{
    AcceptRefusal, AckOutcome, Claimed, Consistency, ConsumerQueue, Consumers, MessageWatcher, Receive,
    ReturnedLease, StoreError, StoreListener, Take,
};

use crate::fakes::FakeStore;

pub struct FakeConsumers(pub Arc<FakeStore>);

/// The number of the last attempt that was claimed.
fn attempt(record: &Record) -> u32 {
    record.attempts.len() as u32 + u32::from(record.holder.is_some())
}

fn summary(record: &Record) -> Summary {
    let message = &record.message;
    Summary {
        sender: message.sender.clone(),
        target: message.target.clone(),
        created_at: message.created_at,
        expires_at: message.expires_at,
        status: record.status,
        attempt: attempt(record),
        claim: record
            .holder
            .map(|holder| ClaimSummary { owner: holder.node, claimed_at: message.created_at }),
        retry_count: record.retry_count,
        max_retries: message.max_retries,
        has_unanswered_attempt: false,
        has_ordering_key: message.ordering_key.is_some(),
        extras: message.extras.clone(),
    }
}

#[async_trait]
impl ConsumerQueue for FakeConsumers {
    async fn take(&self, take: Take, _: Instant) -> Result<Vec<Claimed>, StoreError> {
        let mut records = self.0.records.lock();
        let due = records
            .values_mut()
            .filter(|record| record.message.target == take.target && record.status == Status::Pending);
        let lease = |record: &mut Record| {
            let until = record.message.created_at.plus(take.lease);
            (record.status, record.holder) =
                (Status::Delivering, Some(ClaimHolder { node: NodeId::CONSUMER, until }));
            let claim = Claim {
                message: record.message.id,
                owner: NodeId::CONSUMER,
                term: 0,
                attempt: attempt(record),
                lease_end: until,
            };
            let snoozes = record.attempts.iter().map(|attempt| u32::from(attempt.is_snooze())).sum();
            Claimed { snoozes, ..Claimed::new(claim, record.message.clone()) }
        };
        Ok(due.take(take.count as usize).map(lease).collect())
    }

    async fn take_exhausted(&self, _: Take, _: u32, _: Instant) -> Result<Vec<Claimed>, StoreError> {
        panic!("only a worker does that")
    }

    async fn blocked_keys(&self, _: &ServiceName, _: u32) -> Result<Vec<BlockedKey>, StoreError> {
        Ok(Vec::new())
    }

    async fn late_acked(&self) -> Result<Vec<MessageId>, StoreError> {
        Ok(Vec::new())
    }

    async fn blocked_key_counts(&self) -> Result<Vec<BlockedKeyCount>, StoreError> {
        Ok(Vec::new())
    }

    async fn backlog_refusal(
        &self,
        _: &ServiceName,
        _: u64,
        _: Instant,
    ) -> Result<Option<AcceptRefusal>, StoreError> {
        Ok(None)
    }

    async fn ack(&self, acks: Vec<Ack>, _: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        let mut records = self.0.records.lock();
        let ack = |ack: Ack| match records.get_mut(&ack.message) {
            Some(record) if record.status == Status::Delivering => {
                let at = record.message.created_at;
                record.attempts.push(ack.into_attempt(attempt(record), at, at));
                (record.status, record.holder) = (Status::Delivered, None);
                AckOutcome::Delivered
            }
            Some(record) if record.status == Status::Delivered => AckOutcome::Repeated,
            Some(record) => AckOutcome::Conflict(record.status),
            None => AckOutcome::NotFound,
        };
        Ok(acks.into_iter().map(ack).collect())
    }

    async fn settle_leases(&self, settlements: Vec<Settlement>, _: Instant) -> Result<Vec<bool>, StoreError> {
        Ok(vec![true; settlements.len()])
    }

    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError> {
        Ok(Vec::new())
    }

    async fn statuses(
        &self,
        ids: &[MessageId],
        _: Consistency,
        _: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError> {
        Ok(ids.iter().map(|id| self.0.records.lock().get(id).map(summary)).collect())
    }

    async fn list_key(
        &self,
        target: &ServiceName,
        key: &str,
        _: Option<Cursor>,
        _: u32,
    ) -> Result<Page, StoreError> {
        let has_key = |record: &&Record| {
            record.message.target == *target && record.message.ordering_key.as_deref() == Some(key)
        };
        Ok(Page {
            items: self.0.records.lock().values().filter(has_key).cloned().collect(),
            next: None,
            damaged: Vec::new(),
        })
    }

    fn listen(&self, _: Arc<dyn StoreListener>) {}
}

#[async_trait]
impl Consumers for FakeConsumers {
    async fn receive(&self, receive: Receive<'_>) -> Result<Vec<Claimed>, StoreError> {
        let Receive { target, count, lease, timeout, wait, .. } = receive;
        #[expect(clippy::disallowed_methods, reason = "the fake waits in the time of the runtime")]
        let deadline = tokio::time::Instant::now().into_std() + timeout;
        let leased = self.take(Take::new(target, count, lease), deadline).await?;
        if leased.is_empty() {
            wait.await;
        }
        Ok(leased)
    }

    async fn ack(&self, acks: Vec<(Ack, Summary)>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        ConsumerQueue::ack(self, acks.into_iter().map(|(ack, _)| ack).collect(), deadline).await
    }

    async fn return_leases(
        &self,
        leases: Vec<ReturnedLease>,
        _: Instant,
    ) -> Result<Vec<Option<SettleOutcome>>, StoreError> {
        let outcome = |ReturnedLease { lease, summary, nack }| {
            let settle =
                |nack| lease.nack(nack, &RetryPolicy::default(), 1, summary.created_at, |_| 0).outcome;
            Some(nack.map_or(SettleOutcome::Released, settle))
        };
        Ok(leases.into_iter().map(outcome).collect())
    }
}

#[async_trait]
impl MessageWatcher for FakeConsumers {
    async fn ended(&self, id: MessageId) {
        while self.0.records.lock().get(&id).is_none_or(|record| record.status.is_open()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}
