//! Implements `ClusterControl`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Refusal, Reply, State};
use hub_core::id::NodeId;
use hub_core::port::{
    Check, Clock, ClusterControl, ClusterError, ClusterStatus, Group, IdSource, NodeStatus, QuorumCheck,
    Readiness, Replicator, Role, StoreStatus, Submitted, Trouble,
};
use hub_core::reloadable::Reloadable;
use tokio::sync::watch;

use super::handles::{GroupHandle, GroupHandles};
use super::readiness::{GroupFacts, ReadinessFacts, readiness};
use super::transfer::leads;
use super::{check_removal, check_stop, is_draining};
use crate::clock::HubClock;

/// How often a drain checks whether the node still leads.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The reports of the other nodes.
#[async_trait]
pub trait Peers: Send + Sync + 'static {
    /// The other nodes that answered recently.
    fn live(&self) -> BTreeSet<NodeId>;

    /// How long ago another node last answered; `None` if it has not answered yet.
    fn last_contact(&self, node: NodeId) -> Option<Duration>;

    /// Asks these nodes, and returns those that answer now and are not about to stop.
    async fn ping(&self, nodes: Vec<NodeId>) -> BTreeSet<NodeId>;

    /// Tells the other nodes, when they ask, that this one is about to stop.
    fn announce_shutdown(&self);

    /// Index of the last entry that another node has applied in each group, as last reported.
    fn applied(&self, node: NodeId) -> BTreeMap<String, u64>;

    /// Index of the last entry in another node's log of each group, as last reported.
    fn logged(&self, node: NodeId) -> BTreeMap<String, u64>;

    /// Whether another node has a leader in this group, as last reported.
    fn has_leader(&self, node: NodeId, group: Group) -> bool;

    /// How a node, including this one, treats encryption between nodes, as last reported.
    fn tls(&self, node: NodeId) -> Option<&'static str>;

    /// Why the latest connection to a node failed, if the node runs but the TLS handshake failed.
    fn tls_failure(&self, node: NodeId) -> Option<String>;

    /// What is wrong with another node, as last reported.
    fn troubles(&self, node: NodeId) -> Vec<Trouble>;
}

/// The checks of a message store, made whenever readiness is requested.
pub type StoreChecks = Arc<dyn Fn() -> Vec<Check> + Send + Sync>;

/// The parts that the port is built from.
pub struct ControlPortParts {
    pub node: NodeId,
    pub generation: u64,
    pub state: watch::Receiver<State>,
    /// Proposes control commands.
    pub proposals: Arc<dyn Replicator<Command, Reply>>,
    pub groups: GroupHandles,
    /// Which nodes answer.
    pub peers: Arc<dyn Peers>,
    pub clock: Arc<HubClock>,
    /// Request ids.
    pub ids: Arc<dyn IdSource>,
    /// The checks of the message store, and of the other parts beside the groups.
    pub store: StoreChecks,
    /// The last measurement of the built-in store.
    pub store_status: Reloadable<Option<StoreStatus>>,
    /// Why this node accepts no writes, if another cluster has claimed its place.
    pub claimed: watch::Receiver<Option<Arc<str>>>,
}

/// The cluster as operators see and control it through this node.
pub struct ControlPort {
    parts: ControlPortParts,
    stopping: AtomicBool,
}

impl ControlPort {
    /// Creates the port from its parts.
    #[must_use]
    pub const fn new(parts: ControlPortParts) -> Self {
        Self { parts, stopping: AtomicBool::new(false) }
    }

    /// Makes this node report that it is not ready, because it is about to stop.
    pub fn mark_stopping(&self) {
        self.stopping.store(true, Ordering::Release);
        self.parts.peers.announce_shutdown();
    }

    fn group_facts(&self, handle: &GroupHandle) -> GroupFacts {
        let leaderless = handle.watch.view.borrow().leaderless_since;
        let now = self.parts.clock.instant();
        let status = handle.admin.status();
        let live = self.parts.peers.live();
        let others = status.voters.iter().filter(|voter| **voter != self.parts.node);
        let quorum_lost = handle.admin.has_lost_majority();
        let unreachable: Vec<NodeId> = others.filter(|voter| !live.contains(voter)).copied().collect();
        GroupFacts {
            tls_failure: unreachable
                .iter()
                .find_map(|node| Some((*node, self.parts.peers.tls_failure(*node)?))),
            unreachable,
            is_voter: status.voters.contains(&self.parts.node),
            quorum_lost,
            most_up_to_date: quorum_lost.then(|| self.most_up_to_date(&live)),
            status,
            // A read barrier shows only that this node reaches the leader, not that the leader reaches it.
            caught_up: *handle.watch.caught_up.borrow() && handle.admin.has_had_leader_contact(),
            peers_have_leader: live.iter().any(|node| self.parts.peers.has_leader(*node, handle.group)),
            leaderless_for: leaderless.map(|since| now.saturating_duration_since(since)),
        }
    }

