//! The ports that transactions need, in memory.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backlog::BacklogSize;
use hub_core::control::{ArchiveRow, State};
use hub_core::id::{MessageId, SagaId, ServiceName};
use hub_core::message::Status;
use hub_core::port::{
    HeldMessage, HoldResolution, StoreError, TransactionNotifier, TransactionStore, WaitUntil,
};
use hub_core::time::Timestamp;
use hub_core::transaction::Transaction;
use tokio::sync::watch;
use uuid::Uuid;

use crate::fakes::FakeStore;

#[async_trait]
impl TransactionStore for FakeStore {
    async fn end_hold(
        &self,
        messages: Vec<(MessageId, HoldResolution)>,
        _: Instant,
    ) -> Result<Vec<Option<Status>>, StoreError> {
        self.check()?;
        let mut records = self.records.lock();
        let mut give = |(id, hold_end): (MessageId, HoldResolution)| {
            let record = records.get_mut(&id)?;
            match hold_end {
                _ if record.status != Status::Held => {}
                HoldResolution::Release => record.status = Status::Pending,
                HoldResolution::Drop { reason } => {
                    record.status = Status::Cancelled;
                    record.error_message = Some(reason.into());
                }
            }
            Some(record.status)
        };
        Ok(messages.into_iter().map(&mut give).collect())
    }

    async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, StoreError> {
        self.check()?;
        let taken = self.taken.lock();
        let records = self.records.lock();
        let mut held: Vec<HeldMessage> = taken
            .iter()
            .filter(|new| records[&new.id].status == Status::Held)
            .filter(|new| new.created_at < before && after.is_none_or(|after| new.id > after))
            .map(|new| HeldMessage {
                id: new.id,
                sender: new.sender.clone(),
                key: None,
                hold: new.hold.clone().unwrap(),
                created_at: new.created_at,
            })
            .collect();
        held.sort_by_key(|held| held.id);
        held.truncate(limit as usize);
        Ok(held)
    }

    async fn held_sizes(&self, _: Instant) -> Result<Vec<(ServiceName, BacklogSize)>, StoreError> {
        let mut sizes = BTreeMap::<_, BacklogSize>::new();
        for record in self.records.lock().values().filter(|record| record.status == Status::Held) {
            let size = sizes.entry(record.message.target.clone()).or_default();
            *size = size.plus(BacklogSize { count: 1, bytes: record.message.bytes() });
        }
        Ok(sizes.into_iter().collect())
    }

    async fn write_archive(&self, groups: Vec<Vec<ArchiveRow>>, _: Instant) -> Result<(), StoreError> {
        self.check()?;
        let mut archive = self.archive.lock();
        for row in groups.into_iter().flatten() {
            archive.entry(row.id).or_insert(row.record);
        }
        Ok(())
    }

    async fn read_archive(&self, id: Uuid, _: Instant) -> Result<Option<Vec<u8>>, StoreError> {
        let found = self.archive.lock().get(&id).cloned();
        // What is not there can be looked for while the store fails. A transaction can thus begin with a key,
        // and then find that its messages are not taken.
        if found.is_some() {
            self.check()?;
        }
        Ok(found)
    }

    async fn prune_archive(&self, _: Duration, _: u32, _: Instant) -> Result<bool, StoreError> {
        Ok(false)
    }
}

/// Reports the changes that the fake control group has applied.
pub struct FakeNotifier(pub watch::Receiver<State>);

#[async_trait]
impl TransactionNotifier for FakeNotifier {
    async fn wait_for_saga(&self, id: SagaId, _: u64) {
        self.0.clone().wait_for(|state| !state.sagas.get(id).unwrap().is_active()).await.unwrap();
    }

    async fn wait(&self, known: Arc<Transaction>, until: WaitUntil, deadline: Instant) -> Arc<Transaction> {
        let mut news = self.0.clone();
        let mut newest = Arc::clone(&known);
        let reached = async {
            loop {
                if let Some(now) = news.borrow_and_update().transactions.get(known.id) {
                    newest = Arc::clone(now);
                }
                if until.is_reached(&newest) || news.changed().await.is_err() {
                    return;
                }
            }
        };
        let _in_time = tokio::time::timeout_at(deadline.into(), reached).await;
        newest
    }
}
