//! The breaker of one target, as the cluster has agreed on it.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::Vector;
use serde::{Deserialize, Serialize};
use strum::IntoStaticStr;

use super::transition::healthy_periods;
use super::{BreakerVote, Config, Counts, Initiator, Transition, TransitionReason};
use crate::id::NodeId;
use crate::time::Timestamp;

/// The three states, without their data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum State {
    /// Deliveries go out.
    Closed,
    /// No deliveries go out.
    Open,
    /// One node sends one delivery at a time.
    HalfOpen,
}

/// What decides whether deliveries go out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Mode {
    /// The nodes' evidence.
    Auto,
    /// An operator: no delivery goes out.
    ForcedOpen,
    /// An operator: all deliveries go out, whatever nodes see.
    ForcedClosed,
    /// All deliveries go out; the breaker only records what it would have done.
    Observe,
}

impl Mode {
    /// Whether an operator overrides the nodes' evidence.
    #[must_use]
    pub const fn is_forced(self) -> bool {
        matches!(self, Self::ForcedOpen | Self::ForcedClosed)
    }
}

/// What one node reported about the target. It lapses after one window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Vote {
    /// When it was reported.
    pub at: Timestamp,
    /// For or against opening.
    pub verdict: BreakerVote<Timestamp>,
    /// The calls it rests on.
    pub counts: Counts,
    /// The end of the wait that the target asked for.
    pub retry_after_until: Option<Timestamp>,
}

/// The data of a closed breaker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Closed {
    /// The nodes' votes, at most one each. Nodes that abstain have none.
    pub votes: BTreeMap<NodeId, Vote>,
    /// When the votes are to be counted.
    pub decide_at: Option<Timestamp>,
    /// Start of the time in which no node called it unhealthy, less what has already lowered `trip_count`.
    pub healthy_since: Option<Timestamp>,
}

/// The only grant on the target's next delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Probe {
    /// The node that holds it.
    pub node: NodeId,
    /// When it was granted, or renewed after a success.
    pub granted_at: Timestamp,
    /// A delivery must begin before this, so that it has ended, answered or not, when the grant ends.
    pub begin_before: Timestamp,
    /// When it ends, reported or not.
    pub lease_until: Timestamp,
}

/// A state with its data.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Phase {
    /// Deliveries go out.
    Closed(Closed),
    /// No deliveries go out.
    Open {
        /// When it last stopped being closed.
        opened_at: Timestamp,
        /// When a node with a due message may first ask for the probe.
        retry_at: Timestamp,
        /// The end of the wait that the target asked for.
        retry_after_until: Option<Timestamp>,
    },
    /// One node sends one delivery at a time.
    HalfOpen {
        /// When it last stopped being closed.
        opened_at: Timestamp,
        /// The grant of the node that may deliver.
        probe: Probe,
    },
}

/// One service's breaker. A service without one is closed, in mode auto, at epoch 0.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Record {
    /// Rises with each change except votes: a command with another epoch has no effect. A record begins at
    /// the log index of the entry that created it, so that no epoch is reused when a service name is.
    pub epoch: u64,
    /// Whether it is closed, open or half-open, with the data of that state.
    pub phase: Phase,
    /// What decides whether deliveries go out.
    pub mode: Mode,
    /// When the mode ends; none for auto.
    pub mode_until: Option<Timestamp>,
    /// Who set the mode.
    pub actor: Option<Arc<str>>,
    pub reason: Option<Arc<str>>,
    /// Settings from an operator; if `None`, those that the service registered with, or the cluster's
    /// defaults, apply.
    pub config: Option<Config>,
    /// How often it has opened without a long enough healthy time in between. Decides how long it stays open
    /// the next time.
    pub trip_count: u32,
    /// Probes that succeeded since the last failure.
    pub successes: u32,
    /// Failures in the evidence that decided the last transition.
    pub failure_count: u32,
    /// Newest failure reported by any node.
    pub last_failure: Option<Timestamp>,
    /// Newest success reported by any node.
    pub last_success: Option<Timestamp>,
    /// Epoch at which it last closed, by probes or by an operator. Nodes forget earlier calls then, and start
    /// slowly.
    pub closed_epoch: u64,
    /// The last transitions, newest last.
    pub transitions: Vector<Transition>,
}

