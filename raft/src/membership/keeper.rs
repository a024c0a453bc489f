//! Keeps the membership of every group in line with the control state. Runs on the leader of each group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use hub_core::control::{Command, Machine, State};
use hub_core::current::Current;
use hub_core::id::{NodeId, RequestId};
use hub_core::membership::voters::{Change, Facts, Places, Steady, next, superseded, to_remove};
use hub_core::port::{Replicator, StateMachine, Submitted};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::{ChangeMembers, Instant as _};
use tokio::sync::watch;
use uuid::Uuid;

use super::admitter::{Admitter, ControlGroup};
use super::silence::Silence;
use crate::group::Group;
use crate::network::{Refusal, Transport};
use crate::state_machine::View;
use crate::type_config::{LeaderId, Membership, Metrics, NodeAddr};

/// How often the membership is checked while neither members nor leader change.
const LOOK: Duration = Duration::from_millis(200);
/// The pause after a check.
const BREATH: Duration = Duration::from_millis(20);
/// Time limit for one change.
const CHANGE: Duration = Duration::from_secs(10);
/// A node at most this many entries behind counts as caught up.
const BEHIND: u64 = 64;
/// A node that has not answered for this long does not count as caught up.
const SILENT: Duration = Duration::from_secs(1);
/// While a voter has missed this many heartbeats, no further voter is added. A node that has come back answers sooner.
const MISSED: u32 = 5;
/// A node that has been silent for this long may be replaced.
const GONE: Duration = Duration::from_secs(10);

/// Options for keeping the membership.
#[derive(Clone, Debug)]
pub struct KeeperOptions {
    /// The second node becomes a voter at once.
    pub two_nodes: Current<bool>,
    /// A voter that has been silent for this long is removed if the cluster tolerates more failures without it; in practice,
    /// once another node votes in its place. Zero: never.
    pub remove_dead_after: Current<Duration>,
    /// The id of the database that stores the messages, if one does and once this node has reached it. Nodes with a different
    /// database are not admitted.
    pub database_id: Arc<OnceLock<u128>>,
}

impl Default for KeeperOptions {
    fn default() -> Self {
        let remove_dead_after = Duration::from_secs(600).into();
        Self { two_nodes: false.into(), remove_dead_after, database_id: Arc::default() }
    }
}

/// Keeps the membership of `control`, and of `messages` if that group exists.
pub struct Keeper<M: StateMachine> {
    options: KeeperOptions,
    transport: Transport,
    control: ControlGroup,
    messages: Option<Group<M>>,
    view: View<Machine>,
    /// Wakes at least when the members change.
    members: watch::Receiver<State>,
    /// The nodes that are caught up in `control` and in `messages`.
    steady: [Steady; 2],
    /// The nodes that the leader of `control` has not heard from.
    silence: Silence,
    /// The leadership in which they were silent.
    leads: Option<LeaderId>,
}

/// The state of the nodes as seen by the leader of `control`.
#[derive(Debug, Default)]
struct Nodes {
    /// The term of that leader.
    term: u64,
    voters: BTreeSet<u64>,
    answering: BTreeSet<u64>,
    /// Nodes that have missed heartbeats.
    quiet: BTreeSet<u64>,
    /// Nodes silent for long enough to be replaced.
    gone: BTreeSet<u64>,
    /// Nodes silent for long enough to be removed.
    dead: BTreeSet<u64>,
    /// Nodes whose place another node has taken.
    superseded: BTreeSet<u64>,
}

impl KeeperOptions {
    /// Starts admitting nodes. The caller must run the returned keeper, which checks the membership whenever `members` wakes.
    #[must_use]
    pub fn build<M: StateMachine>(
        self,
        transport: &Transport,
        control: &ControlGroup,
        messages: Option<&Group<M>>,
        view: &View<Machine>,
        members: watch::Receiver<State>,
    ) -> Keeper<M> {
        let admitter = Admitter {
            control: control.clone(),
            view: view.clone(),
            database: messages.is_none(),
            database_id: Arc::clone(&self.database_id),
        };
        if transport.inner.admit_by(Arc::new(admitter)).is_err() {
            tracing::error!("node admission is already set up");
        }
        Keeper {
            options: self,
            transport: transport.clone(),
            control: control.clone(),
            messages: messages.cloned(),
            view: view.clone(),
            members,
            steady: Default::default(),
            silence: Silence::default(),
            leads: None,
        }
    }
}

impl<M: StateMachine> Keeper<M> {
    /// Runs forever.
    pub async fn run(mut self) {
        let mut servers = self.control.core.raft.server_metrics();
        loop {
            self.look().await;
            tokio::time::sleep(BREATH).await;
            tokio::select! {
                changed = self.members.changed() => if changed.is_err() { return },
                Ok(()) = servers.changed() => {}
                () = tokio::time::sleep(LOOK) => {}
            }
        }
    }

