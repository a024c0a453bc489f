//! A delivery that its breaker let through, from start to end, and the choice of its instance.

use std::sync::{Arc, OnceLock};

use hub_core::breaker::{Call, Pass, Started, Subject};
use hub_core::delivery::{Evidence, Recurrence};
use hub_core::fairness::{Mark, Sign};
use hub_core::id::{InstanceId, ServiceName};
use hub_core::outlier::{Cooldown, Load, Seek, Turn, Visit, any_instance};
use hub_core::registry::{Instance, Service};
use hub_core::time::Timestamp;

use super::table::{Handle, Seen, Shared, Target};

/// A delivery that its breaker let through. It either ends with a result or is dropped because it did not take place.
#[must_use = "dropped, it gives its place back"]
pub struct Begun {
    shared: Arc<Shared>,
    service: ServiceName,
    open: Option<Open>,
    /// The chosen instance.
    visit: OnceLock<Visit>,
}

/// The state of a delivery in progress.
pub(super) struct Open {
    /// When its service was registered.
    pub(super) born: Timestamp,
    pub(super) started: Started,
    pub(super) mark: Mark,
    pub(super) retry: bool,
}

impl Begun {
    pub(super) const fn new(shared: Arc<Shared>, service: ServiceName, open: Open) -> Self {
        Self { shared, service, open: Some(open), visit: OnceLock::new() }
    }

    /// The time limit of a probe; `None` for other deliveries.
    #[must_use]
    pub fn end_by(&self) -> Option<Timestamp> {
        match self.open.as_ref()?.started.pass {
            Pass::Probe { end_by, .. } => Some(end_by),
            Pass::Plain | Pass::Trial => None,
        }
    }

    /// Whether it may go to an instance that perhaps does not work: it is neither a probe nor a retry.
    pub(super) fn may_try(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.started.pass == Pass::Plain && !open.retry)
    }

    /// Records the chosen instance, once.
    pub(super) fn goes_to(&self, visit: impl FnOnce() -> Visit) {
        self.visit.get_or_init(visit);
    }

    /// Records that the call about `subject` has failed ambiguously. Call this before you finish, with the evidence that follows
    /// from the result.
    #[must_use]
    pub fn record_ambiguous(&self, service: &Service, subject: &Subject) -> Recurrence {
        self.shared.with(service, |_, target, _| target.local.record_ambiguous(subject))
    }

    /// Records the result. Returns when the message may be tried again, if the target's other messages should go first.
    pub fn finish(self, call: &Call) -> Option<Timestamp> {
        self.finish_at(call, call.evidence.at_instance())
    }

    /// The same, if the result says something else about the instance than about the whole target.
    pub fn finish_at(mut self, call: &Call, at_instance: Evidence) -> Option<Timestamp> {
        let open = self.open.take()?;
        let visit = self.visit.get().map(|visit| (visit, at_instance));
        self.shared.finish(&self.service, &open, visit, call)
    }

    /// Records the result of a call that repeats one whose failure was counted. If it fails as well, that counts only for the
    /// instance, unless the call was a probe or a trial.
    pub fn finish_repeat(self, call: &Call) -> Option<Timestamp> {
        let is_plain = self.open.as_ref().is_some_and(|open| open.started.pass == Pass::Plain);
        let is_counted = !is_plain || call.evidence == Evidence::Success;
        let evidence = if is_counted { call.evidence } else { Evidence::NotCounted };
        self.finish_at(&Call { evidence, ..*call }, call.evidence.at_instance())
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        if let Some(open) = self.open.take() {
            self.shared.give_back(&self.service, &open, self.visit.get());
        }
    }
}

