//! One node's own view of a target: the calls it has seen, its verdict, its current probe, and whether it may
//! call the target now.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::streak::FailureStreak;
use super::{
    BreakerVote, CallSample, CallSubject, Cause, Config, Counts, Mode, Phase, ProbeOutcome, Record, Refused,
    Vote, Window,
};
use crate::delivery::{Evidence, Recurrence};
use crate::id::NodeId;
use crate::time::Timestamp;

/// How long a node waits for an answer after asking for the probe.
const PROBE_REQUEST_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node keeps its verdict to itself if a burst of bad messages may have caused it. Meanwhile, it
/// sends only trials.
const CONFIRM_PERIOD: Duration = Duration::from_secs(3);
/// The time between two of these trials, in which a good message may arrive.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);
/// A high `failure_threshold` must not flood a target that may only be overloaded.
const MAX_CALLS_WHILE_SILENT: u16 = 10;

/// An unhealthy verdict, with the evidence behind it. It holds until a delivery succeeds, not until the
/// window is empty: a lack of data does not make a target healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct UnhealthyVerdict {
    /// The threshold that the target's calls have crossed.
    pub cause: Cause,
    /// When the failures began.
    pub since: Timestamp,
    /// When the verdict turned unhealthy.
    pub at: Timestamp,
    /// The calls counted at that time.
    pub counts: Counts,
}

/// What follows from a finished delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct CallEffects {
    /// Whether the verdict turned unhealthy or became certain (`true`), or turned healthy (`false`); `None`
    /// if it did not change.
    pub verdict_change: Option<bool>,
    /// The outcome to propose for the probe of this epoch.
    pub probe_outcome: Option<(u64, ProbeOutcome)>,
}

/// What else bears on the result of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CallContext {
    /// Another instance of the target works. Failures are then counted, but neither turn the verdict
    /// unhealthy nor slow the target down.
    pub has_healthy_instance: bool,
    /// An earlier call may still succeed. Errors return sooner than successes, so a few among many calls
    /// would look like failures in a row. They are counted, and the verdict waits for the earlier call.
    pub awaits_earlier_call: bool,
    /// The call was a delivery that timed out.
    pub is_timeout: bool,
    /// Other nodes deliver, too, so the target may have had successes that this node has not seen.
    pub has_peers: bool,
    /// How long a trial, or the call of another node, may need to succeed.
    pub time_to_success: Duration,
}

/// A delivery that was let through. End it with [`LocalBreaker::finish`], or with [`LocalBreaker::cancel`] if
/// nothing was sent or the call was cut off.
#[must_use = "a probe that is neither finished nor given back blocks all other probes of this node"]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CallTicket {
    /// What let it through.
    pub permit: CallPermit,
    /// The epoch at which the record had last closed when the delivery began: its result counts only until
    /// the record closes again.
    closed_epoch: u64,
}

/// A node's view of one target. None of it is stored: a new or restarted node begins with no opinion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LocalBreaker {
    pub(super) window: Window,
    streak: FailureStreak,
    pub(super) unhealthy: Option<UnhealthyVerdict>,
    /// Until then, trials may still refute the verdict, and the node does not report it.
    pub(super) confirm_until: Option<Timestamp>,
    /// The last probe succeeded, but the breaker has not closed yet.
    pub(super) is_recovering: bool,
    pub(super) retry_after_until: Option<Timestamp>,
    pub(super) reported_at: Option<Timestamp>,
    /// A probe or a trial is under way.
    pub(super) probe_in_flight: bool,
    /// The last outcome of a probe, with its grant's epoch: each epoch takes one.
    pub(super) probe_outcome: Option<(u64, ProbeOutcome)>,
    /// The epoch of the first grant that this process got. An older grant may be in use by a delivery that an
    /// earlier process of this node left behind.
    pub(super) granted: Option<u64>,
    /// A probe was given back since this node last asked for one. The target may have received it all the
    /// same.
    pub(super) probe_cancelled: bool,
    /// When the next trial may begin, if this node decides on its own.
    pub(super) trial_at: Option<Timestamp>,
    /// The epoch at which the node last asked for the probe, and when it may ask again if the record is still
    /// at that epoch.
    pub(super) next_probe_request: Option<(u64, Timestamp)>,
    /// Most concurrent calls of transactions after closing; `None` if the breaker sets no limit.
    limit: Option<u16>,
    pub(super) closed_epoch: u64,
    /// The newest failure report seen in the votes.
    pub(super) failure_report: Option<FailureReportTime>,
    /// The failure report that this node objected to, as [`FailureReportTime::at`].
    pub(super) objected_to: Option<Timestamp>,
}

