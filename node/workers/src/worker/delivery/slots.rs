//! Counts the delivery slots in use, and tracks which targets have waiting messages. Pure: the caller passes the time.
//!
//! A slot is in use from the request for a claim until the target has answered. It is *reserved* while the store writes a message
//! that is already claimed, and *running* while this node claims or attempts a message.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};

use hub_core::id::{InstanceId, ServiceName};
use hub_core::registry::Service;

use super::instances::InstanceTracker;
use super::stalls::StallTracker;

/// The slots in use for one target.
#[derive(Debug, Default)]
pub(super) struct TargetSlots {
    /// When each reservation expires, oldest first. It lasts as long as the lease of its claim. If it was neither used nor
    /// returned by then, it was lost, and its slot is free.
    reserved: VecDeque<Instant>,
    /// Slots for claims and attempts in progress.
    running: u32,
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

    /// Removes expired reservations, and returns how many.
    fn reclaim(&mut self, now: Instant) -> u32 {
        let mut lost = 0;
        while self.reserved.front().is_some_and(|end| *end <= now) {
            self.reserved.pop_front();
            lost += 1;
        }
        lost
    }
}

/// The response that ended an attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct ResponseSummary {
    pub(super) took: Duration,
    /// Whether its status is 2xx.
    pub(super) is_success: bool,
}

/// All slots of this node.
#[derive(Debug)]
pub(super) struct SlotTable {
    capacity: u32,
    /// The number of registered services.
    services: u32,
    used: u32,
    targets: HashMap<ServiceName, TargetSlots>,
    waiting: BTreeSet<ServiceName>,
}

impl SlotTable {
    pub(super) fn new(capacity: u32) -> Self {
        Self {
            capacity: capacity.max(1),
            services: 1,
            used: 0,
            targets: HashMap::new(),
            waiting: BTreeSet::new(),
        }
    }

    /// Changes the number of slots. Slots in use stay in use.
    pub(super) fn resize(&mut self, capacity: u32) {
        self.capacity = capacity.max(1);
    }

    /// Changes the number of services that share the slots.
    pub(super) fn set_service_count(&mut self, services: usize) {
        self.services = u32::try_from(services).unwrap_or(u32::MAX).max(1);
    }

    /// The slots that each service gets however many the others hold: an equal part of a quarter of all slots, and at least one.
    fn guaranteed(&self) -> u32 {
        (self.capacity / 4 / self.services).max(1)
    }

    /// The number of slots in use.
    pub(super) const fn used(&self) -> u32 {
        self.used
    }

    /// How many more slots a target with this concurrency limit may take. So that a few slow targets do not shut out all others,
    /// a target gets at most a quarter of the node's slots, and leaves at least as many free as it holds. Its first slot is
    /// exempt from the second rule. So that many slow targets do not either, the slots that are guaranteed to the services, up to
    /// half of all, go only to targets that hold fewer than their guarantee.
    pub(super) fn free(&self, target: &ServiceName, limit: u16) -> u32 {
        let limit = u32::from(limit).min(self.capacity / 4).max(1);
        let held = self.targets.get(target).map_or(0, TargetSlots::used);
        let left = self.capacity.saturating_sub(self.used);
        let share = (left.saturating_sub(held) / 2).max(u32::from(held == 0));
        let set_aside = self.guaranteed().saturating_mul(self.services).min(self.capacity / 2);
        let available = left.saturating_sub(set_aside).max(self.guaranteed().saturating_sub(held));
        limit.saturating_sub(held).min(share).min(available).min(left)
    }

    /// Whether the target holds slots, and all of them for attempts that take far longer than usual.
    pub(super) fn is_stalled(&self, target: &ServiceName, now: Instant) -> bool {
        self.targets.get(target).is_some_and(|held| {
            held.used() > 0 && held.stalls.stalled(held.instances.quiet_threshold(), now) == held.used()
        })
    }

    /// Whether no target can get a slot.
    pub(super) fn is_full(&mut self, now: Instant) -> bool {
        if self.used >= self.capacity {
            self.used -= self.targets.values_mut().map(|held| held.reclaim(now)).sum::<u32>();
        }
        self.used >= self.capacity
    }

    /// Reserves a slot for a new message that is about to be written. Leaves half of the target's slots to its waiting messages,
    /// if there are any, so that new ones do not overtake them forever.
    pub(super) fn reserve(
        &mut self,
        target: &ServiceName,
        limit: u16,
        now: Instant,
        lease: Duration,
    ) -> bool {
        self.reclaim(target, now);
        let limit = limit.min(u16::try_from(self.capacity / 4).unwrap_or(u16::MAX)).max(1);
        let for_waiting = if self.waiting.contains(target) { limit.div_ceil(2) } else { 0 };
        if self.free(target, limit) <= u32::from(for_waiting) {
            return false;
        }
        self.entry(target).reserved.push_back(now + lease);
        self.used += 1;
        true
    }

    /// Returns a reservation. Does nothing if it has expired.
    pub(super) fn cancel_reservation(&mut self, target: &ServiceName) {
        if self.targets.get_mut(target).is_some_and(|held| held.reserved.pop_front().is_some()) {
            self.used -= 1;
            self.remove_if_idle(target);
        }
    }

