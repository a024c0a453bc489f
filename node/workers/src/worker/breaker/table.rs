//! What this node observes of each target, and whether it may call it now. Every delivery comes here twice, so nothing here
//! waits, and nothing is reported while there are no failures.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use hub_core::breaker::{
    Call, Config, Gate, Local, Outcome, Pass, Phase, Record, Refused, Report, Reporting,
};
use hub_core::control::{Formats, State};
use hub_core::delivery::Evidence;
use hub_core::fairness::{Concurrency, RetryBudget};
use hub_core::id::{NodeId, ServiceName};
use hub_core::outlier::{Outliers, Visit};
use hub_core::port::{BreakerView, Clock, LiveBreaker};
use hub_core::registry::Service;
use hub_core::time::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::begun::{self, Begun, Ended, Open};
use super::metrics::Metrics;
use crate::worker::Registry;

/// While votes are collected, a node without failures checks this often whether it can object.
const WATCH: Duration = Duration::from_millis(20);
/// Maximum number of reports in one command.
const REPORTS: usize = 1_000;

/// The interface of the breakers for deliveries. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

/// Whether a target may be called, and with how many deliveries at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Whether it may be called.
    pub gate: Gate,
    /// Maximum number of deliveries in progress.
    pub most: u16,
}

/// What to report to the cluster.
#[derive(Debug, Default)]
pub(super) struct Tell {
    pub(super) reports: Vec<Report>,
    pub(super) outcomes: Vec<(ServiceName, u64, Outcome)>,
    /// When to check again if nothing happens.
    pub(super) next: Option<Timestamp>,
}

/// The state behind every [`Handle`].
pub(super) struct Shared {
    me: NodeId,
    /// Whether all nodes deliver, or only the leader.
    all_deliver: bool,
    registry: Registry,
    clock: Arc<dyn Clock>,
    started: Instant,
    /// Whether proposals can succeed at the moment.
    quorum: AtomicBool,
    table: Mutex<Table>,
    pub(super) metrics: Metrics,
    /// Wakes the worker, because there may be something to report.
    pub(super) news: Notify,
    /// Wakes the dispatcher, because a target that was held back may be called.
    freed: Notify,
}

#[derive(Default)]
struct Table {
    targets: HashMap<ServiceName, Target>,
    asks: Vec<(ServiceName, u64)>,
}

pub(super) struct Target {
    /// When the service was registered. A later service of the same name is a different one.
    born: Timestamp,
    pub(super) local: Local,
    /// The state of its instances.
    pub(super) outliers: Outliers,
    /// Whether it had several instances.
    is_several: bool,
    /// The last epoch of the record that was applied, and the epoch of the latest order to resume deliveries.
    epoch: u64,
    let_go: u64,
    concurrency: Concurrency,
    budget: RetryBudget,
    under_way: u32,
    /// When this node's verdict changed, until the breaker is open.
    turned: Option<Instant>,
}

impl Target {
    /// Starts afresh if the name now belongs to another service.
    fn is_of(&mut self, service: &Service, nanos: u64) {
        if self.born != service.created_at {
            let fresh = Self::new(service.created_at, service.delivery.max_concurrency, nanos);
            *self = Self { under_way: self.under_way, ..fresh };
        }
    }

    fn new(born: Timestamp, ceiling: u16, nanos: u64) -> Self {
        let budget = RetryBudget::new(1, nanos);
        let local = Local::default();
        let concurrency = Concurrency::new(ceiling);
        let outliers = Outliers::default();
        Self {
            born,
            local,
            outliers,
            is_several: false,
            epoch: 0,
            let_go: 0,
            concurrency,
            budget,
            under_way: 0,
            turned: None,
        }
    }

    /// Applies the current record and the service's current instances.
    fn follow(&mut self, record: Option<&Record>, service: Option<&Service>, now: Timestamp) {
        if self.local.follow(record, now) {
            self.outliers.hurry(now);
        }
        if let Some(record) = record.filter(|record| record.epoch != self.epoch) {
            self.epoch = record.epoch;
            let let_go = record.let_go_at();
            if self.let_go != let_go {
                self.let_go = let_go;
                self.outliers.end_cooldowns();
            }
        }
        let Some(service) = service else { return };
        self.outliers.follow(service);
        let is_several = service.instances.len() > 1;
        if self.is_several && !is_several {
            // The remaining instance must not suffer for the failures of the others.
            self.local.forget_calls();
        }
        self.is_several = is_several;
    }
}

