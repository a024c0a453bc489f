//! A delivery queue in memory, with faults on request.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::fairness::TenantKey;
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Attempt, Message, Status};
use hub_core::port::{
    Claimed, Clock, DeliveryQueue, DeliverySlots, FreeSlots, QueueSignal, RetryScope, StoreError,
};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};

pub(super) const NODE: NodeId = NodeId(7);

/// A message and its fate.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) message: Message,
    pub(super) status: Status,
    pub(super) due: Timestamp,
    pub(super) claim: Option<Claim>,
    pub(super) attempt: u32,
    pub(super) retry_count: u32,
    /// Every settlement that took effect.
    pub(super) ends: Vec<Settlement>,
}

#[derive(Default)]
struct State {
    rows: BTreeMap<MessageId, Row>,
    claims: Vec<Vec<FreeSlots>>,
    settles: Vec<usize>,
    left: Vec<ServiceName>,
}

pub(super) struct FakeQueue {
    state: Mutex<State>,
    changes: watch::Sender<u64>,
    signals: mpsc::UnboundedSender<QueueSignal>,
    taken: tokio::sync::Mutex<mpsc::UnboundedReceiver<QueueSignal>>,
    clock: Arc<dyn Clock>,
    /// This many of the next settles fail, certainly without effect.
    pub(super) refuse_settles: AtomicU32,
    /// A settle fails for good if it has the result of one of these messages.
    pub(super) refused_results: Mutex<Vec<MessageId>>,
    /// This many of the next settles take effect, but their response is lost.
    pub(super) lose_settle_responses: AtomicU32,
    /// Settling panics.
    pub(super) panics: AtomicBool,
    /// This many of the next claims fail.
    pub(super) refuse_claims: AtomicU32,
    /// Like a real store, it first ends claims that have expired when it is asked for others.
    pub(super) ends_claims: AtomicBool,
    /// Like a broker, it waits for results.
    pub(super) prefetches: AtomicBool,
    /// How often retries were made due.
    turns: watch::Sender<u32>,
}

impl FakeQueue {
    pub(super) fn new(clock: Arc<dyn Clock>) -> Arc<Self> {
        let (signals, taken) = mpsc::unbounded_channel();
        Arc::new(Self {
            state: Mutex::default(),
            changes: watch::Sender::new(0),
            signals,
            taken: tokio::sync::Mutex::new(taken),
            clock,
            refuse_settles: AtomicU32::new(0),
            refused_results: Mutex::default(),
            lose_settle_responses: AtomicU32::new(0),
            panics: AtomicBool::new(false),
            refuse_claims: AtomicU32::new(0),
            ends_claims: AtomicBool::new(false),
            prefetches: AtomicBool::new(false),
            turns: watch::Sender::new(0),
        })
    }

    pub(super) fn signal(&self, signal: QueueSignal) {
        self.signals.send(signal).unwrap();
    }

    /// Accepts a message like a store: it is claimed at once if a slot is free.
    pub(super) fn accept(&self, message: Message, slots: &dyn DeliverySlots) {
        let now = self.clock.now();
        let mut row = Row {
            status: Status::Pending,
            due: now,
            claim: None,
            attempt: 0,
            retry_count: 0,
            ends: Vec::new(),
            message,
        };
        let signal = match slots.try_reserve(&row.message.target, row.message.bytes()) {
            Some(claim_duration) => QueueSignal::Claimed(vec![claim(&mut row, now.plus(claim_duration))]),
            None => QueueSignal::Due(row.message.target.clone()),
        };
        self.state.lock().rows.insert(row.message.id, row);
        self.signal(signal);
    }

    /// Adds a message that was accepted before this node delivered, without a signal.
    pub(super) fn put(&self, message: Message, due: Timestamp) {
        let row = Row {
            status: Status::Pending,
            due,
            claim: None,
            attempt: 0,
            retry_count: 0,
            ends: Vec::new(),
            message,
        };
        self.state.lock().rows.insert(row.message.id, row);
    }

    /// Adds a message that has failed once and waits for its retry.
    pub(super) fn put_retry(&self, message: Message, due: Timestamp) {
        let id = message.id;
        self.put(message, due);
        let mut state = self.state.lock();
        let row = state.rows.get_mut(&id).unwrap();
        (row.status, row.attempt, row.retry_count) = (Status::Retrying, 1, 1);
    }

