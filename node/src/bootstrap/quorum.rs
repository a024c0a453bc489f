//! Which nodes need a vote before the cluster takes writes.

use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::{Clock as _, Replicator as _};
use hub_core::reloadable::Reloadable;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::ControlGroup;

use super::RETRY_BACKOFF;
use crate::context::NodeContext;
use crate::groups::{Groups, MessageGroup};
use crate::identity::Identity;

/// How long this node waits for its vote after it has caught up.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether the second node votes at once: if the operator wants that, or if the cluster is being formed and
/// needs the vote to begin. Otherwise it waits for a third, because a cluster of two stops when either of
/// them stops.
const fn promotes_second_node(two_nodes: bool, identity: &Identity) -> bool {
    two_nodes || identity.forming.is_some()
}

/// The same for the membership reconciler. Once the cluster has formed, the setting alone decides.
pub(crate) fn second_voter_policy(
    context: &NodeContext,
    groups: &Groups,
    identity: &Identity,
) -> Reloadable<bool> {
    let wanted = context.config.raft.two_nodes;
    let votes = Reloadable::from(promotes_second_node(wanted, identity));
    let later = votes.clone();
    let identity = identity.clone();
    let control = groups.control.clone();
    let messages = groups.messages.group.clone();
    let kind = TaskKind {
        name: "second_vote",
        stage: Stage::Base,
        on_error: OnError::StopNode,
        on_cancel: OnCancel::Drop,
    };
    context.tasks.spawn_once(kind, |_| async move {
        wait_for_quorum(&identity, &control, messages.as_ref()).await;
        later.set(wanted);
        Ok(())
    });
    votes
}

/// While a cluster is being formed, waits until a majority of its nodes votes. It accepts no writes before
/// that.
pub(crate) async fn wait_for_quorum(
    identity: &Identity,
    control: &ControlGroup,
    messages: Option<&MessageGroup>,
) {
    let Some(expect) = identity.forming else { return };
    let majority = usize::from(expect) / 2 + 1;
    let votes = |voters: Vec<NodeId>| voters.len() >= majority;
    while !(votes(control.status().voters) && messages.is_none_or(|group| votes(group.status().voters))) {
        tokio::time::sleep(RETRY_BACKOFF).await;
    }
}

/// Like [`wait_for_quorum`], but gives up if this node gets no vote. A new cluster lets this node vote as
/// soon as it has caught up. If it does not, it was formed before, and has lost its other voters, perhaps in
/// a recovery. This node then starts without a vote.
pub(crate) async fn wait_at_start(context: &NodeContext, groups: &Groups, identity: &Identity) {
    let control = &groups.control;
    let gets_no_vote = async {
        loop {
            let is_caught_up =
                control.read_barrier(context.clock.instant() + PROMOTION_TIMEOUT).await.is_ok();
            tokio::time::sleep(PROMOTION_TIMEOUT).await;
            let votes = identity.node.is_some_and(|node| control.status().voters.contains(&node));
            if is_caught_up && !votes {
                return;
            }
        }
    };
    tokio::select! {
        () = wait_for_quorum(identity, control, groups.messages.group.as_ref()) => {}
        () = gets_no_vote => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store_kind::StoreKind;

    #[test]
    fn the_second_node_votes_at_once_only_while_the_cluster_is_formed() {
        let founder = Identity::joiner(1, StoreKind::Embedded).forming(3).as_founder(7);
        assert!(promotes_second_node(false, &founder));
        let left = founder.established().recovering().rebuilt(false).recovered();
        assert!(!promotes_second_node(false, &left) && promotes_second_node(true, &left));
    }
}