impl Handle {
    pub(super) fn new(
        me: NodeId,
        all_deliver: bool,
        registry: Registry,
        clock: Arc<dyn Clock>,
        metrics: Metrics,
    ) -> Self {
        Self(Arc::new(Shared {
            me,
            all_deliver,
            registry,
            started: clock.instant(),
            clock,
            quorum: AtomicBool::new(true),
            table: Mutex::default(),
            metrics,
            news: Notify::new(),
            freed: Notify::new(),
        }))
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        Arc::clone(&self.0)
    }

    /// Returns whether this target may be called now.
    #[must_use]
    pub fn room(&self, service: &Service) -> Room {
        self.0.with(service, Shared::room)
    }

    /// Begins a delivery if its target may be called. `retry`: whether the message was attempted before.
    #[must_use]
    pub fn begin(&self, service: &Service, retry: bool) -> Option<Begun> {
        let open = self.0.with(service, |shared, target, seen| {
            let Gate::Go(pass) = shared.room(target, seen).gate else { return None };
            target.under_way += 1;
            if !retry {
                target.budget.first_attempt(shared.nanos());
            }
            let started = target.local.begin(pass, &seen.config, seen.now);
            Some(Open { born: target.born, started, mark: target.concurrency.begin(), retry })
        });
        if open.is_none() {
            self.held_back(&service.name);
        }
        open.map(|open| Begun::new(self.shared(), service.name.clone(), open))
    }

    /// How many calls at a time the target may get right after its breaker has closed; `None` if that was longer ago than the
    /// breaker's `reset_timeout`. Messages can wait, so their slow start lasts until enough of them have arrived.
    #[must_use]
    pub fn slow_start(&self, service: &Service) -> Option<u16> {
        self.0.with(service, |_, target, seen| {
            let moved_at = seen.record.and_then(|record| record.transitions.back()).map(|last| last.at);
            let is_recent = moved_at.is_some_and(|at| seen.now.since(at) < seen.config.reset_timeout());
            target.local.limit().filter(|_| is_recent)
        })
    }

    /// Books a retry. Returns how long it has to wait at least, because of the target's other retries.
    #[must_use]
    pub fn book_retry(&self, service: &Service) -> Duration {
        let nodes = if self.0.all_deliver { self.0.registry.borrow().members.len() } else { 1 };
        let nodes = u32::try_from(nodes).unwrap_or(u32::MAX);
        let wait = self.0.with(service, |shared, target, _| {
            target.budget.share(nodes, shared.nanos());
            target.budget.book(shared.nanos())
        });
        Duration::from_nanos(wait)
    }

    /// Records that a due message was held back.
    pub fn held_back(&self, target: &ServiceName) {
        self.0.metrics.rejected(target);
    }

    /// Requests a probe, because this node holds a due message for the target.
    pub fn ask(&self, service: &Service, epoch: u64) {
        self.0.with(service, |_, target, seen| target.local.asked(epoch, seen.now));
        self.0.table().asks.push((service.name.clone(), epoch));
        self.0.news.notify_one();
    }

    /// Waits until a target that was held back may be called, as far as this node can tell.
    pub async fn freed(&self) {
        self.0.freed.notified().await;
    }
}

impl BreakerView for Handle {
    fn retry_at(&self, service: &ServiceName) -> Option<Timestamp> {
        let state = self.0.registry.borrow();
        let record = state.breakers.get(service).map(|record| &**record);
        if let Some(at) = record.and_then(Record::retry_at) {
            return Some(at);
        }
        let table = self.0.table();
        let local = &table.targets.get(service)?.local;
        match local.gate(
            record,
            self.0.me,
            self.0.has_quorum(),
            state.breaker_base(service),
            self.0.clock.now(),
        ) {
            Gate::ParkedUntil(at) => Some(at),
            Gate::Go(_) | Gate::Ask { .. } => None,
        }
    }

