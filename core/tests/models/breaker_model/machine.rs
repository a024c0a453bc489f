//! One replica of the record, and the bugs that can be injected into it.

use std::time::Duration;

use hub_core::breaker::{
    BreakerOverride, BreakerVote, Config, Context, Initiator, Mode, Phase, ProbeOutcome, Record, Report,
    State, Transition, TransitionReason,
};
use hub_core::id::{NodeId, ServiceName};
use hub_core::time::Timestamp;

const T: i64 = 1_800_000_000_000;

/// What is wrong with the replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    None,
    SecondGrant,
    ReturnsUsed,
    NoGrantEnd,
    NoRetryAt,
    ForcedMoves,
    CountsTwice,
    OwnClock,
    IgnoresEpoch,
    IgnoresObjections,
    FreshensObjections,
}

/// What can be proposed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Command {
    Report(NodeId, Report),
    Advance(u64),
    RequestProbe(NodeId, u64),
    Done(NodeId, u64, ProbeOutcome),
    /// An operator's order: forced open until this time, or with `None` mode auto again.
    Hold(Option<i64>),
    /// An operator's order: closed, with all counters zero.
    Reset,
}

impl Command {
    pub(crate) const fn epoch(&self) -> Option<u64> {
        match self {
            Self::Report(_, report) => Some(report.epoch),
            Self::Advance(epoch) | Self::RequestProbe(_, epoch) | Self::Done(_, epoch, _) => Some(*epoch),
            Self::Hold(_) | Self::Reset => None,
        }
    }

    fn set_epoch(&mut self, now: u64) {
        match self {
            Self::Report(_, report) => report.epoch = now,
            Self::Advance(epoch) | Self::RequestProbe(_, epoch) | Self::Done(_, epoch, _) => *epoch = now,
            Self::Hold(_) | Self::Reset => {}
        }
    }
}

/// A log entry. `now` is the leader's time, in milliseconds of the model.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Entry {
    pub(crate) now: i64,
    pub(crate) command: Command,
}

/// What is observed while entries are applied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Observations {
    /// Whether a command at another epoch changed something.
    pub(crate) stale_moved: bool,
    /// Whether traffic changed a forced mode.
    pub(crate) forced_moved: bool,
}

/// A replica.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Replica {
    pub(crate) applied: usize,
    pub(crate) clock: i64,
    pub(crate) record: Record,
    pub(crate) seen: Observations,
}

pub(crate) fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(T + millis)
}

pub(crate) fn config() -> Config {
    Config { reset_timeout_s: 1, max_open_s: 1, failure_threshold: 3, ..Config::default() }
}

impl Replica {
    pub(crate) fn new(record: Record) -> Self {
        Self { applied: 0, clock: 0, record, seen: Observations::default() }
    }

    /// Applies the next entry. A replica with the bug `OwnClock` uses `own_time`.
    pub(crate) fn apply(&mut self, entry: &Entry, nodes: usize, bug: Bug, own_time: Option<i64>) {
        let stamped = own_time.filter(|_| bug == Bug::OwnClock).unwrap_or(entry.now);
        self.applied += 1;
        self.clock = self.clock.max(stamped);
        let service: ServiceName = "s0".parse().unwrap();
        let cx = Context {
            service: &service,
            clock: at(self.clock),
            nodes,
            delivery_timeout: Duration::from_secs(2),
            defaults: &config(),
            discounts_ambiguous: true,
        };
        let before = self.record.clone();
        let mut command = entry.command.clone();
        self.inject_bug(&mut command, bug, &cx);
        self.perform(&command, &cx);
        if bug == Bug::CountsTwice
            && let Command::Done(_, _, ProbeOutcome::Succeeded) = &command
            && self.record.state() == State::HalfOpen
        {
            command.set_epoch(self.record.epoch);
            self.perform(&command, &cx);
        }
        match &mut self.record.phase {
            Phase::HalfOpen { probe, .. } if bug == Bug::NoGrantEnd => {
                probe.lease_until = Timestamp::MAX;
            }
            Phase::Open { retry_at, .. } if bug == Bug::NoRetryAt => *retry_at = Timestamp::MAX,
            _ => {}
        }
        let stale = entry.command.epoch().is_some_and(|epoch| epoch != before.epoch);
        self.seen.stale_moved |= stale && before != self.record;
        let held = before.mode.is_forced() && before.mode_until.is_some_and(|until| until > cx.clock);
        let moved = (before.mode, &before.phase) != (self.record.mode, &self.record.phase);
        self.seen.forced_moved |= held && moved && !matches!(entry.command, Command::Hold(_));
        // The contents of transitions are not checked here, and would make every path lead to a state of its
        // own. Keep one as a marker, because it distinguishes a record that has changed from a new one.
        if !self.record.transitions.is_empty() {
            self.record.transitions.clear();
            let closed = State::Closed;
            let reason = TransitionReason::Reset;
            let initiator = Initiator::Cluster;
            let moved = Transition { at: at(0), epoch: 0, from: closed, to: closed, reason, initiator };
            self.record.transitions.push_back(moved);
        }
    }

    fn perform(&mut self, command: &Command, cx: &Context<'_>) {
        let record = &mut self.record;
        match command {
            Command::Report(node, report) => drop(record.report(cx, *node, report)),
            Command::Advance(epoch) => drop(record.advance(cx, *epoch)),
            Command::RequestProbe(node, epoch) => drop(record.request_probe(cx, *node, *epoch)),
            Command::Done(node, epoch, outcome) => drop(record.complete_probe(cx, *node, *epoch, *outcome)),
            Command::Hold(until) => force_open(record, cx, *until),
            Command::Reset => record.reset(cx, &breaker_override()).unwrap(),
        }
    }

    fn inject_bug(&mut self, command: &mut Command, bug: Bug, cx: &Context<'_>) {
        let record = &mut self.record;
        match bug {
            Bug::IgnoresEpoch => command.set_epoch(record.epoch),
            Bug::SecondGrant => {
                if let (Command::RequestProbe(..), Phase::HalfOpen { opened_at, .. }) =
                    (&*command, &record.phase)
                {
                    let opened_at = *opened_at;
                    record.phase = Phase::Open { opened_at, retry_at: cx.clock, retry_after_until: None };
                    command.set_epoch(record.epoch);
                }
            }
            Bug::ForcedMoves if !matches!(command, Command::Hold(_)) => {
                (record.mode, record.mode_until) = (Mode::Auto, None);
                if let Phase::Open { retry_at, .. } = &mut record.phase {
                    *retry_at = cx.clock;
                }
                command.set_epoch(record.epoch);
            }
            Bug::FreshensObjections => {
                if let Command::Report(
                    _,
                    Report { verdict: BreakerVote::Healthy { success: Some(age) }, .. },
                ) = command
                {
                    *age = 0;
                }
            }
            Bug::IgnoresObjections => {
                if let (Command::Advance(_), Phase::Closed(closed)) = (&*command, &mut record.phase) {
                    closed.votes.retain(|_, vote| vote.is_unhealthy());
                }
            }
            _ => {}
        }
    }
}

/// `force-open` and `auto`, as the record's owner, the control machine, would perform them.
fn force_open(record: &mut Record, cx: &Context<'_>, until: Option<i64>) {
    let mode = if until.is_some() { Mode::ForcedOpen } else { Mode::Auto };
    // A replica that uses another time may refuse it: the properties have to notice that.
    drop(record.set_mode(cx, &breaker_override(), mode, until.map(at)));
}

fn breaker_override() -> BreakerOverride {
    BreakerOverride { actor: "ops".into(), reason: Some("model".into()), if_epoch: None }
}
