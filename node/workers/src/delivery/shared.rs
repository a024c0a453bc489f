//! State shared by the store, the dispatcher and the attempts: the slots, and whether a target may be called
//! now.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::{Duration, Instant};

use hub_core::breaker::{CallPermit, Gate};
use hub_core::control::{Admission, may_call};
use hub_core::delivery::Settlement;
use hub_core::fairness::{FlowCounts, FlowRules};
use hub_core::formats::Formats;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::message::Message;
use hub_core::port::{Check, Claimed, Clock, DeliverySlots};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::instances::ResponseSummary;
use super::pending_results::PendingResults;
use super::permits::RateLimiter;
use super::slots::{InFlightMessage, SlotTable};
use crate::{StateReceiver, breaker};

/// A claim lasts longer than the time limit of an attempt by this much.
const CLAIM_MARGIN: Duration = Duration::from_secs(10);

/// Grants delivery slots to the store, and reports how many are in use. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Handle(Arc<Shared>);

impl Handle {
    pub(super) fn new(
        slots: u32,
        max_bytes: u64,
        control_state: StateReceiver,
        clock: Arc<dyn Clock>,
        breakers: breaker::Handle,
    ) -> Self {
        Self(Arc::new(Shared {
            table: Mutex::new(SlotTable::new(slots, max_bytes)),
            limiter: RateLimiter::default(),
            pending_results: PendingResults::default(),
            control_state,
            clock,
            breakers,
            delivering: AtomicBool::new(false),
            next_due: AtomicI64::new(Timestamp::MAX.as_millis()),
            wake: Notify::new(),
        }))
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0)
    }

    /// Changes the number of slots, and the limit on the bytes of their messages.
    pub fn resize(&self, slots: u32, max_bytes: u64) {
        self.0.table.lock().resize(slots, max_bytes);
        self.0.wake.notify_one();
    }

    /// The slots in use: attempts and claims in progress, and reservations of the store.
    #[must_use]
    pub fn slots_used(&self) -> u32 {
        self.0.slots_used()
    }

    /// Whether results of attempts wait for the store, so that nothing may end expired claims yet.
    #[must_use]
    pub fn has_pending_results(&self) -> bool {
        self.0.pending_results.claim_delay(self.0.clock.now()).is_some()
    }

    /// The check that names messages whose results the store does not take; `None` if there are none.
    #[must_use]
    pub fn results_check(&self) -> Option<Check> {
        self.0.pending_results.check(self.0.clock.now())
    }

    /// Whether this node delivers: it leads the queue and is not draining.
    #[must_use]
    pub fn is_delivering(&self) -> bool {
        self.0.delivering.load(Ordering::Acquire)
    }
}

impl DeliverySlots for Handle {
    fn try_reserve(&self, target: &ServiceName, bytes: u64) -> Option<Duration> {
        self.0.try_reserve(target, bytes)
    }

    fn release(&self, target: &ServiceName) {
        self.0.table.lock().cancel_reservation(target);
        self.0.limiter.release(target, 1);
        self.0.slot_freed();
    }

    fn flow_rules(&self, target: &ServiceName) -> FlowRules {
        let Some(service) = self.0.service(target) else { return FlowRules::default() };

        FlowRules {
            tenant_limit: service.delivery.tenant_concurrency.map(u32::from),
            paused: if service.is_pushed() {
                self.0.breakers.paused_tenants(target)
            } else {
                imbl::OrdSet::new()
            },
        }
    }

    fn in_progress(&self, target: &ServiceName) -> FlowCounts {
        self.0.table.lock().target(target).map(|slots| slots.flows.clone()).unwrap_or_default()
    }

    fn may_tag_takes(&self) -> bool {
        self.0.control_state.borrow().formats >= Formats::V0_7
    }
}

/// The state behind every [`Handle`].
pub(super) struct Shared {
    /// The slots. Do not hold the lock across an await.
    pub(super) table: Mutex<SlotTable>,
    /// The targets' rate limits.
    pub(super) limiter: RateLimiter,
    /// The results that the store has not taken yet.
    pub(super) pending_results: PendingResults,
    control_state: StateReceiver,
    pub(super) clock: Arc<dyn Clock>,
    pub(super) breakers: breaker::Handle,
    delivering: AtomicBool,
    /// When the next message becomes due, in milliseconds since the epoch.
    next_due: AtomicI64,
    /// Wakes the dispatcher, because a slot is free or a message is due earlier than expected.
    pub(super) wake: Notify,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("table", &self.table).finish_non_exhaustive()
    }
}

impl Shared {
    /// Whether this node has paused the tenant of a message.
    pub(super) fn is_tenant_paused(&self, claimed: &Claimed) -> bool {
        let is_paused = |tenant| self.breakers.paused_tenants(&claimed.message.target).contains(&tenant);
        claimed.flow.tenant().is_some_and(is_paused)
    }

    /// The current registration of a service.
    pub(super) fn service(&self, name: &ServiceName) -> Option<Arc<Service>> {
        self.control_state.borrow().services.get(name).cloned()
    }