    fn live(&self, service: &ServiceName) -> Option<LiveBreaker> {
        let state = self.0.registry.borrow();
        let record = state.breakers.get(service).map(|record| &**record);
        let base = state.breaker_base(service);
        let config = record.map_or(*base, |record| record.settings(base));
        let table = self.0.table();
        let target = table.targets.get(service)?;
        let latch = target.local.latch();
        let now = self.0.clock.now();
        let registered = state.services.get(service);
        Some(LiveBreaker {
            verdict: latch.map(|latch| latch.cause),
            since: latch.map(|latch| latch.since),
            sight: target.local.window().summary(&config, now),
            limit: most(target),
            cooldowns: target.outliers.cooldowns(now).map(|(id, cooldown)| (id.clone(), cooldown)).collect(),
            cooldown: registered.and_then(|service| target.outliers.cooldown(service, now)),
        })
    }
}

/// What is known of a target besides the observations of this node.
pub(super) struct Seen<'a> {
    record: Option<&'a Record>,
    defaults: &'a Config,
    pub(super) config: Config,
    pub(super) now: Timestamp,
}

fn most(target: &Target) -> u16 {
    target.local.limit().unwrap_or(u16::MAX).min(target.concurrency.limit())
}

impl Shared {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock()
    }

    /// Whether anything is known of its instances. A quick check before a closer look.
    pub(super) fn remembers_instances(&self, service: &ServiceName) -> bool {
        self.table().targets.get(service).is_some_and(|target| !target.outliers.is_empty())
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
            self.freed.notify_one();
        }
    }

    /// Runs `look` on the state of a target, with the current record applied.
    pub(super) fn with<T>(
        &self,
        service: &Service,
        look: impl FnOnce(&Self, &mut Target, &Seen<'_>) -> T,
    ) -> T {
        let state = self.registry.borrow();
        let ceiling = service.delivery.max_concurrency;
        let mut table = self.table();
        let seen = self.seen(&state, &service.name);
        let target = table.targets.entry(service.name.clone());
        let target = target.or_insert_with(|| Target::new(service.created_at, ceiling, self.nanos()));
        target.is_of(service, self.nanos());
        target.concurrency.set_ceiling(ceiling);
        target.follow(seen.record, Some(service), seen.now);
        look(self, target, &seen)
    }

    fn seen<'a>(&self, state: &'a State, service: &ServiceName) -> Seen<'a> {
        let record = state.breakers.get(service).map(|record| &**record);
        let defaults = state.breaker_base(service);
        let config = record.map_or(*defaults, |record| record.settings(defaults));
        Seen { record, defaults, config, now: self.clock.now() }
    }

    fn room(&self, target: &mut Target, seen: &Seen<'_>) -> Room {
        let gate = target.local.gate(seen.record, self.me, self.has_quorum(), seen.defaults, seen.now);
        let most = if matches!(gate, Gate::Go(Pass::Plain)) { most(target) } else { 1 };
        Room { gate, most }
    }

    /// Records the end of a delivery. `visit`: the instance, if one was chosen, and what the result says about it.
    pub(super) fn finish(
        &self,
        service: &ServiceName,
        open: &Open,
        visit: Option<(&Visit, Evidence)>,
        call: &Call,
    ) -> Option<Timestamp> {
        let state = self.registry.borrow();
        let seen = self.seen(&state, service);
        let registered = state.services.get(service).map(|service| &**service);
        let mut table = self.table();
        let target = table.targets.get_mut(service)?;
        if target.born != open.born {
            target.under_way = target.under_way.saturating_sub(1);
            return None;
        }
        target.follow(seen.record, registered, seen.now);
        let Ended { any_works, sign, turn } = begun::finish(target, registered.zip(visit), call, &seen);
        // While another instance works, the service does not wait for the one that asked for a pause.
        let call = &Call { retry_after: call.retry_after.filter(|_| !any_works), ..*call };
        target.concurrency.finish(open.mark, target.under_way, sign);
        target.under_way = target.under_way.saturating_sub(1);
        let finished = target.local.finish_among(open.started, call, &seen.config, seen.now, any_works);
        match finished.turned {
            Some(true) => target.turned = Some(self.clock.instant()),
            Some(false) => target.turned = None,
            None => {}
        }
        let pass = open.started.pass;
        let whose = (service, seen.record);
        let others_first = target.local.others_first(pass, call, whose, seen.defaults, seen.now);
        drop((table, state));
        begun::tell(service, visit.map(|(visit, _)| visit), turn);
        if let Some((_, outcome)) = finished.probed {
            self.metrics.probed(outcome);
        }
        // A probe that said nothing about the target may leave a lease to give back.
        if finished.turned.is_some() || pass != Pass::Plain {
            self.news.notify_one();
        }
        // A delivery that was already in progress may have corrected the verdict. Waiting messages then need no trial.
        if pass != Pass::Plain || finished.turned == Some(false) {
            self.freed.notify_one();
        }
        others_first
    }

    pub(super) fn give_back(&self, service: &ServiceName, open: &Open, visit: Option<&Visit>) {
        let mut table = self.table();
        let Some(target) = table.targets.get_mut(service) else { return };
        target.under_way = target.under_way.saturating_sub(1);
        if target.born == open.born {
            target.local.give_back(open.started);
            if let Some(visit) = visit {
                target.outliers.give_back(visit);
            }
        }
        drop(table);
        if open.started.pass != Pass::Plain {
            self.freed.notify_one();
        }
    }

    /// Takes the requested probes.
    pub(super) fn take_asks(&self) -> Vec<(ServiceName, u64)> {
        std::mem::take(&mut self.table().asks)
    }

    /// Records that the cluster granted a probe to this process.
    pub(super) fn granted(&self, service: &ServiceName, record: &Record) {
        if let Some(target) = self.table().targets.get_mut(service) {
            target.local.granted(record.epoch);
        }
    }

    /// Records that the cluster did not grant a probe.
    pub(super) fn refused(&self, service: &ServiceName, refused: &Refused) {
        if let Some(target) = self.table().targets.get_mut(service) {
            target.local.refused(refused);
        }
    }

    /// Collects what to report, given the current state. Without `report`, leaves reports out, because others are on their way.
    pub(super) fn tell(&self, state: &State, report: bool) -> Tell {
        let now = self.clock.now();
        let instant = self.clock.instant();
        let mut tell = Tell::default();
        let mut table = self.table();
        table.targets.retain(|service, target| state.services.contains_key(service) || target.under_way > 0);
        self.metrics.follow(state);
        for (service, target) in &mut table.targets {
            let record = state.breakers.get(service).map(|record| &**record);
            let registered = state.services.get(service).map(|service| &**service);
            if let Some(service) = registered {
                target.is_of(service, self.nanos());
            }
            target.follow(record, registered, now);
            if record.is_none() && target.local.latch().is_none() {
                continue;
            }
            if record.is_some_and(|record| matches!(record.phase, Phase::Open { .. }))
                && let Some(turned) = target.turned.take()
            {
                self.metrics.decision.observe(instant.saturating_duration_since(turned).as_secs_f64());
            }
            // Before the upgrade is finished, a node may run a version that cannot read that a lease was not used.
            if let Some(record) = record
                && state.formats >= Formats::V0_2
            {
                match target.local.return_lease(record, self.me, now) {
                    Some(at) if at > now => tell.look_at(at),
                    Some(_) => self.metrics.probed(Outcome::Unused),
                    None => {}
                }
            }
            tell.outcomes
                .extend(target.local.untold(record).map(|(epoch, what)| (service.clone(), epoch, what)));
            // A service that no longer exists accepts no reports.
            if registered.is_none() {
                continue;
            }
            match target.local.report(service, record, self.me, state.breaker_base(service), now) {
                Reporting::Due(due) if report && tell.reports.len() < REPORTS => {
                    target.local.reported(now);
                    tell.reports.push(due);
                }
                // The worker wakes up when those on their way have arrived.
                Reporting::Due(_) => {}
                Reporting::At(at) => tell.look_at(at),
                Reporting::Nothing if self.is_gathering(record) => tell.look_at(now.plus(WATCH)),
                Reporting::Nothing => {}
            }
        }
        tell
    }

    /// Whether votes are being collected, so that nodes may object.
    fn is_gathering(&self, record: Option<&Record>) -> bool {
        let gathers =
            |record: &Record| matches!(&record.phase, Phase::Closed(closed) if closed.decide_at.is_some());
        self.has_quorum() && record.is_some_and(gathers)
    }
}

impl Tell {
    fn look_at(&mut self, at: Timestamp) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }
}
