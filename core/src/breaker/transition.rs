//! The transitions of a breaker's record, and what they have in common.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Closed, Config, Mode, Phase, Record, State, Vote};
use crate::backoff::Backoff;
use crate::hash::StableHash;
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum TransitionReason {
    /// The votes were counted, and it opened.
    Votes {
        /// Nodes that called the target unhealthy.
        unhealthy: u32,
        /// Nodes that objected.
        objections: u32,
    },
    /// The votes were counted in mode observe: it would have opened.
    WouldOpen {
        /// Nodes that called the target unhealthy.
        unhealthy: u32,
        /// Nodes that objected.
        objections: u32,
    },
    /// A node got the probe.
    ProbeGranted,
    ProbesSucceeded,
    ProbeFailed,
    ProbeThrottled,
    /// The probe's grant ended without a result.
    LeaseEnded,
    /// An operator set this mode.
    ModeSet {
        mode: Mode,
    },
    /// This mode's time ran out.
    ModeEnded {
        mode: Mode,
    },
    /// An operator closed it and zeroed its counters.
    Reset,
    /// An operator changed its settings.
    Configured,
}

/// Who caused a transition.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Initiator {
    /// The nodes together.
    Cluster,
    Node {
        node: NodeId,
    },
    Operator {
        actor: Arc<str>,
        /// Why, in the operator's words.
        reason: Option<Arc<str>>,
    },
}

/// One transition, as shown to users.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Transition {
    /// When the breaker changed.
    pub at: Timestamp,
    /// The record's epoch from then on.
    pub epoch: u64,
    pub from: State,
    pub to: State,
    /// What made the breaker change.
    pub reason: TransitionReason,
    /// By whom.
    pub initiator: Initiator,
}

/// Why a breaker refused a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The record is at another epoch.
    #[error("the breaker is at epoch {current}")]
    Stale { current: u64 },
    /// It is not open: there is nothing to probe.
    #[error("the breaker is not open")]
    NotOpen,
    /// It is too early for a probe.
    #[error("the next probe may begin at {retry_at}")]
    NotDue {
        /// When it may begin.
        retry_at: Timestamp,
    },
    /// A node has the probe already.
    #[error("node {node} has the probe until {until}")]
    ProbeTaken {
        node: NodeId,
        /// When its grant ends at the latest.
        until: Timestamp,
    },
    /// The reporting node does not have the probe.
    #[error("the node does not have the probe")]
    NotHolder,
    /// An operator currently controls the breaker.
    #[error("the breaker is in mode {}", .mode.into_str())]
    Mode { mode: Mode },
    /// Nodes' verdicts count only while it is closed.
    #[error("the breaker is not closed")]
    NotClosed,
    /// The reported calls do not support the verdict under the breaker's settings.
    #[error("the evidence does not support the verdict")]
    NoEvidence,
}

/// What a transition needs to know besides the record.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The service that the breaker belongs to.
    pub service: &'a ServiceName,
    /// The time of the replicated state.
    pub clock: Timestamp,
    /// How many nodes may vote.
    pub nodes: usize,
    /// The delivery timeout that the service is registered with.
    pub delivery_timeout: Duration,
    /// The cluster's default settings.
    pub defaults: &'a Config,
    /// Whether one objection outweighs any number of failure reports that rest on ambiguous failures alone.
    /// Versions before 0.3 count them like all others.
    pub discounts_ambiguous: bool,
}

/// How long a breaker stays open after it has opened `trips` times: doubled each time up to the maximum, plus
/// up to 20 % of jitter. The jitter depends on service and epoch, so that targets that failed together do not
/// all come back together.
#[must_use]
pub fn open_duration(service: &ServiceName, epoch: u64, trips: u32, config: &Config) -> Duration {
    let delay = Backoff::new(config.reset_timeout(), config.max_open()).delay(trips.saturating_sub(1));
    let base = u64::try_from(delay.as_millis()).unwrap_or(u64::MAX);
    let spread = StableHash::default().text(service.as_str()).number(epoch).finish() % 201;
    Duration::from_millis(base.saturating_add(base.saturating_mul(spread) / 1_000))
}

impl Vote {
    /// Whether it is older than the window and no longer counts.
    #[must_use]
    pub fn is_expired(&self, config: &Config, now: Timestamp) -> bool {
        now.since(self.at) > config.window()
    }
}

impl Record {
    /// Refuses a command that was decided at another epoch. Changes nothing. A node that does not know the
    /// record yet sends 0, which fits a record without transitions.
    pub(super) fn check_epoch(&self, epoch: u64) -> Result<(), Refused> {
        if self.epoch == epoch || (epoch == 0 && self.transitions.is_empty()) {
            return Ok(());
        }
        Err(Refused::Stale { current: self.epoch })
    }

    /// Moves to `phase` at a new epoch, and records the transition.
    pub(super) fn transition_to(
        &mut self,
        cx: &Context<'_>,
        phase: Phase,
        reason: TransitionReason,
        initiator: Initiator,
    ) {
        let from = self.state();
        self.epoch = self.epoch.saturating_add(1);
        self.phase = phase;
        let to = self.state();
        self.transitions.push_back(Transition {
            at: cx.clock,
            epoch: self.epoch,
            from,
            to,
            reason,
            initiator,
        });
        while self.transitions.len() > Self::MAX_TRANSITIONS {
            self.transitions.pop_front();
        }
    }

