//! One node's own view of a target: the calls it has seen, its verdict, its current probe, and whether it may call the target
//! now.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::streak::Streak;
use super::{
    Call, Cause, Config, Counts, Mode, Outcome, Phase, Record, Refused, Stand, Subject, Vote, Window,
};
use crate::delivery::{Evidence, Recurrence};
use crate::id::NodeId;
use crate::time::Timestamp;

/// How long a node waits for an answer after asking for the probe.
const ASK_EVERY: Duration = Duration::from_secs(1);
/// How long a node keeps its verdict to itself if a burst of bad messages may have caused it. Meanwhile, it sends only trials.
const CONFIRM_PERIOD: Duration = Duration::from_secs(3);
/// The time between two of these trials, in which a good message may arrive.
const CONFIRM_INTERVAL: Duration = Duration::from_secs(1);

/// An unhealthy verdict, with the evidence behind it. It holds until a delivery succeeds, not until the window is empty: a
/// lack of data does not make a target healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Latch {
    /// Why.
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
pub struct Finished {
    /// Whether the verdict turned unhealthy or became certain (`true`), or turned healthy (`false`); `None` if it did not change.
    pub turned: Option<bool>,
    /// The outcome to propose for the probe of this epoch.
    pub probed: Option<(u64, Outcome)>,
}

/// A delivery that was let through. End it with [`Local::finish`], or with [`Local::give_back`] if nothing was sent or the call
/// was cut off.
#[must_use = "a probe that is neither finished nor given back blocks all other probes of this node"]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Started {
    /// What let it through.
    pub pass: Pass,
    /// The epoch at which the record had last closed when the delivery began: its result counts only until the record closes
    /// again.
    closed_epoch: u64,
}

/// A node's view of one target. None of it is stored: a new or restarted node begins with no opinion.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Local {
    pub(super) window: Window,
    streak: Streak,
    pub(super) latch: Option<Latch>,
    /// Until then, trials may still refute the verdict, and the node does not report it.
    pub(super) confirm_until: Option<Timestamp>,
    /// The last probe succeeded, but the breaker has not closed yet.
    pub(super) is_recovering: bool,
    pub(super) asked_until: Option<Timestamp>,
    pub(super) reported_at: Option<Timestamp>,
    /// A probe or a trial is under way.
    pub(super) trying: bool,
    /// The last outcome of a probe, with its lease's epoch: each epoch takes one.
    pub(super) probed: Option<(u64, Outcome)>,
    /// The epoch of the first lease that this process got. An older lease may be in use by a delivery that an earlier process of
    /// this node left behind.
    pub(super) granted: Option<u64>,
    /// A probe was given back since this node last asked for one. The target may have received it all the same.
    pub(super) cut_off: bool,
    /// When the next trial may begin, if this node decides on its own.
    pub(super) trial_at: Option<Timestamp>,
    /// The epoch at which the node last asked for the probe, and when it may ask again if the record is still at that epoch.
    pub(super) ask_again: Option<(u64, Timestamp)>,
    /// Most concurrent deliveries after closing; `None` if the breaker sets no limit.
    limit: Option<u16>,
    pub(super) closed_epoch: u64,
    /// The newest accusation seen in the votes.
    pub(super) accused: Option<Accused>,
    /// The accusation that this node objected to, as [`Accused::at`].
    pub(super) objected_to: Option<Timestamp>,
}

/// When an accusation was made, by the leader's clock, and when this node saw it, by its own. The difference is the offset
/// between the two clocks plus the time that the entry took to arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Accused {
    pub(super) at: Timestamp,
    pub(super) seen: Timestamp,
}

impl Accused {
    /// Converts a time of the leader's clock to this node's clock. The result is never too early.
    pub(super) fn here(&self, moment: Timestamp) -> Timestamp {
        if moment >= self.at {
            self.seen.plus(moment.since(self.at))
        } else {
            self.seen.minus(self.at.since(moment))
        }
    }
}

impl Local {
    /// The slow start ends at this many concurrent deliveries: no target gets more.
    pub const FULL_SPEED: u16 = 200;

    /// The verdict, if it is unhealthy.
    #[must_use]
    pub const fn latch(&self) -> Option<&Latch> {
        self.latch.as_ref()
    }