/// When a failure report was made, by the leader's clock, and when this node saw it, by its own. The
/// difference is the offset between the two clocks plus the time that the entry took to arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct FailureReportTime {
    pub(super) at: Timestamp,
    pub(super) seen_at: Timestamp,
}

impl FailureReportTime {
    /// Converts a time of the leader's clock to this node's clock. The result is never too early.
    pub(super) fn to_local_time(self, moment: Timestamp) -> Timestamp {
        if moment >= self.at {
            self.seen_at.plus(moment.since(self.at))
        } else {
            self.seen_at.minus(self.at.since(moment))
        }
    }
}

impl LocalBreaker {
    /// The slow start ends at this many concurrent calls.
    pub const SLOW_START_MAX: u16 = 200;

    /// The verdict, if it is unhealthy.
    #[must_use]
    pub const fn unhealthy(&self) -> Option<&UnhealthyVerdict> {
        self.unhealthy.as_ref()
    }

    /// The verdict under `config`. The settings may have changed since the target turned unhealthy, and calls
    /// from before the record closed no longer count.
    pub(super) fn verdict(&self, record: &Record, config: &Config) -> Option<(Cause, &UnhealthyVerdict)> {
        let unhealthy = self.unhealthy.as_ref().filter(|_| record.closed_epoch == self.closed_epoch)?;
        Cause::from_counts(&unhealthy.counts, config).map(|cause| (cause, unhealthy))
    }

    /// The calls that this node saw.
    #[must_use]
    pub const fn window(&self) -> &Window {
        &self.window
    }

    /// The newest success that this node knows of. Unlike the window, it outlasts the closing of the breaker.
    #[must_use]
    pub const fn last_success(&self) -> Option<Timestamp> {
        self.streak.last_success()
    }

    /// Records an ambiguous failure of `subject`, before its call is finished. The result decides whether it
    /// counts.
    pub fn record_ambiguous(&mut self, subject: &CallSubject) -> Recurrence {
        self.streak.record(subject)
    }

    /// If the target is silent: how many more messages have to time out for a verdict. At its adaptive limit
    /// of one, each of them would take a whole timeout.
    #[must_use]
    pub fn missing_timeouts(&self, config: &Config) -> Option<u16> {
        let missing = config.failure_threshold.saturating_sub(self.window.consecutive());
        let missing = u16::try_from(missing).unwrap_or(u16::MAX).min(MAX_CALLS_WHILE_SILENT);
        (missing > 0 && self.streak.is_silent()).then_some(missing)
    }

    /// Most concurrent calls of transactions during the slow start. Deliveries have their own
    /// [limiter](crate::concurrency).
    #[must_use]
    pub const fn limit(&self) -> Option<u16> {
        self.limit
    }

    /// Follows the record. After it has closed (or another service has taken the name), forgets what was seen
    /// before and starts again with one delivery at a time. Returns whether that happened.
    pub fn sync(&mut self, record: Option<&Record>, now: Timestamp) -> bool {
        let epoch = record.map_or(0, |record| record.closed_epoch);
        let has_closed = epoch != self.closed_epoch;
        if has_closed {
            let last_success = self.last_success().max(record.and_then(|record| record.last_success));
            *self = Self {
                streak: FailureStreak::after(last_success),
                closed_epoch: epoch,
                limit: Some(1),
                probe_in_flight: self.probe_in_flight,
                reported_at: self.reported_at,
                ..Self::default()
            };
        }
        self.is_recovering = record.is_some_and(|record| record.successes > 0);
        let newest = record.and_then(newest_failure_report);
        if newest != self.failure_report.map(|report| report.at) {
            self.failure_report = newest.map(|at| FailureReportTime { at, seen_at: now });
        }
        if let Some(success) = record.and_then(newest_objection) {
            self.refute(self.failure_report.map_or(success, |report| report.to_local_time(success)));
        }
        has_closed
    }

