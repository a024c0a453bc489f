//! The delivery loop: claims due messages and starts their attempts. It sleeps until something happens.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use hub_core::breaker::{CallPermit, Gate};
use hub_core::control::State;
use hub_core::delivery::Admission;
use hub_core::id::ServiceName;
use hub_core::limit::{DemandResult, LimitRequest};
use hub_core::port::{CacheError, Claimed, DeliveryQueue, FreeSlots, QueueSignal, SharedCache, StoreError};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::attempt::AttemptRunner;
use super::permits::{self, PermitDecision};
use super::shared::{Shared, SlotGuard};
use super::slots::SlotTable;
use crate::worker::failure_log::log_failure;

/// Time limit for a call to the queue.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed call.
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// Minimum interval between searches for due messages.
const MIN_DUE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// If the queue reported due messages for a target but granted none, it is asked again after this time.
const EMPTY_CLAIM_BACKOFF: Duration = Duration::from_secs(1);
/// Minimum interval between requests for the same probe.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How often a target that has no free slot is checked for attempts that have stalled.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The longest and the shortest sleep of the loop.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3600);
const MIN_SLEEP: Duration = Duration::from_millis(1);
/// Maximum number of messages in one claim.
const MAX_CLAIM_SIZE: u32 = 1_000;

/// The result of a call to the queue or the cache.
enum Completion {
    Claimed { slots: Vec<SlotGuard>, result: Result<Vec<Claimed>, StoreError> },
    ClaimedOne { slot: SlotGuard, result: Result<Vec<Claimed>, StoreError> },
    Due(Result<(Vec<ServiceName>, Option<Timestamp>), StoreError>),
    PermitsFetched { target: ServiceName, permits: u32, result: Result<DemandResult, CacheError> },
}

/// The state of the delivery loop.
pub(super) struct Engine {
    queue: Arc<dyn DeliveryQueue>,
    permits: Arc<dyn SharedCache>,
    shared: Arc<Shared>,
    runner: Arc<AttemptRunner>,
    attempts: TaskTracker,
    calls: FuturesUnordered<BoxFuture<'static, Completion>>,
    /// Whether the queue lets this node deliver.
    is_leader: bool,
    /// A claim is in progress. The next one takes everything that becomes due meanwhile.
    claiming: bool,
    /// The queue is being asked for due messages.
    polling: bool,
    /// When the queue was last asked.
    polled_at: Timestamp,
    /// Targets with due messages, as the queue reported them. It has not reported when their next message becomes due.
    due_targets: HashSet<ServiceName>,
    /// The target that was served last. The next round over the waiting targets starts after it.
    last_served: Option<ServiceName>,
    parked: Parked,
}

impl Engine {
    pub(super) fn new(
        queue: Arc<dyn DeliveryQueue>,
        permits: Arc<dyn SharedCache>,
        runner: Arc<AttemptRunner>,
        attempts: TaskTracker,
    ) -> Self {
        Self {
            queue,
            permits,
            shared: Arc::clone(&runner.shared),
            runner,
            attempts,
            calls: FuturesUnordered::new(),
            is_leader: false,
            claiming: false,
            polling: false,
            polled_at: Timestamp::EPOCH,
            due_targets: HashSet::new(),
            last_served: None,
            parked: Parked::default(),
        }
    }

    pub(super) async fn run(mut self, drain: &CancellationToken, abort: &CancellationToken) {
        let queue = Arc::clone(&self.queue);
        // The future of a signal is kept until it is ready, so no signal is lost.
        let signals = stream::unfold(queue, |queue| async move { Some((queue.next().await, queue)) });
        let mut signals = std::pin::pin!(signals);

        let mut registry = self.shared.registry();
        let shared = Arc::clone(&self.shared);
        let services = registry.borrow().services.len();
        shared.set_service_count(services);

        loop {
            let draining = drain.is_cancelled();
            self.shared.set_delivering(self.is_leader && !draining);
            let wait = self.start_due_work();
            self.runner.metrics.slots_used.set(i64::from(self.shared.slots_used()));
            if draining && self.is_idle() {
                return;
            }

            tokio::select! {
                biased;
                () = abort.cancelled() => break,
                () = drain.cancelled(), if !draining => {}
                Some(completion) = self.calls.next(), if !self.calls.is_empty() => self.on_completion(completion),
                Some(signal) = signals.next() => self.on_signal(signal),
                () = shared.wake.notified() => {}
                Ok(()) = registry.changed() => {
                    let state = registry.borrow_and_update().clone();
                    self.shared.limiter.retain_limited(&state);
                    self.shared.set_service_count(state.services.len());
                    if self.parked.on_state_change(state) {
                        self.unpark();
                    }
                }
                () = shared.breakers.unblocked() => self.unpark(),
                () = tokio::time::sleep(wait) => {}
            }
        }
        self.shared.set_delivering(false);
    }

    fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.shared.slots_used() == 0
    }

    fn on_signal(&mut self, signal: QueueSignal) {
        match signal {
            QueueSignal::Claimed(list) => {
                // A retry, or a message with an ordering key, is never claimed when it is accepted.
                let is_new = |one: &&Claimed| one.claim.attempt == 1 && one.message.ordering_key.is_none();
                let new = list.iter().filter(is_new).count();
                self.runner.metrics.claimed_at_accept(new);
                self.runner.metrics.claimed(list.len() - new);

                for claimed in list {
                    let slot = SlotGuard::start_reserved(&self.shared, &claimed.message.target);
                    self.start(claimed, slot);
                }
            }
            QueueSignal::Due(target) => self.shared.set_waiting(target),
            QueueSignal::Later(at) => self.shared.due_at(at),
            QueueSignal::Started => {
                self.is_leader = true;
                self.shared.poll_now();
            }
            QueueSignal::Stopped => {
                self.is_leader = false;

                // Other nodes can then take what was prefetched for this one.
                let registry = self.shared.registry();
                registry.borrow().services.keys().for_each(|target| self.queue.release_prefetched(target));

                self.shared.set_delivering(false);
                self.shared.clear_all_waiting();
                self.due_targets.clear();
                self.shared.reset_next_due();
            }
        }
    }

    /// Starts an attempt, or releases the claim if this node no longer delivers.
    fn start(&self, claimed: Claimed, guard: SlotGuard) {
        if self.shared.is_delivering() {
            self.attempts.spawn(Arc::clone(&self.runner).run(claimed, guard));
        } else {
            self.runner.release(claimed);
        }
    }

    fn on_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Claimed { slots, result } => {
                self.claiming = false;
                self.on_claimed(slots, result);
            }
            Completion::ClaimedOne { slot, result } => self.on_claimed(vec![slot], result),
            Completion::PermitsFetched { target, permits, result } => {
                self.shared.limiter.on_fetched(&target, permits, result, self.shared.clock.now());
            }
            Completion::Due(result) => {
                self.polling = false;
                match result {
                    Ok((targets, next)) if self.is_leader => {
                        targets.iter().for_each(|target| self.mark_waiting(target));
                        self.due_targets.extend(targets);
                        if let Some(next) = next {
                            self.shared.due_at(next);
                        }
                    }
                    Ok(_) => {}
                    Err(error) => {
                        log_failure!(%error, "the queue could not say what is due");
                        self.shared.poll_now();
                    }
                }
            }
        }
    }

    /// Starts attempts for the claimed messages. `slots` are those taken for the request.
    fn on_claimed(&mut self, mut slots: Vec<SlotGuard>, result: Result<Vec<Claimed>, StoreError>) {
        match result {
            Ok(list) => {
                self.runner.metrics.claimed(list.len());
                self.shared.pending_results.on_granted(list.len(), self.shared.clock.now());

                let served: HashSet<_> = list.iter().map(|claimed| claimed.message.target.clone()).collect();
                for claimed in list {
                    // A claim that was not requested exists all the same, so it gets an extra slot.
                    let slot = slots
                        .iter_mut()
                        .find(|guard| guard.target() == &claimed.message.target)
                        .and_then(SlotGuard::split)
                        .unwrap_or_else(|| SlotGuard::take_extra(&self.shared, &claimed.message.target));
                    self.start(claimed, slot);
                }

                for guard in &slots {
                    self.shared.limiter.release(guard.target(), guard.count());
                    if guard.count() == 0 {
                        // The queue granted everything that was requested, so there may be more.
                        self.mark_waiting(guard.target());
                    } else if self.due_targets.remove(guard.target()) {
                        // No due message is left: ask when the next one becomes due. If none was granted at all, another node may
                        // be taking them, so ask later.
                        let now = self.shared.clock.now();
                        let poll_at =
                            if served.contains(guard.target()) { now } else { now.plus(EMPTY_CLAIM_BACKOFF) };
                        self.shared.due_at(poll_at);
                    }
                }
            }
            Err(error) => {
                log_failure!(%error, "nothing was claimed");
                for guard in &slots {
                    self.shared.limiter.release(guard.target(), guard.count());
                    self.mark_waiting(guard.target());
                }
            }
        }
    }

    fn mark_waiting(&self, target: &ServiceName) {
        if self.is_leader {
            self.shared.set_waiting(target.clone());
        }
    }

    /// Starts the calls that are needed. Returns how long to sleep if nothing happens.
    fn start_due_work(&mut self) -> Duration {
        if !self.shared.is_delivering() {
            return IDLE_TIMEOUT;
        }
        let now = self.shared.clock.now();
        if let Some(wait) = self.shared.pending_results.claim_delay(now) {
            return wait;
        }

        if self.parked.is_due(now) {
            self.unpark();
        }
        let wait = self.poll_due(now).min(self.parked.remaining(now));
        if self.claiming || !self.shared.any_waiting() {
            return wait.min(IDLE_TIMEOUT);
        }

        let (wants, slots, retry_at) = self.choose_claims(now);
        if !wants.is_empty() {
            self.claim(wants, slots);
        }

        // An overdue retry must not make the loop spin.
        let until_retry = retry_at.map_or(IDLE_TIMEOUT, |at| at.since(now)).max(MIN_SLEEP);
        wait.min(self.parked.remaining(now)).min(until_retry)
    }

    /// Stops claiming messages for a target until its breaker may let them through.
    fn park(&mut self, target: &ServiceName, until: Timestamp) {
        self.shared.clear_waiting(target);
        self.parked.add(until);
    }

    /// Asks the queue again for the due messages of parked targets, because their breakers may let them through by now.
    fn unpark(&mut self) {
        if self.parked.clear() {
            self.shared.poll_now();
        }
    }

    /// Asks the queue for due messages if any are expected. Otherwise, returns how long to wait.
    fn poll_due(&mut self, now: Timestamp) -> Duration {
        if self.polling {
            return Duration::MAX;
        }
        let next = self.shared.next_due().max(self.polled_at.plus(MIN_DUE_POLL_INTERVAL));
        if next > now {
            return next.since(now);
        }

        self.polling = true;
        self.polled_at = now;
        self.shared.reset_next_due();

        let queue = Arc::clone(&self.queue);
        self.calls.push(
            async move {
                let result = tokio::time::timeout(QUEUE_TIMEOUT, queue.due()).await.unwrap_or_else(|_| {
                    Err(StoreError::Unavailable { reason: "timed out".to_owned(), retryable: true })
                });
                if result.is_err() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Completion::Due(result)
            }
            .boxed(),
        );
        Duration::MAX
    }

    fn claim(&mut self, wants: Vec<FreeSlots>, slots: Vec<SlotGuard>) {
        self.claiming = true;
        let queue = Arc::clone(&self.queue);
        let deadline = self.shared.clock.instant() + QUEUE_TIMEOUT;
        self.calls.push(
            async move {
                let result = queue.claim(wants, deadline).await;
                if result.is_err() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Completion::Claimed { slots, result }
            }
            .boxed(),
        );
    }

    /// Claims one message that has not failed yet or, if there is none, the next in order.
    fn claim_probe(&self, want: FreeSlots, slot: SlotGuard) {
        let queue = Arc::clone(&self.queue);
        let deadline = self.shared.clock.instant() + QUEUE_TIMEOUT;
        self.calls.push(
            async move {
                let result = match queue.claim_untried(&want.target, want.lease, deadline).await {
                    Ok(Some(claimed)) => Ok(vec![claimed]),
                    Ok(None) => queue.claim(vec![want], deadline).await,
                    Err(error) => Err(error),
                };
                if result.is_err() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Completion::ClaimedOne { slot, result }
            }
            .boxed(),
        );
    }

    /// Requests permits for a target with a rate limit.
    fn fetch_permits(&self, target: ServiceName, request: LimitRequest) {
        let cache = Arc::clone(&self.permits);
        let fetched = async move {
            let (permits, result) = permits::fetch(&*cache, &request).await;
            Completion::PermitsFetched { target, permits, result }
        };
        self.calls.push(fetched.boxed());
    }

    /// How many of `count` deliveries the rate limit allows. If none, also when to try again, if that is known.
    fn apply_rate_limit(&self, service: &Service, count: u32, now: Timestamp) -> (u32, Option<Timestamp>) {
        match self.shared.limiter.acquire(service, count, now) {
            PermitDecision::Granted(count) => (count, None),
            PermitDecision::NotBefore(at) => (0, Some(at)),
            PermitDecision::Pending => (0, None),
            PermitDecision::Fetch(request) => {
                self.fetch_permits(service.name.clone(), request);
                (0, None)
            }
        }
    }

    /// Chooses the claims to request, and takes slots for them. Requests those for probes itself. Also returns when to try again
    /// with the targets left out.
    fn choose_claims(&mut self, now: Timestamp) -> (Vec<FreeSlots>, Vec<SlotGuard>, Option<Timestamp>) {
        let mut wants = Vec::new();
        let mut slots = Vec::new();
        let mut retry_at = None::<Timestamp>;
        let mut remaining = MAX_CLAIM_SIZE;

        let waiting = self.shared.waiting_after(self.last_served.as_ref());
        for target in waiting {
            if remaining == 0 || self.shared.is_full() {
                break;
            }

            let Some(service) = self.shared.service(&target) else { continue };
            match self.shared.may_call(&service) {
                Admission::Allowed => {}
                Admission::ThrottledUntil(until) => {
                    retry_at = earlier(retry_at, until);
                    continue;
                }
                // Until its registration changes.
                Admission::NotPushed => {
                    self.park(&target, Timestamp::MAX);
                    continue;
                }
                Admission::RestoreHold | Admission::NoTarget | Admission::Paused | Admission::NoInstance => {
                    continue;
                }
            }
            let Some((permit, limit)) = self.check_breaker(&service, now) else { continue };

            // One lock from counting the free slots to taking them: the store reserves slots meanwhile.
            let mut table = self.shared.table.lock();
            let allowance = Allowance::for_service(&self.shared, &mut table, &service, permit, limit);
            let count = allowance.count().min(remaining);
            if count == 0 {
                // When attempts stall or an instance goes quiet, slots become available without a notification.
                retry_at = earlier(retry_at, now.plus(STALL_POLL_INTERVAL));
                continue;
            }

            let (count, later) = self.apply_rate_limit(&service, count, now);
            if let Some(until) = later {
                retry_at = earlier(retry_at, until);
            }
            if count == 0 {
                continue;
            }

            table.take(&target, count);
            table.clear_waiting(&target);
            drop(table);

            remaining -= count;
            let guard = SlotGuard::new(Arc::clone(&self.shared), target.clone(), count);
            let want = FreeSlots { target: target.clone(), count, lease: Shared::lease(&service) };
            if allowance == Allowance::Probe {
                self.claim_probe(want, guard);
            } else {
                slots.push(guard);
                wants.push(want);
            }
            self.last_served = Some(target);
        }
        (wants, slots, retry_at)
    }

    /// Returns what the target's breaker lets through, and how many deliveries at a time. Requests a probe if one is due.
    fn check_breaker(&mut self, service: &Service, now: Timestamp) -> Option<(CallPermit, u16)> {
        let limit = self.shared.breakers.limit(service);
        match limit.gate {
            Gate::Allow(permit) => Some((permit, limit.max)),
            // If this node cannot start the probe now, another one should.
            Gate::RequestProbe { .. } if !self.shared.is_idle_with_free_slot(&service.name) => None,
            Gate::RequestProbe { epoch } => {
                self.shared.breakers.request_probe(service, epoch);
                self.park(&service.name, now.plus(MIN_PROBE_INTERVAL));
                None
            }
            Gate::BlockedUntil(until) => {
                self.queue.release_prefetched(&service.name);
                self.park(&service.name, until);
                None
            }
        }
    }
}

