//! Converts the history of a breaker to its view.

use hub_core::breaker::{Initiator, Mode, Record, Transition, TransitionReason};
use hub_types::breaker::{BreakerEvent, BreakerEvents, EventSource, EventWhy};

use super::view::{mode_view, state_view};

pub(super) fn events_view(record: &Record) -> BreakerEvents {
    BreakerEvents { items: record.transitions.iter().rev().map(event_view).collect() }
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

fn event_view(transition: &Transition) -> BreakerEvent {
    let (why, mode, votes) = reason_view(transition.reason);
    let (by, node_id, actor, reason) = match &transition.initiator {
        Initiator::Cluster => (EventSource::Cluster, None, None, None),
        Initiator::Node { node } => (EventSource::Node, Some(node.0), None, None),
        Initiator::Operator { actor, reason } => {
            (EventSource::Operator, None, Some(actor.to_string()), reason.as_deref().map(str::to_owned))
        }
    };
    BreakerEvent {
        at: transition.at,
        epoch: transition.epoch,
        from: state_view(transition.from).to_string(),
        to: state_view(transition.to).to_string(),
        why: why.to_string(),
        mode: mode.map(|mode| mode_view(mode).to_string()),
        unhealthy: votes.map(|(unhealthy, _)| unhealthy),
        objections: votes.map(|(_, objections)| objections),
        by: by.to_string(),
        node_id,
        actor,
        reason,
    }
}
