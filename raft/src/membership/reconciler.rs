//! Keeps the membership of every group in line with the control state. Runs on the leader of each group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::control::{Command, Machine, State};
use hub_core::id::{NodeId, RequestId};
use hub_core::membership::voters::{
    AddressView, CatchUpTracker, MembershipChange, MembershipView, next_change, superseded, to_remove,
};
use hub_core::port::{Replicator, StateMachine, Submitted};
use hub_core::reloadable::Reloadable;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::watch;
use uuid::Uuid;

use super::downtime::DowntimeTracker;
use super::join_handler::{ControlGroup, JoinHandler};
use crate::group::Group;
use crate::network::{Refusal, Transport};
use crate::state_machine::View;
use crate::type_config::{LeaderId, Membership, Metrics, NodeAddr};

/// How often the membership is checked while neither members nor leader change.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The least time between two checks.
const DEBOUNCE: Duration = Duration::from_millis(20);
/// Time limit for one change.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);
/// A node at most this many entries behind counts as caught up.
const MAX_LAG_ENTRIES: u64 = 64;
/// A node that has not answered for this long does not count as caught up.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(1);
/// While a voter has missed this many heartbeats, no further voter is added. A node that has come back
/// answers sooner.
const MAX_MISSED_HEARTBEATS: u32 = 5;
/// A node that has been silent for this long may be replaced.
const REPLACE_AFTER: Duration = Duration::from_secs(10);

/// Options for keeping the membership.
#[derive(Clone, Debug)]
pub struct ReconcilerOptions {
    /// The second node becomes a voter at once.
    pub two_nodes: Reloadable<bool>,
    /// A voter that has been silent for this long is removed if the cluster tolerates more failures without
    /// it; in practice, once another node votes in its place. Zero: never.
    pub remove_dead_after: Reloadable<Duration>,
    /// The id of the database that stores the messages, if one does and once this node has reached it. Nodes
    /// with a different database are not admitted.
    pub database_id: Arc<OnceLock<u128>>,
}

impl Default for ReconcilerOptions {
    fn default() -> Self {
        let remove_dead_after = Duration::from_secs(600).into();
        Self { two_nodes: false.into(), remove_dead_after, database_id: Arc::default() }
    }
}

/// Keeps the membership of `control`, and of `messages` if that group exists.
pub struct MembershipReconciler<M: StateMachine> {
    options: ReconcilerOptions,
    transport: Transport,
    control: ControlGroup,
    messages: Option<Group<M>>,
    view: View<Machine>,
    /// Wakes at least when the members change.
    members: watch::Receiver<State>,
    /// The nodes that are caught up in `control` and in `messages`.
    steady: [CatchUpTracker; 2],
    /// The nodes that the leader of `control` has not heard from.
    downtime: DowntimeTracker,
    /// The leadership in which they were silent.
    leader_id: Option<LeaderId>,
}

/// The state of the nodes as seen by the leader of `control`.
#[derive(Debug, Default)]
struct NodeLiveness {
    /// The term of that leader.
    term: u64,
    voters: BTreeSet<u64>,
    responsive: BTreeSet<u64>,
    /// Nodes that have missed heartbeats.
    suspect: BTreeSet<u64>,
    /// Nodes silent for long enough to be replaced.
    replaceable: BTreeSet<u64>,
    /// Nodes silent for long enough to be removed.
    dead: BTreeSet<u64>,
    /// Nodes whose place another node has taken.
    superseded: BTreeSet<u64>,
}

impl ReconcilerOptions {
    /// Starts admitting nodes. The caller must run the returned reconciler, which checks the membership
    /// whenever `members` wakes.
    #[must_use]
    pub fn build<M: StateMachine>(
        self,
        transport: &Transport,
        control: &ControlGroup,
        messages: Option<&Group<M>>,
        view: &View<Machine>,
        members: watch::Receiver<State>,
    ) -> MembershipReconciler<M> {
        let handler = JoinHandler {
            control: control.clone(),
            view: view.clone(),
            database: messages.is_none(),
            database_id: Arc::clone(&self.database_id),
        };
        if transport.inner.set_join_service(Arc::new(handler)).is_err() {
            tracing::error!("node admission is already set up");
        }
        MembershipReconciler {
            options: self,
            transport: transport.clone(),
            control: control.clone(),
            messages: messages.cloned(),
            view: view.clone(),
            members,
            steady: Default::default(),
            downtime: DowntimeTracker::default(),
            leader_id: None,
        }
    }
}

impl<M: StateMachine> MembershipReconciler<M> {
    /// Runs forever.
    pub async fn run(mut self) {
        let mut servers = self.control.core.raft.server_metrics();
        loop {
            self.reconcile().await;
            tokio::time::sleep(DEBOUNCE).await;
            tokio::select! {
                changed = self.members.changed() => if changed.is_err() { return },
                Ok(()) = servers.changed() => {}
                () = tokio::time::sleep(POLL_INTERVAL) => {}
            }
        }
    }

