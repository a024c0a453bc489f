//! What this node observes of each target, and whether it may call it now. Every delivery comes here twice,
//! so nothing here waits, and nothing is reported while there are no failures.

use std::cmp;
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hub_core::breaker::{
    CallContext, CallPermit, CallSample, Config, Gate, LocalBreaker, Mode, NextReport, Phase, ProbeOutcome,
    Record, Refused, Report,
};
use hub_core::concurrency::{Bottleneck, Bounds, HandlerTime, Limiter, LoadSignal};
use hub_core::control::State;
use hub_core::delivery::{Evidence, RetryBudget};
use hub_core::fairness::{Attribution, TenantKey, TenantPauses};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::outlier::{
    Cooldown, EjectionChange, InstanceCall, InstanceLoad, OutlierDetector, PickOptions, random_instance,
};
use hub_core::port::{BreakerView, Clock, LiveBreaker};
use hub_core::registry::{Instance, Service};
use hub_core::stats::PausedTenants;
use hub_core::time::Timestamp;
use imbl::OrdSet;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::guard::{CallDetails, CallEnd, CallGuard, EarlierAttempts, InFlight};
use super::metrics::Metrics;
use crate::StateReceiver;

/// While votes are collected, a node without failures checks this often whether it can object.
const VOTE_POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Maximum number of reports in one command.
const MAX_REPORTS: usize = 1_000;
/// However quick a target is, its calls count as stalled only after this time.
const MIN_STALL_TIME: Duration = Duration::from_secs(1);

/// The interface of the breakers for deliveries. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

/// Whether a target may be called, and with how many deliveries at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConcurrencyLimit {
    /// Whether it may be called.
    pub gate: Gate,
    /// Maximum number of deliveries in progress.
    pub max: u16,
    /// Why that is not higher.
    pub bottleneck: Bottleneck,
    /// Whether its calls have been timing out, too few of them for a verdict.
    pub is_silent: bool,
    /// Whether this node has paused any of its tenants.
    pub has_paused_tenants: bool,
    /// A call that takes longer than this is stalled.
    pub stall_after: Duration,
}

/// What to report to the cluster.
#[derive(Debug, Default)]
pub(super) struct PendingReports {
    pub(super) reports: Vec<Report>,
    pub(super) outcomes: Vec<(ServiceName, u64, ProbeOutcome)>,
    /// When to check again if nothing happens.
    pub(super) next_check: Option<Timestamp>,
}

/// The state behind every [`Handle`].
pub(super) struct Shared {
    me: NodeId,
    /// Whether all nodes deliver, or only the leader.
    all_deliver: bool,
    control_state: StateReceiver,
    clock: Arc<dyn Clock>,
    started: Instant,
    /// Whether proposals can succeed at the moment.
    quorum: AtomicBool,
    table: Mutex<Table>,
    pub(super) metrics: Metrics,
    /// Wakes the worker, because there may be something to report.
    pub(super) wake_worker: Notify,
    /// Wakes the dispatcher, because a target that was held back may be called.
    unblocked: Notify,
}

#[derive(Default)]
struct Table {
    targets: HashMap<ServiceName, Target>,
    probe_requests: Vec<(ServiceName, u64)>,
}

pub(super) struct Target {
    /// When the service was registered. A later service of the same name is a different one.
    registered_at: Timestamp,
    pub(super) local: LocalBreaker,
    /// The state of its instances.
    outliers: OutlierDetector,
    pauses: TenantPauses,
    /// Whether it had several instances.
    has_multiple_instances: bool,
    /// Whether some of its instances fail, or cool down.
    has_unusable_instances: bool,
    /// The last epoch of the record that was applied, and the epoch of the latest override that resumed
    /// deliveries.
    epoch: u64,
    resumed_epoch: u64,
    pub(super) limiter: Limiter,
    handler_time: HandlerTime,
    budget: RetryBudget,
    in_flight: u32,
    /// When this node's verdict changed, until the breaker is open.
    vote_changed_at: Option<Instant>,
}

