//! A delivery that its breaker let through, from start to end.

use std::sync::{Arc, OnceLock};

use hub_core::breaker::{CallPermit, CallSample, CallSubject, CallTicket};
use hub_core::concurrency::{LoadSignal, Ticket};
use hub_core::delivery::{Evidence, Recurrence};
use hub_core::fairness::TenantCall;
use hub_core::id::{InstanceId, ServiceName};
use hub_core::outlier::InstanceCall;
use hub_core::registry::Service;
use hub_core::time::Timestamp;

use super::table::Shared;

/// What the choice of an instance needs to know about a message.
#[derive(Clone, Copy, Debug, Default)]
pub struct EarlierAttempts<'a> {
    /// The instances that have failed it, the latest last.
    pub failed: &'a [InstanceId],
    /// How often it has been retried.
    pub retries: u32,
    /// Whether the last instance could not read it.
    pub was_unreadable: bool,
}

/// A delivery that its breaker let through. It either ends with a result or is dropped because it did not
/// take place.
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
    /// Set for a delivery of a message. The calls of transactions have limits of their own.
    pub(super) limiter_ticket: Option<Ticket>,
    pub(super) is_retry: bool,
}

/// What a call has shown besides its [`CallSample`].
#[derive(Clone, Copy, Debug)]
pub struct CallDetails<'a> {
    /// What it proves about its instance.
    pub at_instance: Evidence,
    /// What it says about the target's load.
    pub load: LoadSignal,
    /// See [`CallContext::awaits_earlier_call`](hub_core::breaker::CallContext::awaits_earlier_call).
    pub awaits_earlier_call: bool,
    /// Set if its message has a tenant.
    pub tenant: Option<TenantCall<'a>>,
}

/// What follows from the end of a call.
#[derive(Clone, Copy, Debug, Default)]
pub struct CallEnd {
    /// When its message may be tried again, if the target's other messages should go first.
    pub others_first: Option<Timestamp>,
    /// Whether the target had no room for it, but takes nearly all other calls.
    pub is_stray_rejection: bool,
}

impl CallDetails<'_> {
    const fn of(call: &CallSample) -> Self {
        Self {
            at_instance: call.evidence.at_instance(),
            load: LoadSignal::Unknown,
            awaits_earlier_call: false,
            tenant: None,
        }
    }
}

impl CallGuard {
    pub(super) const fn new(shared: Arc<Shared>, service: ServiceName, in_flight: InFlight) -> Self {
        Self { shared, service, in_flight: Some(in_flight), instance_call: OnceLock::new() }
    }

    /// Counts the call towards the target's adaptive limit, of which `load` is in use.
    pub fn count_towards_limit(&mut self, service: &Service, load: u16) {
        if let Some(in_flight) = &mut self.in_flight {
            let ticket =
                self.shared.with(service, |_, target, context| target.limiter.begin(load, context.now));
            in_flight.limiter_ticket = Some(ticket);
        }
    }

    /// The time limit of a probe; `None` for other deliveries.
    #[must_use]
    pub fn deadline(&self) -> Option<Timestamp> {
        match self.in_flight.as_ref()?.started.permit {
            CallPermit::Probe { deadline, .. } => Some(deadline),
            CallPermit::Normal | CallPermit::Trial => None,
        }
    }

    /// Whether it may go to an instance that perhaps does not work. A probe may not, and a retry only if the
    /// message was unreadable: that instance may be the only one that can read it, and no new message may
    /// come to try it.
    pub(super) fn allows_trial(&self, earlier: EarlierAttempts<'_>) -> bool {
        self.in_flight.as_ref().is_some_and(|in_flight| {
            let is_first = !in_flight.is_retry && earlier.failed.is_empty();
            in_flight.started.permit == CallPermit::Normal && (is_first || earlier.was_unreadable)
        })
    }

    /// Records the chosen instance, once.
    pub(super) fn set_instance(&self, instance_call: impl FnOnce() -> InstanceCall) {
        self.instance_call.get_or_init(instance_call);
    }

    /// Records that the call about `subject` has failed ambiguously. Call this before you finish, with the
    /// evidence that follows from the result.
    #[must_use]
    pub fn record_ambiguous(&self, service: &Service, subject: &CallSubject) -> Recurrence {
        self.shared.with(service, |_, target, _| target.local.record_ambiguous(subject))
    }

    /// Records the result. Returns when the message may be tried again, if the target's other messages should
    /// go first.
    pub fn finish(self, call: &CallSample) -> Option<Timestamp> {
        self.finish_with(call, CallDetails::of(call)).others_first
    }

    /// Records the result, with all that the call has shown.
    pub fn finish_with(mut self, call: &CallSample, details: CallDetails<'_>) -> CallEnd {
        let Some(in_flight) = self.in_flight.take() else { return CallEnd::default() };
        self.shared.finish(&self.service, &in_flight, self.instance_call.get(), call, details)
    }

    /// Records the result of a call that repeats one whose failure was counted. If it fails as well, that
    /// counts only for the instance, unless the call was a probe or a trial.
    pub fn finish_repeat(self, call: &CallSample) -> Option<Timestamp> {
        let is_normal =
            self.in_flight.as_ref().is_some_and(|in_flight| in_flight.started.permit == CallPermit::Normal);
        let is_counted = !is_normal || call.evidence == Evidence::Success;
        let evidence = if is_counted { call.evidence } else { Evidence::NotCounted };
        self.finish_with(&CallSample { evidence, ..*call }, CallDetails::of(call)).others_first
    }
}

impl Drop for CallGuard {
    fn drop(&mut self) {
        if let Some(in_flight) = self.in_flight.take() {
            self.shared.release(&self.service, &in_flight, self.instance_call.get());
        }
    }
}