    /// Opens for a time that grows with `trip_count`, which the caller increments first. A wait that the
    /// target asked for can only make it longer, up to the maximum.
    pub(super) fn open(
        &mut self,
        cx: &Context<'_>,
        retry_after_until: Option<Timestamp>,
        reason: TransitionReason,
        initiator: Initiator,
    ) {
        let config = self.settings(cx.defaults);
        let opened_at = match &self.phase {
            Phase::Closed(_) => cx.clock,
            Phase::Open { opened_at, .. } | Phase::HalfOpen { opened_at, .. } => *opened_at,
        };
        let own =
            cx.clock.plus(open_duration(cx.service, self.epoch.saturating_add(1), self.trip_count, &config));
        let retry_after_until = retry_after_until.map(|until| until.min(cx.clock.plus(config.max_open())));
        let retry_at = retry_after_until.map_or(own, |until| until.max(own));
        self.transition_to(cx, Phase::Open { opened_at, retry_at, retry_after_until }, reason, initiator);
    }

    /// Closes the breaker. Nodes then forget earlier calls.
    pub(super) fn close(&mut self, cx: &Context<'_>, reason: TransitionReason, initiator: Initiator) {
        let closed = Closed { healthy_since: Some(cx.clock), ..Closed::default() };
        (self.successes, self.failure_count) = (0, 0);
        self.closed_epoch = self.epoch.saturating_add(1);
        self.transition_to(cx, Phase::Closed(closed), reason, initiator);
    }

    /// Applies the changes that depend on time alone.
    pub(super) fn tick(&mut self, cx: &Context<'_>) {
        self.decay(cx);
        self.end_mode(cx);
        if let Phase::HalfOpen { opened_at, probe } = self.phase
            && probe.lease_until <= cx.clock
        {
            let phase = Phase::Open { opened_at, retry_at: probe.lease_until, retry_after_until: None };
            self.transition_to(cx, phase, TransitionReason::LeaseEnded, Initiator::Node { node: probe.node });
        }
    }

    fn end_mode(&mut self, cx: &Context<'_>) {
        if self.mode == Mode::Auto || self.mode_until.is_some_and(|until| until > cx.clock) {
            return;
        }
        let mode = self.mode;
        (self.mode, self.mode_until, self.actor, self.reason) = (Mode::Auto, None, None, None);
        // Nodes report again; a breaker that was forced open is probed before it closes.
        let phase = match &self.phase {
            Phase::Closed(closed) => Phase::Closed(closed.without_votes(cx.clock)),
            other => other.clone(),
        };
        self.transition_to(cx, phase, TransitionReason::ModeEnded { mode }, Initiator::Cluster);
    }

    /// While closed: drops votes that have lapsed, and lets `trip_count` fall.
    fn decay(&mut self, cx: &Context<'_>) {
        let config = self.settings(cx.defaults);
        self.trip_count = self.trips_at(cx.defaults, cx.clock);
        let Phase::Closed(closed) = &mut self.phase else { return };
        if let Some(since) = closed.healthy_from(&config, cx.clock) {
            let terms = healthy_periods(&config, since, cx.clock);
            closed.healthy_since = Some(since.plus(config.reset_timeout().saturating_mul(terms)));
        }
        closed.votes.retain(|_, vote| !vote.is_expired(&config, cx.clock));
        closed.sync_timers(cx.clock);
    }
}

/// Whole reset timeouts since `since`.
pub(super) fn healthy_periods(config: &Config, since: Timestamp, now: Timestamp) -> u32 {
    let term = config.reset_timeout().as_millis().max(1);
    u32::try_from(now.since(since).as_millis() / term).unwrap_or(u32::MAX)
}

impl Closed {
    /// Since when no node has called it unhealthy. Lapsed failure reports no longer count.
    pub(super) fn healthy_from(&self, config: &Config, now: Timestamp) -> Option<Timestamp> {
        if self.healthy_since.is_some() {
            return self.healthy_since;
        }
        let accusing = || self.votes.values().filter(|vote| vote.is_unhealthy());
        if accusing().any(|vote| !vote.is_expired(config, now)) {
            return None;
        }
        accusing().map(|vote| vote.at.plus(config.window())).max()
    }

    /// The same data without votes: nodes report again.
    pub(super) fn without_votes(&self, clock: Timestamp) -> Self {
        Self { healthy_since: self.healthy_since.or(Some(clock)), ..Self::default() }
    }

    /// Keeps `healthy_since` and `decide_at` in step with the votes.
    pub(super) fn sync_timers(&mut self, clock: Timestamp) {
        if self.has_failure_reports() {
            self.healthy_since = None;
        } else {
            self.decide_at = None;
            self.healthy_since = self.healthy_since.or(Some(clock));
        }
    }

    pub(super) fn has_failure_reports(&self) -> bool {
        self.votes.values().any(Vote::is_unhealthy)
    }
}
