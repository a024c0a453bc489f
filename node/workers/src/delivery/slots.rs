//! Counts the delivery slots in use and the bytes of their messages, and tracks which targets have waiting
//! messages. Pure: the caller passes the time.
//!
//! A slot is in use from the request for a claim until the target has answered. It is *reserved* while the
//! store writes a message that is already claimed, and *running* while this node claims or attempts a
//! message.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};

use hub_core::concurrency::{Bottleneck, Shares};
use hub_core::fairness::{FlowCounts, FlowKey};
use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::Service;

use super::instances::{InstanceTracker, ResponseSummary};
use super::stalls::StallTracker;
use crate::breaker::ConcurrencyLimit;

/// A slot for a message that the store is writing. It lasts as long as its claim. If it was
/// neither used nor returned by then, it was lost, and the slot is free.
#[derive(Debug)]
struct Reservation {
    expires_at: Instant,
    bytes: u64,
}

/// The slots in use for one target.
#[derive(Debug, Default)]
pub(super) struct TargetSlots {
    /// Oldest first.
    reserved: VecDeque<Reservation>,
    /// Slots for claims and attempts in progress.
    running: u32,
    /// The slots that have a message. A claim in progress may find none.
    messages: u32,
    /// The size of these messages.
    bytes: u64,
    /// Those of them that are being attempted, by flow.
    pub(super) flows: FlowCounts,
    /// Those of them that are trials of paused tenants.
    trials: u32,
    /// Attempts in progress at each instance.
    pub(super) instances: InstanceTracker,
    stalls: StallTracker,
}

impl TargetSlots {
    fn used(&self) -> u32 {
        self.running.saturating_add(u32::try_from(self.reserved.len()).unwrap_or(u32::MAX))
    }

    fn is_idle(&self) -> bool {
        self.used() == 0
    }
}

/// The message of an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct InFlightMessage {
    pub(super) flow: FlowKey,
    pub(super) bytes: u64,
    /// Whether its tenant is paused.
    pub(super) is_trial: bool,
}

/// All slots of this node.
#[derive(Debug)]
pub(super) struct SlotTable {
    capacity: u32,
    /// The number of registered services.
    services: u32,
    used: u32,
    max_bytes: u64,
    bytes: u64,
    targets: HashMap<ServiceName, TargetSlots>,
    waiting: BTreeSet<ServiceName>,
}

impl SlotTable {
    pub(super) fn new(capacity: u32, max_bytes: u64) -> Self {
        Self {
            capacity: capacity.max(1),
            services: 1,
            used: 0,
            max_bytes,
            bytes: 0,
            targets: HashMap::new(),
            waiting: BTreeSet::new(),
        }
    }

    /// Changes the number of slots and of bytes. What is in use stays in use.
    pub(super) fn resize(&mut self, capacity: u32, max_bytes: u64) {
        self.max_bytes = max_bytes;
        self.capacity = capacity.max(1);
    }

    /// Changes the number of services that share the slots.
    pub(super) fn set_service_count(&mut self, services: usize) {
        self.services = u32::try_from(services).unwrap_or(u32::MAX).max(1);
    }

    /// The number of slots in use.
    pub(super) const fn used(&self) -> u32 {
        self.used
    }

    /// The size of all messages that have a slot.
    pub(super) const fn bytes(&self) -> u64 {
        self.bytes
    }

    /// How many messages of the target have a slot.
    pub(super) fn messages(&self, target: &ServiceName) -> u32 {
        self.targets.get(target).map_or(0, |held| held.messages)
    }

    /// How many of them count towards its adaptive limit.
    pub(super) fn load(&self, target: &ServiceName) -> u32 {
        self.targets.get(target).map_or(0, |held| held.messages - held.trials)
    }

    fn held(&self, target: &ServiceName) -> u32 {
        self.targets.get(target).map_or(0, TargetSlots::used)
    }