    async fn look(&mut self) {
        let state = self.view.view();
        self.note_members(&state);
        let [control, messages] = &mut self.steady;
        let steady = [
            control.look(caught_up(&self.control)),
            messages.look(self.messages.as_ref().map(caught_up).unwrap_or_default()),
        ];
        let nodes = self.nodes(&state);
        let [control, messages] = self.next(&state, &nodes, &steady);
        let doomed = self.doomed(&state, &nodes);
        if control.is_none() && messages.is_none() && doomed.is_empty() {
            return;
        }
        // This node's view of the members may be stale, especially if it leads only `messages`, or was frozen.
        let deadline = self.transport.inner.clock.instant() + CHANGE;
        if self.control.read_barrier(deadline).await.is_err() {
            return;
        }
        if !doomed.is_empty() {
            self.bury(&doomed).await;
        }
        let [control, messages] = self.next(&self.view.view(), &nodes, &steady);
        change(&self.control, control).await;
        if let Some(group) = &self.messages {
            change(group, messages).await;
        }
    }

    /// The next change of each group led by this node, given the nodes that were `steady` when this check began.
    fn next(&self, state: &State, nodes: &Nodes, steady: &[BTreeSet<u64>; 2]) -> [Option<Change>; 2] {
        let [steady_control, steady_messages] = steady;
        let control = facts(&self.control, state, steady_control).and_then(|facts| {
            let wanted = facts.members.keys().filter(|id| !nodes.superseded.contains(id)).copied().collect();
            let quiet = nodes.quiet.clone();
            let silent = nodes.gone.clone();
            next(&Facts { wanted, quiet, silent, two_nodes: *self.options.two_nodes.get(), ..facts })
        });
        let messages = self.messages.as_ref().and_then(|group| {
            let facts = facts(group, state, steady_messages)?;
            // `messages` has the same voters as `control`. If there are two of them, both may vote here too.
            let wanted: BTreeSet<u64> = self.control.status().voters.iter().map(|node| node.0).collect();
            let two_nodes = wanted.len() == 2;
            next(&Facts { wanted, two_nodes, ..facts })
        });
        [unfinished(&self.control).or(control), self.messages.as_ref().and_then(unfinished).or(messages)]
    }

    /// The nodes to remove permanently, and why: dead nodes if the cluster is better off without them, and replaced nodes that
    /// no longer vote.
    fn doomed(&self, state: &State, nodes: &Nodes) -> BTreeMap<u64, &'static str> {
        let members = state.members.keys().map(|id| id.0).collect();
        let dead = to_remove(&members, &nodes.voters, &nodes.answering, &nodes.dead);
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

    /// Permanently removes these nodes, except those that answer after all. While this node was frozen, it heard from nobody, so
    /// they get time to answer first.
    async fn bury(&mut self, doomed: &BTreeMap<u64, &'static str>) {
        tokio::time::sleep(self.control.core.options.profile.heartbeat() * MISSED).await;
        let state = self.view.view();
        let nodes = self.nodes(&state);
        let still = self.doomed(&state, &nodes).into_iter().filter(|(node, _)| doomed.contains_key(node));
        for (node, why) in still {
            self.remove(nodes.term, NodeId(node), why).await;
        }
    }

    /// Permanently removes a node, unless the term in which this was decided has ended: a newer leader may know better.
    async fn remove(&self, term: u64, node: NodeId, why: &'static str) {
        // Removing a node twice is harmless, so no request id is needed.
        let proposal = Submitted { request: RequestId(Uuid::nil()), command: Command::Remove { node } };
        let deadline = self.transport.inner.clock.instant() + CHANGE;
        match self.control.propose_in_term(term, vec![proposal], deadline).await {
            Ok(_) => tracing::warn!(%node, why, "node was permanently removed"),
            Err(error) => tracing::debug!(%node, why, %error, "node was not removed"),
        }
    }

    /// The current state of the nodes on the leader of `control`; empty on other nodes.
    fn nodes(&mut self, state: &State) -> Nodes {
        let leads = self.control.core.leading();
        if leads != self.leads {
            // Another node may have led in between, and heard from them.
            self.silence.forget();
            self.leads = leads;
        }
        let Some(LeaderId { term, .. }) = leads else { return Nodes::default() };
        let metrics = self.control.core.raft.metrics();
        let (voters, all, answering, quiet) = {
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let all: BTreeSet<u64> = membership.nodes().map(|(id, _)| *id).collect();
            let answering = all.iter().copied().filter(|id| *id == metrics.id || answers(&metrics, *id));
            let late = self.control.core.options.profile.heartbeat() * MISSED;
            let quiet = all.iter().copied().filter(|id| *id != metrics.id && !heard(&metrics, *id, late));
            (membership.voter_ids().collect(), all.clone(), answering.collect(), quiet.collect())
        };
        let now = self.transport.inner.clock.instant();
        self.silence.look(now, &all, &answering);
        let gone = self.silence.of(now, GONE);
        let after = *self.options.remove_dead_after.get();
        let dead = if after.is_zero() { BTreeSet::new() } else { self.silence.of(now, after) };
        let is_displaced = |id: u64| self.transport.refusal_of(NodeId(id)) == Some(Refusal::WrongNode);
        let silent = self.silence.lengths(now);
        let displaced = silent.filter(|(id, _)| gone.contains(id) && is_displaced(*id)).collect();
        let time = self.transport.inner.clock.now();
        let joined =
            state.members.values().map(|member| (member.id.0, time.since(member.joined_at))).collect();
        let members =
            state.members.values().map(|member| (member.id.0, member.raft_addr.to_string())).collect();
        let address = |id: &u64| Some((*id, self.transport.inner.address(NodeId(*id))?.to_string()));
        let met = answering.iter().filter_map(address).collect();
        let places =
            Places { members: &members, met: &met, voters: &voters, displaced: &displaced, joined: &joined };
        let superseded = superseded(places);
        Nodes { term, voters, answering, quiet, gone, dead, superseded }
    }

