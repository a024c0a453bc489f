//! The delivery loop: claims due messages and starts their attempts. It sleeps until something happens.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use hub_core::breaker::{CallPermit, Gate};
use hub_core::concurrency::Bottleneck;
use hub_core::control::{Admission, State};
use hub_core::fairness::TenantKey;
use hub_core::id::ServiceName;
use hub_core::limit::{DemandResult, LimitRequest};
use hub_core::outlier::{Cooldown, CooldownCause};
use hub_core::port::{CacheError, Claimed, DeliveryQueue, FreeSlots, QueueSignal, SharedCache, StoreError};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::allowance::Allowance;
use super::attempt::AttemptRunner;
use super::permits::{self, PermitDecision};
use super::sampler::{SAMPLE_INTERVAL, Sampler};
use super::shared::{Shared, SlotGuard};
use crate::breaker::ConcurrencyLimit;
use crate::failure_log::log_failure;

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
/// The trials of paused tenants may hang, so they get one in this many of a target's slots.
const SLOTS_PER_TRIAL: u16 = 10;
/// Maximum number of messages in one claim. Sends wait while it is applied, and again behind the tasks of its
/// attempts, which all start at once.
const MAX_CLAIM_SIZE: u32 = 256;
/// The bounds of the bytes in one claim. All targets share it, so large messages must not make it slow.
const MAX_CLAIM_BYTES: u64 = 4 << 20;
const MIN_CLAIM_BYTES: u64 = 64 << 10;
/// After a claim that has taken this long, the next asks for fewer bytes: the link to the store may be slow.
const SLOW_CLAIM: Duration = Duration::from_secs(1);

/// One target's part of a claim in progress.
struct ClaimPart {
    want: FreeSlots,
    slots: SlotGuard,
    /// How many messages of the target had a slot before.
    load: u32,
    /// Why it does not ask for more.
    bottleneck: Option<Bottleneck>,
}

impl ClaimPart {
    /// Splits off one slot, if it has any.
    fn split(&mut self) -> Option<Self> {
        let slots = self.slots.split()?;
        self.want.count -= 1;
        Some(Self {
            want: FreeSlots { count: 1, ..self.want.clone() },
            slots,
            load: self.load,
            bottleneck: None,
        })
    }
}