    /// The node with the newest data: this one, or one of these other live nodes. The messages decide, since
    /// they change most.
    fn most_up_to_date(&self, live: &BTreeSet<NodeId>) -> NodeId {
        let me = self.parts.node;
        let own = self.parts.groups.iter().map(|handle| {
            let last = handle.admin.status().last_log_index;
            (handle.group.into_str().to_owned(), last)
        });
        let others = live.iter().map(|node| (*node, self.parts.peers.logged(*node)));
        let log_position = |(node, logged): &(NodeId, BTreeMap<String, u64>)| {
            let [control, messages] = Group::ALL.map(|group| logged.get(group.into_str()).copied());
            (messages, control, Reverse(*node))
        };
        others.chain([(me, own.collect())]).max_by_key(log_position).map_or(me, |(node, _)| node)
    }

    fn draining(&self, state: &State) -> Option<&'static str> {
        if self.stopping.load(Ordering::Acquire) {
            return Some("the node is stopping");
        }

        let reason = if state.members.contains_key(&self.parts.node) {
            "an operator is draining the node; `message-hub cluster undrain` ends it"
        } else {
            "the node was removed from the cluster"
        };
        is_draining(state, self.parts.node).then_some(reason)
    }

    /// The cluster with these other nodes as the live ones.
    fn status_of(&self, live: &BTreeSet<NodeId>) -> ClusterStatus {
        let state = self.parts.state.borrow().clone();
        let control = self.parts.groups.control.admin.status();
        let messages = self.parts.groups.messages.as_ref().map(|handle| handle.admin.status());
        let here = std::iter::once((Group::Control, &control))
            .chain(messages.iter().map(|group| (Group::Messages, group)));
        let here: BTreeMap<String, u64> =
            here.map(|(group, status)| (group.into_str().to_owned(), status.applied_index)).collect();
        let nodes = state.members.values().map(|member| NodeStatus {
            id: member.id,
            rest_url: member.rest_url.to_string(),
            raft_addr: member.raft_addr.to_string(),
            version: member.version.to_string(),
            role: if control.voters.contains(&member.id) { Role::Voter } else { Role::Learner },
            live: member.id == self.parts.node || live.contains(&member.id),
            last_seen_ago: self.parts.peers.last_contact(member.id),
            draining: member.draining,
            applied: if member.id == self.parts.node {
                here.clone()
            } else {
                self.parts.peers.applied(member.id)
            },
            tls: self.parts.peers.tls(member.id),
            troubles: self.parts.peers.troubles(member.id),
        });
        ClusterStatus {
            cluster_id: state.cluster,
            generation: self.parts.generation,
            node_id: self.parts.node,
            nodes: nodes.collect(),
            messages,
            control,
            formats: state.formats,
            keeps_dead_letters: state.keeps_dead_letters,
            store: *self.parts.store_status.get(),
            restore_hold: state.restore_hold,
        }
    }

    /// The cluster with the nodes as live that answer at this moment.
    async fn fresh_status(&self) -> ClusterStatus {
        let me = self.parts.node;
        let others = self.parts.state.borrow().members.keys().copied().filter(|node| *node != me).collect();
        let live = self.parts.peers.ping(others).await;
        let mut status = self.status_of(&live);
        if let Some(own) = status.nodes.iter_mut().find(|node| node.id == me) {
            own.live = !self.stopping.load(Ordering::Acquire);
            own.troubles = self.readiness().troubles();
        }
        status
    }

    async fn set_draining(
        &self,
        node: NodeId,
        draining: bool,
        deadline: Instant,
    ) -> Result<(), ClusterError> {
        self.change(Command::SetDraining { node, draining }, deadline).await
    }

    async fn change(&self, command: Command, deadline: Instant) -> Result<(), ClusterError> {
        let request = self.parts.ids.request_id();
        let committed = self.parts.proposals.propose(Submitted { request, command }, deadline).await?;
        match committed.reply {
            Reply::Refused(Refusal::NoNode) => Err(ClusterError::NoNode),
            Reply::Refused(refusal) => Err(ClusterError::Unsafe(refusal.to_string())),
            _ => Ok(()),
        }
    }

    /// Checks that another live voter could lead every group that `node` leads now.
    fn can_leave(&self, status: &ClusterStatus, node: NodeId) -> Result<(), ClusterError> {
        for (group, state) in status.groups() {
            let live =
                |id: &NodeId| status.nodes.iter().any(|node| node.id == *id && node.live && !node.draining);
            let successor = state.voters.iter().any(|voter| *voter != node && live(voter));
            if state.leader == Some(node) && !successor {
                let name = group.into_str();
                return Err(ClusterError::Unsafe(format!("no other live voter could lead {name}")));
            }
        }
        Ok(())
    }
}