impl Target {
    /// Starts afresh if the name now belongs to another service.
    fn reset_if_replaced(
        &mut self,
        service: &Service,
        context: &TargetContext<'_>,
        nanos: impl FnOnce() -> u64,
    ) {
        if self.registered_at != service.created_at {
            let fresh = Self::new(service, context, nanos());
            *self = Self { in_flight: self.in_flight, ..fresh };
        }
    }

    fn new(service: &Service, context: &TargetContext<'_>, nanos: u64) -> Self {
        let budget = RetryBudget::new(1, nanos);
        let local = LocalBreaker::default();
        let limiter = Limiter::new(context.bounds(service, service.deliverable().count()));
        let outliers = OutlierDetector::default();
        Self {
            registered_at: service.created_at,
            local,
            outliers,
            pauses: TenantPauses::default(),
            has_multiple_instances: false,
            has_unusable_instances: false,
            epoch: 0,
            resumed_epoch: 0,
            limiter,
            handler_time: HandlerTime::default(),
            budget,
            in_flight: 0,
            vote_changed_at: None,
        }
    }

    /// What a call proves for the breaker. A 503 proves no outage if earlier calls, or those of other nodes,
    /// may occupy all workers.
    fn weigh(
        &self,
        call: &CallSample,
        permit: CallPermit,
        details: CallDetails<'_>,
        context: &TargetContext<'_>,
    ) -> Evidence {
        let is_shared = context.nodes > 1 && !matches!(permit, CallPermit::Probe { .. });
        let may_be_full =
            details.awaits_earlier_call || (is_shared && self.handler_time.can_explain_rejection(call.took));

        let is_503 = details.load == LoadSignal::Rejected && call.evidence != Evidence::Throttle;
        if is_503 && may_be_full { Evidence::Ambiguous } else { call.evidence }
    }

    /// How long it may take until a call succeeds, on any node, if the target is healthy in spite of this
    /// result.
    fn time_to_success(&self, load: LoadSignal, context: &TargetContext<'_>) -> Duration {
        let peak = self.limiter.peak_latency();
        if load != LoadSignal::Rejected || context.nodes <= 1 {
            return peak.unwrap_or_default();
        }

        // Other nodes may just have taken all workers. A node that has never had one knows only that their
        // calls time out.
        peak.map_or_else(|| self.limiter.timeout().min(context.config.window()), |peak| peak * 2)
    }

    /// Applies the current record and the service's current instances.
    fn sync(&mut self, record: Option<&Record>, service: Option<&Service>, now: Timestamp) {
        if self.local.sync(record, now) {
            self.outliers.expedite_trials(now);
            self.limiter.restart();
            // The outage may have caused the failures of the paused tenants.
            self.pauses = TenantPauses::default();
        }
        if let Some(record) = record.filter(|record| record.epoch != self.epoch) {
            self.epoch = record.epoch;
            let resumed_epoch = record.manual_close_epoch();
            if self.resumed_epoch != resumed_epoch {
                self.resumed_epoch = resumed_epoch;
                self.outliers.end_cooldowns();
                self.pauses = TenantPauses::default();
            }
            if delivers_everything(record) {
                self.pauses = TenantPauses::default();
            }
        }
        let Some(service) = service else { return };
        self.outliers.sync(service);
        let has_multiple = service.instances.len() > 1;
        if self.has_multiple_instances && !has_multiple {
            // The remaining instance must not suffer for the failures of the others.
            self.local.reset_window();
        }
        self.has_multiple_instances = has_multiple;
    }
}