/// The result of a call to the queue or the cache.
enum Completion {
    Claimed { parts: Vec<ClaimPart>, started: Instant, result: Result<Vec<Claimed>, StoreError> },
    ClaimedOne { part: ClaimPart, result: Result<Vec<Claimed>, StoreError> },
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
    /// The most bytes that the next claim asks for.
    claim_bytes: u64,
    /// The queue is being asked for due messages.
    polling: bool,
    /// When the queue was last asked.
    polled_at: Timestamp,
    /// Targets with due messages, as the queue reported them. It has not reported when their next message
    /// becomes due.
    due_targets: HashSet<ServiceName>,
    /// The target that was served last. The next round over the waiting targets starts after it.
    last_served: Option<ServiceName>,
    parked: Parked,
    sampler: Sampler,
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
            claim_bytes: MAX_CLAIM_BYTES,
            polling: false,
            polled_at: Timestamp::EPOCH,
            due_targets: HashSet::new(),
            last_served: None,
            parked: Parked::default(),
            sampler: Sampler::default(),
        }
    }

    pub(super) async fn run(mut self, drain: &CancellationToken, abort: &CancellationToken) {
        let queue = Arc::clone(&self.queue);
        // The future of a signal is kept until it is ready, so no signal is lost.
        let signals = stream::unfold(queue, |queue| async move { Some((queue.next().await, queue)) });
        let mut signals = std::pin::pin!(signals);

        let mut control_state = self.shared.control_state();
        let shared = Arc::clone(&self.shared);
        let services = control_state.borrow().services.len();
        shared.set_service_count(services);

        let mut samples = tokio::time::interval(SAMPLE_INTERVAL);
        samples.set_missed_tick_behavior(MissedTickBehavior::Delay);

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
                _ = samples.tick() => {
                    shared.table.lock().reclaim_all(shared.clock.instant());
                    shared.breakers.expire_pauses();
                    self.sampler.sample(&shared, &self.runner.metrics, &self.runner.stats);
                }
                Some(completion) = self.calls.next(), if !self.calls.is_empty() => self.on_completion(completion),
                Some(signal) = signals.next() => self.on_signal(signal),
                () = shared.wake.notified() => {}
                Ok(()) = control_state.changed() => {
                    let state = control_state.borrow_and_update().clone();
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
                    self.start(claimed, slot, 0);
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
                let control_state = self.shared.control_state();
                control_state
                    .borrow()
                    .services
                    .keys()
                    .for_each(|target| self.queue.release_prefetched(target));

                self.shared.set_delivering(false);
                self.shared.clear_all_waiting();
                self.due_targets.clear();
                self.shared.reset_next_due();
            }
        }
    }

    /// Starts an attempt, or releases the claim if this node no longer delivers. `claimed_load` is the
    /// target's load with all messages of the same claim: it counts even if calls have ended while the claim
    /// was in progress.
    fn start(&self, claimed: Claimed, mut slot: SlotGuard, claimed_load: u32) {
        if self.shared.is_delivering() {
            let load = u16::try_from(slot.assign(&claimed).max(claimed_load)).unwrap_or(u16::MAX);
            self.attempts.spawn(Arc::clone(&self.runner).run(claimed, slot, load));
        } else {
            self.runner.release(claimed);
        }
    }

    fn on_completion(&mut self, completion: Completion) {
        match completion {
            Completion::Claimed { parts, started, result } => {
                let is_slow = self.shared.clock.instant().saturating_duration_since(started) >= SLOW_CLAIM;
                let claim_bytes = if is_slow { self.claim_bytes / 4 } else { self.claim_bytes * 2 };
                self.claim_bytes = claim_bytes.clamp(MIN_CLAIM_BYTES, MAX_CLAIM_BYTES);

                self.claiming = false;
                self.on_claimed(parts, result);
            }
            Completion::ClaimedOne { part, result } => self.on_claimed(vec![part], result),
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

    /// Starts attempts for the claimed messages, and notes which targets may have more.
    fn on_claimed(&mut self, parts: Vec<ClaimPart>, result: Result<Vec<Claimed>, StoreError>) {
        let list = match result {
            Ok(list) => list,
            Err(error) => {
                log_failure!(%error, "nothing was claimed");
                for ClaimPart { want, .. } in &parts {
                    self.shared.limiter.release(&want.target, want.count);
                    self.mark_waiting(&want.target);
                }
                return;
            }
        };
        let now = self.shared.clock.now();
        self.runner.metrics.claimed(list.len());
        self.shared.pending_results.on_granted(list.len(), now);

        let truncated = FreeSlots::truncated(&wants(&parts), &list);
        if let Some(last) = list.last().filter(|_| truncated.len() == parts.len()) {
            // The claim may have ended before it reached all its targets. Those go first in the next one.
            self.last_served = Some(last.message.target.clone());
        }

        let mut by_target = HashMap::<_, Vec<_>>::new();
        for claimed in list {
            by_target.entry(claimed.message.target.clone()).or_default().push(claimed);
        }

        for ClaimPart { want: FreeSlots { target, .. }, mut slots, load, bottleneck } in parts {
            let granted = by_target.remove(&target).unwrap_or_default();
            let count = u32::try_from(granted.len()).unwrap_or(u32::MAX);
            for claimed in granted {
                let slot = slots.split().unwrap_or_else(|| SlotGuard::take_extra(&self.shared, &target));
                self.start(claimed, slot, load.saturating_add(count));
            }

            self.shared.limiter.release(&target, slots.count());
            if slots.count() == 0 {
                // The queue granted everything that was requested, so there may be more.
                self.sampler.note(&target, bottleneck);
                self.mark_waiting(&target);
            } else if truncated.contains(&target) {
                self.mark_waiting(&target);
            } else if self.due_targets.remove(&target) {
                // No due message is left: ask when the next one becomes due. If none was granted at all,
                // another node may be taking them, so ask later.
                self.shared.due_at(if count > 0 { now } else { now.plus(EMPTY_CLAIM_BACKOFF) });
            }
        }

        // A claim that was not requested exists all the same, so it gets an extra slot.
        for claimed in by_target.into_values().flatten() {
            let slot = SlotGuard::take_extra(&self.shared, &claimed.message.target);
            self.start(claimed, slot, 0);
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

        let (parts, retry_at) = self.choose_claims(now);
        if !parts.is_empty() {
            self.claim(parts);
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

    /// Asks the queue again for the due messages of parked targets, because their breakers may let them
    /// through by now.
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

    fn claim(&mut self, mut parts: Vec<ClaimPart>) {
        let bytes_each = self.claim_bytes / parts.len() as u64;
        for ClaimPart { want, .. } in &mut parts {
            want.max_bytes = want.max_bytes.min(bytes_each);
        }

        self.claiming = true;
        let queue = Arc::clone(&self.queue);
        let started = self.shared.clock.instant();
        self.calls.push(
            async move {
                let result = queue.claim(wants(&parts), started + QUEUE_TIMEOUT).await;
                if result.is_err() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Completion::Claimed { parts, started, result }
            }
            .boxed(),
        );
    }

    /// Claims one message that shows whether the target works, or whether a paused tenant does.
    fn claim_one(&self, part: ClaimPart, allowance: Allowance, trial: Option<TenantKey>) {
        let want = part.want.clone();
        let (queue, shared) = (Arc::clone(&self.queue), Arc::clone(&self.shared));
        let deadline = self.shared.clock.instant() + QUEUE_TIMEOUT;
        self.calls.push(
            async move {
                let result = claim_probe_or_trial(&*queue, &want, allowance, trial, deadline).await;
                let is_for = |tenant| result.iter().flatten().any(|one| one.flow.tenant() == Some(tenant));
                if let Some(tenant) = trial.filter(|tenant| !is_for(*tenant)) {
                    shared
                        .breakers
                        .with_pauses(&want.target, |pauses| pauses.cancel_trial(tenant, shared.clock.now()));
                    // The claim says nothing about the messages of the other tenants.
                    shared.set_waiting(want.target);
                }
                if result.is_err() {
                    tokio::time::sleep(RETRY_BACKOFF).await;
                }
                Completion::ClaimedOne { part, result }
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

    /// How many of `count` deliveries the rate limit allows. If none, also when to try again, if that is
    /// known.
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

    /// Chooses the claims to request, and takes slots for them. Requests those for probes itself. Also
    /// returns when to try again with the targets left out.
    fn choose_claims(&mut self, now: Timestamp) -> (Vec<ClaimPart>, Option<Timestamp>) {
        let mut parts = Vec::new();
        let mut retry_at = None::<Timestamp>;
        let mut remaining = MAX_CLAIM_SIZE;

        let waiting = self.shared.waiting_after(self.last_served.as_ref());
        for target in waiting {
            if remaining == 0 {
                break;
            }

            let Some(service) = self.shared.service(&target) else { continue };
            match self.shared.may_call(&service) {
                Admission::Allowed => {}
                Admission::ThrottledUntil(until) => {
                    let is_requested = |cooldown: &Cooldown| cooldown.cause == CooldownCause::Throttled;
                    let requested = self.shared.breakers.cooldown(&service).filter(is_requested);
                    self.sampler.note(&target, requested.map(|_| Bottleneck::RetryAfter));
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
            let instant = self.shared.clock.instant();
            let allowance = Allowance::for_service(&mut table, &service, permit, limit, instant);
            let mut bottleneck = if permit == CallPermit::Normal {
                (allowance.count() <= remaining).then(|| table.bottleneck(&service, limit, instant))
            } else {
                Some(Bottleneck::Breaker)
            };
            let free = allowance.count().min(remaining);
            if free == 0 {
                self.sampler.note(&target, bottleneck);
                // When attempts stall or an instance goes quiet, slots become available without a
                // notification.
                retry_at = earlier(retry_at, now.plus(STALL_POLL_INTERVAL));
                continue;
            }

            let (count, later) = self.apply_rate_limit(&service, free, now);
            if count < free {
                bottleneck = Some(Bottleneck::Rate);
            }
            if let Some(until) = later {
                self.sampler.note(&target, bottleneck);
                retry_at = earlier(retry_at, until);
            }
            if count == 0 {
                continue;
            }

            let load = table.load(&target);
            let max_bytes = table.free_bytes(&target);
            table.take(&target, count);
            table.clear_waiting(&target);
            drop(table);

            remaining -= count;
            let slots = SlotGuard::new(Arc::clone(&self.shared), target.clone(), count);
            let want = FreeSlots {
                target: target.clone(),
                count,
                claim_duration: Shared::claim_duration(&service),
                max_bytes,
            };
            let mut part = ClaimPart { want, slots, load, bottleneck };
            let trial = self.begin_trial(&service, limit, now);
            if allowance == Allowance::Probe || (trial.is_some() && count == 1) {
                self.claim_one(part, allowance, trial);
            } else {
                if let Some(first) = trial.and_then(|_| part.split()) {
                    self.claim_one(first, allowance, trial);
                }
                parts.push(part);
            }
            self.last_served = Some(target);
        }
        (parts, retry_at)
    }

    /// The paused tenant whose trial is due, if any. Makes sure that the loop looks again at the next one.
    fn begin_trial(&self, service: &Service, limit: ConcurrencyLimit, now: Timestamp) -> Option<TenantKey> {
        if !limit.has_paused_tenants {
            return None;
        }

        let max_trials = usize::from(limit.max / SLOTS_PER_TRIAL).max(1);
        self.shared.breakers.with_pauses(&service.name, |pauses| {
            if let Some(at) = pauses.next_trial_at(now) {
                self.shared.due_at(at);
            }
            pauses.begin_trial(max_trials, Shared::claim_duration(service), now)
        })?
    }

    /// Returns what the target's breaker lets through, and how many deliveries at a time. Requests a probe if
    /// one is due.
    fn check_breaker(&mut self, service: &Service, now: Timestamp) -> Option<(CallPermit, ConcurrencyLimit)> {
        let limit = self.shared.breakers.limit(service);
        match limit.gate {
            Gate::Allow(permit) => Some((permit, limit)),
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

    /// Whether a new control state may let a target through. Transactions and jobs change the state all the
    /// time, but concern no breaker.
    fn on_state_change(&mut self, state: State) -> bool {
        let is_same = state.breakers.ptr_eq(&self.last_state.breakers)
            && state.services.ptr_eq(&self.last_state.services)
            && state.breaker_defaults == self.last_state.breaker_defaults;
        self.last_state = state;
        !is_same
    }
}

/// A probe is a message that has not failed yet or, if there is none, the next in order. A paused tenant's
/// message is the probe only if no other is due.
async fn claim_probe_or_trial(
    queue: &dyn DeliveryQueue,
    want: &FreeSlots,
    allowance: Allowance,
    trial: Option<TenantKey>,
    deadline: Instant,
) -> Result<Vec<Claimed>, StoreError> {
    let mut claimed = Vec::new();
    if allowance == Allowance::Probe {
        claimed.extend(queue.claim_untried(&want.target, None, want.claim_duration, deadline).await?);
        if claimed.is_empty() {
            claimed = queue.claim(vec![want.clone()], deadline).await?;
        }
    }

    if claimed.is_empty() && trial.is_some() {
        claimed.extend(queue.claim_untried(&want.target, trial, want.claim_duration, deadline).await?);
    }
    Ok(claimed)
}

fn wants(parts: &[ClaimPart]) -> Vec<FreeSlots> {
    parts.iter().map(|part| part.want.clone()).collect()
}

fn earlier(first: Option<Timestamp>, other: Timestamp) -> Option<Timestamp> {
    Some(first.map_or(other, |first| first.min(other)))
}