/// Whether the node leads a group, or may still become the leader of one whose leader is unknown.
fn may_lead(status: &ClusterStatus, node: NodeId) -> bool {
    let live = |id: NodeId| status.nodes.iter().any(|member| member.id == id && member.live);
    status.groups().any(|(_, group)| leads(group, node, live) != Some(false))
}

#[async_trait]
impl ClusterControl for ControlPort {
    fn node_id(&self) -> NodeId {
        self.parts.node
    }

    fn status(&self) -> ClusterStatus {
        self.status_of(&self.parts.peers.live())
    }

    fn readiness(&self) -> Readiness {
        // Copy the state once: a second borrow would deadlock if a writer waited between the two.
        let state = self.parts.state.borrow().clone();
        readiness(&ReadinessFacts {
            control: self.group_facts(&self.parts.groups.control),
            messages: self.parts.groups.messages.as_ref().map(|handle| self.group_facts(handle)),
            is_member: state.members.contains_key(&self.parts.node),
            store: (self.parts.store)(),
            claimed: self.parts.claimed.borrow().as_deref().map(str::to_owned),
            draining: self.draining(&state),
            clock_offset: self.parts.clock.is_settled().then(|| self.parts.clock.wall_offset()),
            restore_hold: state.restore_hold,
        })
    }

    async fn quorum_without(&self, node: NodeId) -> Option<QuorumCheck> {
        check_stop(&self.fresh_status().await, node)
    }

    async fn transfer(
        &self,
        group: Group,
        to: Option<NodeId>,
        deadline: Instant,
    ) -> Result<NodeId, ClusterError> {
        let handle = self.parts.groups.get(group).ok_or(ClusterError::NoGroup(group))?;
        let status = handle.admin.status();
        if let Some(to) = to {
            if !self.parts.state.borrow().members.contains_key(&to) {
                return Err(ClusterError::NoNode);
            }
            if !status.voters.contains(&to) {
                return Err(ClusterError::Unsafe(format!("node {to} does not vote in {}", group.into_str())));
            }
            if status.leader == Some(to) {
                return Ok(to);
            }
        }
        if status.voters.len() < 2 {
            return Err(ClusterError::Unsafe(format!("{} has no other voter", group.into_str())));
        }
        handle.admin.transfer(to, deadline).await
    }

    async fn drain(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError> {
        if !self.parts.state.borrow().members.contains_key(&node) {
            return Err(ClusterError::NoNode);
        }
        self.can_leave(&self.status(), node)?;
        self.set_draining(node, true, deadline).await?;
        // The node itself notices the mark and hands over; this loop only waits for it.
        loop {
            if !may_lead(&self.status(), node) {
                return Ok(());
            }
            if self.parts.clock.instant() + DRAIN_POLL_INTERVAL >= deadline {
                let what = format!("node {node} is marked as draining, but may still lead a group");
                return Err(ClusterError::Unfinished(what));
            }
            tokio::time::sleep(DRAIN_POLL_INTERVAL).await;
        }
    }

    async fn undrain(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError> {
        self.set_draining(node, false, deadline).await
    }

    async fn remove(&self, node: NodeId, deadline: Instant) -> Result<(), ClusterError> {
        let status = self.fresh_status().await;
        let check = check_removal(&status, node).ok_or(ClusterError::NoNode)?;
        if !check.safe {
            return Err(ClusterError::Unsafe(check.reason));
        }
        if may_lead(&status, node) && status.nodes.iter().any(|member| member.id == node && member.live) {
            self.drain(node, deadline).await?;
        }
        self.change(Command::Remove { node }, deadline).await
    }
}
