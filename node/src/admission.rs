//! The membership of this node: it founds or joins a cluster at its first start, and returns to it at every
//! later start.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hub_core::control::{Command, Refusal, Reply, State};
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ProposeError, Replicator, Submitted};
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::{ClusterKey, ControlGroup, JoinClient, Transport, TransportOptions};
use tokio::net::TcpListener;
use tokio::sync::watch;
use tracing::{debug, info, warn};

use crate::VERSION;
use crate::address::{AdvertisedAddrs, Listeners, resolve_peers, try_clone};
use crate::bootstrap::join_client::{RaftJoinClient, invalid_address};
use crate::bootstrap::quorum::wait_for_quorum;
use crate::bootstrap::{
    BootstrapEnv, BootstrapOutcome, Bootstrapper, Invitation, JoinError, JoinRequest, Joined, PeerClient,
    PeerState,
};
use crate::config::HostPort;
use crate::context::NodeContext;
use crate::data_folder::{DataFolder, IdentityWriter, PromiseStore};
use crate::error::CodedError;
use crate::founding::{self, Founding};
use crate::groups::{Groups, MessageGroup};
use crate::identity::Identity;
use crate::startup_server::StartupServer;
use crate::store_kind::StoreKind;

/// Time limit for one proposal.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a returning node waits for one peer's answer before it starts without it.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(2);
/// If the peers are connected to another process with this node's identity, that is taken for its predecessor
/// for this long.
const IDENTITY_CONFLICT_GRACE: Duration = Duration::from_secs(10);
/// The backoff before the node announces itself again.
const RETRY_BACKOFF: Duration = Duration::from_millis(250);