    /// Drops a verdict that bad messages can explain, if the target has succeeded on another node since its
    /// failures began.
    fn refute(&mut self, success: Timestamp) {
        if self.unhealthy.is_some_and(|unhealthy| {
            unhealthy.cause.is_ambiguous(&unhealthy.counts) && unhealthy.since <= success
        }) {
            self.unhealthy = None;
            self.confirm_until = None;
            self.window = Window::default();
            self.streak = FailureStreak::after(Some(success));
        }
    }

    /// Forgets the counted calls, because they went to instances that are gone. Keeps them if an unhealthy
    /// verdict rests on them.
    pub fn reset_window(&mut self) {
        if self.unhealthy.is_none() {
            self.window = Window::default();
            self.streak = FailureStreak::after(self.last_success());
        }
    }

    /// Begins a delivery with this permit.
    pub fn begin(&mut self, permit: CallPermit, config: &Config, now: Timestamp) -> CallTicket {
        match permit {
            CallPermit::Normal => {}
            CallPermit::Probe { .. } => self.probe_in_flight = true,
            CallPermit::Trial => {
                self.probe_in_flight = true;
                self.trial_at = Some(self.next_trial(config, now));
            }
        }
        CallTicket { permit, closed_epoch: self.closed_epoch }
    }

    /// When the trial after one that begins at `now` may begin.
    fn next_trial(&self, config: &Config, now: Timestamp) -> Timestamp {
        let soon = now.plus(CONFIRM_INTERVAL);
        if self.confirm_until > Some(soon) { soon } else { now.plus(config.reset_timeout()) }
    }

    /// Returns the permit of a delivery that did not take place: another message may use the probe or trial.
    pub const fn cancel(&mut self, ticket: CallTicket) {
        match ticket.permit {
            CallPermit::Normal => {}
            CallPermit::Probe { .. } => (self.probe_in_flight, self.probe_cancelled) = (false, true),
            CallPermit::Trial => {
                self.probe_in_flight = false;
                self.trial_at = None;
            }
        }
    }

    /// Notes that the node asks for the probe at `epoch`. It does not ask again until it gets an answer or a
    /// second has passed.
    pub fn on_probe_requested(&mut self, epoch: u64, now: Timestamp) {
        self.next_probe_request = Some((epoch, now.plus(PROBE_REQUEST_INTERVAL)));
        self.probe_cancelled = false;
    }

    /// Notes that the cluster granted the probe to this process, and the record's epoch after that.
    pub fn granted(&mut self, epoch: u64) {
        self.granted = self.granted.or(Some(epoch));
    }

    /// Notes that the probe was refused. The node does not ask again before the probe is available.
    pub fn on_probe_rejected(&mut self, refused: &Refused) {
        if let Refused::NotDue { retry_at: at } | Refused::ProbeTaken { until: at, .. } = refused {
            self.next_probe_request = self.next_probe_request.map(|(epoch, again)| (epoch, again.max(*at)));
        }
    }

    /// The outcome of a probe that the record does not show yet: report it until it does.
    #[must_use]
    pub fn unreported_outcome(&self, record: Option<&Record>) -> Option<(u64, ProbeOutcome)> {
        let is_open = |record: &Record| matches!(record.phase, Phase::HalfOpen { .. });
        self.probe_outcome
            .filter(|(epoch, _)| record.is_some_and(|record| record.epoch == *epoch && is_open(record)))
    }

    /// Ends a delivery. It counts, whatever its permit, unless it began before the record closed.
    pub fn finish(
        &mut self,
        ticket: CallTicket,
        call: &CallSample,
        config: &Config,
        now: Timestamp,
    ) -> CallEffects {
        self.finish_with(ticket, call, config, now, CallContext::default())
    }

