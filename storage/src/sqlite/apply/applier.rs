//! The steps that commands take on messages and counters in memory.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use hub_core::backlog::{BacklogLimits, BacklogSize};
use hub_core::delivery::LEASE_EXPIRED_ERROR;
use hub_core::fairness::{FlowCounts, FlowKey, Head};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::invariant;
use hub_core::message::{Status, Transition};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::Effects;
use super::hash::EntryHash;
use super::key_locks::KeyLocks;
use super::scan::IndexScanner;
use super::working_set::WorkingSet;
use crate::migration::Migration;
use crate::sqlite::command::{Insert, TakeTag};
use crate::sqlite::error::DbError;
use crate::sqlite::flows::FlowEvent;
use crate::sqlite::idempotency::IdempotencyIndex;
use crate::sqlite::migrations;
use crate::sqlite::table::backlog::Counters;
use crate::sqlite::table::deliveries::{DeliveryRow, Holder, TargetKey, UNREPORTED_ERROR};
use crate::sqlite::table::messages::RowUpdate;
use crate::sqlite::table::retention::Retention;
use crate::sqlite::write_connection::WriteConnection;

/// Decreases a counter. A counter that is too low is a bug, but it must not wrap around and refuse
/// everything.
pub(super) fn decrease(counter: &mut u64, by: u64) {
    debug_assert!(*counter >= by, "a counter would fall below zero");
    *counter = counter.saturating_sub(by);
}

/// The part of the state that stays in memory between batches.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::sqlite) struct MachineState {
    /// The latest time of any applied entry.
    pub(in crate::sqlite) clock: Timestamp,
    /// The next number for a message, or for a place in an ordering key.
    pub(in crate::sqlite) next_seq: i64,
    /// Total number of settlements that came too late.
    pub(in crate::sqlite) late_settles: u64,
    /// The counters of every target.
    pub(in crate::sqlite) backlog: BTreeMap<ServiceName, Counters>,
    /// The claimed messages of every target that has any. They are counted again when the database is opened.
    pub(in crate::sqlite) claim_counts: HashMap<ServiceName, FlowCounts>,
    /// How many leases have each tag, so that only a repeated take must search them. Counted likewise.
    pub(in crate::sqlite) tags: HashMap<TakeTag, u64>,
    /// The waiting times of targets that were looked up.
    pub(in crate::sqlite) first_due_bounds: HashMap<ServiceName, FirstDueBound>,
    /// The migrations that log entries have asked this process for, so that it looks for each only once.
    pub(in crate::sqlite) ensured_migrations: BTreeSet<i64>,
    /// `None` until the database has the tables of version 0.4.
    pub(in crate::sqlite) retention: Option<Retention>,
    pub(in crate::sqlite) key_locks: KeyLocks,
    /// The first erasure since the file was last compacted.
    pub(in crate::sqlite) erased_since: Option<Timestamp>,
    /// The rolling hash of the applied entries; `None` until the database has the tables of version 0.4.
    pub(in crate::sqlite) replica_hash: Option<u64>,
}

/// How an open message ends.
pub(super) struct FinalState {
    pub(super) status: Status,
    pub(super) reason: Option<&'static str>,
    pub(super) error: Option<Arc<str>>,
    pub(super) request: Option<Uuid>,
}

impl FinalState {
    pub(super) const fn new(status: Status) -> Self {
        Self { status, reason: None, error: None, request: None }
    }
}

/// Everything that the commands of one batch work on.
pub(super) struct Applier<'a> {
    pub(super) connection: &'a WriteConnection,
    pub(super) machine: &'a mut MachineState,
    pub(super) set: &'a mut WorkingSet,
    pub(super) idempotency: &'a mut IdempotencyIndex,
    pub(super) node: NodeId,
    pub(super) effects: Effects,
    /// The ordering keys that have gained or lost a message in the current entry.
    pub(super) touched_keys: BTreeSet<TargetKey>,
    /// The messages that have locked or unlocked their keys in the current entry.
    pub(super) changed_locks: BTreeSet<MessageId>,
    /// The publications that the current entry has recorded a copy of, each with its subscriber.
    pub(super) recorded_copies: Vec<(MessageId, ServiceName)>,
    /// The targets whose claims the schedulers must learn after this batch.
    pub(super) changed_claim_counts: BTreeSet<ServiceName>,
    pub(super) entry_hash: EntryHash,
}