impl Handle {
    pub(super) fn new(
        me: NodeId,
        all_deliver: bool,
        control_state: StateReceiver,
        clock: Arc<dyn Clock>,
        metrics: Metrics,
    ) -> Self {
        Self(Arc::new(Shared {
            me,
            all_deliver,
            control_state,
            started: clock.instant(),
            clock,
            quorum: AtomicBool::new(true),
            table: Mutex::default(),
            metrics,
            wake_worker: Notify::new(),
            unblocked: Notify::new(),
        }))
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0)
    }

    /// Returns whether this target may be called now.
    #[must_use]
    pub fn limit(&self, service: &Service) -> ConcurrencyLimit {
        self.0.with(service, Shared::limit)
    }

    /// The adaptive limit of each target that this node has called.
    #[must_use]
    pub fn adaptive_limits(&self) -> Vec<(ServiceName, u16)> {
        let table = self.0.table.lock();
        table.targets.iter().map(|(name, target)| (name.clone(), target.limiter.limit())).collect()
    }

    /// Begins a delivery if its target may be called. `is_retry`: whether the message was attempted before.
    #[must_use]
    pub fn try_acquire(&self, service: &Service, is_retry: bool) -> Option<CallGuard> {
        let in_flight = self.0.with(service, |shared, target, context| {
            let Gate::Allow(permit) = shared.limit(target, context).gate else { return None };

            target.in_flight += 1;
            let started = target.local.begin(permit, &context.config, context.now);
            Some(InFlight { registered_at: target.registered_at, started, limiter_ticket: None, is_retry })
        });

        if in_flight.is_none() {
            self.record_rejected(&service.name);
        }
        in_flight.map(|in_flight| CallGuard::new(self.shared(), service.name.clone(), in_flight))
    }

    /// How many calls at a time a participant may get right after its breaker has closed; `None` if that was
    /// longer ago than the breaker's `reset_timeout`.
    #[must_use]
    pub fn slow_start(&self, service: &Service) -> Option<u16> {
        self.0.with(service, |_, target, context| {
            let transitioned_at =
                context.record.and_then(|record| record.transitions.back()).map(|last| last.at);
            let is_recent =
                transitioned_at.is_some_and(|at| context.now.since(at) < context.config.reset_timeout());
            target.local.limit().filter(|_| is_recent)
        })
    }

    /// Reserves a retry in the budget. Returns how long it has to wait at least, because of the target's
    /// other retries.
    #[must_use]
    pub fn reserve_retry(&self, service: &Service) -> Duration {
        let wait = self.0.with(service, |shared, target, context| {
            target.budget.set_node_count(context.nodes.into(), shared.nanos());
            target.budget.reserve(shared.nanos())
        });
        Duration::from_nanos(wait)
    }

    /// Records that a due message was held back.
    pub fn record_rejected(&self, target: &ServiceName) {
        self.0.metrics.rejected(target);
    }

    /// Requests a probe, because this node holds a due message for the target.
    pub fn request_probe(&self, service: &Service, epoch: u64) {
        self.0.with(service, |_, target, context| target.local.on_probe_requested(epoch, context.now));
        self.0.table.lock().probe_requests.push((service.name.clone(), epoch));
        self.0.wake_worker.notify_one();
    }

    /// Chooses the instance for a delivery. Without `guard`, the call bypasses the breaker and may go to any
    /// instance.
    pub fn choose_instance<'a>(
        &self,
        service: &'a Service,
        guard: Option<&CallGuard>,
        earlier: EarlierAttempts<'_>,
        load: impl Fn(&InstanceId) -> InstanceLoad,
        random_below: impl Fn(u64) -> u64,
    ) -> Option<&'a Instance> {
        let Some(guard) = guard else { return random_instance(service, random_below) };

        self.0.with(service, |_, target, context| {
            let options = PickOptions {
                failed: earlier.failed,
                allow_trial: guard.allows_trial(earlier),
                prefer_fewest_failures: earlier.retries > 1
                    || target.local.window().consecutive() >= context.config.failure_threshold,
                now: context.now,
            };

            let instance = target.outliers.choose(service, &options, load, random_below)?;
            guard.set_instance(|| target.outliers.begin(service, instance, context.now));
            Some(instance)
        })
    }

    /// Puts an instance on cooldown, because it asked for that or because of a fault of the hub itself.
    pub fn cool_down(&self, service: &Service, instance: &Instance, cooldown: Cooldown) {
        self.0.with(service, |_, target, _| target.outliers.cool_down(instance, cooldown));
    }

    /// Ejects an instance that accepts calls but does not answer, until a trial succeeds.
    pub fn eject(&self, service: &Service, instance: &Instance) {
        let has_changed =
            self.0.with(service, |_, target, context| target.outliers.eject(service, instance, context.now));
        if has_changed {
            tracing::info!(service = %service.name, instance = %instance.id, "an instance does not answer: others get its messages");
        }
    }

    /// When a call to the service last succeeded, as far as this node knows.
    #[must_use]
    pub fn last_success(&self, service: &Service) -> Option<Timestamp> {
        self.0.with(service, |_, target, _| target.local.last_success())
    }

    /// How long the whole service is on cooldown, if all its instances are.
    #[must_use]
    pub fn cooldown(&self, service: &Service) -> Option<Cooldown> {
        if !self.0.has_instance_state(&service.name) {
            return None;
        }
        self.0.with(service, |_, target, context| target.outliers.cooldown(service, context.now))
    }

    /// The tenants of a target that this node has paused.
    #[must_use]
    pub fn paused_tenants(&self, service: &ServiceName) -> OrdSet<TenantKey> {
        self.with_pauses(service, |pauses| pauses.paused().clone()).unwrap_or_default()
    }

    /// The same for all targets, by name.
    #[must_use]
    pub fn list_paused_tenants(&self) -> PausedTenants {
        let table = self.0.table.lock();
        let paused = table.targets.iter().filter(|(_, target)| !target.pauses.paused().is_empty());
        paused.map(|(name, target)| (name.clone(), target.pauses.list())).collect()
    }

    /// Runs `action` on the pauses of a target; `None` if this node has not called it.
    pub fn with_pauses<T>(
        &self,
        service: &ServiceName,
        action: impl FnOnce(&mut TenantPauses) -> T,
    ) -> Option<T> {
        self.0.table.lock().targets.get_mut(service).map(|target| action(&mut target.pauses))
    }

    /// See [`TenantPauses::expire`].
    pub fn expire_pauses(&self) {
        let state = self.0.control_state.borrow();
        for (name, target) in &mut self.0.table.lock().targets {
            let context = self.0.context(&state, name);
            target.pauses.expire(&context.config, context.now);
        }
    }

    /// Waits until a target that was held back may be called, as far as this node can tell.
    pub async fn unblocked(&self) {
        self.0.unblocked.notified().await;
    }
}

