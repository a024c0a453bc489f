//! The membership of this node: it founds or joins a cluster at its first start, and returns to it at every later start.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::control::{Command, Refusal, Reply, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ProposeError, Replicator, StateMachine, Submitted};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ClusterKey, ControlGroup, Joiner, Transport, TransportOptions};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use super::address::{Bound, Place, others, share};
use super::base::Base;
use super::contact::{VERSION, Wire, invalid};
use super::forming::{Card, Contact, Entry, Invitation, JoinError, Joined, Probe, Seeker, Surroundings};
use super::groups::Groups;
use super::message_plane::MessageGroup;
use super::startup_port::StartupPort;
use crate::coded::CodedError;
use crate::config::HostPort;
use crate::data_folder::{DataFolder, Promises, Register};
use crate::identity::Identity;
use crate::store_kind::StoreKind;

/// Time limit for one proposal.
const PROPOSE: Duration = Duration::from_secs(5);
/// How long a returning node waits for one peer's answer before it starts without it.
const GREET: Duration = Duration::from_secs(2);
/// If the peers are connected to another process with this node's identity, that is taken for its predecessor for this long.
const DOUBT: Duration = Duration::from_secs(10);
/// The pause before the node announces itself again.
const PAUSE: Duration = Duration::from_millis(250);

const KIND: TaskKind =
    TaskKind { name: "announce", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

const DB_ID: TaskKind = TaskKind { name: "database_id", ..KIND };

/// Nodes of the cluster, and their addresses.
pub type Nodes = Vec<(NodeId, String)>;

/// A node as its cluster knows it.
pub struct Known {
    /// Its identity.
    pub identity: Identity,
    /// The nodes that the cluster has reported.
    pub nodes: Nodes,
    /// Set if a configured node belongs to another cluster, and none belongs to this node's.
    pub foreign: Option<CodedError>,
}

impl Known {
    /// Refuses a node that is configured to join another cluster: its folder or its settings are wrong. If its own cluster has
    /// other members, it starts all the same. It finds them without those settings, and the configured node may be the one at
    /// fault, because it has lost its data. A restored node starts, too: its settings may still name nodes of the old cluster,
    /// which the module `strangers` reports.
    ///
    /// # Errors
    /// The node is the only member of its cluster, which was never restored or recovered.
    pub fn check(&mut self, members: usize) -> Result<(), CodedError> {
        match self.foreign.take() {
            Some(_) if members < 2 && self.identity.generation > 1 => Ok(()),
            Some(error) if members < 2 => Err(error),
            Some(error) => {
                warn!(%error, "this node looks for the other members of its own cluster");
                Ok(())
            }
            None => Ok(()),
        }
    }
}

/// Makes this node a member of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct Admission {
    base: Base,
    wire: Arc<Wire>,
    key: ClusterKey,
    boot: u128,
}

impl Admission {
    /// Uses this key to talk to other nodes.
    #[must_use]
    pub fn new(base: &Base, key: ClusterKey) -> Self {
        let boot = base.random();
        let wire = Arc::new(Wire(Joiner { key: key.clone(), tls: Arc::clone(&base.encryption.raft), boot }));
        Self { base: base.clone(), wire, key, boot }
    }

    /// Returns the identity of this node: the one in its folder, or a new one from the cluster that it joins or forms.
    ///
    /// # Errors
    /// The node is not admitted, or no other node answers.
    pub async fn identity(
        &self,
        folder: &mut DataFolder,
        bound: &Bound,
        startup: &StartupPort,
    ) -> Result<Known, CodedError> {
        let store = StoreKind::of(&self.base.config);
        let identity = match folder.identity() {
            // A node that was never admitted takes the configured store. For any other node, the store was already checked to
            // be the same.
            Some(identity) => identity.keeping(store),
            None => {
                let fresh = Identity::joiner(self.base.random(), store);
                folder.save(fresh.clone())?;
                fresh
            }
        };
        let card = self.card(&identity, &bound.place);
        if identity.node.is_some() && identity.cluster.is_some() {
            let (nodes, foreign) = self.confirm_membership(&card).await?;
            return Ok(Known { identity, nodes, foreign });
        }
        // A node that is told to join forms no cluster, so it does not wait for a majority of `raft.expect`.
        let raft = &self.base.config.raft;
        let identity = identity.forming(if raft.join.is_empty() { raft.expect } else { 0 });
        let (identity, nodes) = match self.enter(&card, &bound.raft, folder, startup).await? {
            Entry::Found => (identity.founding(self.base.random()), Nodes::new()),
            Entry::Joined(joined) => {
                info!(node = joined.node.0, "this node was admitted to the cluster");
                (identity.admitted(joined.cluster, joined.node, joined.generation), joined.nodes)
            }
        };
        folder.save(identity.clone())?;
        Ok(Known { identity, nodes, foreign: None })
    }

