//! A delivery that its breaker let through, from start to end.

use std::sync::{Arc, OnceLock};

use hub_core::breaker::{CallPermit, CallSample, CallSubject, CallTicket};
use hub_core::delivery::{Evidence, Recurrence};
use hub_core::fairness::DeliverySeq;
use hub_core::id::ServiceName;
use hub_core::outlier::InstanceCall;
use hub_core::registry::Service;
use hub_core::time::Timestamp;

use super::table::Shared;

/// A delivery that its breaker let through. It either ends with a result or is dropped because it did not take place.
#[must_use = "the call counts as cancelled once its guard is dropped"]
pub struct CallGuard {
    shared: Arc<Shared>,
    service: ServiceName,
    in_flight: Option<InFlight>,
    /// The chosen instance.
    instance_call: OnceLock<InstanceCall>,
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
        Self { shared, service, in_flight: Some(in_flight), instance_call: OnceLock::new() }
    }

    /// The time limit of a probe; `None` for other deliveries.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        match self.in_flight.as_ref()?.started.permit {
            CallPermit::Probe { deadline, .. } => Some(deadline),
            CallPermit::Normal | CallPermit::Trial => None,
        }
    }

    /// Whether it may go to an instance that perhaps does not work: it is neither a probe nor a retry.
    pub(super) fn allows_trial(&self) -> bool {
        self.in_flight
            .as_ref()
            .is_some_and(|in_flight| in_flight.started.permit == CallPermit::Normal && !in_flight.is_retry)
    }

    /// Records the chosen instance, once.
    pub(super) fn set_instance(&self, instance_call: impl FnOnce() -> InstanceCall) {
        self.instance_call.get_or_init(instance_call);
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
        let in_flight = self.in_flight.take()?;
        let instance_call = self.instance_call.get().map(|instance_call| (instance_call, at_instance));
        self.shared.finish(&self.service, &in_flight, instance_call, call)
    }

    /// Records the result of a call that repeats one whose failure was counted. If it fails as well, that counts only for the
    /// instance, unless the call was a probe or a trial.
    pub fn finish_repeat(self, call: &CallSample) -> Option<Timestamp> {
        let is_normal =
            self.in_flight.as_ref().is_some_and(|in_flight| in_flight.started.permit == CallPermit::Normal);
        let is_counted = !is_normal || call.evidence == Evidence::Success;
        let evidence = if is_counted { call.evidence } else { Evidence::NotCounted };
        self.finish_at(&CallSample { evidence, ..*call }, call.evidence.at_instance())
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if let Some(in_flight) = self.in_flight.take() {
            self.shared.release(&self.service, &in_flight, self.instance_call.get());
        }
    }
}