impl BreakerView for Handle {
    fn retry_at(&self, service: &ServiceName) -> Option<Timestamp> {
        let state = self.0.control_state.borrow();
        let record = state.breakers.get(service).map(|record| &**record);
        if let Some(at) = record.and_then(Record::retry_at) {
            return Some(at);
        }
        let table = self.0.table.lock();
        let local = &table.targets.get(service)?.local;
        match local.gate(
            record,
            self.0.me,
            self.0.has_quorum(),
            state.base_breaker_config(service),
            self.0.clock.now(),
        ) {
            Gate::BlockedUntil(at) => Some(at),
            Gate::Allow(_) | Gate::RequestProbe { .. } => None,
        }
    }

    fn live(&self, service: &ServiceName) -> Option<LiveBreaker> {
        let state = self.0.control_state.borrow();
        let record = state.breakers.get(service).map(|record| &**record);
        let base = state.base_breaker_config(service);
        let config = record.map_or(*base, |record| record.settings(base));
        let table = self.0.table.lock();
        let target = table.targets.get(service)?;
        let unhealthy = target.local.unhealthy();
        let now = self.0.clock.now();
        let registered = state.services.get(service);
        Some(LiveBreaker {
            verdict: unhealthy.map(|unhealthy| unhealthy.cause),
            since: unhealthy.map(|unhealthy| unhealthy.since),
            window: target.local.window().summary(&config, now),
            limit: target.limiter.limit(),
            cooldowns: target.outliers.cooldowns(now).map(|(id, cooldown)| (id.clone(), cooldown)).collect(),
            cooldown: registered.and_then(|service| target.outliers.cooldown(service, now)),
        })
    }
}