    /// Like [`Self::finish`], with what is known besides the call itself.
    pub fn finish_with(
        &mut self,
        ticket: CallTicket,
        call: &CallSample,
        config: &Config,
        now: Timestamp,
        context: CallContext,
    ) -> CallEffects {
        let permit = ticket.permit;
        self.probe_in_flight &= permit == CallPermit::Normal;
        if ticket.closed_epoch != self.closed_epoch {
            return CallEffects::default();
        }
        let probe_outcome = match permit {
            CallPermit::Normal | CallPermit::Trial => None,
            CallPermit::Probe { epoch, .. } => {
                ProbeOutcome::from_evidence(call.evidence, self.is_recovering).map(|outcome| (epoch, outcome))
            }
        };
        self.probe_outcome = probe_outcome.or(self.probe_outcome);
        if let Some(wait) = call.retry_after.filter(|_| call.evidence != Evidence::NotCounted) {
            self.retry_after_until = self.retry_after_until.max(Some(now.plus(wait)));
        }
        let slow = config.is_slow(call.took);
        // A target that throttles a trial is alive.
        let well = call.evidence == Evidence::Success
            || (call.evidence == Evidence::Throttle && permit != CallPermit::Normal);
        if permit != CallPermit::Normal && well && !slow {
            // The trial has answered the earlier failures: they must not count again.
            self.window = Window::default();
            self.streak = FailureStreak::after(self.last_success());
        }
        self.window.record(call, config, now);
        self.streak.count(call.evidence, now);
        if context.is_timeout {
            self.streak.record_timeout(call.took, now);
        }
        if call.evidence == Evidence::Success || !context.has_healthy_instance {
            self.advance_slow_start(call.evidence);
        }
        let recovers =
            well && !(slow && self.unhealthy.is_some_and(|unhealthy| unhealthy.cause == Cause::SlowRate));
        let was_confirming = self.confirm_until.is_some();
        let is_withheld = context.has_healthy_instance || context.awaits_earlier_call;
        let mut verdict_change = self.update_verdict(recovers, is_withheld, config, now);
        if verdict_change == Some(true) {
            self.begin_confirmation(call, context, config, now);
        } else if was_confirming && call.evidence == Evidence::Failure {
            // No message causes such a failure, so the verdict is due at once.
            self.confirm_until = None;
            self.trial_at = Some(now.plus(config.reset_timeout()));
            verdict_change = Some(true);
        }
        CallEffects { verdict_change, probe_outcome }
    }

    /// Gives trials the time to refute a new verdict, if bad messages or too many calls may have caused it.
    /// `call` is the one that turned it.
    fn begin_confirmation(
        &mut self,
        call: &CallSample,
        context: CallContext,
        config: &Config,
        now: Timestamp,
    ) {
        let has_worked =
            self.last_success().is_some_and(|success| now.since(success) <= config.window() + call.took);
        let for_bad_messages =
            (has_worked || context.has_peers).then(|| now.plus(CONFIRM_PERIOD.max(context.time_to_success)));
        let until = self.streak.may_be_overload_until().or(for_bad_messages);

        let is_by_streak = self.unhealthy.is_some_and(|unhealthy| unhealthy.cause == Cause::Consecutive);
        self.confirm_until = until.filter(|until| is_by_streak && self.streak.is_ambiguous() && *until > now);
        if self.confirm_until.is_some() {
            self.trial_at = Some(now);
        }
    }

    fn update_verdict(
        &mut self,
        recovers: bool,
        is_withheld: bool,
        config: &Config,
        now: Timestamp,
    ) -> Option<bool> {
        let snapshot = self.window.snapshot(config, now);
        // Ignore a verdict that the settings no longer support.
        let unhealthy =
            self.unhealthy.filter(|unhealthy| Cause::from_counts(&unhealthy.counts, config).is_some());
        match (unhealthy, Cause::from_counts(&snapshot.counts, config).filter(|_| !is_withheld)) {
            (None, Some(cause)) => {
                let since =
                    if cause == Cause::Consecutive { snapshot.streak_began } else { snapshot.bad_since };
                let since = since.unwrap_or(now);
                self.unhealthy = Some(UnhealthyVerdict { cause, since, at: now, counts: snapshot.counts });
                self.trial_at = Some(now.plus(config.reset_timeout()));
                Some(true)
            }
            (Some(_), None) if recovers => {
                // Keep the time of the next trial: the cluster's breaker may still be open.
                self.unhealthy = None;
                self.confirm_until = None;
                Some(false)
            }
            _ => None,
        }
    }

    const fn advance_slow_start(&mut self, evidence: Evidence) {
        self.limit = match (self.limit, evidence) {
            (Some(limit), Evidence::Success) if limit + 1 >= Self::SLOW_START_MAX => None,
            (Some(limit), Evidence::Success) => Some(limit + 1),
            (Some(limit), Evidence::Failure | Evidence::Ambiguous | Evidence::Throttle) if limit > 1 => {
                Some(limit / 2)
            }
            (limit, _) => limit,
        };
    }
}

