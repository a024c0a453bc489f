//! The probe: one grant in the whole cluster, and what its holder reports.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    CallPermit, CallSample, Config, Context, Initiator, LocalBreaker, Mode, Phase, Probe, Record, Refused,
    TransitionReason, open_duration,
};
use crate::delivery::Evidence;
use crate::id::{NodeId, ServiceName};
use crate::time::{LeaderClock, Timestamp};

/// How long after getting the grant its holder may begin a delivery.
const BEGIN_WINDOW: Duration = Duration::from_secs(3);
/// How long the grant outlasts a delivery that began at the last moment. The clocks of the holder and of a
/// later leader may differ by this much without two probes overlapping.
const MAX_CLOCK_SKEW: Duration = LeaderClock::TOLERANCE;

/// How long after the next probe is due the message of a failed probe is held back, so that another message,
/// if there is one, becomes the next probe. A node that did not use its grant also waits this long before it
/// asks again, so that others can go first.
const FAILED_PROBE_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ProbeOutcome {
    /// The target is alive.
    Succeeded,
    Failed {
        /// How long it asked callers to wait, in milliseconds.
        retry_after_ms: Option<u64>,
    },
    /// It asked for less traffic. Only versions before 0.3 report this.
    Throttled {
        /// How long it asked callers to wait, in milliseconds.
        retry_after_ms: Option<u64>,
    },
    /// No delivery began under the grant in time, and none will. Versions before 0.2 cannot read it.
    Unused,
}

impl ProbeOutcome {
    /// The outcome of a call; `None` if the call says nothing about the target: the grant then continues.
    ///
    /// `after_success`: the previous probe succeeded. An ambiguous failure then counts as the message's.
    /// Otherwise, a service whose backlog holds bad messages and a single good one would never close its
    /// breaker.
    #[must_use]
    pub const fn from_evidence(evidence: Evidence, after_success: bool) -> Option<Self> {
        match evidence {
            Evidence::Success | Evidence::Throttle => Some(Self::Succeeded),
            Evidence::Ambiguous | Evidence::Repeated if after_success => Some(Self::Succeeded),
            Evidence::Failure | Evidence::Ambiguous | Evidence::Repeated => {
                Some(Self::Failed { retry_after_ms: None })
            }
            Evidence::NotCounted => None,
        }
    }
}

impl Probe {
    /// When a delivery under this grant must have ended, by the holder's clock.
    #[must_use]
    pub fn deadline(&self) -> Timestamp {
        self.lease_until.minus(MAX_CLOCK_SKEW)
    }
}

impl LocalBreaker {
    /// When the message of a failed probe or trial may be tried again. The next probe or trial takes another
    /// message, whatever the priority and due time of this one. `None` for other deliveries, and for those
    /// that did not fail.
    #[must_use]
    pub fn failed_probe_retry_at(
        &self,
        permit: CallPermit,
        call: &CallSample,
        (service, record): (&ServiceName, Option<&Record>),
        defaults: &Config,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let after_success = matches!(permit, CallPermit::Probe { .. }) && self.is_recovering;
        if !matches!(
            ProbeOutcome::from_evidence(call.evidence, after_success),
            Some(ProbeOutcome::Failed { .. })
        ) {
            return None;
        }
        let next = match permit {
            CallPermit::Normal => None,
            CallPermit::Trial => self.trial_at,
            CallPermit::Probe { .. } => record.map(|record| {
                // Work out the open time that the cluster is about to set.
                let config = record.settings(defaults);
                let epoch = record.epoch.saturating_add(1);
                let trips = record.trip_count.saturating_add(1);
                now.plus(open_duration(service, epoch, trips, &config))
            }),
        };
        next.map(|at| at.plus(FAILED_PROBE_DELAY))
    }

    /// Gives this node's grant back once it is too late to begin a delivery under it;
    /// [`Self::unreported_outcome`] says so. Returns when it is or was too late: if that is after `now`, the
    /// node still has the grant.
    ///
    /// `None` if there is nothing to give back, or if the target may still be busy with a delivery that this
    /// process no longer follows. That grant runs out by itself.
    pub fn return_grant(&mut self, record: &Record, me: NodeId, now: Timestamp) -> Option<Timestamp> {
        let Phase::HalfOpen { probe, .. } = &record.phase else { return None };
        let is_own = probe.node == me && self.granted.is_some_and(|epoch| epoch <= record.epoch);
        let has_outcome = self.probe_outcome.is_some_and(|(epoch, _)| epoch == record.epoch);
        if !is_own || has_outcome || self.probe_in_flight || self.probe_cancelled {
            return None;
        }
        if probe.begin_before <= now {
            self.probe_outcome = Some((record.epoch, ProbeOutcome::Unused));
            self.next_probe_request = Some((record.epoch.saturating_add(1), now.plus(FAILED_PROBE_DELAY)));
        }
        Some(probe.begin_before)
    }
}