/// What is known of a target besides the observations of this node.
pub(super) struct TargetContext<'a> {
    record: Option<&'a Record>,
    defaults: &'a Config,
    config: Config,
    /// How many nodes deliver.
    nodes: u16,
    pub(super) now: Timestamp,
}

impl TargetContext<'_> {
    fn bounds(&self, service: &Service, usable_instances: usize) -> Bounds {
        // A queue of the hub's own making must not open the breaker by `slow_ms` either.
        let timeout_ms = service.delivery.timeout_ms.min(self.config.slow_ms.unwrap_or(u32::MAX));
        Bounds {
            floor: service.delivery.min_concurrency.unwrap_or(1),
            ceiling: service.delivery.max_concurrency,
            timeout: Duration::from_millis(timeout_ms.into()),
            nodes: self.nodes,
            instances: u16::try_from(usable_instances).unwrap_or(u16::MAX),
        }
    }
}

impl Shared {
    /// Whether anything is known of its instances. Cheaper than [`Self::with`].
    fn has_instance_state(&self, service: &ServiceName) -> bool {
        self.table.lock().targets.get(service).is_some_and(|target| !target.outliers.is_empty())
    }

    /// Nanoseconds since the start.
    fn nanos(&self) -> u64 {
        let passed = self.clock.instant().saturating_duration_since(self.started);
        u64::try_from(passed.as_nanos()).unwrap_or(u64::MAX)
    }

    fn has_quorum(&self) -> bool {
        self.quorum.load(Ordering::Acquire)
    }

    /// Records whether proposals can succeed now.
    pub(super) fn set_quorum(&self, quorum: bool) {
        if self.quorum.swap(quorum, Ordering::AcqRel) != quorum {
            self.unblocked.notify_one();
        }
    }

