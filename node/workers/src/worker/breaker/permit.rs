//! A delivery that its breaker let through, from start to end, and the choice of its instance.

use std::sync::{Arc, OnceLock};

use hub_core::breaker::{CallPermit, CallSample, CallSubject, CallTicket};
use hub_core::delivery::{Evidence, Recurrence};
use hub_core::fairness::{DeliverySeq, LoadSignal};
use hub_core::id::{InstanceId, ServiceName};
use hub_core::outlier::{Cooldown, EjectionChange, InstanceCall, InstanceLoad, PickOptions, random_instance};
use hub_core::registry::{Instance, Service};
use hub_core::time::Timestamp;

use super::table::{Handle, Shared, Target, TargetContext};

/// A delivery that its breaker let through. It either ends with a result or is dropped because it did not take place.
#[must_use = "dropped, it gives its place back"]
pub struct CallGuard {
    shared: Arc<Shared>,
    service: ServiceName,
    open: Option<InFlight>,
    /// The chosen instance.
    visit: OnceLock<InstanceCall>,
}

/// The state of a delivery in progress.
pub(super) struct InFlight {
    /// When its service was registered.
    pub(super) registered_at: Timestamp,
    pub(super) started: CallTicket,
    pub(super) mark: DeliverySeq,
    pub(super) is_retry: bool,
}

impl CallGuard {
    pub(super) const fn new(shared: Arc<Shared>, service: ServiceName, in_flight: InFlight) -> Self {
        Self { shared, service, open: Some(in_flight), visit: OnceLock::new() }
    }

    /// The time limit of a probe; `None` for other deliveries.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        match self.open.as_ref()?.started.permit {
            CallPermit::Probe { deadline, .. } => Some(deadline),
            CallPermit::Normal | CallPermit::Trial => None,
        }
    }

    /// Whether it may go to an instance that perhaps does not work: it is neither a probe nor a retry.
    pub(super) fn allows_trial(&self) -> bool {
        self.open
            .as_ref()
            .is_some_and(|in_flight| in_flight.started.permit == CallPermit::Normal && !in_flight.is_retry)
    }

    /// Records the chosen instance, once.
    pub(super) fn set_instance(&self, visit: impl FnOnce() -> InstanceCall) {
        self.visit.get_or_init(visit);
    }

    /// Records that the call about `subject` has failed ambiguously. Call this before you finish, with the evidence that follows
    /// from the result.
    #[must_use]
    pub fn record_ambiguous(&self, service: &Service, subject: &CallSubject) -> Recurrence {
        self.shared.with(service, |_, target, _| target.local.record_ambiguous(subject))
    }

    /// Records the result. Returns when the message may be tried again, if the target's other messages should go first.
    pub fn finish(self, call: &CallSample) -> Option<Timestamp> {
        self.finish_at(call, call.evidence.at_instance())
    }

    /// The same, if the result says something else about the instance than about the whole target.
    pub fn finish_at(mut self, call: &CallSample, at_instance: Evidence) -> Option<Timestamp> {
        let in_flight = self.open.take()?;
        let visit = self.visit.get().map(|visit| (visit, at_instance));
        self.shared.finish(&self.service, &in_flight, visit, call)
    }

    /// Records the result of a call that repeats one whose failure was counted. If it fails as well, that counts only for the
    /// instance, unless the call was a probe or a trial.
    pub fn finish_repeat(self, call: &CallSample) -> Option<Timestamp> {
        let is_plain =
            self.open.as_ref().is_some_and(|in_flight| in_flight.started.permit == CallPermit::Normal);
        let is_counted = !is_plain || call.evidence == Evidence::Success;
        let evidence = if is_counted { call.evidence } else { Evidence::NotCounted };
        self.finish_at(&CallSample { evidence, ..*call }, call.evidence.at_instance())
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if let Some(in_flight) = self.open.take() {
            self.shared.release(&self.service, &in_flight, self.visit.get());
        }
    }
}

impl Handle {
    /// Chooses the instance for a delivery. Without `begun`, the call bypasses the breaker and may go to any instance. `failed`:
    /// the instance that failed last time. `retries`: how often the message has been retried. `below`: a source of random
    /// numbers.
    pub fn choose_instance<'a>(
        &self,
        service: &'a Service,
        permit: Option<&CallGuard>,
        failed: Option<&InstanceId>,
        retries: u32,
        load: impl Fn(&InstanceId) -> InstanceLoad,
        below: impl Fn(u64) -> u64,
    ) -> Option<&'a Instance> {
        let Some(permit) = permit else { return random_instance(service, below) };
        self.shared().with(service, |_, target, context| {
            let seek = PickOptions {
                failed,
                allow_trial: failed.is_none() && permit.allows_trial(),
                prefer_fewest_failures: retries > 1
                    || target.local.window().consecutive() >= context.config.failure_threshold,
                now: context.now,
            };
            let instance = target.outliers.choose(service, &seek, load, below)?;
            permit.set_instance(|| target.outliers.begin(service, instance, context.now));
            Some(instance)
        })
    }

    /// Leaves an instance alone for a while, because it asked for that or because of a fault of the hub itself.
    pub fn cool_down(&self, service: &Service, instance: &Instance, cooldown: Cooldown) {
        self.shared().with(service, |_, target, _| target.outliers.cool_down(instance, cooldown));
    }

    /// Leaves out an instance that accepts calls but does not answer, until a trial succeeds.
    pub fn eject(&self, service: &Service, instance: &Instance) {
        let has_changed = self
            .shared()
            .with(service, |_, target, context| target.outliers.eject(service, instance, context.now));
        if has_changed {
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
        if !shared.has_instance_state(&service.name) {
            return None;
        }
        shared.with(service, |_, target, context| target.outliers.cooldown(service, context.now))
    }
}

/// The consequences of a finished delivery.
pub(super) struct Completion {
    /// Another instance works, so a failure does not count against the service.
    pub(super) any_works: bool,
    /// What it says about the load that the service can handle.
    pub(super) sign: LoadSignal,
    /// The instance began to fail, or works again.
    pub(super) transition: Option<EjectionChange>,
}

/// Records a finished delivery at the chosen instance.
pub(super) fn finish(
    target: &mut Target,
    visited: Option<(&Service, (&InstanceCall, Evidence))>,
    call: &CallSample,
    context: &TargetContext<'_>,
) -> Completion {
    let slow = context.config.is_slow(call.took);
    let sign = LoadSignal::from_evidence(call.evidence, slow);
    let Some((service, (visit, at_instance))) = visited else {
        return Completion { any_works: false, sign, transition: None };
    };
    let there = CallSample { evidence: at_instance, ..*call };
    let transition = target.outliers.finish(service, visit, &there, &context.config, context.now);
    let any_works = target.outliers.any_healthy(service, &context.config);
    // The repeated failure of one instance says nothing about the load of the others.
    let has_failed = call.evidence.at_instance() == Evidence::Failure;
    let is_its_own = any_works && has_failed && target.outliers.is_failing(visit);
    Completion { any_works, sign: if is_its_own { LoadSignal::Unknown } else { sign }, transition }
}

/// Logs that an instance began to fail, or works again.
pub(super) fn log_transition(
    service: &ServiceName,
    visit: Option<&InstanceCall>,
    transition: Option<EjectionChange>,
) {
    let Some((visit, transition)) = visit.zip(transition) else { return };
    let instance = visit.instance();
    match transition {
        EjectionChange::Ejected => {
            tracing::info!(%service, %instance, "an instance fails: others get its messages")
        }
        EjectionChange::Restored => tracing::info!(%service, %instance, "an instance works again"),
    }
}
