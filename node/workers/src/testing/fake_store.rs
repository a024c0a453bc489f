//! For tests: the message store in memory, for what [the real one](super::embedded_store) cannot be made to
//! do: a node that dies at a chosen step, a backlog or an age that the test sets, and prepared answers.

use std::collections::{BTreeMap, HashMap};
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::control::ArchiveRow;
use hub_core::fairness::{FlowCounts, FlowSample};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, DeadGroups, Filter, IdempotencyKey, NewMessage, Page, Record, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, BackfillStore, CancelOutcome, Consistency, DeadLetterOutcome,
    Erasure, HeldCopy, KeyUse, MessageStore, RetryScope, StoreError, SweepReport,
};
use hub_core::time::Timestamp;
use hub_core::topic::SubscriptionId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

type IsRegistered<'a> = &'a (dyn Fn(&ServiceName) -> bool + Send + Sync);
type OnSweep = Box<dyn Fn(IsRegistered<'_>, Duration, u32) -> Result<SweepReport, StoreError> + Send + Sync>;
type OnExpedite = Box<dyn Fn(&ServiceName, RetryScope, u32) -> u32 + Send + Sync>;

/// A test sets the fields that its worker needs. Calls that no worker should make panic.
#[derive(Default)]
pub(crate) struct FakeStore {
    /// The messages that jobs find. A dead letter dies again as soon as it is replayed.
    pub(crate) records: Mutex<BTreeMap<MessageId, Record>>,
    /// How often each was replayed.
    pub(crate) sent: Mutex<BTreeMap<MessageId, u32>>,

    /// The backlog of [`stock`], the scheduled part of it, and how long it has been waiting. Other targets
    /// have none.
    pub(crate) depth: AtomicU64,
    pub(crate) scheduled: AtomicU64,
    pub(crate) waited: Mutex<Option<Duration>>,

    /// Steps of lists and replays so far, and the one at which the node dies; 0 for none.
    pub(crate) steps: AtomicU32,
    pub(crate) fatal: u32,
    pub(crate) died: Notify,

    /// The dead letters that retention measures and drops.
    pub(crate) dead: Mutex<BTreeMap<MessageId, DeadLetter>>,

    /// These answer [`MessageStore::sweep`] and [`MessageStore::expedite_retries`].
    pub(crate) on_sweep: Option<OnSweep>,
    pub(crate) on_expedite: Option<OnExpedite>,
}

pub(crate) struct DeadLetter {
    pub(crate) target: ServiceName,
    /// How long it has been dead.
    pub(crate) age: Duration,
}

/// The only target with a backlog.
pub(crate) fn stock() -> ServiceName {
    "stock".parse().unwrap()
}

impl FakeStore {
    /// A place at which the node can die.
    async fn step(&self) {
        if self.steps.fetch_add(1, Ordering::SeqCst) + 1 == self.fatal {
            self.died.notify_one();
            pending::<()>().await;
        }
    }
}

#[async_trait]
impl BackfillStore for FakeStore {
    async fn record_copies(&self, _: &[MessageId], _: &ServiceName, _: Instant) -> Result<(), StoreError> {
        panic!("backfills are tested over the embedded store")
    }

    async fn held_copies(&self, _: &SubscriptionId, _: u32, _: Instant) -> Result<Vec<HeldCopy>, StoreError> {
        Ok(Vec::new())
    }

    async fn holding_subscriptions(&self) -> Result<Vec<SubscriptionId>, StoreError> {
        Ok(Vec::new())
    }

    async fn release_copies(&self, _: &[HeldCopy], _: Instant) -> Result<(), StoreError> {
        Ok(())
    }
}

#[async_trait]
impl MessageStore for FakeStore {
    async fn accept(
        &self,
        _: Vec<NewMessage>,
        _: AcceptMode,
        _: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        panic!("nothing new is sent")
    }

    async fn find_repeats(&self, _: &[IdempotencyKey], _: Instant) -> Result<Vec<KeyUse>, StoreError> {
        panic!("nothing new is sent")
    }

    async fn get(&self, id: MessageId, _: Consistency, _: Instant) -> Result<Option<Record>, StoreError> {
        Ok(self.records.lock().get(&id).cloned())
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        self.step().await;
        let records = self.records.lock();
        let found = records.values().rev().filter(|record| {
            filter.status.is_none_or(|status| status == record.status)
                && filter.target.as_ref().is_none_or(|target| *target == record.message.target)
                && after.is_none_or(|after| record.message.id < after.0)
        });
        let items: Vec<Record> = found.take(limit as usize).cloned().collect();
        let next = items.last().filter(|_| items.len() == limit as usize);
        Ok(Page { next: next.map(|last| Cursor(last.message.id)), items, damaged: Vec::new() })
    }

    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError> {
        panic!("no sender is listed")
    }

    async fn dead_groups(
        &self,
        _: Option<&ServiceName>,
        _: Option<&ServiceName>,
        _: u32,
    ) -> Result<DeadGroups, StoreError> {
        panic!("nothing is grouped")
    }

    async fn cancel(&self, id: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        let mut records = self.records.lock();
        let status = &mut records.get_mut(&id).unwrap().status;
        // A node claims the first message just before the job gets to it.
        if id.0.as_u128() == 1 && *status == Status::Pending {
            *status = Status::Delivering;
        }
        if !matches!(status, Status::Pending | Status::Retrying) {
            return Ok(CancelOutcome::Conflict(*status));
        }
        *status = Status::Cancelled;
        Ok(CancelOutcome::Cancelled { may_have_arrived: false })
    }

    async fn cancel_untried(&self, _: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        panic!("no pivot is withdrawn")
    }

    async fn replay(&self, id: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.step().await;
        *self.sent.lock().entry(id).or_default() += 1;
        // After the job began.
        let again = Timestamp::from_millis(i64::from(u32::MAX) * 1_000);
        self.records.lock().entry(id).and_modify(|record| record.processed_at = Some(again));
        self.step().await;
        Ok(DeadLetterOutcome::Done(Status::Pending))
    }

    async fn discard(&self, _: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        panic!("nothing is discarded")
    }

    async fn erase(&self, _: Erasure, _: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        panic!("nothing is erased")
    }

    async fn list_archive(&self, _: Uuid, _: u32, _: Instant) -> Result<Vec<ArchiveRow>, StoreError> {
        Ok(Vec::new())
    }

    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        _: Instant,
    ) -> Result<u32, StoreError> {
        Ok(self.on_expedite.as_ref().expect("no retry is expected to be made due")(target, retries, limit))
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        let depth = if *target == stock() { self.depth.load(Ordering::SeqCst) } else { 0 };
        Ok(Backlog { depth, ..Backlog::default() })
    }

    async fn key_places(&self, _: &[MessageId], _: Instant) -> Result<HashMap<MessageId, i64>, StoreError> {
        Ok(HashMap::new())
    }

    async fn scheduled(&self, _: &ServiceName) -> Result<BacklogSize, StoreError> {
        Ok(BacklogSize { count: self.scheduled.load(Ordering::SeqCst), bytes: 0 })
    }

    fn scheduled_limit(&self) -> Option<BacklogSize> {
        None
    }

    async fn count_claims(&self, _: &ServiceName) -> Result<FlowCounts, StoreError> {
        Ok(FlowCounts::default())
    }

    async fn count_due(&self, _: &ServiceName) -> Result<u64, StoreError> {
        panic!("no test of a worker does this")
    }

    async fn sample_flows(&self, _: &ServiceName) -> Result<FlowSample, StoreError> {
        panic!("no worker does this")
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        let mut backlogs = BTreeMap::<ServiceName, Backlog>::new();
        for letter in self.dead.lock().values() {
            backlogs.entry(letter.target.clone()).or_default().dead_letters += 1;
        }
        Ok(backlogs.into_iter().collect())
    }

    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        Ok(self.waited.lock().map(|waited| (stock(), waited)).into_iter().collect())
    }

    async fn dead_letter_sizes(
        &self,
        _: &ServiceName,
        _: Option<MessageId>,
        _: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        panic!("no worker does this")
    }

    async fn drop_dead_letters(
        &self,
        age: Duration,
        limit: u32,
        _: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        let mut dead = self.dead.lock();
        let old = dead.iter().filter(|(_, letter)| letter.age >= age).map(|(id, _)| *id);
        let old: Vec<MessageId> = old.take(limit as usize).collect();
        Ok(old.iter().map(|id| (dead.remove(id).unwrap().target, 1)).collect())
    }

    async fn sweep(
        &self,
        registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        retention: Duration,
        limit: u32,
        _: Instant,
    ) -> Result<SweepReport, StoreError> {
        self.on_sweep.as_ref().expect("no sweep is expected")(registered, retention, limit)
    }
}