    /// How many more slots a target with this concurrency limit may take.
    pub(super) fn free(&self, target: &ServiceName, limit: u16) -> u32 {
        if self.free_bytes(target) == 0 {
            return 0;
        }

        let held = self.held(target);
        let shares =
            Shares { capacity: self.capacity.into(), used: self.used.into(), services: self.services.into() };
        let available = u32::try_from(shares.available(held.into())).unwrap_or(u32::MAX);
        u32::from(limit).saturating_sub(held).min(available)
    }

    /// How many more bytes the target may take. Its last message may exceed them, or a large one would never
    /// fit.
    pub(super) fn free_bytes(&self, target: &ServiceName) -> u64 {
        let held = self.targets.get(target).map_or(0, |held| held.bytes);
        let shares = Shares { capacity: self.max_bytes, used: self.bytes, services: self.services.into() };

        // The last messages of the others may have used up the reserves. They stand all the same.
        shares.available(held).max(shares.reserve().saturating_sub(held))
    }

    /// The limit that decides how many slots are [free](Self::free) for a service.
    pub(super) fn bottleneck(
        &self,
        service: &Service,
        adaptive: ConcurrencyLimit,
        now: Instant,
    ) -> Bottleneck {
        let target = &service.name;
        let limit = self.limit(service, adaptive, now);

        if self.free_bytes(target) == 0 {
            Bottleneck::Bytes
        } else if self.held(target) + self.free(target, limit) < u32::from(limit) {
            Bottleneck::Slots
        } else if limit >= service.delivery.max_concurrency {
            Bottleneck::MaxConcurrency
        } else {
            adaptive.bottleneck
        }
    }

    /// Whether the target holds slots, and all of them for attempts that have stalled.
    pub(super) fn is_stalled(&self, target: &ServiceName, stall_after: Duration, now: Instant) -> bool {
        self.targets
            .get(target)
            .is_some_and(|held| held.used() > 0 && held.stalls.stalled(stall_after, now) == held.used())
    }

    /// Reserves a slot for a new message that is about to be written. Leaves half of the target's slots and
    /// bytes to its waiting messages, if there are any, so that new ones do not overtake them forever.
    pub(super) fn reserve(
        &mut self,
        target: &ServiceName,
        limit: u16,
        bytes: u64,
        now: Instant,
        claim_duration: Duration,
    ) -> bool {
        self.reclaim(target, now);
        let free = self.free(target, limit);
        let is_half_used =
            |held: &TargetSlots| free <= held.used() + 1 || self.free_bytes(target) <= held.bytes;
        if free == 0
            || (self.waiting.contains(target) && self.targets.get(target).map_or(free == 1, is_half_used))
        {
            return false;
        }

        self.entry(target).reserved.push_back(Reservation { expires_at: now + claim_duration, bytes });
        self.used += 1;
        self.add_message(target, bytes);
        true
    }

    /// Returns a reservation. Does nothing if it has expired.
    pub(super) fn cancel_reservation(&mut self, target: &ServiceName) {
        if let Some(reservation) = self.targets.get_mut(target).and_then(|held| held.reserved.pop_front()) {
            self.used -= 1;
            self.remove_message(target, reservation.bytes);
            self.remove_if_idle(target);
        }
    }

    /// Turns a reservation into a running slot. If the reservation has expired, takes a slot anyway, even
    /// above the limit, because the claim exists.
    pub(super) fn start_reserved(&mut self, target: &ServiceName) {
        self.take(target, 1);
        self.cancel_reservation(target);
    }

    /// Records that one of the target's slots has a message of this size.
    pub(super) fn add_message(&mut self, target: &ServiceName, bytes: u64) {
        let held = self.entry(target);
        held.messages += 1;
        held.bytes += bytes;
        self.bytes += bytes;
    }