    /// Runs `inspect` on the state of a target, with the current record applied.
    pub(super) fn with<T>(
        &self,
        service: &Service,
        inspect: impl FnOnce(&Self, &mut Target, &TargetContext<'_>) -> T,
    ) -> T {
        let state = self.control_state.borrow();
        let mut table = self.table.lock();
        let context = self.context(&state, &service.name);

        let target = table.targets.entry(service.name.clone());
        let target = target.or_insert_with(|| Target::new(service, &context, self.nanos()));
        target.reset_if_replaced(service, &context, || self.nanos());
        target.sync(context.record, Some(service), context.now);

        let usable_instances = target.outliers.usable(service, context.now);
        target.has_unusable_instances = usable_instances < service.deliverable().count();
        target.limiter.sync(context.bounds(service, usable_instances), context.now);
        inspect(self, target, &context)
    }

    fn context<'a>(&self, state: &'a State, service: &ServiceName) -> TargetContext<'a> {
        let record = state.breakers.get(service).map(|record| &**record);
        let defaults = state.base_breaker_config(service);
        let config = record.map_or(*defaults, |record| record.settings(defaults));
        let nodes = if self.all_deliver { u16::try_from(state.members.len()).unwrap_or(u16::MAX) } else { 1 };
        TargetContext { record, defaults, config, nodes, now: self.clock.now() }
    }

    fn limit(&self, target: &mut Target, context: &TargetContext<'_>) -> ConcurrencyLimit {
        let gate =
            target.local.gate(context.record, self.me, self.has_quorum(), context.defaults, context.now);
        let missing_timeouts = target.local.missing_timeouts(&context.config);
        let max = match gate {
            Gate::Allow(CallPermit::Normal) => target.limiter.limit().max(missing_timeouts.unwrap_or(1)),
            _ => 1,
        };

        // Not by the mean: a slow type of message, or a call that waits for a worker, has not stalled.
        let stall_after =
            target.limiter.peak_latency().map_or(Duration::MAX, |peak| (peak * 2).max(MIN_STALL_TIME));
        ConcurrencyLimit {
            gate,
            max,
            bottleneck: match target.limiter.bottleneck() {
                // The remedy is to bring the others back.
                Bottleneck::Capacity if target.has_unusable_instances => Bottleneck::Instances,
                other => other,
            },
            is_silent: missing_timeouts.is_some(),
            has_paused_tenants: !target.pauses.paused().is_empty(),
            stall_after,
        }
    }

    /// Records the end of a delivery. `instance_call`: the instance, if one was chosen.
    pub(super) fn finish(
        &self,
        service: &ServiceName,
        in_flight: &InFlight,
        instance_call: Option<&InstanceCall>,
        call: &CallSample,
        details: CallDetails<'_>,
    ) -> CallEnd {
        let state = self.control_state.borrow();
        let context = self.context(&state, service);
        let registered = state.services.get(service).map(|service| &**service);
        let mut table = self.table.lock();
        let Some(target) = table.targets.get_mut(service) else { return CallEnd::default() };
        if target.registered_at != in_flight.registered_at {
            target.in_flight = target.in_flight.saturating_sub(1);
            return CallEnd::default();
        }
        target.sync(context.record, registered, context.now);

        let permit = in_flight.started.permit;
        let paused_before = target.pauses.paused().len();
        let tenant = details.tenant.as_ref().filter(|_| !context.record.is_some_and(delivers_everything));
        let attribution = target.pauses.record(tenant, call.evidence, &context.config, context.now);
        let pause_change = target.pauses.paused().len().cmp(&paused_before);
        // A probe needs a result, whoever its tenant is.
        let attribution = if permit == CallPermit::Normal { attribution } else { Attribution::Service };
        let details = CallDetails { at_instance: attribution.for_instance(details.at_instance), ..details };

        let DeliveryEffects { has_healthy_instance, load_signal, transition } =
            finish_at_instance(target, registered.zip(instance_call), call, details, &context);
        target.in_flight = target.in_flight.saturating_sub(1);
        let mut is_stray_rejection = false;
        if let Some(ticket) = in_flight.limiter_ticket {
            target.limiter.finish(ticket, load_signal, context.now);
            is_stray_rejection =
                load_signal == LoadSignal::Rejected && target.limiter.is_stray_rejection(ticket);
        }
        if let LoadSignal::Completed(took) = details.load {
            target.handler_time.record(took);
        }
        // At the end of the call: thousands that begin together would overflow the budget before any of them
        // needs it.
        if !in_flight.is_retry {
            target.budget.first_attempt(self.nanos());
        }

        let evidence = attribution.for_breaker(target.weigh(call, permit, details, &context));
        // While another instance works, the service does not wait for the one that asked for a cooldown.
        let call = &CallSample {
            evidence,
            retry_after: call.retry_after.filter(|_| !has_healthy_instance),
            ..*call
        };
        let call_context = CallContext {
            has_healthy_instance,
            awaits_earlier_call: details.awaits_earlier_call,
            is_timeout: details.load == LoadSignal::TimedOut && attribution != Attribution::Tenant,
            time_to_success: target.time_to_success(details.load, &context),
            has_peers: context.nodes > 1 && in_flight.limiter_ticket.is_some(),
        };
        let finished =
            target.local.finish_with(in_flight.started, call, &context.config, context.now, call_context);
        match finished.verdict_change {
            Some(true) => target.vote_changed_at = Some(self.clock.instant()),
            Some(false) => target.vote_changed_at = None,
            None => {}
        }
        let whose = (service, context.record);
        let others_first =
            target.local.failed_probe_retry_at(permit, call, whose, context.defaults, context.now);
        drop((table, state));

        log_transition(service, instance_call, transition);
        log_pause(service, details, pause_change);
        if let Some((_, outcome)) = finished.probe_outcome {
            self.metrics.probed(outcome);
        }
        // A probe that said nothing about the target may leave a grant to give back.
        if finished.verdict_change.is_some() || permit != CallPermit::Normal {
            self.wake_worker.notify_one();
        }
        // A delivery that was already in progress may have corrected the verdict. Waiting messages then need
        // no trial.
        if permit != CallPermit::Normal || finished.verdict_change == Some(false) {
            self.unblocked.notify_one();
        }
        CallEnd { others_first, is_stray_rejection }
    }

    pub(super) fn release(
        &self,
        service: &ServiceName,
        in_flight: &InFlight,
        instance_call: Option<&InstanceCall>,
    ) {
        let mut table = self.table.lock();
        let Some(target) = table.targets.get_mut(service) else { return };
        target.in_flight = target.in_flight.saturating_sub(1);
        if target.registered_at == in_flight.registered_at {
            target.local.cancel(in_flight.started);
            if let Some(ticket) = in_flight.limiter_ticket {
                target.limiter.finish(ticket, LoadSignal::Unknown, self.clock.now());
            }
            if let Some(instance_call) = instance_call {
                target.outliers.cancel(instance_call);
            }
        }
        drop(table);
        if in_flight.started.permit != CallPermit::Normal {
            self.unblocked.notify_one();
        }
    }

    pub(super) fn take_probe_requests(&self) -> Vec<(ServiceName, u64)> {
        std::mem::take(&mut self.table.lock().probe_requests)
    }

    /// Records that the cluster granted a probe to this process.
    pub(super) fn on_probe_granted(&self, service: &ServiceName, record: &Record) {
        if let Some(target) = self.table.lock().targets.get_mut(service) {
            target.local.granted(record.epoch);
        }
    }

    /// Records that the cluster did not grant a probe.
    pub(super) fn on_probe_denied(&self, service: &ServiceName, refused: &Refused) {
        if let Some(target) = self.table.lock().targets.get_mut(service) {
            target.local.on_probe_rejected(refused);
        }
    }

    /// Collects what to report, given the current state. Without `report`, leaves reports out, because others
    /// are on their way.
    pub(super) fn collect_reports(&self, state: &State, report: bool) -> PendingReports {
        let now = self.clock.now();
        let instant = self.clock.instant();
        let mut pending = PendingReports::default();
        let mut table = self.table.lock();
        table.targets.retain(|service, target| state.services.contains_key(service) || target.in_flight > 0);
        self.metrics.remove_stale_labels(state);
        for (service, target) in &mut table.targets {
            let record = state.breakers.get(service).map(|record| &**record);
            let registered = state.services.get(service).map(|service| &**service);
            if let Some(service) = registered {
                target.reset_if_replaced(service, &self.context(state, &service.name), || self.nanos());
            }
            target.sync(record, registered, now);
            if record.is_none() && target.local.unhealthy().is_none() {
                continue;
            }
            if record.is_some_and(|record| matches!(record.phase, Phase::Open { .. }))
                && let Some(changed_at) = target.vote_changed_at.take()
            {
                self.metrics.decision.observe(instant.saturating_duration_since(changed_at).as_secs_f64());
            }
            if let Some(record) = record {
                match target.local.return_grant(record, self.me, now) {
                    Some(at) if at > now => pending.check_at(at),
                    Some(_) => self.metrics.probed(ProbeOutcome::Unused),
                    None => {}
                }
            }
            pending.outcomes.extend(
                target.local.unreported_outcome(record).map(|(epoch, what)| (service.clone(), epoch, what)),
            );
            // A service that no longer exists accepts no reports.
            if registered.is_none() {
                continue;
            }
            match target.local.report(service, record, self.me, state.base_breaker_config(service), now) {
                NextReport::Due(due) if report && pending.reports.len() < MAX_REPORTS => {
                    target.local.on_reported(now);
                    pending.reports.push(due);
                }
                // The worker wakes up when those on their way have arrived.
                NextReport::Due(_) => {}
                NextReport::At(at) => pending.check_at(at),
                NextReport::Nothing if self.is_collecting_votes(record) => {
                    pending.check_at(now.plus(VOTE_POLL_INTERVAL));
                }
                NextReport::Nothing => {}
            }
        }
        pending
    }

    /// Whether votes are being collected, so that nodes may object.
    fn is_collecting_votes(&self, record: Option<&Record>) -> bool {
        let is_collecting =
            |record: &Record| matches!(&record.phase, Phase::Closed(closed) if closed.decide_at.is_some());
        self.has_quorum() && record.is_some_and(is_collecting)
    }
}