impl Applier<'_> {
    pub(super) fn clock(&self) -> Timestamp {
        self.machine.clock
    }

    pub(super) fn update_counters(&mut self, target: &ServiceName, change: impl FnOnce(&mut Counters)) {
        if !self.set.dirty_counters.contains(target) {
            self.set.dirty_counters.insert(target.clone());
        }
        if !self.machine.backlog.contains_key(target) {
            self.machine.backlog.insert(target.clone(), Counters::default());
        }
        if let Some(counters) = self.machine.backlog.get_mut(target) {
            change(counters);
            debug_assert_eq!(invariant::backlog(&counters.backlog()), Ok(()), "{target}");
        }
    }

    pub(super) fn count_claim(&mut self, target: &ServiceName, flow: FlowKey) {
        self.update_counters(target, |counters| counters.in_flight += 1);
        self.machine.claim_counts.entry(target.clone()).or_default().add(flow, 1);
        self.changed_claim_counts.insert(target.clone());
    }

    fn uncount_claim(&mut self, target: &ServiceName, flow: FlowKey, holder: Option<Holder>) {
        if let Some(tag) = holder.and_then(|holder| holder.tag())
            && let Entry::Occupied(mut count) = self.machine.tags.entry(tag)
        {
            decrease(count.get_mut(), 1);
            if *count.get() == 0 {
                count.remove();
            }
        }
        self.update_counters(target, |counters| decrease(&mut counters.in_flight, 1));
        if let Some(claim_counts) = self.machine.claim_counts.get_mut(target) {
            claim_counts.remove(flow);
            if claim_counts.is_empty() {
                self.machine.claim_counts.remove(target);
            }
        }
        self.changed_claim_counts.insert(target.clone());
    }

    /// Writes all changes so far, so that later queries see them.
    pub(super) async fn flush(&mut self) -> Result<(), DbError> {
        let mut session = self.connection.transaction().await?;
        self.set.take_all().write(session.sql()).await
    }

    /// Applies a migration that the current entry needs, unless the database has it.
    pub(super) async fn migrate(&mut self, migration: &Migration) -> Result<(), DbError> {
        if !self.machine.ensured_migrations.contains(&migration.number()) {
            migrations::ensure(self.connection.transaction().await?.sql(), migration).await?;
            self.machine.ensured_migrations.insert(migration.number());
        }
        Ok(())
    }

    pub(super) fn scanner(&mut self) -> IndexScanner<'_> {
        self.machine.scanner(self.connection, self.set)
    }

    /// The status of a message in the set; `None` if it does not exist, or if it is not open and was not
    /// loaded whole.
    pub(super) fn status(&self, id: MessageId) -> Option<Status> {
        let cached = self.set.get(id)?;
        cached
            .delivery()
            .map(|delivery| delivery.status)
            .or_else(|| cached.state.as_ref().map(|state| state.status))
    }

    /// Marks a message that has changed for a later write.
    pub(super) fn mark_dirty(&mut self, id: MessageId) {
        self.set.mark_dirty(id, self.clock());
        self.hash_message(id);
    }

    /// Changes an open message.
    pub(super) fn update_delivery(&mut self, id: MessageId, change: impl FnOnce(&mut DeliveryRow)) {
        if self.set.update_delivery(id, self.clock(), change) {
            self.hash_message(id);
        }
    }

    /// Ends an open message. Returns `false` and changes nothing if it is not open.
    pub(super) fn end(&mut self, id: MessageId, final_state: FinalState) -> bool {
        let clock = self.clock();
        let Some(delivery) = self.set.replace_delivery(id, None, clock) else { return false };
        if final_state.status == Status::DeadLetter && delivery.is_strict() {
            self.lock_key(&delivery, None, delivery.expires_at);
        }

        let Some(cached) = self.set.get_mut(id) else { return false };
        let update = RowUpdate {
            seq: cached.seq,
            status: final_state.status,
            processed_at: Some(clock),
            retry_count: delivery.retry_count,
            attempt: delivery.attempt,
            may_have_arrived: delivery.may_have_arrived,
            dead_reason: final_state.reason.map(Arc::from),
            error: final_state.error.or(delivery.error),
            last_request: final_state.request.or_else(|| cached.update.as_ref()?.last_request),
        };
        if let Some(state) = cached.state.as_mut() {
            state.status = update.status;
            state.attempt = update.attempt;
            state.retry_count = update.retry_count;
            state.may_have_arrived = update.may_have_arrived;
            state.dead_reason.clone_from(&update.dead_reason);
            state.error.clone_from(&update.error);
            state.last_request = update.last_request.or(state.last_request);
            state.bytes = delivery.bytes;
            state.flow = delivery.flow;
            state.ordering_key = delivery.position.as_ref().map(|position| Arc::clone(&position.key));
        }
        if update.status == Status::DeadLetter {
            cached.unwritten_flow = Some(delivery.flow);
        }
        cached.update = Some(update);
        self.hash_message(id);
        self.effects.ended.push(id);
        self.effects.ended_bytes += delivery.bytes;
        self.touched_keys.extend(delivery.position.map(|position| (delivery.target.clone(), position.key)));
        if delivery.holder.is_some() {
            self.uncount_claim(&delivery.target, delivery.flow, delivery.holder);
        } else {
            self.machine.record_not_waiting(&delivery.target, delivery.due);
        }
        self.update_counters(&delivery.target, |counters| {
            decrease(&mut counters.depth, 1);
            decrease(&mut counters.bytes, delivery.bytes);
            counters.delivered_total += u64::from(final_state.status == Status::Delivered);
            counters.dead_letters += u64::from(final_state.status == Status::DeadLetter);
        });
        true
    }

    /// Gives a released or replayed message its delivery row, and counts it in its target's backlog.
    pub(super) fn reopen(&mut self, delivery: DeliveryRow) {
        self.update_counters(&delivery.target, |counters| {
            counters.depth += 1;
            counters.bytes += delivery.bytes;
        });

        let id = delivery.id;
        self.set.replace_delivery(id, Some(delivery), self.clock());
        self.hash_message(id);
    }

    /// Claims an open, unclaimed message.
    pub(super) fn grant_claim(&mut self, id: MessageId, attempt: u32, holder: Holder) -> bool {
        let Some(delivery) = self.set.delivery(id) else {
            return false;
        };
        let Some(status) = delivery.status.after(Transition::Claim, delivery.retry_count > 0) else {
            return false;
        };
        let target = delivery.target.clone();
        let (due, flow) = (delivery.due, delivery.flow);
        self.machine.record_not_waiting(&target, due);
        self.update_delivery(id, |delivery| {
            delivery.status = status;
            delivery.attempt = attempt;
            delivery.holder = Some(holder);
        });
        self.count_claim(&target, flow);
        if let Some(tag) = holder.tag() {
            *self.machine.tags.entry(tag).or_default() += 1;
        }
        true
    }

    /// Removes the claim from an open message, so that it waits again.
    pub(super) fn requeue(&mut self, id: MessageId, transition: Transition, due: Option<Timestamp>) -> bool {
        let Some(delivery) = self.set.delivery(id) else {
            return false;
        };
        let Some(status) = delivery.status.after(transition, delivery.retry_count > 0) else { return false };
        let target = delivery.target.clone();
        let (due, flow, holder) = (due.unwrap_or(delivery.due), delivery.flow, delivery.holder);
        self.update_delivery(id, |delivery| {
            delivery.status = status;
            delivery.due = due;
            delivery.holder = None;
        });
        self.uncount_claim(&target, flow, holder);
        self.record_requeued(id);
        true
    }

    /// Removes a claim that has expired. Its owner may have died during the attempt, so it is unknown
    /// whether the target got the message. A consumer's lease counts as a retry, because the message may be
    /// what kills the consumer.
    pub(super) fn expire_claim(&mut self, id: MessageId) {
        let Some(delivery) = self.set.delivery(id) else {
            return;
        };
        let Some(holder) = delivery.holder else { return };
        let attempt = holder.unreported_attempt(delivery.attempt);
        let is_consumer = holder.owner == NodeId::CONSUMER;
        let (transition, error) = if is_consumer {
            (Transition::Retry, LEASE_EXPIRED_ERROR)
        } else {
            (Transition::Release, UNREPORTED_ERROR)
        };
        if self.requeue(id, transition, None) {
            self.set.push_attempt(id, attempt);
            self.update_delivery(id, |delivery| {
                delivery.may_have_arrived = true;
                delivery.retry_count = delivery.retry_count.saturating_add(u32::from(is_consumer));
                delivery.error = Some(error.into());
            });
        }
    }
}