    /// The verdict under `config`. The settings may have changed since the target turned unhealthy, and calls from before the
    /// record closed no longer count.
    pub(super) fn verdict(&self, record: &Record, config: &Config) -> Option<(Cause, &Latch)> {
        let latch = self.latch.as_ref().filter(|_| record.closed_epoch == self.closed_epoch)?;
        Cause::of(&latch.counts, config).map(|cause| (cause, latch))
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

    /// Records an ambiguous failure of `subject`, before its call is finished. The result decides whether it counts.
    pub fn record_ambiguous(&mut self, subject: &Subject) -> Recurrence {
        self.streak.record(subject)
    }

    /// Most concurrent deliveries during the slow start.
    #[must_use]
    pub const fn limit(&self) -> Option<u16> {
        self.limit
    }

    /// Follows the record. After it has closed (or another service has taken the name), forgets what was seen before and
    /// starts again with one delivery at a time. Returns whether that happened.
    pub fn follow(&mut self, record: Option<&Record>, now: Timestamp) -> bool {
        let epoch = record.map_or(0, |record| record.closed_epoch);
        let has_closed = epoch != self.closed_epoch;
        if has_closed {
            let last_success = self.last_success().max(record.and_then(|record| record.last_success));
            *self = Self {
                streak: Streak::after(last_success),
                closed_epoch: epoch,
                limit: Some(1),
                trying: self.trying,
                reported_at: self.reported_at,
                ..Self::default()
            };
        }
        self.is_recovering = record.is_some_and(|record| record.successes > 0);
        let newest = record.and_then(newest_accusation);
        if newest != self.accused.map(|accused| accused.at) {
            self.accused = newest.map(|at| Accused { at, seen: now });
        }
        if let Some(success) = record.and_then(newest_objection) {
            self.refute(self.accused.map_or(success, |accused| accused.here(success)));
        }
        has_closed
    }

    /// Drops a verdict that bad messages can explain, if the target has succeeded on another node since its failures began.
    fn refute(&mut self, success: Timestamp) {
        if self.latch.is_some_and(|latch| latch.cause.is_ambiguous(&latch.counts) && latch.since <= success) {
            self.latch = None;
            self.confirm_until = None;
            self.window = Window::default();
            self.streak = Streak::after(Some(success));
        }
    }

    /// Forgets the counted calls, because they went to instances that are gone. Keeps them if an unhealthy verdict rests on them.
    pub fn forget_calls(&mut self) {
        if self.latch.is_none() {
            self.window = Window::default();
            self.streak = Streak::after(self.last_success());
        }
    }

    /// Begins a delivery with this pass.
    pub fn begin(&mut self, pass: Pass, config: &Config, now: Timestamp) -> Started {
        match pass {
            Pass::Plain => {}
            Pass::Probe { .. } => self.trying = true,
            Pass::Trial => {
                self.trying = true;
                self.trial_at = Some(self.next_trial(config, now));
            }
        }
        Started { pass, closed_epoch: self.closed_epoch }
    }

    /// When the trial after one that begins at `now` may begin.
    fn next_trial(&self, config: &Config, now: Timestamp) -> Timestamp {
        let soon = now.plus(CONFIRM_INTERVAL);
        if self.confirm_until > Some(soon) { soon } else { now.plus(config.reset_timeout()) }
    }

    /// Returns the pass of a delivery that did not take place: another message may use the probe or trial.
    pub const fn give_back(&mut self, started: Started) {
        match started.pass {
            Pass::Plain => {}
            Pass::Probe { .. } => (self.trying, self.cut_off) = (false, true),
            Pass::Trial => {
                self.trying = false;
                self.trial_at = None;
            }
        }
    }

    /// Notes that the node asks for the probe at `epoch`. It does not ask again until it gets an answer or a second has
    /// passed.
    pub fn asked(&mut self, epoch: u64, now: Timestamp) {
        self.ask_again = Some((epoch, now.plus(ASK_EVERY)));
        self.cut_off = false;
    }

    /// Notes that the cluster granted the probe to this process, and the record's epoch after that.
    pub fn granted(&mut self, epoch: u64) {
        self.granted = self.granted.or(Some(epoch));
    }

    /// Notes that the probe was refused. The node does not ask again before the probe is available.
    pub fn refused(&mut self, refused: &Refused) {
        if let Refused::NotDue { retry_at: at } | Refused::ProbeTaken { until: at, .. } = refused {
            self.ask_again = self.ask_again.map(|(epoch, again)| (epoch, again.max(*at)));
        }
    }

    /// The outcome of a probe that the record does not show yet: report it until it does.
    #[must_use]
    pub fn untold(&self, record: Option<&Record>) -> Option<(u64, Outcome)> {
        let is_open = |record: &Record| matches!(record.phase, Phase::HalfOpen { .. });
        self.probed
            .filter(|(epoch, _)| record.is_some_and(|record| record.epoch == *epoch && is_open(record)))
    }

    /// Ends a delivery. It counts, whatever its pass, unless it began before the record closed.
    pub fn finish(&mut self, started: Started, call: &Call, config: &Config, now: Timestamp) -> Finished {
        self.finish_among(started, call, config, now, false)
    }

    /// Like [`Self::finish`], for one of several instances. While any of them works (`any_works`), failures of the others are
    /// counted, but neither turn the verdict unhealthy nor slow the target down.
    pub fn finish_among(
        &mut self,
        started: Started,
        call: &Call,
        config: &Config,
        now: Timestamp,
        any_works: bool,
    ) -> Finished {
        let pass = started.pass;
        self.trying &= pass == Pass::Plain;
        if started.closed_epoch != self.closed_epoch {
            return Finished::default();
        }
        let probed = match pass {
            Pass::Plain | Pass::Trial => None,
            Pass::Probe { epoch, .. } => {
                Outcome::of(call.evidence, self.is_recovering).map(|outcome| (epoch, outcome))
            }
        };
        self.probed = probed.or(self.probed);
        if let Some(wait) = call.retry_after.filter(|_| call.evidence != Evidence::NotCounted) {
            self.asked_until = self.asked_until.max(Some(now.plus(wait)));
        }
        let slow = config.is_slow(call.took);
        // A target that throttles a trial is alive.
        let well = call.evidence == Evidence::Success
            || (call.evidence == Evidence::Throttle && pass != Pass::Plain);
        if pass != Pass::Plain && well && !slow {
            // The trial has answered the earlier failures: they must not count again.
            self.window = Window::default();
            self.streak = Streak::after(self.last_success());
        }
        self.window.count(call, config, now);
        self.streak.count(call.evidence, now);
        if call.evidence == Evidence::Success || !any_works {
            self.climb(call.evidence);
        }
        let mends = well && !(slow && self.latch.is_some_and(|latch| latch.cause == Cause::SlowRate));
        let was_confirming = self.confirm_until.is_some();
        let mut turned = self.judge(mends, any_works, config, now);
        if turned == Some(true) {
            self.begin_confirmation(call, config, now);
        } else if was_confirming && call.evidence == Evidence::Failure {
            // No message causes such a failure, so the verdict is due at once.
            self.confirm_until = None;
            self.trial_at = Some(now.plus(config.reset_timeout()));
            turned = Some(true);
        }
        Finished { turned, probed }
    }

    /// Gives trials the time to refute a new verdict, if bad messages may have caused it. `call` is the one that turned it.
    fn begin_confirmation(&mut self, call: &Call, config: &Config, now: Timestamp) {
        let is_by_streak = self.latch.is_some_and(|latch| latch.cause == Cause::Consecutive);
        let is_in_doubt = is_by_streak && self.streak.is_ambiguous(config.window() + call.took, now);
        self.confirm_until = is_in_doubt.then(|| now.plus(CONFIRM_PERIOD));
        if is_in_doubt {
            self.trial_at = Some(now);
        }
    }

    fn judge(&mut self, mends: bool, any_works: bool, config: &Config, now: Timestamp) -> Option<bool> {
        let sight = self.window.sight(config, now);
        // Ignore a verdict that the settings no longer support.
        let latch = self.latch.filter(|latch| Cause::of(&latch.counts, config).is_some());
        match (latch, Cause::of(&sight.counts, config).filter(|_| !any_works)) {
            (None, Some(cause)) => {
                let since = if cause == Cause::Consecutive { sight.streak_began } else { sight.bad_since };
                let since = since.unwrap_or(now);
                self.latch = Some(Latch { cause, since, at: now, counts: sight.counts });
                self.trial_at = Some(now.plus(config.reset_timeout()));
                Some(true)
            }
            (Some(_), None) if mends => {
                // Keep the time of the next trial: the cluster's breaker may still be open.
                self.latch = None;
                self.confirm_until = None;
                Some(false)
            }
            _ => None,
        }
    }

    const fn climb(&mut self, evidence: Evidence) {
        self.limit = match (self.limit, evidence) {
            (Some(limit), Evidence::Success) if limit + 1 >= Self::FULL_SPEED => None,
            (Some(limit), Evidence::Success) => Some(limit + 1),
            (Some(limit), Evidence::Failure | Evidence::Ambiguous | Evidence::Throttle) if limit > 1 => {
                Some(limit / 2)
            }
            (limit, _) => limit,
        };
    }
}

fn newest_accusation(record: &Record) -> Option<Timestamp> {
    let Phase::Closed(closed) = &record.phase else { return None };
    let accuses = closed.votes.values().filter(|vote| matches!(vote.stand, Stand::Unhealthy { .. }));
    accuses.map(|vote| vote.at).max()
}

/// The newest success that a node has set against an accusation, by the leader's clock.
fn newest_objection(record: &Record) -> Option<Timestamp> {
    let Phase::Closed(closed) = &record.phase else { return None };
    let success = |vote: &Vote| match vote.stand {
        Stand::Healthy { success } => success,
        Stand::Unhealthy { .. } => None,
    };
    closed.votes.values().filter_map(success).max()
}

/// What lets a delivery through.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pass {
    /// The breaker is closed: a normal delivery.
    Plain,
    /// The probe that the cluster leased to this node.
    Probe {
        /// The lease's epoch.
        epoch: u64,
        /// When the delivery must have ended, answered or not. By this node's clock, which may be behind the leader's.
        end_by: Timestamp,
    },
    /// A delivery that this node tries on its own: its own verdict is unhealthy, or there is no quorum to ask.
    Trial,
}