const ANNOUNCE_TASK: TaskKind =
    TaskKind { name: "announce", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

const DATABASE_ID_TASK: TaskKind = TaskKind { name: "database_id", ..ANNOUNCE_TASK };

/// Nodes of the cluster, and their addresses.
pub(crate) type NodeAddrs = Vec<(NodeId, String)>;

/// A node as its cluster knows it.
pub(crate) struct Membership {
    pub identity: Identity,
    /// The nodes that the cluster has reported.
    pub nodes: NodeAddrs,
    /// Set if a configured node belongs to another cluster, and none belongs to this node's.
    pub foreign_cluster: Option<CodedError>,
}

impl Membership {
    /// Refuses a node that is configured to join another cluster: its folder or its settings are wrong. If
    /// its own cluster has other members, it starts all the same. It finds them without those settings, and
    /// the configured node may be the one at fault, because it has lost its data. A restored node starts,
    /// too: its settings may still name nodes of the old cluster, which the module `split_brain` reports.
    ///
    /// # Errors
    /// The node is the only member of its cluster, which was never restored or recovered.
    pub(crate) fn check(&mut self, members: usize) -> Result<(), CodedError> {
        match self.foreign_cluster.take() {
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

/// How a node without a cluster gets one.
enum Entry {
    Joined(Joined),
    Founds(Founding),
}

/// Makes this node a member of a cluster. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Admission {
    context: NodeContext,
    client: Arc<RaftJoinClient>,
    key: ClusterKey,
    boot_id: u128,
}

impl Admission {
    /// Uses this key to talk to other nodes.
    #[must_use]
    pub(crate) fn new(context: &NodeContext, key: ClusterKey) -> Self {
        let boot_id = context.random();
        let client = Arc::new(RaftJoinClient(JoinClient {
            key: key.clone(),
            tls: Arc::clone(&context.tls.raft),
            boot: boot_id,
        }));
        Self { context: context.clone(), client, key, boot_id }
    }

    /// Returns the identity of this node: the one in its folder, or a new one from the cluster that it joins
    /// or forms.
    ///
    /// # Errors
    /// The node is not admitted, no other node answers, or the database belongs to another cluster.
    pub(crate) async fn resolve_identity(
        &self,
        folder: &mut DataFolder,
        listeners: &Listeners,
        startup: &StartupServer,
    ) -> Result<Membership, CodedError> {
        let store = StoreKind::from_config(&self.context.config);
        let identity = match folder.identity() {
            // A node that was never admitted takes the configured store. For any other node, the store was
            // already checked to be the same.
            Some(identity) => identity.with_store(store),
            None => {
                let fresh = Identity::joiner(self.context.random(), store);
                folder.save(fresh.clone())?;
                fresh
            }
        };
        let request = self.join_request(&identity, &listeners.advertised);
        if identity.node.is_some() && identity.cluster.is_some() {
            let (nodes, foreign_cluster) = self.confirm_membership(&request).await?;
            return Ok(Membership { identity, nodes, foreign_cluster });
        }
        folder.discard_unfinished_takeover()?;
        // A node that is told to join forms no cluster, so it does not wait for a majority of `raft.expect`.
        let raft = &self.context.config.raft;
        let identity = identity.forming(if raft.join.is_empty() { raft.expect } else { 0 });
        let (identity, nodes) = match self.bootstrap(&request, &listeners.raft, folder, startup).await? {
            Entry::Founds(Founding::New) => (identity.as_founder(self.context.random()), NodeAddrs::new()),
            Entry::Founds(Founding::TakeOver(predecessor)) => {
                (Box::pin(predecessor.take_over(&self.context, folder, &identity)).await?, NodeAddrs::new())
            }
            Entry::Joined(joined) => {
                info!(node = joined.node.0, "this node was admitted to the cluster");
                (identity.admitted(joined.cluster, joined.node, joined.generation), joined.nodes)
            }
        };
        folder.save(identity.clone())?;
        Ok(Membership { identity, nodes, foreign_cluster: None })
    }

    /// Enters a cluster. Meanwhile, this node tells others that it belongs to none.
    async fn bootstrap(
        &self,
        request: &JoinRequest,
        listener: &TcpListener,
        folder: &DataFolder,
        startup: &StartupServer,
    ) -> Result<Entry, CodedError> {
        let address = listener.local_addr().map_err(|error| {
            CodedError::new(code::IO, "the address of the listener is not known").with_source(error)
        })?;
        let waiting = self.start_transport(try_clone(listener)?, NodeId(0), (0, 0), &request.raft_addr);
        let promises = folder.promise_store();
        let own_promises = promises.clone();
        waiting.set_promise_handler(Arc::new(move |founder| {
            own_promises.promise(founder).unwrap_or_else(|error| {
                warn!(%error, founder, "the promise cannot be stored");
                false
            })
        }));
        let env = NodeEnv { invitations: waiting.invitations(), promises, startup: startup.clone() };
        let clock = &*self.context.clock;
        let bootstrapper = Bootstrapper { client: &*self.client, env: &env, request, clock, listen: address };
        let entry = self.find_entry(&bootstrapper, &env).await;
        waiting.shutdown().await;
        entry
    }

    async fn find_entry(&self, bootstrapper: &Bootstrapper<'_>, env: &NodeEnv) -> Result<Entry, CodedError> {
        loop {
            if let BootstrapOutcome::Joined(joined) = bootstrapper.run(&self.context.config.raft).await? {
                return Ok(Entry::Joined(joined));
            }
            // While this node waits for its database, a cluster that expects it may come back.
            let mut invitations = env.invitations.clone();
            let is_invited = async { invitations.wait_for(Option::is_some).await.is_ok() };
            tokio::select! {
                decided = Box::pin(founding::decide(&self.context, &env.startup)) => return decided.map(Entry::Founds),
                true = is_invited => {}
            }
        }
    }

    /// Talks to nodes before this one belongs to their cluster.
    #[must_use]
    pub(crate) fn client(&self) -> &dyn PeerClient {
        &*self.client
    }

    /// The request of a node that asks to join as a new one.
    #[must_use]
    pub(crate) fn new_member_request(
        &self,
        identity: &Identity,
        advertised: &AdvertisedAddrs,
    ) -> JoinRequest {
        JoinRequest { node: None, cluster: None, generation: 0, ..self.join_request(identity, advertised) }
    }

    /// Asks the cluster whether this returning node is still a member. Returns the cluster's nodes, or an
    /// error if the configured ones belong to another cluster. Asks all nodes at once, because those that are
    /// just starting do not answer. Without any answer, this node starts all the same.
    async fn confirm_membership(
        &self,
        request: &JoinRequest,
    ) -> Result<(NodeAddrs, Option<CodedError>), CodedError> {
        let deadline = self.context.clock.instant() + IDENTITY_CONFLICT_GRACE;
        loop {
            let peers = self.resolve_peers(request).await;
            let mut conflict = None;
            let mut foreign = None;
            let mut responses: FuturesUnordered<_> =
                peers.iter().map(|peer| self.confirm_with(peer, request)).collect();
            while let Some(response) = responses.next().await {
                match response {
                    Ok(joined) => return Ok((joined.nodes, None)),
                    Err(JoinError::Rejected(error)) if error.code == code::OTHER_CLUSTER => {
                        foreign = Some(error)
                    }
                    Err(JoinError::Rejected(error)) => return Err(error),
                    Err(JoinError::Conflict(error)) => conflict = Some(error),
                    Err(JoinError::Unavailable(reason)) => debug!(reason, "the cluster does not answer yet"),
                }
            }
            match conflict {
                None => return Ok((NodeAddrs::new(), foreign)),
                Some(error) if self.context.clock.instant() >= deadline => return Err(error),
                Some(_) => tokio::time::sleep(RETRY_BACKOFF).await,
            }
        }
    }

    async fn confirm_with(&self, peer: &str, request: &JoinRequest) -> Result<Joined, JoinError> {
        let response = tokio::time::timeout(CONFIRM_TIMEOUT, self.client.join(peer, request)).await;
        response.unwrap_or_else(|_| Err(JoinError::Unavailable(format!("{peer} did not answer in time"))))
    }

    /// The configured nodes, except this one.
    #[must_use]
    pub(crate) fn configured_peers(&self, request: &JoinRequest) -> Vec<String> {
        let raft = &self.context.config.raft;
        let named = raft.join.iter().chain(&raft.peers).map(HostPort::to_string);
        named.filter(|peer| *peer != request.raft_addr).collect()
    }

    /// The current addresses of the configured nodes.
    pub(crate) async fn resolve_peers(&self, request: &JoinRequest) -> Vec<String> {
        resolve_peers(&self.configured_peers(request), self.context.config.raft.listen, &request.raft_addr)
            .await
    }

    fn join_request(&self, identity: &Identity, advertised: &AdvertisedAddrs) -> JoinRequest {
        JoinRequest {
            node: identity.node,
            cluster: identity.cluster,
            generation: identity.generation,
            incarnation: identity.incarnation(),
            raft_addr: advertised.raft_addr.clone(),
            rest_url: advertised.rest_url.clone(),
            database: identity.store == StoreKind::Database,
            database_id: self.context.database_id.get().copied(),
        }
    }

    /// Creates the node's transport.
    #[must_use]
    pub(crate) fn start_transport(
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
            boot: self.boot_id,
            cluster_name: self.context.config.raft.cluster_name.as_deref().unwrap_or_default().into(),
            address: address.into(),
            tls: Arc::clone(&self.context.tls.raft),
        };
        options.build(listener, self.context.dyn_clock())
    }

    /// Makes sure that the cluster knows the current addresses of this node. Waits for that while this node
    /// founds the cluster; otherwise, it happens in the background.
    ///
    /// # Errors
    /// The cluster refuses this node.
    pub(crate) async fn announce(
        &self,
        groups: &Groups,
        transport: &Transport,
        identity: &Identity,
        identity_writer: IdentityWriter,
        advertised: &AdvertisedAddrs,
    ) -> Result<(), CodedError> {
        let request = self.join_request(identity, advertised);
        let announcer = Announcer {
            admission: self.clone(),
            transport: transport.clone(),
            control: groups.proposals(),
            control_group: groups.control.clone(),
            messages: groups.messages.group.clone(),
            state: groups.state.clone(),
            identity: identity.clone(),
            identity_writer,
            request,
        };
        if announcer.request.database && announcer.request.database_id.is_none() {
            let late = announcer.clone();
            self.context.tasks.spawn_once(DATABASE_ID_TASK, |_| async move {
                late.report_database().await.map_err(Into::into)
            });
        }
        if identity.founder && !announcer.is_member() {
            announcer.announce().await?;
        }
        self.context
            .tasks
            .spawn_once(ANNOUNCE_TASK, |_| async move { announcer.run().await.map_err(Into::into) });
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
    identity_writer: IdentityWriter,
    request: JoinRequest,
}

impl Announcer {
    fn me(&self) -> NodeId {
        self.request.node.unwrap_or_default()
    }

    fn is_member(&self) -> bool {
        self.state.borrow().members.contains_key(&self.me())
    }

    /// Whether the cluster knows the current addresses and version of this node.
    fn is_registered(&self) -> bool {
        let state = self.state.borrow();
        state.cluster.is_some()
            && state.members.get(&self.me()).is_some_and(|member| {
                *member.raft_addr == *self.request.raft_addr
                    && *member.rest_url == *self.request.rest_url
                    && &*member.version == VERSION
            })
    }

    async fn run(self) -> Result<(), CodedError> {
        self.announce().await?;
        if self.identity.established { Ok(()) } else { self.establish().await }
    }

    /// Repeats the announcement until the cluster knows the current addresses and version of this node.
    async fn announce(&self) -> Result<(), CodedError> {
        let context = &self.admission.context;
        let mut was_accepted = false;
        while !(was_accepted && self.is_registered()) {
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
                was_accepted |= self.join_via_peers().await?;
            }
            if !(was_accepted && self.is_registered()) {
                let deadline = context.clock.instant() + RETRY_BACKOFF;
                let _changed =
                    tokio::time::timeout_at(deadline.into(), self.control.leadership_changed(seen)).await;
            }
        }
        Ok(())
    }

    /// Reports the id of the database once it is available, so that the cluster can compare it with that of
    /// the other nodes. A leader reports it to nobody: it compares the others' databases with its own.
    async fn report_database(mut self) -> Result<(), CodedError> {
        while self.request.database_id.is_none() {
            tokio::time::sleep(RETRY_BACKOFF).await;
            self.request.database_id = self.admission.context.database_id.get().copied();
        }
        while !self.join_via_peers().await? && self.control.leadership().leader != Some(self.me()) {
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    /// Waits until every log has an entry, and records that. If a log is empty at a later start, it has lost
    /// its votes. The log of `control` has an entry already, because this node is a member.
    async fn establish(&self) -> Result<(), CodedError> {
        wait_for_quorum(&self.identity, &self.control_group, self.messages.as_ref()).await;
        if let Some(messages) = &self.messages {
            while messages.is_empty().await? {
                tokio::time::sleep(RETRY_BACKOFF).await;
            }
        }
        self.identity_writer.save(&self.identity.established())
    }

    /// On the leader: admits this node to the cluster. `Ok(Some)` is a permanent refusal.
    async fn admit_itself(&self) -> Result<Option<CodedError>, ProposeError> {
        if self.identity.founder
            && let Some(cluster) = self.request.cluster
        {
            self.propose(Command::InitCluster { cluster }).await?;
        }
        let reply = self
            .propose(Command::Admit {
                node: self.request.node,
                incarnation: self.request.incarnation,
                raft_addr: self.request.raft_addr.as_str().into(),
                rest_url: self.request.rest_url.as_str().into(),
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
            Reply::Refused(refusal) => Some(invalid_address(&refusal.to_string())),
            _ => None,
        })
    }

    async fn propose(&self, command: Command) -> Result<Reply, ProposeError> {
        let context = &self.admission.context;
        let proposal = Submitted { request: context.ids.request_id(), command };
        Ok(self.control.propose(proposal, context.clock.instant() + PROPOSE_TIMEOUT).await?.reply)
    }

    /// Asks the other nodes to admit this one. Returns whether one of them did.
    async fn join_via_peers(&self) -> Result<bool, CodedError> {
        let mut peers = self.admission.resolve_peers(&self.request).await;
        {
            let state = self.state.borrow();
            let others = state.members.values().filter(|member| member.id != self.me());
            peers.extend(others.map(|member| member.raft_addr.to_string()));
        }
        peers.sort();
        peers.dedup();
        for peer in peers {
            match self.admission.client.join(&peer, &self.request).await {
                Ok(_) => return Ok(true),
                // See `Membership::check`.
                Err(JoinError::Rejected(error)) if error.code == code::OTHER_CLUSTER => {}
                Err(JoinError::Rejected(error)) => return Err(error),
                Err(JoinError::Conflict(error)) => {
                    warn!(%error, "the cluster has not accepted this node yet")
                }
                Err(JoinError::Unavailable(_)) => self.discover(&peer).await,
            }
        }
        Ok(false)
    }

    /// Finds out which member is at this address; the member proves its identity. If all nodes have moved,
    /// they must find each other before they can elect a leader.
    async fn discover(&self, peer: &str) {
        if let (PeerState::Member(cluster, node), _) = self.admission.client.probe(peer).await
            && Some(cluster) == self.request.cluster
        {
            self.transport.record_verified_address(node, peer);
        }
    }
}

/// What other nodes have told a node that belongs to no cluster yet.
struct NodeEnv {
    invitations: watch::Receiver<Option<hub_raft::Invitation>>,
    promises: PromiseStore,
    startup: StartupServer,
}

impl BootstrapEnv for NodeEnv {
    fn invitation(&self) -> Option<Invitation> {
        let found = self.invitations.borrow();
        found.as_ref().map(|found| Invitation {
            name: found.name.clone(),
            node: found.node,
            peers: found.peers.iter().cloned().collect(),
        })
    }

    fn promise(&self, founder: &str) -> Result<bool, CodedError> {
        self.promises.promise(founder)
    }

    fn report_waiting(&self, reason: &str) {
        self.startup.report_waiting(reason);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_restored_node_starts_beside_the_nodes_of_its_old_cluster() {
        let check = |identity| {
            let foreign_cluster = Some(CodedError::new(code::OTHER_CLUSTER, "another cluster"));
            Membership { identity, nodes: NodeAddrs::new(), foreign_cluster }
                .check(1)
                .map_err(|error| error.code)
        };
        let founder = Identity::joiner(1, StoreKind::Embedded).as_founder(7);
        assert_eq!(check(founder), Err(code::OTHER_CLUSTER));
        let restored = Identity::restoring(1, 8, 2, StoreKind::Embedded).restored(NodeId(4));
        assert_eq!(check(restored), Ok(()));
    }
}