/// How many deliveries a target gets beyond its adaptive limit while all its attempts are stalled.
const EXTRA_WHILE_STALLED: u16 = 2;

/// What may be claimed for a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Allowance {
    /// Up to this many messages, in their order.
    InOrder(u32),
    /// One message that shows whether the target works: if possible, one that has not failed yet.
    Probe,
}

impl Allowance {
    const NONE: Self = Self::InOrder(0);

    /// The allowance of a service whose breaker lets `limit` deliveries through with this permit.
    fn for_service(
        shared: &Shared,
        table: &mut SlotTable,
        service: &Service,
        permit: CallPermit,
        limit: u16,
    ) -> Self {
        let target = &service.name;
        let now = shared.clock.instant();
        table.reclaim(target, now);
        let max_concurrency = service.delivery.max_concurrency;
        match permit {
            CallPermit::Normal => {
                let limit = table.limit(service, limit, now);
                let free = table.free(target, limit);
                if free > 0
                    || !table.is_stalled(target, now)
                    || shared.breakers.last_success(service).is_none()
                {
                    return Self::InOrder(free);
                }
                // A service that has worked answers none of its deliveries. One more shows whether their messages are the cause.
                let limit = limit.saturating_add(EXTRA_WHILE_STALLED).min(max_concurrency);
                Self::probe(table.free(target, limit))
            }
            CallPermit::Trial if table.is_stalled(target, now) => {
                Self::probe(table.free(target, max_concurrency))
            }
            // Otherwise, a probe or trial must be the only delivery in progress.
            CallPermit::Trial | CallPermit::Probe { .. } if table.holds_any(target) => Self::NONE,
            CallPermit::Trial | CallPermit::Probe { .. } => Self::probe(table.free(target, limit)),
        }
    }