/// How long the first ready message of a target has been waiting, for the age limit of backlogs.
///
/// The answer is one index lookup for each priority. It is not looked up for every message: a lower bound is
/// enough until it reaches the age limit. The decision depends only on the messages, so every node decides
/// the same, whatever it has cached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::sqlite) struct FirstDueBound {
    /// No waiting message became due before this.
    floor: Timestamp,
    /// Whether a message became due exactly then, or none is waiting.
    exact: bool,
}

impl FirstDueBound {
    fn is_old(self, clock: Timestamp, limit: Duration) -> bool {
        clock.since(self.floor) >= limit
    }
}

impl MachineState {
    pub(in crate::sqlite) const fn scanner<'a>(
        &'a self,
        connection: &'a WriteConnection,
        set: &'a mut WorkingSet,
    ) -> IndexScanner<'a> {
        IndexScanner { connection, set, backlog: &self.backlog }
    }

    /// What a commit stores: the state with the counters of the `changed` targets.
    pub(in crate::sqlite) fn to_commit(&self, changed: BTreeSet<ServiceName>) -> Self {
        let counters = changed
            .into_iter()
            .filter_map(|target| self.backlog.get(&target).map(|counters| (target, *counters)));
        Self {
            backlog: counters.collect(),
            claim_counts: HashMap::new(),
            tags: HashMap::new(),
            first_due_bounds: HashMap::new(),
            ensured_migrations: BTreeSet::new(),
            key_locks: KeyLocks::default(),
            ..*self
        }
    }

    /// What counts towards the limits of a target's backlog.
    pub(in crate::sqlite) fn load(&self, target: &ServiceName) -> BacklogSize {
        let open = self.backlog.get(target).copied().unwrap_or_default();
        let dead = self.key_locks.dead_letters().get(target).copied().unwrap_or_default();
        BacklogSize { count: open.depth + dead.count, bytes: open.bytes + dead.bytes }
    }

    /// Records that a message of the target now waits, until `due` and then in the queue.
    fn record_waiting(&mut self, target: &ServiceName, due: Timestamp) {
        if let Some(waiting) = self.first_due_bounds.get_mut(target)
            && due <= waiting.floor
        {
            *waiting = FirstDueBound { floor: due, exact: true };
        }
    }

    /// Records that a waiting message was claimed or has ended.
    pub(super) fn record_not_waiting(&mut self, target: &ServiceName, due: Timestamp) {
        if let Some(waiting) = self.first_due_bounds.get_mut(target)
            && due <= waiting.floor
        {
            waiting.exact = false;
        }
    }

    /// Whether any message for the target waits without a claim.
    pub(in crate::sqlite) fn has_waiting(&self, target: &ServiceName) -> bool {
        self.backlog.get(target).is_some_and(|counters| counters.depth > counters.in_flight)
    }

    /// The targets with messages that wait without a claim.
    pub(in crate::sqlite) fn waiting_targets(&self) -> Vec<ServiceName> {
        let waiting = self.backlog.iter().filter(|(_, counters)| counters.depth > counters.in_flight);
        waiting.map(|(target, _)| target.clone()).collect()
    }

    /// When the first waiting message of a target became or becomes due; `None` if none is waiting.
    pub(in crate::sqlite) async fn first_due(
        &mut self,
        connection: &WriteConnection,
        set: &mut WorkingSet,
        target: &ServiceName,
    ) -> Result<Option<Timestamp>, DbError> {
        if let Some(waiting) = self.first_due_bounds.get(target).filter(|waiting| waiting.exact) {
            return Ok((waiting.floor < Timestamp::MAX).then_some(waiting.floor));
        }
        let first =
            self.scanner(connection, set).first_due(target).await?.into_iter().map(|(_, due)| due).min();
        let floor = first.unwrap_or(Timestamp::MAX);
        self.first_due_bounds.insert(target.clone(), FirstDueBound { floor, exact: true });
        Ok(first)
    }
}