    /// Makes retries due as a store does.
    pub(super) fn expedite_retries(&self, target: &ServiceName, retries: RetryScope, limit: u32) -> u32 {
        let now = self.clock.now();
        let asked = |row: &Row| {
            let last = row.ends.last().and_then(|end| end.attempt.as_ref());
            last.is_some_and(|attempt| attempt.error_class.as_deref() == Some(Attempt::RETRY_AFTER))
        };
        let mut count = 0;
        for row in self.state.lock().rows.values_mut() {
            let waits = row.message.target == *target && row.status == Status::Retrying && row.due > now;
            if waits && count < limit && (retries == RetryScope::All || !asked(row)) {
                row.due = now;
                row.retry_count = row.retry_count.saturating_sub(1);
                count += 1;
            }
        }
        if count > 0 {
            self.signal(QueueSignal::Due(target.clone()));
        }
        self.turns.send_modify(|turns| *turns += 1);
        count
    }

    /// Waits until retries were made due this many times.
    pub(super) async fn wait_for_expedites(&self, count: u32) {
        let mut turns = self.turns.subscribe();
        let turned = turns.wait_for(|turns| *turns >= count);
        assert!(
            tokio::time::timeout(Duration::from_secs(60), turned)
                .await
                .expect("retries are made due")
                .is_ok()
        );
    }

    /// Adds a message that is already claimed, and hands it over.
    pub(super) fn hand_over(&self, message: Message, lease_end: Timestamp) {
        self.put(message.clone(), Timestamp::EPOCH);
        let claimed = {
            let mut state = self.state.lock();
            claim(state.rows.get_mut(&message.id).unwrap(), lease_end)
        };
        self.signal(QueueSignal::Claimed(vec![claimed]));
    }

    /// Lets a claim expire.
    pub(super) fn lose_claim(&self, id: MessageId) {
        self.state.lock().rows.get_mut(&id).unwrap().claim = None;
    }

    pub(super) fn row(&self, id: MessageId) -> Row {
        self.state.lock().rows[&id].clone()
    }

    pub(super) fn rows(&self) -> Vec<Row> {
        self.state.lock().rows.values().cloned().collect()
    }

    pub(super) fn claims(&self) -> Vec<Vec<FreeSlots>> {
        self.state.lock().claims.clone()
    }

    /// The targets for which the dispatcher called `leave`.
    pub(super) fn left(&self) -> Vec<ServiceName> {
        self.state.lock().left.clone()
    }

    /// Sizes of the settled batches.
    pub(super) fn settles(&self) -> Vec<usize> {
        self.state.lock().settles.clone()
    }

    /// Waits until the rows are as wanted; checks after each settle, and from time to time.
    pub(super) async fn wait(&self, what: &str, done: impl Fn(&[Row]) -> bool) {
        let mut changes = self.changes.subscribe();
        let waiting = async {
            while !done(&self.rows()) {
                let _ = tokio::time::timeout(Duration::from_millis(100), changes.changed()).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(60), waiting).await.is_err() {
            panic!("waited for {what} in vain: {:#?}", self.rows());
        }
    }
}

fn claim(row: &mut Row, lease_end: Timestamp) -> Claimed {
    row.attempt += 1;
    row.status = Status::Delivering;
    let claim = Claim { message: row.message.id, owner: NODE, term: 1, attempt: row.attempt, lease_end };
    row.claim = Some(claim.clone());
    Claimed {
        retry_count: row.retry_count,
        snoozes: row
            .ends
            .iter()
            .filter_map(|end| end.attempt.as_ref())
            .map(|one| u32::from(one.is_snooze()))
            .sum(),
        last_error: last_error(row),
        ..Claimed::new(claim, row.message.clone())
    }
}

fn last_error(row: &Row) -> Option<Arc<str>> {
    row.ends.iter().rev().find_map(|end| end.error.clone())
}

fn take_one(count: &AtomicU32) -> bool {
    count.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok()
}

fn is_open(row: &Row) -> bool {
    row.claim.is_none() && matches!(row.status, Status::Pending | Status::Retrying)
}

#[async_trait]
impl DeliveryQueue for FakeQueue {
    async fn next(&self) -> QueueSignal {
        match self.taken.lock().await.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }

    async fn claim(&self, wants: Vec<FreeSlots>, _deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        tokio::task::yield_now().await;
        let mut state = self.state.lock();
        state.claims.push(wants.clone());
        if take_one(&self.refuse_claims) {
            return Err(StoreError::Overloaded);
        }
        let now = self.clock.now();
        if self.ends_claims.load(Ordering::SeqCst) {
            let has_ended = |row: &&mut Row| row.claim.as_ref().is_some_and(|claim| claim.lease_end <= now);
            for row in state.rows.values_mut().filter(has_ended) {
                (row.claim, row.status) = (None, Status::Pending);
            }
        }
        let mut claimed = Vec::new();
        let mut total_bytes = FreeSlots::total_bytes(&wants);
        for mut want in wants {
            let due = |row: &&mut Row| is_open(row) && row.message.target == want.target && row.due <= now;
            let rows = state.rows.values_mut().filter(due).take(usize::try_from(want.count).unwrap());
            for row in rows {
                if want.max_bytes == 0 || total_bytes == 0 {
                    break;
                }
                want.max_bytes = want.max_bytes.saturating_sub(row.message.bytes());
                total_bytes = total_bytes.saturating_sub(row.message.bytes());
                claimed.push(claim(row, now.plus(want.claim_duration)));
            }
        }
        Ok(claimed)
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        _deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        assert_eq!(paused_tenant, None, "this queue does not schedule tenants");
        tokio::task::yield_now().await;
        let now = self.clock.now();
        let mut state = self.state.lock();
        let is_untried = |row: &&mut Row| {
            is_open(row) && row.message.target == *target && row.due <= now && last_error(row).is_none()
        };
        Ok(state.rows.values_mut().rfind(is_untried).map(|row| claim(row, now.plus(claim_duration))))
    }

    async fn settle(
        &self,
        settlements: Vec<Settlement>,
        _deadline: Instant,
    ) -> Result<Vec<bool>, StoreError> {
        tokio::task::yield_now().await;
        assert!(!self.panics.load(Ordering::SeqCst), "on purpose");
        if take_one(&self.refuse_settles) {
            return Err(StoreError::Unavailable { reason: "test".to_owned(), retryable: true });
        }
        if settlements.iter().any(|end| self.refused_results.lock().contains(&end.claim.message)) {
            self.changes.send_modify(|change| *change += 1);
            return Err(StoreError::Unavailable { reason: "a constraint".to_owned(), retryable: false });
        }
        let mut state = self.state.lock();
        state.settles.push(settlements.len());
        let results = settlements.into_iter().map(|end| settle(&mut state.rows, end)).collect();
        drop(state);
        self.changes.send_modify(|change| *change += 1);
        if take_one(&self.lose_settle_responses) {
            return Err(StoreError::Unknown("test".to_owned()));
        }
        Ok(results)
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        let now = self.clock.now();
        let rows = self.rows();
        let open = || rows.iter().filter(|row| is_open(row));
        let mut targets: Vec<_> =
            open().filter(|row| row.due <= now).map(|row| row.message.target.clone()).collect();
        targets.sort_unstable();
        targets.dedup();
        // Like real stores, it does not say when the next message of a target with due messages is due.
        let others = open().filter(|row| !targets.contains(&row.message.target));
        let next = others.map(|row| row.due).min();
        Ok((targets, next))
    }

    fn release_prefetched(&self, target: &ServiceName) {
        self.state.lock().left.push(target.clone());
    }

    fn waits_for_results(&self) -> bool {
        self.prefetches.load(Ordering::SeqCst)
    }
}

fn settle(rows: &mut BTreeMap<MessageId, Row>, end: Settlement) -> bool {
    let row = rows.get_mut(&end.claim.message).unwrap();
    if row.claim.as_ref() != Some(&end.claim) {
        return false;
    }
    row.claim = None;
    row.status = match &end.outcome {
        SettleOutcome::Delivered => Status::Delivered,
        SettleOutcome::Dead(_) => Status::DeadLetter,
        SettleOutcome::Expired => Status::Expired,
        SettleOutcome::Extend { until } => {
            row.claim =
                Some(Claim { owner: NodeId::CONSUMER, term: 0, lease_end: *until, ..end.claim.clone() });
            Status::Delivering
        }
        SettleOutcome::Released => {
            row.attempt -= 1;
            Status::Pending
        }
        SettleOutcome::RetryAt { at, counted } => {
            row.due = *at;
            row.retry_count += u32::from(*counted);
            Status::Retrying
        }
    };
    row.ends.push(end);
    true
}
