//! Breakers as the API shows them.

use std::sync::Arc;

use hub_core::breaker::{BreakerVote, Mode, Phase, Probe, Record, State, Vote};
use hub_core::control;
use hub_core::id::{NodeId, ServiceName};
use hub_core::port::Backlog;
use hub_core::time::Timestamp;
use hub_types::breaker::BreakerSettings;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use super::window::{CauseView, CountsView, WindowView};

/// The state of a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StateView {
    /// Deliveries go out.
    Closed,
    /// No deliveries go out: messages wait, and use up no attempts.
    Open,
    /// One delivery at a time goes out, from one node.
    HalfOpen,
}

impl From<State> for StateView {
    fn from(state: State) -> Self {
        match state {
            State::Closed => Self::Closed,
            State::Open => Self::Open,
            State::HalfOpen => Self::HalfOpen,
        }
    }
}

impl StateView {
    /// Parses the name of a state.
    #[must_use]
    pub fn parse(word: &str) -> Option<Self> {
        match word {
            "closed" => Some(Self::Closed),
            "open" => Some(Self::Open),
            "half_open" => Some(Self::HalfOpen),
            _ => None,
        }
    }
}

/// Who decides whether deliveries go out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ModeView {
    /// The cluster, from what its nodes see.
    Auto,
    /// An operator: no deliveries go out.
    ForcedOpen,
    /// An operator: all deliveries go out, whatever nodes see.
    ForcedClosed,
    /// All deliveries go out; the breaker only records what it would have done.
    Observe,
}

impl From<Mode> for ModeView {
    fn from(mode: Mode) -> Self {
        match mode {
            Mode::Auto => Self::Auto,
            Mode::ForcedOpen => Self::ForcedOpen,
            Mode::ForcedClosed => Self::ForcedClosed,
            Mode::Observe => Self::Observe,
        }
    }
}

/// State and mode combined, at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EffectiveState {
    /// Deliveries go out.
    Closed,
    /// No deliveries go out before `retry_at`.
    Open,
    /// `retry_at` has passed: the first node that holds a due message may send it as a probe.
    ProbeDue,
    /// One delivery at a time goes out, from one node.
    HalfOpen,
    /// No deliveries go out: an operator holds the breaker open.
    ForcedOpen,
    /// All deliveries go out: an operator holds the breaker closed.
    ForcedClosed,
    /// All deliveries go out; the breaker only records what it would have done.
    Observe,
}

impl EffectiveState {
    pub(crate) fn of(record: &Record, now: Timestamp) -> Self {
        let mode_stands = record.mode_until.is_none_or(|until| until > now);
        match (record.mode, &record.phase) {
            (Mode::ForcedOpen, _) if mode_stands => Self::ForcedOpen,
            (Mode::ForcedClosed, _) if mode_stands => Self::ForcedClosed,
            (Mode::Observe, _) if mode_stands => Self::Observe,
            (_, Phase::Closed(_)) => Self::Closed,
            (_, Phase::HalfOpen { probe, .. }) if probe.lease_until > now => Self::HalfOpen,
            (_, Phase::Open { retry_at, .. }) if *retry_at > now => Self::Open,
            (_, Phase::Open { .. } | Phase::HalfOpen { .. }) => Self::ProbeDue,
        }
    }
}

/// A service's breaker.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerView {
    /// The service.
    #[schema(example = "inventory")]
    pub service: String,
    /// The state agreed by the cluster.
    pub state: StateView,
    /// What applies at this moment, from `state`, `mode` and the time.
    pub effective_state: EffectiveState,
    /// When the next delivery may be tried; absent while the breaker is closed.
    pub retry_at: Option<Timestamp>,
    /// When the breaker opened; absent while it is closed.
    pub opened_at: Option<Timestamp>,
    /// Who decides whether deliveries go out.
    pub mode: ModeView,
    /// When the mode ends and `auto` applies again.
    pub mode_until: Option<Timestamp>,
    /// The operator who set the current mode.
    pub actor: Option<Arc<str>>,
    /// Why, in the operator's words.
    pub reason: Option<Arc<str>>,
    /// Failures in the evidence that decided the last transition.
    pub failure_count: u32,
    /// Openings without a long enough healthy period in between. Each one makes the next last longer.
    pub trip_count: u32,
    /// Newest failure that was reported.
    pub last_failure_time: Option<Timestamp>,
    /// Newest success that was reported.
    pub last_success_time: Option<Timestamp>,
    /// Rises with each change; also sent as `ETag`. 0: the breaker has never changed.
    pub epoch: u64,
}

impl BreakerView {
    /// The breaker of `service` at `now`.
    #[must_use]
    pub fn new(service: &ServiceName, record: &Record, state: &control::State, now: Timestamp) -> Self {
        // The record keeps the last override, even after the breaker has moved on by itself.
        let is_ordered = record.is_overridden();
        Self {
            service: service.to_string(),
            state: record.state().into(),
            effective_state: EffectiveState::of(record, now),
            retry_at: record.retry_at(),
            opened_at: record.opened_at(),
            mode: record.mode.into(),
            mode_until: record.mode_until,
            actor: record.actor.clone().filter(|_| is_ordered),
            reason: record.reason.clone().filter(|_| is_ordered),
            failure_count: record.failure_count,
            trip_count: record.trips_at(state.base_breaker_config(service), now),
            last_failure_time: record.last_failure,
            last_success_time: record.last_success,
            epoch: record.epoch,
        }
    }
}