    /// See [`Jobs::min_backoff`](hub_core::job::Jobs::min_backoff).
    pub(super) fn min_backoff(&self, message: &Message) -> Duration {
        self.control_state.borrow().jobs.min_backoff(&message.target, message.created_at)
    }

    pub(super) fn control_state(&self) -> StateReceiver {
        self.control_state.clone()
    }

    pub(super) fn set_delivering(&self, delivering: bool) {
        self.delivering.store(delivering, Ordering::Release);
    }

    pub(super) fn is_delivering(&self) -> bool {
        self.delivering.load(Ordering::Acquire)
    }

    /// The settlement of a message that its saga does not allow at the moment.
    pub(super) fn settlement_if_withheld(&self, claimed: &Claimed) -> Option<Settlement> {
        claimed.message.saga()?;
        self.control_state.borrow().settlement_if_withheld(claimed)
    }

    /// The settlement of a publication, which no service may get.
    pub(super) fn settlement_if_publication(&self, claimed: &Claimed) -> Option<Settlement> {
        claimed.message.topic_as_of()?;
        self.control_state.borrow().settlement_if_publication(claimed, self.clock.now())
    }

    /// Whether a service may be called, according to the cluster's state and this node's cooldowns.
    pub(super) fn may_call(&self, service: &Service) -> Admission {
        let cooldown_end = self.breakers.cooldown(service).map(|cooldown| cooldown.until);
        let now = self.clock.now();
        may_call(self.control_state.borrow().restore_hold.as_ref(), Some(service), cooldown_end, now)
    }

    /// How long a claim for this service must last.
    pub(super) fn claim_duration(service: &Service) -> Duration {
        Duration::from_millis(u64::from(service.delivery.timeout_ms)) + CLAIM_MARGIN
    }

    fn try_reserve(&self, target: &ServiceName, bytes: u64) -> Option<Duration> {
        if !self.is_delivering() || self.pending_results.is_full() {
            return None;
        }
        let service = self.service(target)?;
        let instant = self.clock.instant();
        if self.may_call(&service) != Admission::Allowed {
            return None;
        }
        let allowed = self.breakers.limit(&service);
        if allowed.gate != Gate::Allow(CallPermit::Normal) {
            self.breakers.record_rejected(target);
            return None;
        }
        let claim_duration = Self::claim_duration(&service);
        let mut table = self.table.lock();
        let limit = table.limit(&service, allowed, instant);
        if !table.reserve(target, limit, bytes, instant, claim_duration) {
            return None;
        }
        drop(table);
        if !self.limiter.try_acquire_one(&service, self.clock.now()) {
            self.table.lock().cancel_reservation(target);
            return None;
        }
        Some(claim_duration)
    }

    /// See [`SlotTable::used`].
    pub(super) fn slots_used(&self) -> u32 {
        self.table.lock().used()
    }

    /// Whether none of the target's messages is in progress here, and a slot is free.
    pub(super) fn is_idle_with_free_slot(&self, target: &ServiceName) -> bool {
        let mut table = self.table.lock();
        table.reclaim(target, self.clock.instant());
        !table.holds_any(target) && table.free(target, 1) > 0
    }

    /// See [`SlotTable::set_service_count`].
    pub(super) fn set_service_count(&self, services: usize) {
        self.table.lock().set_service_count(services);
    }

    /// Notes that a target has due messages, which wait for a claim.
    pub(super) fn set_waiting(&self, target: ServiceName) {
        self.table.lock().set_waiting(target);
    }

    pub(super) fn clear_waiting(&self, target: &ServiceName) {
        self.table.lock().clear_waiting(target);
    }

    pub(super) fn clear_all_waiting(&self) {
        self.table.lock().clear_all_waiting();
    }

    pub(super) fn any_waiting(&self) -> bool {
        self.table.lock().any_waiting()
    }

    /// See [`SlotTable::waiting_after`].
    pub(super) fn waiting_after(&self, last: Option<&ServiceName>) -> Vec<ServiceName> {
        self.table.lock().waiting_after(last)
    }

    /// Wakes the dispatcher if it waits for a free slot or, while it drains, for the last slot.
    pub(super) fn slot_freed(&self) {
        let table = self.table.lock();
        if table.any_waiting() || (table.used() == 0 && !self.is_delivering()) {
            drop(table);
            self.wake.notify_one();
        }
    }

    /// Records that these results were written, or given up. Wakes the dispatcher if its claims wait for
    /// them.
    pub(super) fn on_written(&self, results: &[Settlement]) {
        if self.pending_results.remove(results.iter().map(|result| result.claim.lease_end)) {
            self.wake.notify_one();
        }
    }

    /// Records when a message becomes due. Wakes the dispatcher if that is earlier than expected.
    pub(super) fn due_at(&self, at: Timestamp) {
        if self.next_due.fetch_min(at.as_millis(), Ordering::AcqRel) > at.as_millis() {
            self.wake.notify_one();
        }
    }