fn new_grant(cx: &Context<'_>, node: NodeId) -> Probe {
    let begin_before = cx.clock.plus(BEGIN_WINDOW);
    let lease_until = begin_before.plus(cx.delivery_timeout).plus(MAX_CLOCK_SKEW);
    Probe { node, granted_at: cx.clock, begin_before, lease_until }
}

impl Record {
    /// Grants the probe to a node that holds a due message.
    ///
    /// # Errors
    /// [`Refused`] if the node asked at another epoch, if an operator controls the breaker, or if the breaker
    /// is not open, the probe is not due yet or another node has it.
    pub fn request_probe(&mut self, cx: &Context<'_>, node: NodeId, epoch: u64) -> Result<(), Refused> {
        // Asking after a grant has run out also ends that grant, which changes the epoch: the node need not
        // ask again.
        self.check_epoch(epoch)?;
        let ended = matches!(&self.phase, Phase::HalfOpen { probe, .. } if probe.lease_until <= cx.clock);
        self.tick(cx);
        if !ended {
            self.check_epoch(epoch)?;
        }
        if self.mode != Mode::Auto {
            return Err(Refused::Mode { mode: self.mode });
        }
        match &self.phase {
            Phase::Closed(_) => Err(Refused::NotOpen),
            Phase::HalfOpen { probe, .. } => {
                Err(Refused::ProbeTaken { node: probe.node, until: probe.lease_until })
            }
            Phase::Open { retry_at, .. } if *retry_at > cx.clock => {
                Err(Refused::NotDue { retry_at: *retry_at })
            }
            Phase::Open { opened_at, .. } => {
                let phase = Phase::HalfOpen { opened_at: *opened_at, probe: new_grant(cx, node) };
                self.transition_to(cx, phase, TransitionReason::ProbeGranted, Initiator::Node { node });
                Ok(())
            }
        }
    }

    /// Takes the holder's report. Each epoch takes one report: a success that does not close the breaker yet
    /// renews the grant at a new epoch. After an unused grant, any node may ask for the next one at once.
    ///
    /// # Errors
    /// [`Refused`] if the grant has another epoch or another holder.
    pub fn complete_probe(
        &mut self,
        cx: &Context<'_>,
        node: NodeId,
        epoch: u64,
        outcome: ProbeOutcome,
    ) -> Result<(), Refused> {
        self.check_epoch(epoch)?;
        self.tick(cx);
        self.check_epoch(epoch)?;
        let Phase::HalfOpen { opened_at, probe } = self.phase else { return Err(Refused::NotOpen) };
        if probe.node != node {
            return Err(Refused::NotHolder);
        }
        let (retry_after_ms, reason) = match outcome {
            ProbeOutcome::Succeeded => {
                self.last_success = self.last_success.max(Some(cx.clock));
                self.successes = self.successes.saturating_add(1);
                if self.successes >= self.settings(cx.defaults).success_threshold {
                    self.close(cx, TransitionReason::ProbesSucceeded, Initiator::Node { node });
                } else {
                    self.epoch = self.epoch.saturating_add(1);
                    self.phase = Phase::HalfOpen { opened_at, probe: new_grant(cx, node) };
                }
                return Ok(());
            }
            ProbeOutcome::Failed { retry_after_ms } => (retry_after_ms, TransitionReason::ProbeFailed),
            ProbeOutcome::Throttled { retry_after_ms } => (retry_after_ms, TransitionReason::ProbeThrottled),
            ProbeOutcome::Unused => {
                let phase = Phase::Open { opened_at, retry_at: cx.clock, retry_after_until: None };
                self.transition_to(cx, phase, TransitionReason::LeaseEnded, Initiator::Node { node });
                return Ok(());
            }
        };
        self.last_failure = self.last_failure.max(Some(cx.clock));
        (self.successes, self.failure_count) = (0, 1);
        self.trip_count = self.trip_count.saturating_add(1);
        let retry_after_until = retry_after_ms.map(|wait| cx.clock.plus(Duration::from_millis(wait)));
        self.open(cx, retry_after_until, reason, Initiator::Node { node });
        Ok(())
    }

    /// Whether it is open, in mode auto, until after `clock`.
    #[must_use]
    pub fn is_open_past(&self, clock: Timestamp) -> bool {
        self.mode == Mode::Auto && matches!(&self.phase, Phase::Open { retry_at, .. } if *retry_at > clock)
    }

    /// Allows the next probe because the target looks healthy: at once, but not sooner than `spacing` after
    /// the last one failed, nor before the time that the target itself asked for. Never closes a breaker.
    pub fn expedite_probe(&mut self, clock: Timestamp, spacing: Duration) {
        if !self.is_open_past(clock) {
            return;
        }
        let spaced = self.transitions.back().map(|last| last.at.plus(spacing));
        if let Phase::Open { retry_at, retry_after_until, .. } = &mut self.phase {
            let soonest = [spaced, *retry_after_until].into_iter().flatten().fold(clock, Timestamp::max);
            *retry_at = (*retry_at).min(soonest);
        }
    }
}