fn newest_failure_report(record: &Record) -> Option<Timestamp> {
    let Phase::Closed(closed) = &record.phase else { return None };
    let accuses = closed.votes.values().filter(|vote| matches!(vote.verdict, BreakerVote::Unhealthy { .. }));
    accuses.map(|vote| vote.at).max()
}

/// The newest success that a node has set against a failure report, by the leader's clock.
fn newest_objection(record: &Record) -> Option<Timestamp> {
    let Phase::Closed(closed) = &record.phase else { return None };
    let success = |vote: &Vote| match vote.verdict {
        BreakerVote::Healthy { success } => success,
        BreakerVote::Unhealthy { .. } => None,
    };
    closed.votes.values().filter_map(success).max()
}

/// What lets a delivery through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CallPermit {
    /// The breaker is closed: a normal delivery.
    Normal,
    /// The probe that the cluster granted to this node.
    Probe {
        epoch: u64,
        /// When the delivery must have ended, answered or not. By this node's clock, which may be behind the
        /// leader's.
        deadline: Timestamp,
    },
    /// A delivery that this node tries on its own: its own verdict is unhealthy, or there is no quorum to
    /// ask.
    Trial,
}

/// What a node may do with a delivery now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gate {
    /// Deliver. Probes and trials go one at a time: see [`LocalBreaker::begin`].
    Allow(CallPermit),
    /// Nothing may go out, but a node with a due message may ask for the probe at this epoch.
    RequestProbe {
        /// The epoch to ask at.
        epoch: u64,
    },
    /// Nothing may go out before then: messages wait, and no attempt is spent.
    BlockedUntil(Timestamp),
}

impl LocalBreaker {
    /// Decides from the replicated record (`None`: the service has none), this node's own state and its
    /// clock. `quorum` says whether proposals can succeed at the moment: if not, the last record applies, and
    /// this node may try deliveries on its own.
    #[must_use]
    pub fn gate(
        &self,
        record: Option<&Record>,
        me: NodeId,
        quorum: bool,
        defaults: &Config,
        now: Timestamp,
    ) -> Gate {
        let blank = Record::default();
        let record = record.unwrap_or(&blank);
        let config = record.settings(defaults);
        match &record.phase {
            Phase::Closed(_) if record.mode != Mode::Auto || self.verdict(record, &config).is_none() => {
                Gate::Allow(CallPermit::Normal)
            }
            Phase::Closed(_) => self.trial_gate(&config, now),
            Phase::Open { retry_at, .. } if *retry_at > now => Gate::BlockedUntil(*retry_at),
            Phase::Open { .. } => self.probe_gate(record.epoch, quorum, &config, now),
            Phase::HalfOpen { probe, .. } if probe.lease_until <= now => {
                self.probe_gate(record.epoch, quorum, &config, now)
            }
            Phase::HalfOpen { probe, .. } => {
                let mine =
                    probe.node == me && self.probe_outcome.is_none_or(|(epoch, _)| epoch != record.epoch);
                if mine && !self.probe_in_flight && now < probe.begin_before {
                    Gate::Allow(CallPermit::Probe { epoch: record.epoch, deadline: probe.deadline() })
                } else {
                    Gate::BlockedUntil(probe.lease_until)
                }
            }
        }
    }

    fn probe_gate(&self, epoch: u64, quorum: bool, config: &Config, now: Timestamp) -> Gate {
        match self.next_probe_request {
            _ if !quorum => self.trial_gate(config, now),
            Some((requested_epoch, at)) if requested_epoch == epoch && at > now => Gate::BlockedUntil(at),
            _ => Gate::RequestProbe { epoch },
        }
    }

    fn trial_gate(&self, config: &Config, now: Timestamp) -> Gate {
        match self.trial_at {
            Some(at) if at > now => Gate::BlockedUntil(at),
            // A trial that hangs may be one more bad message, and must not use up the time for the others.
            _ if self.confirm_until > Some(now) => Gate::Allow(CallPermit::Trial),
            // The current trial has outlasted the pause between trials: check again after another pause.
            _ if self.probe_in_flight => Gate::BlockedUntil(now.plus(config.reset_timeout())),
            _ => Gate::Allow(CallPermit::Trial),
        }
    }
}