    /// A probe, if any of `free` slots is there for it.
    const fn probe(free: u32) -> Self {
        if free > 0 { Self::Probe } else { Self::NONE }
    }

    /// The number of slots that it takes.
    const fn count(self) -> u32 {
        match self {
            Self::InOrder(count) => count,
            Self::Probe => 1,
        }
    }
}

/// What the dispatcher remembers about parked targets.
#[derive(Default)]
struct Parked {
    /// When the first breaker may let its target through again. The queue is then asked for its messages.
    until: Option<Timestamp>,
    /// The control state at the last check.
    last_state: State,
}

impl Parked {
    /// Another target is parked.
    fn add(&mut self, until: Timestamp) {
        self.until = earlier(self.until, until);
    }

    /// Forgets all of them. Returns whether there were any.
    fn clear(&mut self) -> bool {
        self.until.take().is_some()
    }

    /// Whether the time of the first one has come.
    fn is_due(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// How long the first one stays parked.
    fn remaining(&self, now: Timestamp) -> Duration {
        self.until.map_or(Duration::MAX, |until| until.since(now).max(MIN_SLEEP))
    }

    /// Whether a new control state may let a target through. Transactions and jobs change the state all the time, but concern no
    /// breaker.
    fn on_state_change(&mut self, state: State) -> bool {
        let is_same = state.breakers.ptr_eq(&self.last_state.breakers)
            && state.services.ptr_eq(&self.last_state.services)
            && state.breaker_defaults == self.last_state.breaker_defaults;
        self.last_state = state;
        !is_same
    }
}

fn earlier(first: Option<Timestamp>, other: Timestamp) -> Option<Timestamp> {
    Some(first.map_or(other, |first| first.min(other)))
}
