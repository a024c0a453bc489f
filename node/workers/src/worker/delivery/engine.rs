//! The delivery loop: claims due messages and starts their attempts. It sleeps until something happens.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, stream};
use hub_core::breaker::{Gate, Pass};
use hub_core::delivery::Admission;
use hub_core::id::ServiceName;
use hub_core::limit::{Ask, Ruling};
use hub_core::port::{CacheError, Claimed, DeliveryQueue, QueueSignal, SharedCache, StoreError, Want};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::allowance::Allowance;
use super::attempt::Attempter;
use super::pace::{self, Pay};
use super::parked::{Parked, earlier};
use super::shared::{Held, Shared};

/// Time limit for a call to the queue.
const CALL: Duration = Duration::from_secs(5);
/// The pause after a failed call.
const PAUSE: Duration = Duration::from_millis(200);
/// Minimum interval between searches for due messages.
const DUE_SPACING: Duration = Duration::from_millis(20);
/// If the queue reported due messages for a target but granted none, it is asked again after this time.
const AGAIN: Duration = Duration::from_secs(1);
/// Minimum interval between requests for the same probe.
const PROBE_SPACING: Duration = Duration::from_secs(1);
/// How often a target that has no free slot is checked for attempts that have stalled.
const STALL_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum number of messages in one claim.
const CLAIM_AT_MOST: u32 = 1_000;

/// The result of a call to the queue or the cache.
enum Done {
    Claimed { slots: Vec<Held>, result: Result<Vec<Claimed>, StoreError> },
    ClaimedOne { slot: Held, result: Result<Vec<Claimed>, StoreError> },
    Due(Result<(Vec<ServiceName>, Option<Timestamp>), StoreError>),
    Bought { target: ServiceName, permits: u32, ruling: Result<Ruling, CacheError> },
}

/// See the module.
pub(super) struct Engine {
    queue: Arc<dyn DeliveryQueue>,
    permits: Arc<dyn SharedCache>,
    shared: Arc<Shared>,
    attempter: Arc<Attempter>,
    attempts: TaskTracker,
    calls: FuturesUnordered<BoxFuture<'static, Done>>,
    /// Whether the queue lets this node deliver.
    leads: bool,
    /// A claim is in progress. The next one takes everything that becomes due meanwhile.
    claiming: bool,
    /// The queue is being asked for due messages.
    asking: bool,
    /// When the queue was last asked.
    asked_at: Timestamp,
    /// Targets with due messages, as the queue reported them. It has not reported when their next message becomes due.
    named: HashSet<ServiceName>,
    /// The target that was served last. The next round over the waiting targets starts after it.
    last_served: Option<ServiceName>,
    parked: Parked,
}