    /// Enters a cluster. Meanwhile, this node tells others that it belongs to none.
    async fn enter(
        &self,
        card: &Card,
        listener: &TcpListener,
        folder: &DataFolder,
        startup: &StartupPort,
    ) -> Result<Entry, CodedError> {
        let address = listener.local_addr().map_err(|error| {
            CodedError::new(code::IO, "the address of the listener is not known").because(error)
        })?;
        let waiting = self.serve(share(listener)?, NodeId(0), (0, 0), &card.raft_addr);
        let promises = folder.promises();
        let own_promises = promises.clone();
        waiting.promise_by(Arc::new(move |founder| {
            own_promises.give(founder).unwrap_or_else(|error| {
                warn!(%error, founder, "the promise cannot be stored");
                false
            })
        }));
        let around = Around { invitations: waiting.invitations(), promises, startup: startup.clone() };
        let clock = &*self.base.clock;
        let seeker = Seeker { contact: &*self.wire, around: &around, card, clock, listen: address };
        let entry = seeker.enter(&self.base.config.raft).await;
        waiting.shutdown().await;
        entry
    }

    /// Talks to nodes before this one belongs to their cluster.
    #[must_use]
    pub fn contact(&self) -> &dyn Contact {
        &*self.wire
    }

    /// The card of a node that asks to join as a new one.
    #[must_use]
    pub fn newcomer(&self, identity: &Identity, place: &Place) -> Card {
        Card { node: None, cluster: None, generation: 0, ..self.card(identity, place) }
    }

    /// Asks the cluster whether this returning node is still a member. Returns the cluster's nodes, or an error if the configured
    /// ones belong to another cluster. Asks all nodes at once, because those that are just starting do not answer. Without any
    /// answer, this node starts all the same.
    async fn confirm_membership(&self, card: &Card) -> Result<(Nodes, Option<CodedError>), CodedError> {
        let deadline = self.base.clock.instant() + DOUBT;
        loop {
            let peers = self.others(card).await;
            let mut doubtful = None;
            let mut foreign = None;
            let mut answers: FuturesUnordered<_> = peers.iter().map(|peer| self.greet(peer, card)).collect();
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(joined) => return Ok((joined.nodes, None)),
                    Err(JoinError::Never(error)) if error.code == code::OTHER_CLUSTER => {
                        foreign = Some(error)
                    }
                    Err(JoinError::Never(error)) => return Err(error),
                    Err(JoinError::Perhaps(error)) => doubtful = Some(error),
                    Err(JoinError::Later(reason)) => debug!(reason, "the cluster does not answer yet"),
                }
            }
            match doubtful {
                None => return Ok((Nodes::new(), foreign)),
                Some(error) if self.base.clock.instant() >= deadline => return Err(error),
                Some(_) => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    async fn greet(&self, peer: &str, card: &Card) -> Result<Joined, JoinError> {
        let answer = tokio::time::timeout(GREET, self.wire.join(peer, card)).await;
        answer.unwrap_or_else(|_| Err(JoinError::Later(format!("{peer} did not answer in time"))))
    }

    /// The configured nodes, except this one.
    #[must_use]
    pub fn configured(&self, card: &Card) -> Vec<String> {
        let raft = &self.base.config.raft;
        let named = raft.join.iter().chain(&raft.peers).map(HostPort::to_string);
        named.filter(|peer| *peer != card.raft_addr).collect()
    }

    /// The current addresses of the configured nodes.
    pub async fn others(&self, card: &Card) -> Vec<String> {
        others(&self.configured(card), self.base.config.raft.listen, &card.raft_addr).await
    }

    fn card(&self, identity: &Identity, place: &Place) -> Card {
        Card {
            node: identity.node,
            cluster: identity.cluster,
            generation: identity.generation,
            incarnation: identity.incarnation(),
            raft_addr: place.raft_addr.clone(),
            rest_url: place.rest_url.clone(),
            database: identity.store == StoreKind::Database,
            database_id: self.base.database_id.get().copied(),
        }
    }

    /// Creates the node's transport.
    #[must_use]
    pub fn serve(
        &self,
        listener: TcpListener,
        node: NodeId,
        (cluster, generation): (u128, u64),
        address: &str,
    ) -> Transport {
        let options = TransportOptions {
            key: self.key.clone(),
            cluster,
            generation,
            node,
            version: Arc::from(VERSION),
            boot: self.boot,
            cluster_name: self.base.config.raft.cluster_name.as_deref().unwrap_or_default().into(),
            address: address.into(),
            tls: Arc::clone(&self.base.encryption.raft),
        };
        options.build(listener, self.base.time())
    }

    /// Makes sure that the cluster knows the current addresses of this node. Waits for that while this node founds the cluster;
    /// otherwise, it happens in the background.
    ///
    /// # Errors
    /// The cluster refuses this node.
    pub async fn announce(
        &self,
        groups: &Groups,
        transport: &Transport,
        identity: &Identity,
        register: Register,
        place: &Place,
    ) -> Result<(), CodedError> {
        let card = self.card(identity, place);
        let announcer = Announcer {
            admission: self.clone(),
            transport: transport.clone(),
            control: groups.proposals(),
            control_group: groups.control.clone(),
            messages: groups.messages.group.clone(),
            state: groups.state.clone(),
            identity: identity.clone(),
            register,
            card,
        };
        if announcer.card.database && announcer.card.database_id.is_none() {
            let late = announcer.clone();
            self.base.tasks.once(DB_ID, |_| async move { late.report_database().await.map_err(Into::into) });
        }
        if identity.founder && !announcer.is_member() {
            announcer.announce().await?;
        }
        self.base.tasks.once(KIND, |_| async move { announcer.run().await.map_err(Into::into) });
        Ok(())
    }
}

/// Reports the identity and the addresses of this node to the cluster.
#[derive(Clone)]
struct Announcer {
    admission: Admission,
    transport: Transport,
    control: Arc<dyn Replicator<Command, Reply>>,
    control_group: ControlGroup,
    messages: Option<MessageGroup>,
    state: watch::Receiver<State>,
    identity: Identity,
    register: Register,
    card: Card,
}

impl Announcer {
    fn me(&self) -> NodeId {
        self.card.node.unwrap_or_default()
    }

