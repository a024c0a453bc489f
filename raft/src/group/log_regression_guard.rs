//! Keeps a node with an old copy of its data folder from electing a leader that lacks committed entries. A
//! node cannot tell by itself that its folder was restored to an earlier state. So at every start, it asks
//! each other node once how far its log must reach, and [holds](super::vote_hold) its vote until it does.
//! [`hub_core::membership::log_regression`] decides the answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hub_core::error::chain;
use hub_core::id::NodeId;
use hub_core::membership::log_regression::{LogPosition, Role, required_position};
use hub_core::port::StateMachine;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;

use super::core::Core;
use super::vote_hold::VoteHold;
use crate::network::TransportInner;
use crate::proto::{self as pb, log_id_from_proto, log_id_to_proto};
use crate::type_config::{C, LogId, log_id};

/// Time limit for another node's answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(2);
/// How often to check whether the log has caught up, and to ask while an election may begin.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How often to ask while there is a leader.
const QUERY_INTERVAL: Duration = Duration::from_millis(500);

/// Another node's answer.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequiredPosition {
    /// The position that this node's log must reach.
    required: Option<LogId>,
    /// The last entry that this node has acknowledged to the answering one.
    matched: Option<LogId>,
}

impl RequiredPosition {
    /// Holds the vote if this node's log, which ends at `last`, is too short.
    pub(super) fn apply(self, group: &str, vote_hold: &VoteHold, last: Option<LogId>) {
        vote_hold.require(self.required, last);
        // Any node that was away is behind. Only a lost acknowledgement proves an old copy.
        if self.matched > last {
            tracing::warn!(
                group,
                has = index(last),
                had = index(self.matched),
                "this folder is an old copy: it lacks entries that the node has acknowledged, so the node votes only for nodes that have them until it has caught up"
            );
        }
    }
}

fn index(id: Option<LogId>) -> u64 {
    id.map_or(0, |id| id.index())
}

fn position(id: LogId) -> LogPosition {
    let leader = id.committed_leader_id();
    LogPosition { leader: (leader.term, leader.node_id), index: id.index() }
}

fn required_id(role: Role, committed: Option<LogId>) -> Option<LogId> {
    let LogPosition { leader: (term, node), index } = required_position(role, committed.map(position))?;
    Some(log_id(term, node, index))
}

impl<M: StateMachine> Core<M> {
    /// Answers a node that has started.
    pub(super) async fn handle_recall(&self, node: NodeId) -> Result<pb::RecallReply, Fatal<C>> {
        let state = self.raft.log_state().await?;
        let progress = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            metrics.replication.as_ref().and_then(|followers| followers.get(&node.0).copied())
        };
        let matched = progress.flatten();
        let role = match state.leading {
            Some(id) => Role::Leader { leader: (id.term, id.node_id), matched: matched.map(position) },
            None if state.voters.contains(&self.transport.node().0) => {
                Role::Voter { last: state.last_log_id.map(position) }
            }
            None => Role::Learner,
        };
        let required = required_id(role, state.committed);
        let encode = |id: Option<LogId>| id.as_ref().map(log_id_to_proto);
        Ok(pb::RecallReply {
            answer: Some(pb::RecallAnswer { required: encode(required), matched: encode(matched) }),
        })
    }

    /// All other nodes that this one knows. The members may have changed since it last heard of them.
    fn other_nodes(&self) -> BTreeSet<NodeId> {
        let status = self.status();
        let mut nodes = known_nodes(&self.transport.inner);
        nodes.extend(status.voters.into_iter().chain(status.learners));
        nodes.remove(&self.transport.node());
        nodes
    }

    /// Asks a node until it answers; `None` if it leaves the cluster first.
    async fn query_with_retry(&self, node: NodeId) -> Option<RequiredPosition> {
        while self.other_nodes().contains(&node) {
            if let Some(response) = query(&self.transport.inner, &self.options.name, node).await {
                return Some(response);
            }
            let has_leader = self.leadership.borrow().leader.is_some();
            tokio::time::sleep(if has_leader { QUERY_INTERVAL } else { POLL_INTERVAL }).await;
        }
        None
    }

    /// Asks all nodes that are not among `asked`, and holds the vote for as long as necessary, even if that
    /// cannot be stored. One answer is not enough: it may come from a node that lags, or from a leader that
    /// has been replaced.
    async fn guard_log_regression(&self, mut queried: BTreeSet<NodeId>) -> Result<(), Fatal<C>> {
        let group = &self.options.name;
        let mut questions = FuturesUnordered::new();
        let mut stored = true;
        let mut was_blocked = false;
        loop {
            let unasked = self.other_nodes().into_iter().filter(|node| queried.insert(*node));
            questions.extend(unasked.map(|node| self.query_with_retry(node)));
            if self.vote_hold.is_held() {
                self.vote_hold.release(self.raft.last_log_id().await?);
            }
            let is_held = self.vote_hold.is_held();
            self.raft.allow_elections(!is_held);
            let result = self.vote_hold.persist();
            if let Err(error) = &result
                && stored
            {
                tracing::error!(%group, error = %chain(error), "cannot store whether this node may vote, trying again");
            }
            stored = result.is_ok();
            let is_blocked = is_held
                && self.leader_contact.is_quorum_lost()
                && self.status().voters.contains(&self.transport.node());
            if is_blocked && !was_blocked {
                tracing::warn!(
                    %group,
                    needs = index(self.vote_hold.until()),
                    "there is no leader, and this node lacks entries that it may have acknowledged: it votes only for a node that has them. If such a node is down, start it"
                );
            }
            was_blocked = is_blocked;
            if questions.is_empty() && stored && !is_held {
                return Ok(());
            }
            tokio::select! {
                Some(response) = questions.next() => {
                    if let Some(response) = response {
                        response.apply(group, &self.vote_hold, self.raft.last_log_id().await?);
                    }
                }
                () = tokio::time::sleep(if is_held { POLL_INTERVAL } else { QUERY_INTERVAL }) => {}
            }
        }
    }
}

/// Runs in the background until all other nodes have answered and the log has caught up. `answered` need not
/// be asked again.
pub(super) async fn run<M: StateMachine>(core: Arc<Core<M>>, responded: BTreeSet<NodeId>) {
    // `leadership::watch_leadership` reports a failure of the group.
    drop(core.guard_log_regression(responded).await);
}

/// The other nodes whose addresses are known.
fn known_nodes(transport: &TransportInner) -> BTreeSet<NodeId> {
    transport.addresses().into_iter().map(|(node, _)| node).filter(|node| *node != transport.node).collect()
}

/// Asks all known nodes once, and returns the answers that came in time.
pub(super) async fn query_all(
    transport: &Arc<TransportInner>,
    group: &str,
) -> BTreeMap<NodeId, RequiredPosition> {
    let nodes = known_nodes(transport).into_iter();
    let queried = nodes.map(|node| async move { Some((node, query(transport, group, node).await?)) });
    join_all(queried).await.into_iter().flatten().collect()
}

/// `None` if the node does not answer in time, or has not opened the group.
async fn query(transport: &Arc<TransportInner>, group: &str, node: NodeId) -> Option<RequiredPosition> {
    let client = transport.client(node);
    let recalled = client.recall(pb::RecallRequest { group: group.to_owned() });
    let answer = tokio::time::timeout(QUERY_TIMEOUT, recalled).await.ok()?.ok()?.answer?;

    let decode = |id: Option<pb::LogId>| id.as_ref().map(log_id_from_proto);
    Some(RequiredPosition { required: decode(answer.required), matched: decode(answer.matched) })
}