    async fn reconcile(&mut self) {
        let state = self.view.view();
        self.sync_transport(&state);
        let [control, messages] = &mut self.steady;
        let steady = [
            control.observe(caught_up(&self.control)),
            messages.observe(self.messages.as_ref().map(caught_up).unwrap_or_default()),
        ];
        let nodes = self.node_liveness(&state);
        let [control, messages] = self.next_changes(&state, &nodes, &steady);
        let doomed = self.members_to_remove(&state, &nodes);
        if control.is_none() && messages.is_none() && doomed.is_empty() {
            return;
        }
        // This node's view of the members may be stale, especially if it leads only `messages`, or was
        // frozen.
        let deadline = self.transport.inner.clock.instant() + CHANGE_TIMEOUT;
        if self.control.read_barrier(deadline).await.is_err() {
            return;
        }
        if !doomed.is_empty() {
            self.remove_members(&doomed).await;
        }
        let [control, messages] = self.next_changes(&self.view.view(), &nodes, &steady);
        apply_change(&self.control, control).await;
        if let Some(group) = &self.messages {
            apply_change(group, messages).await;
        }
    }

    /// The next change of each group led by this node, given the nodes that were `steady` when this check
    /// began.
    fn next_changes(
        &self,
        state: &State,
        nodes: &NodeLiveness,
        steady: &[BTreeSet<u64>; 2],
    ) -> [Option<MembershipChange>; 2] {
        let [steady_control, steady_messages] = steady;
        let control = facts(&self.control, state, steady_control).and_then(|facts| {
            let wanted = facts.members.keys().filter(|id| !nodes.superseded.contains(id)).copied().collect();
            let unreachable = nodes.suspect.clone();
            let long_unreachable = nodes.replaceable.clone();
            next_change(&MembershipView {
                wanted,
                unreachable,
                long_unreachable,
                allow_two_voters: *self.options.two_nodes.get(),
                ..facts
            })
        });
        let messages = self.messages.as_ref().and_then(|group| {
            let facts = facts(group, state, steady_messages)?;
            // `messages` has the same voters as `control`. If there are two of them, both may vote here too.
            let wanted: BTreeSet<u64> = self.control.status().voters.iter().map(|node| node.0).collect();
            let allow_two_voters = wanted.len() == 2;
            next_change(&MembershipView { wanted, allow_two_voters, ..facts })
        });
        [
            unfinished_change(&self.control).or(control),
            self.messages.as_ref().and_then(unfinished_change).or(messages),
        ]
    }