impl Handle {
    /// Chooses the instance for a delivery. Without `begun`, the call bypasses the breaker and may go to any instance. `failed`:
    /// the instance that failed last time. `retries`: how often the message has been retried. `below`: a source of random
    /// numbers.
    pub fn choose<'a>(
        &self,
        service: &'a Service,
        begun: Option<&Begun>,
        failed: Option<&InstanceId>,
        retries: u32,
        load: impl Fn(&InstanceId) -> Load,
        below: impl Fn(u64) -> u64,
    ) -> Option<&'a Instance> {
        let Some(begun) = begun else { return any_instance(service, below) };
        self.shared().with(service, |_, target, seen| {
            let seek = Seek {
                failed,
                may_try: failed.is_none() && begun.may_try(),
                troubled: retries > 1 || target.local.window().consecutive() >= seen.config.failure_threshold,
                now: seen.now,
            };
            let instance = target.outliers.choose(service, &seek, load, below)?;
            begun.goes_to(|| target.outliers.begin(service, instance, seen.now));
            Some(instance)
        })
    }

    /// Leaves an instance alone for a while, because it asked for that or because of a fault of the hub itself.
    pub fn leave_alone(&self, service: &Service, instance: &Instance, cooldown: Cooldown) {
        self.shared().with(service, |_, target, _| target.outliers.leave_alone(instance, cooldown));
    }

    /// Leaves out an instance that accepts calls but does not answer, until a trial succeeds.
    pub fn leave_out(&self, service: &Service, instance: &Instance) {
        let is_news = self
            .shared()
            .with(service, |_, target, seen| target.outliers.leave_out(service, instance, seen.now));
        if is_news {
            tracing::info!(service = %service.name, instance = %instance.id, "an instance does not answer: others get its messages");
        }
    }

    /// When a call to the service last succeeded, as far as this node knows.
    #[must_use]
    pub fn last_success(&self, service: &Service) -> Option<Timestamp> {
        self.shared().with(service, |_, target, _| target.local.last_success())
    }

    /// How long the whole service is left alone, if all its instances are.
    #[must_use]
    pub fn cooldown(&self, service: &Service) -> Option<Cooldown> {
        let shared = self.shared();
        if !shared.remembers_instances(&service.name) {
            return None;
        }
        shared.with(service, |_, target, seen| target.outliers.cooldown(service, seen.now))
    }
}

/// The consequences of a finished delivery.
pub(super) struct Ended {
    /// Another instance works, so a failure does not count against the service.
    pub(super) any_works: bool,
    /// What it says about the load that the service can handle.
    pub(super) sign: Sign,
    /// The instance began to fail, or works again.
    pub(super) turn: Option<Turn>,
}

/// Records a finished delivery at the chosen instance.
pub(super) fn finish(
    target: &mut Target,
    visited: Option<(&Service, (&Visit, Evidence))>,
    call: &Call,
    seen: &Seen<'_>,
) -> Ended {
    let slow = seen.config.is_slow(call.took);
    let sign = Sign::of(call.evidence, slow);
    let Some((service, (visit, at_instance))) = visited else {
        return Ended { any_works: false, sign, turn: None };
    };
    let there = Call { evidence: at_instance, ..*call };
    let turn = target.outliers.finish(service, visit, &there, &seen.config, seen.now);
    let any_works = target.outliers.any_works(service, &seen.config);
    // The repeated failure of one instance says nothing about the load of the others.
    let has_failed = call.evidence.at_instance() == Evidence::Failure;
    let is_its_own = any_works && has_failed && target.outliers.fails(visit);
    Ended { any_works, sign: if is_its_own { Sign::Unknown } else { sign }, turn }
}

/// Logs that an instance began to fail, or works again.
pub(super) fn tell(service: &ServiceName, visit: Option<&Visit>, turn: Option<Turn>) {
    let Some((visit, turn)) = visit.zip(turn) else { return };
    let instance = visit.instance();
    match turn {
        Turn::Out => tracing::info!(%service, %instance, "an instance fails: others get its messages"),
        Turn::Back => tracing::info!(%service, %instance, "an instance works again"),
    }
}