impl Default for Record {
    fn default() -> Self {
        Self {
            epoch: 0,
            phase: Phase::Closed(Closed::default()),
            mode: Mode::Auto,
            mode_until: None,
            actor: None,
            reason: None,
            config: None,
            trip_count: 0,
            successes: 0,
            failure_count: 0,
            last_failure: None,
            last_success: None,
            closed_epoch: 0,
            transitions: Vector::new(),
        }
    }
}

impl Record {
    /// Transitions to keep.
    pub const MAX_TRANSITIONS: usize = 100;

    /// Its phase, without the data.
    #[must_use]
    pub const fn state(&self) -> State {
        match self.phase {
            Phase::Closed(_) => State::Closed,
            Phase::Open { .. } => State::Open,
            Phase::HalfOpen { .. } => State::HalfOpen,
        }
    }

    /// Whether failures keep it from delivering freely.
    #[must_use]
    pub const fn is_tripped(&self) -> bool {
        matches!(self.mode, Mode::Auto) && !matches!(self.phase, Phase::Closed(_))
    }

    /// Its own settings, or `defaults` if it has none.
    #[must_use]
    pub fn settings(&self, defaults: &Config) -> Config {
        self.config.unwrap_or(*defaults)
    }

    /// When the next delivery may be tried; `None` if all may go out now.
    #[must_use]
    pub const fn retry_at(&self) -> Option<Timestamp> {
        match &self.phase {
            Phase::Closed(_) => None,
            Phase::Open { retry_at, .. } => Some(*retry_at),
            Phase::HalfOpen { probe, .. } => Some(probe.lease_until),
        }
    }

    /// When the leader must propose an `Advance` unless something else comes first: to count votes, or to end
    /// a grant or a mode. `None` for an idle breaker, which costs no log entries.
    #[must_use]
    pub fn due_at(&self) -> Option<Timestamp> {
        let own = match &self.phase {
            Phase::Closed(closed) => closed.decide_at,
            Phase::Open { .. } => None,
            Phase::HalfOpen { probe, .. } => Some(probe.lease_until),
        };
        own.into_iter().chain(self.mode_until).min()
    }

    /// When it last stopped being closed; `None` if it is closed.
    #[must_use]
    pub const fn opened_at(&self) -> Option<Timestamp> {
        match &self.phase {
            Phase::Closed(_) => None,
            Phase::Open { opened_at, .. } | Phase::HalfOpen { opened_at, .. } => Some(*opened_at),
        }
    }

    /// Whether the current state follows from an operator's override: since then, neither the nodes nor time
    /// have changed it.
    #[must_use]
    pub fn is_overridden(&self) -> bool {
        let sets_state = |why: &TransitionReason| {
            matches!(why, TransitionReason::Reset | TransitionReason::ModeSet { .. })
        };
        let mut since = self.transitions.iter().rev().take_while(|move_| !sets_state(&move_.reason));
        self.mode != Mode::Auto || since.all(|move_| matches!(move_.initiator, Initiator::Operator { .. }))
    }

    /// An operator's newest override that resumes deliveries at once: a reset, or forcing the breaker closed.
    #[must_use]
    pub fn manual_close(&self) -> Option<&Transition> {
        let lets_go = |why: &TransitionReason| {
            matches!(why, TransitionReason::Reset | TransitionReason::ModeSet { mode: Mode::ForcedClosed })
        };
        self.transitions.iter().rev().find(|move_| lets_go(&move_.reason))
    }

    /// The epoch of [`Self::manual_close`]; 0 if there is none.
    #[must_use]
    pub fn manual_close_epoch(&self) -> u64 {
        self.manual_close().map_or(0, |move_| move_.epoch)
    }

    /// What `trip_count` has fallen to at `now`.
    #[must_use]
    pub fn trips_at(&self, defaults: &Config, now: Timestamp) -> u32 {
        let Phase::Closed(closed) = &self.phase else { return self.trip_count };
        let config = self.settings(defaults);
        let since = closed.healthy_from(&config, now);
        self.trip_count.saturating_sub(since.map_or(0, |since| healthy_periods(&config, since, now)))
    }
}
