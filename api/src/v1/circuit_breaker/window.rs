//! Converts the nodes' windows of calls to a target, and their votes, to their views.

use hub_core::breaker::{BreakerVote, Cause, Counts, Vote};
use hub_core::id::{InstanceId, NodeId};
use hub_core::outlier::Cooldown;
use hub_core::port::PeerWindow;
use hub_types::breaker::{CauseView, CountsView, RestView, StandView, VoteView, WindowStatus, WindowView};

pub(super) fn window_view(node: NodeId, window: &PeerWindow) -> WindowView {
    let (status, live) = match window {
        PeerWindow::Reported(live) => (WindowStatus::Seen, Some(live)),
        PeerWindow::Unused => (WindowStatus::Unused, None),
        PeerWindow::Unreachable => (WindowStatus::Unreachable, None),
    };

    WindowView {
        node_id: node.0,
        status: status.to_string(),
        unhealthy: live.and_then(|live| live.verdict).map(|cause| cause_view(cause).to_string()),
        since: live.and_then(|live| live.since),
        counts: live.map(|live| counts_view(live.window.counts)),
        last_success_time: live.and_then(|live| live.window.last_success),
        last_failure_time: live.and_then(|live| live.window.last_failure),
        limit: live.map(|live| live.limit),
        resting: live.map_or_else(Vec::new, |live| live.cooldowns.iter().map(rest_view).collect()),
    }
}

pub(super) fn vote_view(node: NodeId, vote: &Vote) -> VoteView {
    let (stand, cause, since) = match vote.verdict {
        BreakerVote::Unhealthy { cause, since } => (StandView::Unhealthy, Some(cause), Some(since)),
        BreakerVote::Healthy { success } => (StandView::Healthy, None, success),
    };

    VoteView {
        node_id: node.0,
        stand: stand.to_string(),
        cause: cause.map(|cause| cause_view(cause).to_string()),
        at: vote.at,
        since,
        counts: counts_view(vote.counts),
    }
}

fn rest_view((instance, cooldown): &(InstanceId, Cooldown)) -> RestView {
    RestView {
        instance: instance.to_string(),
        until: cooldown.until,
        reason: cooldown.cause.into_str().into(),
    }
}

const fn cause_view(cause: Cause) -> CauseView {
    match cause {
        Cause::Consecutive => CauseView::Consecutive,
        Cause::FailureRate => CauseView::FailureRate,
        Cause::SlowRate => CauseView::SlowRate,
    }
}

const fn counts_view(counts: Counts) -> CountsView {
    let Counts { calls, failures, slow, consecutive } = counts;
    CountsView { calls, failures, slow, consecutive }
}