    /// The nodes to remove permanently, and why: dead nodes if the cluster is better off without them, and
    /// replaced nodes that no longer vote.
    fn members_to_remove(&self, state: &State, nodes: &NodeLiveness) -> BTreeMap<u64, &'static str> {
        let members = state.members.keys().map(|id| id.0).collect();
        let dead = to_remove(&members, &nodes.voters, &nodes.responsive, &nodes.dead);
        let votes = |id: &u64| {
            let messages = self.messages.as_ref().map(Group::status).unwrap_or_default();
            nodes.voters.contains(id) || messages.voters.contains(&NodeId(*id))
        };
        let replaced = nodes
            .superseded
            .iter()
            .filter(|id| !votes(id))
            .map(|id| (*id, "another node has taken its place"));
        let dead = dead.difference(&nodes.superseded).map(|id| (*id, "it has been silent for too long"));
        replaced.chain(dead).collect()
    }

    /// Permanently removes these nodes, except those that answer after all. While this node was frozen, it
    /// heard from nobody, so they get time to answer first.
    async fn remove_members(&mut self, doomed: &BTreeMap<u64, &'static str>) {
        tokio::time::sleep(self.control.core.options.profile.heartbeat() * MAX_MISSED_HEARTBEATS).await;
        let state = self.view.view();
        let nodes = self.node_liveness(&state);
        let still =
            self.members_to_remove(&state, &nodes).into_iter().filter(|(node, _)| doomed.contains_key(node));
        for (node, why) in still {
            self.remove_member(nodes.term, NodeId(node), why).await;
        }
    }

    /// Permanently removes a node, unless the term in which this was decided has ended: a newer leader may
    /// know better.
    async fn remove_member(&self, term: u64, node: NodeId, why: &'static str) {
        // Removing a node twice is harmless, so no request id is needed.
        let proposal = Submitted { request: RequestId(Uuid::nil()), command: Command::Remove { node } };
        let deadline = self.transport.inner.clock.instant() + CHANGE_TIMEOUT;
        match self.control.propose_in_term(term, vec![proposal], deadline).await {
            Ok(_) => tracing::warn!(%node, why, "node was permanently removed"),
            Err(error) => tracing::debug!(%node, why, %error, "node was not removed"),
        }
    }

    /// The current state of the nodes on the leader of `control`; empty on other nodes.
    fn node_liveness(&mut self, state: &State) -> NodeLiveness {
        let leads = self.control.core.leading();
        if leads != self.leader_id {
            // Another node may have led in between, and heard from them.
            self.downtime.reset();
            self.leader_id = leads;
        }
        let Some(LeaderId { term, .. }) = leads else { return NodeLiveness::default() };
        let metrics = self.control.core.raft.metrics();
        let (voters, all, responsive, suspect) = {
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let all: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
            let responsive =
                all.iter().copied().filter(|id| *id == metrics.id || is_responsive(&metrics, *id));
            let late = self.control.core.options.profile.heartbeat() * MAX_MISSED_HEARTBEATS;
            let suspect =
                all.iter().copied().filter(|id| *id != metrics.id && !acked_within(&metrics, *id, late));
            (membership.voter_ids().collect(), all.clone(), responsive.collect(), suspect.collect())
        };
        let now = self.transport.inner.clock.instant();
        self.downtime.observe(now, &all, &responsive);
        let replaceable = self.downtime.down_for(now, REPLACE_AFTER);
        let after = *self.options.remove_dead_after.get();
        let dead = if after.is_zero() { BTreeSet::new() } else { self.downtime.down_for(now, after) };
        let is_displaced = |id: u64| self.transport.refusal_of(NodeId(id)) == Some(Refusal::WrongNode);
        let silent = self.downtime.durations(now);
        let displaced = silent.filter(|(id, _)| replaceable.contains(id) && is_displaced(*id)).collect();
        let time = self.transport.inner.clock.now();
        let joined =
            state.members.values().map(|member| (member.id.0, time.since(member.joined_at))).collect();
        let members =
            state.members.values().map(|member| (member.id.0, member.raft_addr.to_string())).collect();
        let address = |id: &u64| Some((*id, self.transport.inner.address(NodeId(*id))?.to_string()));
        let met = responsive.iter().filter_map(address).collect();
        let addresses = AddressView {
            members: &members,
            reachable: &met,
            voters: &voters,
            displaced: &displaced,
            joined: &joined,
        };
        let superseded = superseded(addresses);
        NodeLiveness { term, voters, responsive, suspect, replaceable, dead, superseded }
    }

    fn sync_transport(&self, state: &State) {
        for member in state.members.values().filter(|member| member.id != self.transport.node()) {
            self.transport.set_address(member.id, &member.raft_addr);
        }
        // A removed node takes part until it has left all groups.
        let mut members: BTreeSet<NodeId> = state.members.keys().copied().collect();
        let messages = self.messages.as_ref().map(Group::status);
        for status in std::iter::once(self.control.status()).chain(messages) {
            members.extend(status.voters.into_iter().chain(status.learners));
        }
        self.transport.inner.set_members(state.last_node, members);
    }
}

fn is_responsive(metrics: &Metrics, node: u64) -> bool {
    acked_within(metrics, node, LIVENESS_TIMEOUT)
}

/// Whether the node has answered a heartbeat within this time.
fn acked_within(metrics: &Metrics, node: u64, within: Duration) -> bool {
    let acked_at = metrics.heartbeat.as_ref().and_then(|acked_at| acked_at.get(&node).copied().flatten());
    acked_at.is_some_and(|at| at.elapsed() < within)
}

/// The nodes that answer and whose logs are caught up, as seen by the leader; empty on other nodes.
fn caught_up<M: StateMachine>(group: &Group<M>) -> BTreeSet<u64> {
    if group.core.leading().is_none() {
        return BTreeSet::new();
    }
    let metrics = group.core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let last = metrics.last_log_index.unwrap_or(0);
    let replication = metrics.replication.iter().flatten();
    replication
        .filter(|(_, matched)| {
            matched.as_ref().is_some_and(|matched| matched.index() + MAX_LAG_ENTRIES >= last)
        })
        .map(|(id, _)| *id)
        .filter(|id| *id == metrics.id || is_responsive(&metrics, *id))
        .collect()
}

/// The facts known to the group's leader; `None` on other nodes.
fn facts<M: StateMachine>(group: &Group<M>, state: &State, steady: &BTreeSet<u64>) -> Option<MembershipView> {
    group.core.leading()?;
    let now = caught_up(group);
    let metrics = group.core.raft.metrics();
    let metrics = metrics.borrow_watched();
    // Wait until the previous change is committed.
    if metrics.membership_config != metrics.committed_membership_config {
        return None;
    }
    // A node that answered a moment ago may have stopped answering.
    let caught_up = steady.intersection(&now).copied().chain([metrics.id]).collect();
    let membership = metrics.membership_config.membership();
    let members = state.members.values().map(|member| (member.id.0, member.raft_addr.to_string()));
    Some(MembershipView {
        members: members.collect(),
        nodes: membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
        voters: membership.voter_ids().collect(),
        caught_up,
        ..MembershipView::default()
    })
}