/// Breakers, by service.
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerPage {
    /// The breakers.
    pub items: Vec<BreakerView>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
}

/// A service's breaker with the evidence behind its state.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerDetail {
    /// The breaker.
    #[serde(flatten)]
    pub breaker: BreakerView,
    /// When the breaker opens, and for how long.
    pub config: BreakerConfigView,
    /// The nodes' votes on the target, while the breaker is closed. A node without traffic to the target has
    /// no vote.
    pub votes: Vec<VoteView>,
    /// When the votes are counted.
    pub decide_at: Option<Timestamp>,
    /// The current probe, while the breaker is half open.
    pub probe: Option<ProbeView>,
    /// Probes that succeeded since the last failure.
    pub successes: u32,
    /// Each node's current view of the target, sorted by node. Nodes that do not answer are listed, too.
    pub windows: Vec<WindowView>,
    /// Failures in the windows of the nodes that answered.
    pub live_failure_count: u32,
    /// The messages for the target; absent while the message store does not answer.
    pub backlog: Option<BreakerBacklog>,
}

impl BreakerDetail {
    /// The breaker of `service` at `now`.
    #[must_use]
    pub fn new(
        service: &ServiceName,
        record: &Record,
        state: &control::State,
        windows: Vec<WindowView>,
        backlog: Option<&Backlog>,
        now: Timestamp,
    ) -> Self {
        let (votes, decide_at) = match &record.phase {
            Phase::Closed(closed) => {
                let votes = closed.votes.iter().map(|(node, vote)| VoteView::new(*node, vote)).collect();
                (votes, closed.decide_at)
            }
            Phase::Open { .. } | Phase::HalfOpen { .. } => (Vec::new(), None),
        };
        let probe = match &record.phase {
            Phase::HalfOpen { probe, .. } => Some(ProbeView::from(probe)),
            Phase::Closed(_) | Phase::Open { .. } => None,
        };
        Self {
            breaker: BreakerView::new(service, record, state, now),
            config: BreakerConfigView {
                own: record.config.is_some(),
                registered: state.services.get(service).is_some_and(|service| service.breaker.is_some()),
                settings: record.settings(state.base_breaker_config(service)).into(),
            },
            votes,
            decide_at,
            probe,
            successes: record.successes,
            live_failure_count: windows.iter().map(WindowView::failures).fold(0, u32::saturating_add),
            windows,
            backlog: backlog.map(BreakerBacklog::from),
        }
    }
}

/// When a breaker opens, and for how long.
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerConfigView {
    /// Whether an operator set these settings.
    pub own: bool,
    /// Whether the service registered with breaker settings. They apply unless an operator set others. If
    /// neither did, the cluster's defaults apply.
    pub registered: bool,
    /// The settings.
    #[serde(flatten)]
    pub settings: BreakerSettings,
}

/// A vote for or against opening the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum StandView {
    /// The target is unhealthy.
    Unhealthy,
    /// The target is healthy: the node objects to opening.
    Healthy,
}

/// One node's vote on the target.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct VoteView {
    /// The node.
    pub node_id: u64,
    /// A vote for or against opening the breaker.
    pub stand: StandView,
    /// Why the node votes for opening.
    pub cause: Option<CauseView>,
    /// When the node voted.
    pub at: Timestamp,
    /// The first failure behind a vote for opening, or the newest success behind a vote against it.
    pub since: Option<Timestamp>,
    /// The calls behind the vote.
    pub counts: CountsView,
}

impl VoteView {
    fn new(node: NodeId, vote: &Vote) -> Self {
        let (stand, cause, since) = match vote.verdict {
            BreakerVote::Unhealthy { cause, since } => {
                (StandView::Unhealthy, Some(cause.into()), Some(since))
            }
            BreakerVote::Healthy { success } => (StandView::Healthy, None, success),
        };
        Self { node_id: node.0, stand, cause, at: vote.at, since, counts: vote.counts.into() }
    }
}

/// The one delivery that a half-open breaker lets through.
#[derive(Debug, Serialize, ToSchema)]
pub struct ProbeView {
    /// The node that may send it.
    pub node_id: u64,
    /// When the node was allowed to send it.
    pub granted_at: Timestamp,
    /// When its lease ends, whether or not a result was reported.
    pub lease_until: Timestamp,
}

impl From<&Probe> for ProbeView {
    fn from(probe: &Probe) -> Self {
        Self { node_id: probe.node.0, granted_at: probe.granted_at, lease_until: probe.lease_until }
    }
}

/// The messages for the target, from counters that may lag slightly.
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerBacklog {
    /// Messages that wait. Behind an open breaker they use up no attempts.
    pub waiting: u64,
    /// Messages being delivered.
    pub in_flight: u64,
    /// When the oldest of these messages was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Timestamp>,
}

impl From<&Backlog> for BreakerBacklog {
    fn from(backlog: &Backlog) -> Self {
        Self {
            waiting: backlog.depth.saturating_sub(backlog.in_flight),
            in_flight: backlog.in_flight,
            oldest: backlog.oldest,
        }
    }
}