impl Applier<'_> {
    /// Records that a message now waits, until it is due and then in the queue.
    pub(super) fn record_waiting(&mut self, delivery: &DeliveryRow) {
        let DeliveryRow { ref target, id, priority, due, flow, .. } = *delivery;
        self.machine.record_waiting(target, due);
        self.effects.record_waiting(target, due, self.clock());

        if due <= self.clock() {
            let message = Head { due, id };
            self.effects.flows.push((target.clone(), FlowEvent::Due { priority, flow, message }));
        }
    }

    /// The same for a message whose row is in the set.
    pub(super) fn record_requeued(&mut self, id: MessageId) {
        if let Some(delivery) = self.set.delivery(id).cloned() {
            self.record_waiting(&delivery);
        }
    }

    /// How long the first message of the target has been waiting in the queue, if `limits` need it. Call
    /// [`Self::load_backlog_ages`] first.
    pub(super) fn backlog_age(&self, target: &ServiceName, limits: &BacklogLimits) -> Option<Duration> {
        limits.age?;
        let waiting = self.machine.first_due_bounds.get(target).filter(|waiting| waiting.exact)?;
        Some(self.clock().since(waiting.floor))
    }

    /// Looks up the ages that the limits of `insert` need and that are not in memory; usually there are none.
    pub(super) async fn load_backlog_ages(&mut self, insert: &Insert) -> Result<(), DbError> {
        let Some(limit) = insert.limits.age else { return Ok(()) };
        let clock = self.clock();
        let mut stale: BTreeSet<ServiceName> = BTreeSet::new();
        for item in &insert.items {
            let target = &item.message.target;
            let waiting = self.machine.first_due_bounds.get(target);
            if waiting.is_none_or(|waiting| !waiting.exact && waiting.is_old(clock, limit))
                && !stale.contains(target)
            {
                stale.insert(target.clone());
            }
        }
        for target in stale {
            self.machine.first_due(self.connection, self.set, &target).await?;
        }
        Ok(())
    }
}