    /// Undoes [`Self::add_message`]. Call it before the slot is freed.
    pub(super) fn remove_message(&mut self, target: &ServiceName, bytes: u64) {
        if let Some(held) = self.targets.get_mut(target) {
            held.messages -= 1;
            held.bytes -= bytes;
            self.bytes -= bytes;
        }
    }

    /// Like [`Self::add_message`], for a message whose attempt begins.
    pub(super) fn add_attempt(&mut self, target: &ServiceName, message: InFlightMessage) {
        self.add_message(target, message.bytes);

        let held = self.entry(target);
        held.flows.add(message.flow, 1);
        held.trials += u32::from(message.is_trial);
    }

    /// Undoes [`Self::add_attempt`].
    pub(super) fn remove_attempt(&mut self, target: &ServiceName, message: InFlightMessage) {
        self.remove_message(target, message.bytes);

        if let Some(held) = self.targets.get_mut(target) {
            held.flows.remove(message.flow);
            held.trials -= u32::from(message.is_trial);
        }
    }

    /// Takes `count` slots for claims. Call [`Self::free`] before.
    pub(super) fn take(&mut self, target: &ServiceName, count: u32) {
        self.entry(target).running += count;
        self.used += count;
    }

    /// Frees the slots of `count` claims or attempts.
    pub(super) fn finish(&mut self, target: &ServiceName, count: u32) {
        if let Some(held) = self.targets.get_mut(target) {
            debug_assert!(held.running >= count, "a slot was freed twice");
            let count = count.min(held.running);
            held.running -= count;
            self.used -= count;
            self.remove_if_idle(target);
        }
    }

    /// Removes the target's expired reservations.
    pub(super) fn reclaim(&mut self, target: &ServiceName, now: Instant) {
        while self
            .targets
            .get(target)
            .and_then(|held| held.reserved.front())
            .is_some_and(|first| first.expires_at <= now)
        {
            self.cancel_reservation(target);
        }
    }

    /// The same for all targets, including those that get no more messages.
    pub(super) fn reclaim_all(&mut self, now: Instant) {
        for target in self.targets.keys().cloned().collect::<Vec<_>>() {
            self.reclaim(&target, now);
        }
    }

    /// Whether any slot is in use for the target.
    pub(super) fn holds_any(&self, target: &ServiceName) -> bool {
        self.targets.get(target).is_some_and(|held| held.used() > 0)
    }

    /// The target's state, for choosing an instance.
    pub(super) fn target(&self, target: &ServiceName) -> Option<&TargetSlots> {
        self.targets.get(target)
    }

    /// Records the start of an attempt at `instance`.
    pub(super) fn start_at(&mut self, target: &ServiceName, instance: &InstanceId, now: Instant) {
        let held = self.entry(target);
        held.instances.start(instance, now);
        held.stalls.start(now);
    }

    /// Records the end of an attempt at `instance` that began at `started`.
    pub(super) fn end_at(
        &mut self,
        target: &ServiceName,
        instance: &InstanceId,
        started: Instant,
        now: Instant,
        response: Option<ResponseSummary>,
    ) {
        if let Some(held) = self.targets.get_mut(target) {
            held.instances.end(instance, started, now, response);
            held.stalls.end(started, response.is_some_and(|response| response.is_success));
        }
    }

    /// How many deliveries to a service may be in progress: as many as its adaptive limit allows, not
    /// counting attempts at instances that no longer answer, or that hang while later ones succeed, but never
    /// more than configured. The trials of paused tenants do not count either: one that hangs would hold the
    /// only slot of a quiet service.
    pub(super) fn limit(&self, service: &Service, adaptive: ConcurrencyLimit, now: Instant) -> u16 {
        let configured = service.delivery.max_concurrency;
        let lost = self.targets.get(&service.name).map_or(0, |target| {
            let overtaken = target.stalls.overtaken(adaptive.stall_after, now);
            target.instances.stuck_attempts(service.deliverable().count(), now).max(overtaken) + target.trials
        });
        adaptive.max.saturating_add(u16::try_from(lost).unwrap_or(u16::MAX)).min(configured)
    }