    /// Makes the dispatcher ask the queue for due messages as soon as it may.
    pub(super) fn poll_now(&self) {
        self.due_at(Timestamp::EPOCH);
    }

    /// When the next message is due, as far as this node knows.
    pub(super) fn next_due(&self) -> Timestamp {
        Timestamp::from_millis(self.next_due.load(Ordering::Acquire))
    }

    /// Forgets that time. Call this before you ask the queue for it, so that a change during the call is not
    /// lost.
    pub(super) fn reset_next_due(&self) {
        self.next_due.store(Timestamp::MAX.as_millis(), Ordering::Release);
    }
}

/// Slots for claims or attempts of one target, freed on drop.
#[derive(Debug)]
pub(super) struct SlotGuard {
    shared: Arc<Shared>,
    target: ServiceName,
    count: u32,
    /// Its message, once it has one.
    message: Option<InFlightMessage>,
}

impl SlotGuard {
    /// Takes over slots that are already counted as running.
    pub(super) const fn new(shared: Arc<Shared>, target: ServiceName, count: u32) -> Self {
        Self { shared, target, count, message: None }
    }

    /// Takes over the slot that the store has reserved for a message which it claimed on accepting it.
    pub(super) fn start_reserved(shared: &Arc<Shared>, target: &ServiceName) -> Self {
        shared.table.lock().start_reserved(target);
        Self::new(Arc::clone(shared), target.clone(), 1)
    }

    /// Takes one slot, even if none is free.
    pub(super) fn take_extra(shared: &Arc<Shared>, target: &ServiceName) -> Self {
        shared.table.lock().take(target, 1);
        Self::new(Arc::clone(shared), target.clone(), 1)
    }

    /// Splits off one slot, if any is left.
    pub(super) fn split(&mut self) -> Option<Self> {
        self.count = self.count.checked_sub(1)?;
        Some(Self::new(Arc::clone(&self.shared), self.target.clone(), 1))
    }

    /// Whether the tenant of its message was paused when the message was assigned.
    pub(super) fn is_trial(&self) -> bool {
        self.message.is_some_and(|message| message.is_trial)
    }

    /// Counts the message of this slot, and returns the load of its target.
    pub(super) fn assign(&mut self, claimed: &Claimed) -> u32 {
        let is_trial = self.shared.is_tenant_paused(claimed);
        let message = InFlightMessage { flow: claimed.flow, bytes: claimed.message.bytes(), is_trial };
        self.message = Some(message);

        let mut table = self.shared.table.lock();
        table.add_attempt(&self.target, message);
        table.load(&self.target)
    }

    pub(super) const fn target(&self) -> &ServiceName {
        &self.target
    }

    /// The number of slots left.
    pub(super) const fn count(&self) -> u32 {
        self.count
    }
}

impl Drop for SlotGuard {
    fn drop(&mut self) {
        if self.count > 0 {
            let mut table = self.shared.table.lock();
            if let Some(message) = self.message {
                table.remove_attempt(&self.target, message);
            }
            table.finish(&self.target, self.count);
            drop(table);

            self.shared.slot_freed();
        }
    }
}

/// An attempt in progress at one instance, until this is dropped.
#[derive(Debug)]
pub(super) struct InstanceGuard<'a> {
    slot: &'a SlotGuard,
    instance: InstanceId,
    started: Instant,
    response: Option<ResponseSummary>,
}

impl<'a> InstanceGuard<'a> {
    pub(super) fn start(slot: &'a SlotGuard, instance: InstanceId) -> Self {
        let started = slot.shared.clock.instant();
        slot.shared.table.lock().start_at(&slot.target, &instance, started);
        Self { slot, instance, started, response: None }
    }

    /// Whether the instance has stopped answering while another one still answers.
    pub(super) fn is_unresponsive(&self, service: &Service) -> bool {
        let now = self.slot.shared.clock.instant();
        let table = self.slot.shared.table.lock();
        table.target(&self.slot.target).is_some_and(|target| {
            target.instances.is_unresponsive(&self.instance, service.deliverable().count(), now)
        })
    }

    /// Whether the instance is still working on an earlier call.
    pub(super) fn has_earlier_call(&self, service: &Service) -> bool {
        let SlotGuard { shared, target, .. } = self.slot;
        let stall_after = shared.breakers.limit(service).stall_after;
        let now = shared.clock.instant();

        let table = shared.table.lock();
        table.target(target).is_some_and(|target| {
            target.instances.has_earlier(&self.instance, self.started, stall_after, now)
        })
    }

    /// Records that the instance has responded, whatever the status.
    pub(super) const fn set_response(&mut self, response: ResponseSummary) {
        self.response = Some(response);
    }
}

impl Drop for InstanceGuard<'_> {
    fn drop(&mut self) {
        let SlotGuard { shared, target, .. } = self.slot;
        shared.table.lock().end_at(
            target,
            &self.instance,
            self.started,
            shared.clock.instant(),
            self.response,
        );
    }
}
