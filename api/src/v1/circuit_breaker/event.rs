//! The history of a breaker: what changed it, when, why, and by whom.

use std::sync::Arc;

use hub_core::breaker::{Initiator, Mode, Record, Transition, TransitionReason};
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use super::view::{ModeView, StateView};

/// Why a breaker changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventWhy {
    /// More nodes voted the target unhealthy than objected.
    Votes,
    /// The same in mode `observe`: the breaker would have opened.
    WouldOpen,
    /// A node was allowed to send the probe.
    ProbeGranted,
    /// Enough probes succeeded.
    ProbesSucceeded,
    /// A probe failed.
    ProbeFailed,
    /// A probe was throttled.
    ProbeThrottled,
    /// The probe's lease ended without a result.
    LeaseEnded,
    /// An operator set `mode`.
    ModeSet,
    /// `mode` expired.
    ModeEnded,
    /// An operator closed the breaker and zeroed its counters.
    Reset,
    /// An operator changed the breaker's settings.
    Configured,
}

/// Who changed a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum EventSource {
    /// The nodes together.
    Cluster,
    /// The node `node_id`.
    Node,
    /// The operator `actor`.
    Operator,
}

/// One change of a breaker.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerEvent {
    /// When it happened.
    pub at: Timestamp,
    /// The breaker's epoch after the change.
    pub epoch: u64,
    /// The state before.
    pub from: StateView,
    /// The state after.
    pub to: StateView,
    /// Why.
    pub why: EventWhy,
    /// The mode that was set, or that ended.
    pub mode: Option<ModeView>,
    /// Number of nodes that voted the target unhealthy.
    pub unhealthy: Option<u32>,
    /// Number of nodes that objected.
    pub objections: Option<u32>,
    /// By whom.
    pub by: EventSource,
    /// The node.
    pub node_id: Option<u64>,
    /// The operator.
    pub actor: Option<Arc<str>>,
    /// Why, in the operator's words.
    pub reason: Option<Arc<str>>,
}

/// The reason as the API names it, with its mode and votes.
fn reason_view(why: TransitionReason) -> (EventWhy, Option<Mode>, Option<(u32, u32)>) {
    match why {
        TransitionReason::Votes { unhealthy, objections } => {
            (EventWhy::Votes, None, Some((unhealthy, objections)))
        }
        TransitionReason::WouldOpen { unhealthy, objections } => {
            (EventWhy::WouldOpen, None, Some((unhealthy, objections)))
        }
        TransitionReason::ProbeGranted => (EventWhy::ProbeGranted, None, None),
        TransitionReason::ProbesSucceeded => (EventWhy::ProbesSucceeded, None, None),
        TransitionReason::ProbeFailed => (EventWhy::ProbeFailed, None, None),
        TransitionReason::ProbeThrottled => (EventWhy::ProbeThrottled, None, None),
        TransitionReason::LeaseEnded => (EventWhy::LeaseEnded, None, None),
        TransitionReason::ModeSet { mode } => (EventWhy::ModeSet, Some(mode), None),
        TransitionReason::ModeEnded { mode } => (EventWhy::ModeEnded, Some(mode), None),
        TransitionReason::Reset => (EventWhy::Reset, None, None),
        TransitionReason::Configured => (EventWhy::Configured, None, None),
    }
}

impl From<&Transition> for BreakerEvent {
    fn from(transition: &Transition) -> Self {
        let (why, mode, votes) = reason_view(transition.reason);
        let (by, node_id, actor, reason) = match &transition.initiator {
            Initiator::Cluster => (EventSource::Cluster, None, None, None),
            Initiator::Node { node } => (EventSource::Node, Some(node.0), None, None),
            Initiator::Operator { actor, reason } => {
                (EventSource::Operator, None, Some(actor.clone()), reason.clone())
            }
        };
        Self {
            at: transition.at,
            epoch: transition.epoch,
            from: transition.from.into(),
            to: transition.to.into(),
            why,
            mode: mode.map(ModeView::from),
            unhealthy: votes.map(|(unhealthy, _)| unhealthy),
            objections: votes.map(|(_, objections)| objections),
            by,
            node_id,
            actor,
            reason,
        }
    }
}

/// The last changes of a breaker, at most 100, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct BreakerEvents {
    /// The changes.
    pub items: Vec<BreakerEvent>,
}

impl From<&Record> for BreakerEvents {
    fn from(record: &Record) -> Self {
        Self { items: record.transitions.iter().rev().map(BreakerEvent::from).collect() }
    }
}