    /// Records that the target has, or may have, due messages that nobody has claimed.
    pub(super) fn set_waiting(&mut self, target: ServiceName) {
        self.waiting.insert(target);
    }

    /// Records that the target's waiting messages are being claimed, or that there are none.
    pub(super) fn clear_waiting(&mut self, target: &ServiceName) {
        self.waiting.remove(target);
    }

    /// Clears all waiting targets, because this node no longer delivers.
    pub(super) fn clear_all_waiting(&mut self) {
        self.waiting.clear();
    }

    /// Whether any target has waiting messages.
    pub(super) fn any_waiting(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The targets with waiting messages, starting after `last` and wrapping around, so that none is always
    /// served last.
    pub(super) fn waiting_after(&self, last: Option<&ServiceName>) -> Vec<ServiceName> {
        use std::ops::Bound::{Excluded, Included, Unbounded};
        let Some(last) = last else { return self.waiting.iter().cloned().collect() };
        let after = self.waiting.range::<ServiceName, _>((Excluded(last), Unbounded));
        let before = self.waiting.range::<ServiceName, _>((Unbounded, Included(last)));
        after.chain(before).cloned().collect()
    }

    fn entry(&mut self, target: &ServiceName) -> &mut TargetSlots {
        self.targets.entry(target.clone()).or_default()
    }

    fn remove_if_idle(&mut self, target: &ServiceName) {
        if self.targets.get(target).is_some_and(TargetSlots::is_idle) {
            self.targets.remove(target);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const LEASE: Duration = Duration::from_secs(20);
    const MAX_BYTES: u64 = 1 << 20;

    #[derive(Clone, Copy, Debug)]
    enum Op {
        Reserve { limit: u16 },
        GiveBack,
        Arrive,
        Take { limit: u16, count: u32 },
        Finish,
        Pass { seconds: u64 },
        Wait(bool),
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            6 => (1..6_u16).prop_map(|limit| Op::Reserve { limit }),
            2 => Just(Op::GiveBack),
            3 => Just(Op::Arrive),
            3 => (1..6_u16, 1..4_u32).prop_map(|(limit, count)| Op::Take { limit, count }),
            4 => Just(Op::Finish),
            1 => (1..15_u64).prop_map(|seconds| Op::Pass { seconds }),
            1 => any::<bool>().prop_map(Op::Wait),
        ]
    }

    /// The slots of one target, as plain lists.
    #[derive(Default)]
    struct Model {
        reserved: Vec<Instant>,
        running: u32,
        waiting: bool,
    }

    impl Model {
        fn held(&self) -> u32 {
            self.running + u32::try_from(self.reserved.len()).unwrap()
        }
    }

    fn names() -> Vec<ServiceName> {
        ["a", "b", "c"].iter().map(|name| name.parse().unwrap()).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(512))]

        /// For any order of events, the counts match plain lists, no limit is exceeded, and at the end all
        /// slots are free.
        #[test]
        fn no_slot_is_lost_and_no_limit_is_passed(
            capacity in 1..24_u32,
            ops in prop::collection::vec((0..3_usize, op()), 0..200),
        ) {
            let names = names();
            #[expect(clippy::disallowed_methods, reason = "any moment will do")]
            let mut now = Instant::now();
            let mut table = SlotTable::new(capacity, MAX_BYTES);
            let mut models = [Model::default(), Model::default(), Model::default()];
            for (which, op) in ops {
                let name = &names[which];
                let total: u32 = models.iter().map(Model::held).sum();
                let model = &mut models[which];
                match op {
                    Op::Reserve { limit } => {
                        let lost = model.reserved.iter().filter(|end| **end <= now).count();
                        model.reserved.retain(|end| *end > now);
                        let total = total - u32::try_from(lost).unwrap();
                        let most = u32::from(limit).min(capacity * 3 / 4).max(1);
                        let mine = if model.waiting { most / 2 } else { most };
                        let for_others = (total - model.held()).min(capacity / 16);
                        let guaranteed = (capacity / 4).max(1);
                        let is_available = model.held() < guaranteed || total + guaranteed.min(capacity / 2) + for_others < capacity;
                        let fits = model.held() < mine && total < capacity && is_available;
                        let granted = table.reserve(name, limit, 10, now, LEASE);
                        // If other messages wait, their share is kept free on a full node, too, so a refusal
                        // may come earlier.
                        prop_assert!(!granted || fits);
                        prop_assert!(granted || !fits || model.waiting);
                        if granted {
                            model.reserved.push(now + LEASE);
                        }
                    }
                    Op::GiveBack => {
                        table.cancel_reservation(name);
                        if !model.reserved.is_empty() {
                            model.reserved.remove(0);
                        }
                    }
                    Op::Arrive => {
                        table.start_reserved(name);
                        if !model.reserved.is_empty() {
                            model.reserved.remove(0);
                        }
                        model.running += 1;
                    }
                    Op::Take { limit, count } => {
                        let free = table.free(name, limit);
                        let most = u32::from(limit).min(capacity * 3 / 4).max(1);
                        prop_assert!(free <= most.saturating_sub(model.held()));
                        prop_assert!(free <= capacity.saturating_sub(total));
                        table.take(name, count.min(free));
                        model.running += count.min(free);
                    }
                    Op::Finish => {
                        if model.running > 0 {
                            table.finish(name, 1);
                            model.running -= 1;
                        }
                    }
                    Op::Pass { seconds } => now += Duration::from_secs(seconds),
                    Op::Wait(true) => {
                        table.set_waiting(name.clone());
                        model.waiting = true;
                    }
                    Op::Wait(false) => {
                        table.clear_waiting(name);
                        model.waiting = false;
                    }
                }
                prop_assert_eq!(table.used(), models.iter().map(Model::held).sum::<u32>());
            }
            for (name, model) in names.iter().zip(&models) {
                table.finish(name, model.running);
                for _ in &model.reserved {
                    table.cancel_reservation(name);
                }
            }
            prop_assert_eq!(table.used(), 0);
            prop_assert_eq!(table.bytes(), 0);
            prop_assert!(table.targets.is_empty());
        }
    }