    fn note_members(&self, state: &State) {
        for member in state.members.values().filter(|member| member.id != self.transport.node()) {
            self.transport.set_address(member.id, &member.raft_addr);
        }
        // A removed node takes part until it has left all groups.
        let mut known: BTreeSet<NodeId> = state.members.keys().copied().collect();
        let messages = self.messages.as_ref().map(Group::status);
        for status in std::iter::once(self.control.status()).chain(messages) {
            known.extend(status.voters.into_iter().chain(status.learners));
        }
        self.transport.inner.admit_only(state.last_node, known);
    }
}

fn answers(metrics: &Metrics, node: u64) -> bool {
    heard(metrics, node, SILENT)
}

/// Whether the node has answered a heartbeat within this time.
fn heard(metrics: &Metrics, node: u64, within: Duration) -> bool {
    let heard = metrics.heartbeat.as_ref().and_then(|heard| heard.get(&node).copied().flatten());
    heard.is_some_and(|at| at.elapsed() < within)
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
        .filter(|(_, matched)| matched.as_ref().is_some_and(|matched| matched.index() + BEHIND >= last))
        .map(|(id, _)| *id)
        .filter(|id| *id == metrics.id || answers(&metrics, *id))
        .collect()
}

/// The facts known to the group's leader; `None` on other nodes.
fn facts<M: StateMachine>(group: &Group<M>, state: &State, steady: &BTreeSet<u64>) -> Option<Facts> {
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
    Some(Facts {
        members: members.collect(),
        nodes: membership.nodes().map(|(id, node)| (*id, node.addr.clone())).collect(),
        voters: membership.voter_ids().collect(),
        caught_up,
        ..Facts::default()
    })
}

/// The rest of a change of voters that a leader began and did not complete.
fn unfinished<M: StateMachine>(group: &Group<M>) -> Option<Change> {
    group.core.leading()?;
    let metrics = group.core.raft.metrics();
    let metrics = metrics.borrow_watched();
    let is_committed = metrics.membership_config == metrics.committed_membership_config;
    is_committed.then(|| rest(metrics.membership_config.membership())).flatten()
}

/// Until a change of voters is complete, the group needs a majority of the old voters, too.
fn rest(membership: &Membership) -> Option<Change> {
    match membership.get_joint_config().as_slice() {
        [_, .., new] => Some(Change::Voters(new.clone())),
        _ => None,
    }
}

async fn change<M: StateMachine>(group: &Group<M>, change: Option<Change>) {
    let Some(change) = change else { return };
    let one = |id: u64, addr: &String| BTreeMap::from([(id, NodeAddr { addr: addr.clone() })]);
    let members = match &change {
        Change::Add(id, addr) => ChangeMembers::AddNodes(one(*id, addr)),
        Change::Readdress(id, addr) => ChangeMembers::SetNodes(one(*id, addr)),
        Change::Voters(voters) => ChangeMembers::ReplaceAllVoters(voters.clone()),
        Change::Remove(id) => ChangeMembers::RemoveNodes(BTreeSet::from([*id])),
    };
    let name = &group.core.options.name;
    let asked = group.core.raft.change_membership(members);
    match tokio::time::timeout(CHANGE, asked).await {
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
    use crate::testing::{LONG, transport, until};
    use crate::toy::Toy;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_leader_removes_no_node_after_its_term() {
        let dir = tempfile::tempdir().unwrap();
        let (transport, address) = transport(1).await;
        let (machine, view) = MemoryOptions { dir: dir.path().join("state") }.build::<Machine>().unwrap();
        let options = GroupOptions::new("control", dir.path().to_owned());
        let control = Group::open(options, machine, &transport, None, &Registry::new()).await.unwrap();
        control.initialize(&address).await.unwrap();
        until("a leader", async || control.leadership().ready).await;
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
            let done = control.propose(proposal, transport.inner.clock.instant() + LONG).await.unwrap();
            let Reply::Admitted(id) = done.reply else { panic!("{done:?}") };
            last = id;
        }
        let keeper: Keeper<MemoryState<Toy>> =
            KeeperOptions::default().build(&transport, &control, None, &view, view.follow());
        let term = control.leadership().term;
        for (term, left) in [(term - 1, 2), (term, 1)] {
            keeper.remove(term, last, "it has been silent for too long").await;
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
        assert_eq!(rest(&half_done), Some(Change::Voters(new.clone())));
        assert_eq!(rest(&Membership::new(vec![new], nodes).unwrap()), None);
    }
}