impl Engine {
    pub(super) fn new(
        queue: Arc<dyn DeliveryQueue>,
        permits: Arc<dyn SharedCache>,
        attempter: Arc<Attempter>,
        attempts: TaskTracker,
    ) -> Self {
        Self {
            queue,
            permits,
            shared: Arc::clone(&attempter.shared),
            attempter,
            attempts,
            calls: FuturesUnordered::new(),
            leads: false,
            claiming: false,
            asking: false,
            asked_at: Timestamp::EPOCH,
            named: HashSet::new(),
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
        shared.table().share_among(services);
        loop {
            let draining = drain.is_cancelled();
            self.shared.set_delivering(self.leads && !draining);
            let wait = self.pump();
            self.attempter.metrics.slots_used.set(i64::from(self.shared.table().used()));
            if draining && self.is_idle() {
                return;
            }
            tokio::select! {
                biased;
                () = abort.cancelled() => break,
                () = drain.cancelled(), if !draining => {}
                Some(done) = self.calls.next(), if !self.calls.is_empty() => self.on_done(done),
                Some(signal) = signals.next() => self.on_signal(signal),
                () = shared.wake.notified() => {}
                Ok(()) = registry.changed() => {
                    let state = registry.borrow_and_update().clone();
                    self.shared.pace.follow(&state);
                    self.shared.table().share_among(state.services.len());
                    if self.parked.follow(state) {
                        self.unpark();
                    }
                }
                () = shared.breakers.freed() => self.unpark(),
                () = tokio::time::sleep(wait) => {}
            }
        }
        self.shared.set_delivering(false);
    }

    fn is_idle(&self) -> bool {
        self.calls.is_empty() && self.shared.table().used() == 0
    }

    fn on_signal(&mut self, signal: QueueSignal) {
        match signal {
            QueueSignal::Claimed(list) => {
                self.attempter.metrics.claimed_at_accept(list.len());
                for claimed in list {
                    let target = claimed.message.target.clone();
                    self.shared.table().arrive(&target);
                    let held = Held::new(Arc::clone(&self.shared), target, 1);
                    self.start(claimed, held);
                }
            }
            QueueSignal::Due(target) => self.shared.table().set_waiting(target),
            QueueSignal::Later(at) => self.shared.due_at(at),
            QueueSignal::Started => {
                self.leads = true;
                self.shared.due_at(Timestamp::EPOCH);
            }
            QueueSignal::Stopped => {
                self.leads = false;
                // Other nodes can then take what was prefetched for this one.
                self.shared.registry().borrow().services.keys().for_each(|target| self.queue.leave(target));
                self.shared.set_delivering(false);
                self.shared.table().clear_all_waiting();
                self.named.clear();
                self.shared.forget_due();
            }
        }
    }

    /// Starts an attempt, or releases the claim if this node no longer delivers.
    fn start(&self, claimed: Claimed, held: Held) {
        if self.shared.is_delivering() {
            self.attempts.spawn(Arc::clone(&self.attempter).run(claimed, held));
        } else {
            self.attempter.release(claimed);
        }
    }

    fn on_done(&mut self, done: Done) {
        match done {
            Done::Claimed { slots, result } => {
                self.claiming = false;
                self.on_claimed(slots, result);
            }
            Done::ClaimedOne { slot, result } => self.on_claimed(vec![slot], result),
            Done::Bought { target, permits, ruling } => {
                self.shared.pace.bought(&target, permits, ruling, self.shared.clock.now());
            }
            Done::Due(result) => {
                self.asking = false;
                match result {
                    Ok((targets, next)) if self.leads => {
                        targets.iter().for_each(|target| self.mark_waiting(target));
                        self.named.extend(targets);
                        if let Some(next) = next {
                            self.shared.due_at(next);
                        }
                    }
                    Ok(_) => {}
                    Err(error) => {
                        tracing::debug!(%error, "the queue could not say what is due");
                        self.shared.due_at(Timestamp::EPOCH);
                    }
                }
            }
        }
    }

    /// Starts attempts for the claimed messages. `slots` are those taken for the request.
    fn on_claimed(&mut self, mut slots: Vec<Held>, result: Result<Vec<Claimed>, StoreError>) {
        match result {
            Ok(list) => {
                self.attempter.metrics.claimed(list.len());
                self.shared.unwritten.granted(list.len(), self.shared.clock.now());
                let served: HashSet<_> = list.iter().map(|claimed| claimed.message.target.clone()).collect();
                for claimed in list {
                    let slot = slots
                        .iter_mut()
                        .find(|held| held.target() == &claimed.message.target)
                        .and_then(Held::split)
                        .unwrap_or_else(|| self.extra_slot(&claimed));
                    self.start(claimed, slot);
                }
                for held in &slots {
                    self.shared.pace.put_back(held.target(), held.count());
                    if held.count() == 0 {
                        // The queue granted everything that was requested, so there may be more.
                        self.mark_waiting(held.target());
                    } else if self.named.remove(held.target()) {
                        // No due message is left: ask when the next one becomes due. If none was granted at all, another node may
                        // be taking them, so ask later.
                        let now = self.shared.clock.now();
                        let ask_at = if served.contains(held.target()) { now } else { now.plus(AGAIN) };
                        self.shared.due_at(ask_at);
                    }
                }
            }
            Err(error) => {
                tracing::debug!(%error, "nothing was claimed");
                for held in &slots {
                    self.shared.pace.put_back(held.target(), held.count());
                    self.mark_waiting(held.target());
                }
            }
        }
    }

    fn mark_waiting(&self, target: &ServiceName) {
        if self.leads {
            self.shared.table().set_waiting(target.clone());
        }
    }

    /// Takes a slot for a claim that was not requested: the claim exists, so it is used.
    fn extra_slot(&self, claimed: &Claimed) -> Held {
        let target = claimed.message.target.clone();
        self.shared.table().take(&target, 1);
        Held::new(Arc::clone(&self.shared), target, 1)
    }

    /// Starts the calls that are needed. Returns how long to sleep if nothing happens.
    fn pump(&mut self) -> Duration {
        const LONG: Duration = Duration::from_secs(3600);
        if !self.shared.is_delivering() {
            return LONG;
        }
        let now = self.shared.clock.now();
        if let Some(wait) = self.shared.unwritten.wait(now) {
            return wait;
        }
        if self.parked.is_due(now) {
            self.unpark();
        }
        let wait = self.ask_for_due(now).min(self.parked.left(now));
        if self.claiming || !self.shared.table().any_waiting() {
            return wait.min(LONG);
        }
        let (wants, slots, retry_at) = self.choose_claims(now);
        if !wants.is_empty() {
            self.claim(wants, slots);
        }
        let wait = wait.min(self.parked.left(now));
        wait.min(retry_at.map_or(LONG, |until| until.since(now)).max(Duration::from_millis(1)))
    }

    /// Stops claiming messages for a target until its breaker may let them through.
    fn park(&mut self, target: &ServiceName, until: Timestamp) {
        self.shared.table().clear_waiting(target);
        self.parked.add(until);
    }

    /// Asks the queue again for the due messages of parked targets, because their breakers may let them through by now.
    fn unpark(&mut self) {
        if self.parked.clear() {
            self.shared.due_at(Timestamp::EPOCH);
        }
    }

    /// Asks the queue for due messages if any are expected. Otherwise, returns how long to wait.
    fn ask_for_due(&mut self, now: Timestamp) -> Duration {
        if self.asking {
            return Duration::MAX;
        }
        let next = self.shared.next_due().max(self.asked_at.plus(DUE_SPACING));
        if next > now {
            return next.since(now);
        }
        self.asking = true;
        self.asked_at = now;
        self.shared.forget_due();
        let queue = Arc::clone(&self.queue);
        self.calls.push(
            async move {
                let result = tokio::time::timeout(CALL, queue.due()).await.unwrap_or_else(|_| {
                    Err(StoreError::Unavailable { reason: "timed out".to_owned(), retryable: true })
                });
                if result.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
                Done::Due(result)
            }
            .boxed(),
        );
        Duration::MAX
    }

    fn claim(&mut self, wants: Vec<Want>, slots: Vec<Held>) {
        self.claiming = true;
        let queue = Arc::clone(&self.queue);
        let deadline = self.shared.clock.instant() + CALL;
        self.calls.push(
            async move {
                let result = queue.claim(wants, deadline).await;
                if result.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
                Done::Claimed { slots, result }
            }
            .boxed(),
        );
    }

    /// Claims one message that has not failed yet or, if there is none, the next in order.
    fn claim_probe(&self, want: Want, slot: Held) {
        let queue = Arc::clone(&self.queue);
        let deadline = self.shared.clock.instant() + CALL;
        self.calls.push(
            async move {
                let result = match queue.claim_untried(&want.target, want.lease, deadline).await {
                    Ok(Some(claimed)) => Ok(vec![claimed]),
                    Ok(None) => queue.claim(vec![want], deadline).await,
                    Err(error) => Err(error),
                };
                if result.is_err() {
                    tokio::time::sleep(PAUSE).await;
                }
                Done::ClaimedOne { slot, result }
            }
            .boxed(),
        );
    }

    /// Requests permits for a target with a rate limit.
    fn buy(&self, target: ServiceName, ask: Ask) {
        let cache = Arc::clone(&self.permits);
        let bought = async move {
            let (permits, ruling) = pace::buy(&*cache, &ask).await;
            Done::Bought { target, permits, ruling }
        };
        self.calls.push(bought.boxed());
    }

    /// How many of `count` deliveries the rate limit allows. If none, also when to try again, if that is known.
    fn paced(&self, service: &Service, count: u32, now: Timestamp) -> (u32, Option<Timestamp>) {
        match self.shared.pace.spend(service, count, now) {
            Pay::Go(count) => (count, None),
            Pay::At(at) => (0, Some(at)),
            Pay::Soon => (0, None),
            Pay::Buy(ask) => {
                self.buy(service.name.clone(), ask);
                (0, None)
            }
        }
    }

    /// Chooses the claims to request, and takes slots for them. Requests those for probes itself. Also returns when to try again
    /// with the targets left out.
    fn choose_claims(&mut self, now: Timestamp) -> (Vec<Want>, Vec<Held>, Option<Timestamp>) {
        let mut wants = Vec::new();
        let mut slots = Vec::new();
        let mut retry_at = None::<Timestamp>;
        let mut room = CLAIM_AT_MOST;
        let waiting = self.shared.table().waiting_after(self.last_served.as_ref());
        for target in waiting {
            if room == 0 || self.shared.table().is_full(self.shared.clock.instant()) {
                break;
            }
            let Some(service) = self.shared.service(&target) else { continue };
            match self.shared.may_call(&service) {
                Admission::Yes => {}
                Admission::SlowedUntil(until) => {
                    retry_at = earlier(retry_at, until);
                    continue;
                }
                Admission::Standstill | Admission::NoTarget | Admission::Paused | Admission::NoInstance => {
                    continue;
                }
            }
            let Some((pass, limit)) = self.let_through(&service, now) else { continue };
            let mut table = self.shared.table();
            let allowance = Allowance::of(&self.shared, &mut table, &service, pass, limit);
            let count = allowance.count().min(room);
            if count == 0 {
                // When attempts stall or an instance goes quiet, slots become available without a notification.
                retry_at = earlier(retry_at, now.plus(STALL_POLL_INTERVAL));
                continue;
            }
            let (count, later) = self.paced(&service, count, now);
            if let Some(until) = later {
                retry_at = earlier(retry_at, until);
            }
            if count == 0 {
                continue;
            }
            table.take(&target, count);
            table.clear_waiting(&target);
            drop(table);
            room -= count;
            let held = Held::new(Arc::clone(&self.shared), target.clone(), count);
            let want = Want { target: target.clone(), count, lease: Shared::lease(&service) };
            if allowance == Allowance::Probe {
                self.claim_probe(want, held);
            } else {
                slots.push(held);
                wants.push(want);
            }
            self.last_served = Some(target);
        }
        (wants, slots, retry_at)
    }

    /// Whether none of the target's messages is in progress here, and a slot is free.
    fn has_room_alone(&self, target: &ServiceName) -> bool {
        let mut table = self.shared.table();
        table.reclaim(target, self.shared.clock.instant());
        !table.holds_any(target) && table.free(target, 1) > 0
    }

    /// Returns what the target's breaker lets through, and how many deliveries at a time. Requests a probe if one is due.
    fn let_through(&mut self, service: &Service, now: Timestamp) -> Option<(Pass, u16)> {
        let room = self.shared.breakers.room(service);
        match room.gate {
            Gate::Go(pass) => Some((pass, room.most)),
            // If this node cannot start the probe now, another one should.
            Gate::Ask { .. } if !self.has_room_alone(&service.name) => None,
            Gate::Ask { epoch } => {
                self.shared.breakers.ask(service, epoch);
                self.park(&service.name, now.plus(PROBE_SPACING));
                None
            }
            Gate::ParkedUntil(until) => {
                self.queue.leave(&service.name);
                self.park(&service.name, until);
                None
            }
        }
    }
}