    fn is_member(&self) -> bool {
        self.state.borrow().members.contains_key(&self.me())
    }

    /// Whether the cluster knows the current addresses and version of this node.
    fn is_known(&self) -> bool {
        let state = self.state.borrow();
        state.cluster.is_some()
            && state.members.get(&self.me()).is_some_and(|member| {
                *member.raft_addr == *self.card.raft_addr
                    && *member.rest_url == *self.card.rest_url
                    && &*member.version == VERSION
            })
    }

    async fn run(self) -> Result<(), CodedError> {
        self.announce().await?;
        if self.identity.established { Ok(()) } else { self.establish().await }
    }

    /// Repeats the announcement until the cluster knows the current addresses and version of this node.
    async fn announce(&self) -> Result<(), CodedError> {
        let base = &self.admission.base;
        let mut was_accepted = false;
        while !(was_accepted && self.is_known()) {
            let seen = self.control.leadership();
            if seen.leader == Some(self.me()) {
                match self.admit_itself().await {
                    Ok(None) => {
                        was_accepted = true;
                        continue;
                    }
                    Ok(Some(refusal)) => return Err(refusal),
                    Err(error) => info!(%error, "the cluster does not know this node's current address yet"),
                }
            } else {
                was_accepted |= self.ask_others().await?;
            }
            if !(was_accepted && self.is_known()) {
                let deadline = base.clock.instant() + PAUSE;
                let _changed =
                    tokio::time::timeout_at(deadline.into(), self.control.leadership_changed(seen)).await;
            }
        }
        Ok(())
    }