    #[test]
    fn a_full_node_finds_the_slots_that_were_lost() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let now = Instant::now();
        let [lost, other] = [&names()[0], &names()[1]].map(Clone::clone);
        let mut table = SlotTable::new(1, MAX_BYTES);
        assert!(table.reserve(&lost, 1, 10, now, LEASE));
        table.reclaim_all(now);
        assert_eq!(table.free(&other, 1), 0);
        table.reclaim_all(now + LEASE);
        assert_eq!((table.free(&other, 1), table.used()), (1, 0));
    }

    #[test]
    fn a_target_keeps_its_reserve_of_bytes_although_a_large_message_has_exceeded_the_limit() {
        let names = names();
        let mut table = SlotTable::new(8, 800);
        table.set_service_count(2);
        table.take(&names[0], 1);
        table.add_message(&names[0], 5_000);

        assert_eq!(table.free(&names[0], 10), 0);
        assert_eq!(table.free_bytes(&names[1]), 100);
    }

    #[test]
    fn waiting_targets_are_served_in_turn() {
        let names = names();
        let mut table = SlotTable::new(8, MAX_BYTES);
        for name in &names {
            table.set_waiting(name.clone());
        }
        assert_eq!(table.waiting_after(None), names);
        let [a, b, c] = [&names[0], &names[1], &names[2]].map(Clone::clone);
        assert_eq!(table.waiting_after(Some(&a)), [b.clone(), c.clone(), a.clone()]);
        assert_eq!(table.waiting_after(Some(&c)), [a, b, c]);
    }
}
