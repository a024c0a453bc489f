//! Held messages and the archive, in memory.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backlog::BacklogSize;
use hub_core::control::ArchiveRow;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{HoldKind, Status};
use hub_core::port::{HeldMessage, HoldResolution, StoreError, TransactionStore};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

#[derive(Default)]
pub(crate) struct Store {
    /// How often the store was asked to forget old transactions.
    pub(crate) forgotten: AtomicU32,
    held: Mutex<BTreeMap<MessageId, (HeldMessage, Option<HoldResolution>)>>,
    archive: Mutex<BTreeMap<Uuid, Vec<u8>>>,
    changed: Notify,
}

impl Store {
    pub(super) fn hold(&self, id: MessageId, hold: HoldKind, created_at: Timestamp) {
        self.insert(HeldMessage { id, sender: "story".parse().unwrap(), key: None, hold, created_at });
    }

    pub(super) fn insert(&self, held: HeldMessage) {
        self.held.lock().insert(held.id, (held, None));
    }

    pub(super) fn hold_end(&self, id: MessageId) -> Option<HoldResolution> {
        self.held.lock()[&id].1.clone()
    }

    pub(super) fn status(&self, id: MessageId) -> Status {
        status(self.hold_end(id).as_ref())
    }

    async fn until(&self, fits: impl Fn() -> bool) {
        let fits = async {
            loop {
                let changed = self.changed.notified();
                if fits() {
                    return;
                }
                changed.await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), fits).await.expect("it comes to that");
    }

    pub(super) async fn wait_released(&self, id: MessageId) {
        self.until(|| self.hold_end(id) == Some(HoldResolution::Release)).await;
    }

    pub(super) async fn wait_archived(&self, id: TransactionId) {
        self.until(|| self.is_archived(id)).await;
    }

    pub(super) fn is_archived(&self, id: TransactionId) -> bool {
        self.archive.lock().contains_key(&id.0)
    }
}

const fn status(hold_end: Option<&HoldResolution>) -> Status {
    match hold_end {
        None => Status::Held,
        Some(HoldResolution::Release) => Status::Pending,
        Some(HoldResolution::Drop { .. }) => Status::Cancelled,
    }
}

#[async_trait]
impl TransactionStore for Store {
    async fn end_hold(
        &self,
        messages: Vec<(MessageId, HoldResolution)>,
        _: Instant,
    ) -> Result<Vec<Option<Status>>, StoreError> {
        let mut held = self.held.lock();
        let given = messages.into_iter().map(|(id, hold_end)| {
            let (_, known) = held.get_mut(&id)?;
            Some(status(Some(known.get_or_insert(hold_end))))
        });
        let given = given.collect();
        self.changed.notify_waiters();
        Ok(given)
    }

    async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, StoreError> {
        let held = self.held.lock();
        let open = held.values().filter(|(_, hold_end)| hold_end.is_none()).map(|(held, _)| held.clone());
        let due = open.filter(|held| held.created_at < before && after.is_none_or(|after| held.id > after));
        Ok(due.take(limit as usize).collect())
    }

    async fn held_sizes(&self, _: Instant) -> Result<Vec<(ServiceName, BacklogSize)>, StoreError> {
        unreachable!("only the API admits held messages")
    }

    async fn write_archive(&self, groups: Vec<Vec<ArchiveRow>>, _: Instant) -> Result<(), StoreError> {
        self.archive.lock().extend(groups.into_iter().flatten().map(|row| (row.id, row.record)));
        self.changed.notify_waiters();
        Ok(())
    }

    async fn read_archive(&self, id: Uuid, _: Instant) -> Result<Option<Vec<u8>>, StoreError> {
        Ok(self.archive.lock().get(&id).cloned())
    }

    async fn prune_archive(&self, _: Duration, _: u32, _: Instant) -> Result<bool, StoreError> {
        self.forgotten.fetch_add(1, Ordering::SeqCst);
        Ok(false)
    }
}