/// The rest of a change of voters that a leader began and did not complete.
fn unfinished_change<M: StateMachine>(group: &Group<M>) -> Option<MembershipChange> {
    group.core.leading()?;
    let metrics = group.core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let is_committed = metrics.membership_config == metrics.committed_membership_config;
    is_committed.then(|| finish_joint_config(metrics.membership_config.membership())).flatten()
}

/// Until a change of voters is complete, the group needs a majority of the old voters, too.
fn finish_joint_config(membership: &Membership) -> Option<MembershipChange> {
    match membership.get_joint_config().as_slice() {
        [_, .., new] => Some(MembershipChange::Voters(new.clone())),
        _ => None,
    }
}

async fn apply_change<M: StateMachine>(group: &Group<M>, change: Option<MembershipChange>) {
    let Some(change) = change else { return };
    let one = |id: u64, addr: &String| BTreeMap::from([(id, NodeAddr { addr: addr.clone() })]);
    let members = match &change {
        MembershipChange::Add(id, addr) => ChangeMembers::AddNodes(one(*id, addr)),
        MembershipChange::Readdress(id, addr) => ChangeMembers::SetNodes(one(*id, addr)),
        MembershipChange::Voters(voters) => ChangeMembers::ReplaceAllVoters(voters.clone()),
        MembershipChange::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([*id])),
    };
    let name = &group.core.options.name;
    let request = group.core.raft.change_membership(members);
    match tokio::time::timeout(CHANGE_TIMEOUT, request).await {
        Ok(Ok(_)) => tracing::info!(group = %name, ?change, "membership changed"),
        Ok(Err(error)) => tracing::debug!(group = %name, ?change, %error, "membership did not change"),
        Err(_) => tracing::warn!(group = %name, ?change, "membership did not change in time"),
    }
}

#[cfg(test)]
mod tests {
    use hub_core::control::Reply;
    use prometheus::Registry;

    use super::*;
    use crate::config::GroupOptions;
    use crate::state_machine::{MemoryOptions, MemoryState};
    use crate::testing::{TEST_TIMEOUT, transport, wait_until};
    use crate::toy::Toy;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_removes_no_node_after_its_term() {
        let dir = tempfile::tempdir().unwrap();
        let (transport, address) = transport(1).await;
        let (machine, view) = MemoryOptions { dir: dir.path().join("state") }.build::<Machine>().unwrap();
        let options = GroupOptions::new("control", dir.path().to_owned());
        let control = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
        control.initialize(&address).await.unwrap();
        wait_until("a leader", async || control.leadership().ready).await;
        let mut last = NodeId(0);
        for (node, incarnation) in [(Some(NodeId(1)), 1), (None, 2)] {
            let command = Command::Admit {
                node,
                incarnation,
                raft_addr: address.as_str().into(),
                rest_url: "http://127.0.0.1:1".into(),
                version: "0.1.0".into(),
            };
            let proposal = Submitted { request: RequestId(Uuid::nil()), command };
            let done =
                control.propose(proposal, transport.inner.clock.instant() + TEST_TIMEOUT).await.unwrap();
            let Reply::Admitted(id) = done.reply else { panic!("{done:?}") };
            last = id;
        }
        let reconciler: MembershipReconciler<MemoryState<Toy>> =
            ReconcilerOptions::default().build(&transport, &control, None, &view, view.subscribe());
        let term = control.leadership().term;
        for (term, left) in [(term - 1, 2), (term, 1)] {
            reconciler.remove_member(term, last, "it has been silent for too long").await;
            assert_eq!(view.view().members.len(), left, "term {term}");
        }
        transport.shutdown().await;
        control.shutdown().await;
    }

    #[test]
    fn a_change_of_voters_that_was_left_half_done_is_completed() {
        let nodes: BTreeMap<u64, NodeAddr> = (1..=4).map(|id| (id, NodeAddr::default())).collect();
        let old = BTreeSet::from([1, 2, 3]);
        let new = BTreeSet::from([1, 2, 4]);
        let half_done = Membership::new(vec![old, new.clone()], nodes.clone()).unwrap();
        assert_eq!(finish_joint_config(&half_done), Some(MembershipChange::Voters(new.clone())));
        assert_eq!(finish_joint_config(&Membership::new(vec![new], nodes).unwrap()), None);
    }
}