impl PendingReports {
    fn check_at(&mut self, at: Timestamp) {
        self.next_check = Some(self.next_check.map_or(at, |next| next.min(at)));
    }
}

/// The consequences of a finished delivery.
struct DeliveryEffects {
    /// Another instance works, so a failure does not count against the service.
    has_healthy_instance: bool,
    /// What it says about the load that the service can handle.
    load_signal: LoadSignal,
    /// The instance began to fail, or works again.
    transition: Option<EjectionChange>,
}

/// Whether an operator has asked that no failure holds back any message.
const fn delivers_everything(record: &Record) -> bool {
    matches!(record.mode, Mode::ForcedClosed | Mode::Observe)
}

/// `change`: how the number of paused tenants compares with that before the call.
fn log_pause(service: &ServiceName, details: CallDetails<'_>, change: cmp::Ordering) {
    let Some(tenant) = details.tenant.map(|call| call.name) else { return };
    match change {
        cmp::Ordering::Greater => {
            tracing::info!(%service, tenant, "the messages of a tenant keep failing, so it is paused")
        }
        cmp::Ordering::Less => {
            tracing::info!(%service, tenant, "a paused tenant has had a success, and is resumed")
        }
        cmp::Ordering::Equal => {}
    }
}

/// Records a finished delivery at the chosen instance.
fn finish_at_instance(
    target: &mut Target,
    called: Option<(&Service, &InstanceCall)>,
    call: &CallSample,
    details: CallDetails<'_>,
    context: &TargetContext<'_>,
) -> DeliveryEffects {
    let Some((service, instance_call)) = called else {
        return DeliveryEffects { has_healthy_instance: false, load_signal: details.load, transition: None };
    };
    // An instance that rejects this call while it works on others may only be at its capacity.
    let is_full = details.load == LoadSignal::Rejected && details.awaits_earlier_call;
    let evidence = if is_full { Evidence::NotCounted } else { details.at_instance };
    let instance_sample = CallSample { evidence, ..*call };
    let transition =
        target.outliers.finish(service, instance_call, &instance_sample, &context.config, context.now);
    let has_healthy_instance = target.outliers.any_healthy(service, &context.config);

    let has_failed = call.evidence.at_instance() == Evidence::Failure;
    let throttles_alone =
        || target.outliers.cooldowns(context.now).all(|(id, _)| id == instance_call.instance());
    let load_signal = match details.load {
        // A message that always hangs must not lower the limit with each of its retries.
        _ if call.evidence == Evidence::Repeated => LoadSignal::Unknown,
        signal if !has_healthy_instance => signal,
        // The repeated failure of one instance says nothing about the load of the others.
        _ if has_failed && target.outliers.is_failing(instance_call) => LoadSignal::Unknown,
        // Its cooldown does not stop the calls to the others.
        LoadSignal::Throttled if throttles_alone() => LoadSignal::Unknown,
        signal => signal,
    };
    DeliveryEffects { has_healthy_instance, load_signal, transition }
}

/// Logs that an instance began to fail, or works again.
fn log_transition(
    service: &ServiceName,
    instance_call: Option<&InstanceCall>,
    transition: Option<EjectionChange>,
) {
    let Some((instance_call, transition)) = instance_call.zip(transition) else { return };
    let instance = instance_call.instance();
    match transition {
        EjectionChange::Ejected => {
            tracing::info!(%service, %instance, "an instance fails: others get its messages");
        }
        EjectionChange::Restored => tracing::info!(%service, %instance, "an instance works again"),
    }
}