    /// Turns the reservation of a message into an attempt. If the reservation has expired, takes a slot anyway, even above the
    /// limit, because the claim exists.
    pub(super) fn start_reserved(&mut self, target: &ServiceName) {
        let held = self.entry(target);
        let reserved = held.reserved.pop_front().is_some();
        held.running += 1;
        if !reserved {
            self.used += 1;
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

    /// Removes expired reservations, and returns how many.
    pub(super) fn reclaim(&mut self, target: &ServiceName, now: Instant) -> u32 {
        let lost = self.targets.get_mut(target).map_or(0, |held| held.reclaim(now));
        self.used -= lost;
        lost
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
            held.instances.end(instance, now, response.map(|response| response.took));
            held.stalls.end(started, response.is_some_and(|response| response.is_success));
        }
    }

    /// How many deliveries to a service may be in progress: as many as its instances can handle at present (`capacity`), not
    /// counting attempts at instances that no longer answer, or that hang while later ones succeed, but never more than
    /// configured.
    pub(super) fn limit(&self, service: &Service, capacity: u16, now: Instant) -> u16 {
        let configured = service.delivery.max_concurrency;
        let lost = self.targets.get(&service.name).map_or(0, |target| {
            let overtaken = target.stalls.overtaken(target.instances.quiet_threshold(), now);
            target.instances.stuck_attempts(service.deliverable().count(), now).max(overtaken)
        });
        capacity.saturating_add(u16::try_from(lost).unwrap_or(u16::MAX)).min(configured)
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

    /// The targets with waiting messages, starting after `last` and wrapping around, so that none is always served last.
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

        /// For any order of events, the counts match plain lists, no limit is exceeded, and at the end all slots are free.
        #[test]
        fn no_slot_is_lost_and_no_limit_is_passed(
            capacity in 1..24_u32,
            ops in prop::collection::vec((0..3_usize, op()), 0..200),
        ) {
            let names = names();
            #[expect(clippy::disallowed_methods, reason = "any moment will do")]
            let mut now = Instant::now();
            let mut table = SlotTable::new(capacity);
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
                        let most = u32::from(limit).min(capacity / 4).max(1);
                        let mine = if model.waiting { most / 2 } else { most };
                        let is_fair = model.held() == 0 || model.held() + 2 <= capacity.saturating_sub(total);
                        let guaranteed = (capacity / 4).max(1);
                        let is_available = model.held() < guaranteed || total + guaranteed.min(capacity / 2) < capacity;
                        let fits = model.held() < mine && total < capacity && is_fair && is_available;
                        let granted = table.reserve(name, limit, now, LEASE);
                        // If other messages wait, their share is kept free on a full node, too, so a refusal may come earlier.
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
                        let most = u32::from(limit).min(capacity / 4).max(1);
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
            prop_assert!(table.targets.is_empty());
        }
    }

    #[test]
    fn no_target_gets_more_than_a_quarter() {
        let name = &names()[0];
        let mut table = SlotTable::new(40);
        assert_eq!(table.free(name, 200), 10);
        table.take(name, 10);
        assert_eq!(table.free(name, 200), 0);
        assert_eq!(table.free(&names()[1], 200), 10);
        assert_eq!(SlotTable::new(2).free(name, 200), 1);
    }

    #[test]
    fn several_slow_targets_leave_slots_to_others() {
        let mut table = SlotTable::new(1_024);
        let slow: Vec<ServiceName> = (0..7).map(|number| format!("slow-{number}").parse().unwrap()).collect();
        for name in slow.iter().chain(&slow) {
            table.take(name, table.free(name, 200));
        }
        let other = &names()[0];
        assert_eq!((table.free(&slow[0], 200), table.free(other, 200)), (0, 14));
        table.finish(&slow[0], 100);
        assert_eq!((table.free(&slow[0], 200), table.free(other, 200)), (14, 64));
    }

    #[test]
    fn every_service_gets_its_guaranteed_slots_however_many_others_hang() {
        for (services, guaranteed) in [(16, 16), (121, 2), (500, 1)] {
            let mut table = SlotTable::new(1_024);
            table.set_service_count(services);
            for number in (1..services).chain(1..services) {
                let hanging = format!("hanging-{number}").parse().unwrap();
                table.take(&hanging, table.free(&hanging, 200));
            }
            assert!(table.used() >= 512, "{services} services use {}", table.used());
            assert_eq!(table.free(&names()[0], 200), guaranteed, "{services} services");
        }
    }

    #[test]
    fn a_full_node_finds_the_slots_that_were_lost() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let now = Instant::now();
        let [lost, other] = [&names()[0], &names()[1]].map(Clone::clone);
        let mut table = SlotTable::new(1);
        assert!(table.reserve(&lost, 1, now, LEASE));
        assert!(table.is_full(now) && table.free(&other, 1) == 0);
        assert!(!table.is_full(now + LEASE));
        assert_eq!((table.free(&other, 1), table.used()), (1, 0));
    }

    #[test]
    fn waiting_targets_are_served_in_turn() {
        let names = names();
        let mut table = SlotTable::new(8);
        for name in &names {
            table.set_waiting(name.clone());
        }
        assert_eq!(table.waiting_after(None), names);
        let [a, b, c] = [&names[0], &names[1], &names[2]].map(Clone::clone);
        assert_eq!(table.waiting_after(Some(&a)), [b.clone(), c.clone(), a.clone()]);
        assert_eq!(table.waiting_after(Some(&c)), [a, b, c]);
    }
}