    /// Reports the id of the database once it is available, so that the cluster can compare it with that of the other nodes. A
    /// leader reports it to nobody: it compares the others' databases with its own.
    async fn report_database(mut self) -> Result<(), CodedError> {
        while self.card.database_id.is_none() {
            tokio::time::sleep(PAUSE).await;
            self.card.database_id = self.admission.base.database_id.get().copied();
        }
        while !self.ask_others().await? && self.control.leadership().leader != Some(self.me()) {
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    /// Waits until every log has an entry, and records that. If a log is empty at a later start, it has lost its votes. The log
    /// of `control` has an entry already, because this node is a member.
    async fn establish(&self) -> Result<(), CodedError> {
        formed(&self.identity, &self.control_group, self.messages.as_ref()).await;
        if let Some(messages) = &self.messages {
            while messages.is_empty().await? {
                tokio::time::sleep(PAUSE).await;
            }
        }
        self.register.save(&self.identity.established())
    }

    /// On the leader: admits this node to the cluster. `Ok(Some)` is a permanent refusal.
    async fn admit_itself(&self) -> Result<Option<CodedError>, ProposeError> {
        if self.identity.founder
            && let Some(cluster) = self.card.cluster
        {
            self.propose(Command::Found { cluster }).await?;
        }
        let reply = self
            .propose(Command::Admit {
                node: self.card.node,
                incarnation: self.card.incarnation,
                raft_addr: self.card.raft_addr.as_str().into(),
                rest_url: self.card.rest_url.as_str().into(),
                version: VERSION.into(),
            })
            .await?;
        Ok(match reply {
            Reply::Refused(Refusal::IdentityTaken) => {
                Some(CodedError::new(code::IDENTITY_TAKEN, "another node has this node's id"))
            }
            Reply::Refused(Refusal::NoNode) => {
                Some(CodedError::new(code::REMOVED, "the cluster no longer knows this node"))
            }
            Reply::Refused(refusal) => Some(invalid(&refusal.to_string())),
            _ => None,
        })
    }

    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        let base = &self.admission.base;
        let proposal = Submitted { request: base.ids.request_id(), command };
        Ok(self.control.propose(proposal, base.clock.instant() + PROPOSE).await?.reply)
    }

    /// Asks the other nodes to admit this one. Returns whether one of them did.
    async fn ask_others(&self) -> Result<bool, CodedError> {
        let mut peers = self.admission.others(&self.card).await;
        {
            let state = self.state.borrow();
            let others = state.members.values().filter(|member| member.id != self.me());
            peers.extend(others.map(|member| member.raft_addr.to_string()));
        }
        peers.sort();
        peers.dedup();
        for peer in peers {
            match self.admission.wire.join(&peer, &self.card).await {
                Ok(_) => return Ok(true),
                // See `Known::check`.
                Err(JoinError::Never(error)) if error.code == code::OTHER_CLUSTER => {}
                Err(JoinError::Never(error)) => return Err(error),
                Err(JoinError::Perhaps(error)) => warn!(%error, "the cluster has not accepted this node yet"),
                Err(JoinError::Later(_)) => self.meet(&peer).await,
            }
        }
        Ok(false)
    }

    /// Finds out which member is at this address; the member proves its identity. If all nodes have moved, they must find each
    /// other before they can elect a leader.
    async fn meet(&self, peer: &str) {
        if let Probe::Member(cluster, node) = self.admission.wire.probe(peer).await
            && Some(cluster) == self.card.cluster
        {
            self.transport.met(node, peer);
        }
    }
}

/// What other nodes have told a node that belongs to no cluster yet.
struct Around {
    invitations: watch::Receiver<Option<hub_raft::Invitation>>,
    promises: Promises,
    startup: StartupPort,
}

impl Surroundings for Around {
    fn invitation(&self) -> Option<Invitation> {
        let found = self.invitations.borrow();
        found.as_ref().map(|found| Invitation {
            name: found.name.clone(),
            node: found.node,
            peers: found.peers.iter().cloned().collect(),
        })
    }

    fn promise(&self, founder: &str) -> Result<bool, CodedError> {
        self.promises.give(founder)
    }

    fn say(&self, reason: &str) {
        self.startup.say(reason);
    }
}

/// While a cluster is being formed, waits until a majority of its nodes votes. It accepts no writes before that.
pub async fn formed<M: StateMachine>(
    identity: &Identity,
    control: &ControlGroup,
    messages: Option<&hub_raft::Group<M>>,
) {
    let Some(expect) = identity.forming else { return };
    let majority = usize::from(expect) / 2 + 1;
    let votes = |voters: Vec<NodeId>| voters.len() >= majority;
    while !(votes(control.status().voters) && messages.is_none_or(|group| votes(group.status().voters))) {
        tokio::time::sleep(PAUSE).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_node_starts_beside_the_nodes_of_its_old_cluster() {
        let check = |identity| {
            let foreign = Some(CodedError::new(code::OTHER_CLUSTER, "another cluster"));
            Known { identity, nodes: Nodes::new(), foreign }.check(1).map_err(|error| error.code)
        };
        let founder = Identity::joiner(1, StoreKind::Embedded).founding(7);
        assert_eq!(check(founder), Err(code::OTHER_CLUSTER));
        let restored = Identity::restoring(1, 8, 2, StoreKind::Embedded).restored(NodeId(4));
        assert_eq!(check(restored), Ok(()));
    }
}