/// What a node may do with a delivery now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Gate {
    /// Deliver. Probes and trials go one at a time: see [`Local::begin`].
    Go(Pass),
    /// Nothing may go out, but a node with a due message may ask for the probe at this epoch.
    Ask {
        /// The epoch to ask at.
        epoch: u64,
    },
    /// Nothing may go out before then: messages wait, and no attempt is spent.
    ParkedUntil(Timestamp),
}

impl Local {
    /// Decides from the replicated record (`None`: the service has none), this node's own state and its clock. `quorum` says
    /// whether proposals can succeed at the moment: if not, the last record applies, and this node may try deliveries on its
    /// own.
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
                Gate::Go(Pass::Plain)
            }
            Phase::Closed(_) => self.trial(&config, now),
            Phase::Open { retry_at, .. } if *retry_at > now => Gate::ParkedUntil(*retry_at),
            Phase::Open { .. } => self.ask(record.epoch, quorum, &config, now),
            Phase::HalfOpen { probe, .. } if probe.lease_until <= now => {
                self.ask(record.epoch, quorum, &config, now)
            }
            Phase::HalfOpen { probe, .. } => {
                let mine = probe.node == me && self.probed.is_none_or(|(epoch, _)| epoch != record.epoch);
                if mine && !self.trying && now < probe.begin_before {
                    Gate::Go(Pass::Probe { epoch: record.epoch, end_by: probe.end_by() })
                } else {
                    Gate::ParkedUntil(probe.lease_until)
                }
            }
        }
    }

    fn ask(&self, epoch: u64, quorum: bool, config: &Config, now: Timestamp) -> Gate {
        match self.ask_again {
            _ if !quorum => self.trial(config, now),
            Some((asked_at, at)) if asked_at == epoch && at > now => Gate::ParkedUntil(at),
            _ => Gate::Ask { epoch },
        }
    }

    fn trial(&self, config: &Config, now: Timestamp) -> Gate {
        match self.trial_at {
            Some(at) if at > now => Gate::ParkedUntil(at),
            // A trial that hangs may be one more bad message, and must not use up the time for the others.
            _ if self.confirm_until > Some(now) => Gate::Go(Pass::Trial),
            // The current trial has outlasted the pause between trials: check again after another pause.
            _ if self.trying => Gate::ParkedUntil(now.plus(config.reset_timeout())),
            _ => Gate::Go(Pass::Trial),
        }
    }
}
