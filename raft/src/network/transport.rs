//! The transport of one node: its listener, address book and connections, and the groups reachable through
//! it.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashMap};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use hub_core::id::NodeId;
use hub_core::log_throttle::LogThrottle;
use hub_core::port::{BreakerView, Clock, HealthResponder, MessageReplicas, Trouble};
use hub_tls::Tls;
use parking_lot::{Mutex, RwLock};
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::WaitForCancellationFutureOwned;
use tonic::Status;
use tonic::transport::{Channel, Server};

use super::address_book::AddressBook;
use super::connected_peers::{ConnectedPeer, ConnectedPeers};
use super::dial::{self, TrafficClass};
use super::encryption::PeerTlsState;
use super::handshake::{Hello, PeerRole, Refusal};
use super::headroom::HeadroomTracker;
use super::incoming::{PeerIdentity, accept};
use super::invitation::Invitation;
use super::key::ClusterKey;
use super::round_trips::RoundTrips;
use super::server::{GroupEndpoint, JoinService, PeerService};
use super::stats::StatsFn;
use crate::proto::raft_server::RaftServer;
use crate::proto::{HubClient, HubServer, MAX_MESSAGE_SIZE};
use crate::spawn::Tasks;

/// Backoff after a node has refused this one.
const REJECTION_BACKOFF: Duration = Duration::from_millis(250);

/// How this node presents itself to others.
#[derive(Clone, Debug)]
pub struct TransportOptions {
    /// The key shared by all nodes.
    pub key: ClusterKey,
    pub cluster: u128,
    /// The cluster's generation: starts at 1 and increases with every recovery. Nodes from an earlier
    /// generation are refused.
    pub generation: u64,
    pub node: NodeId,
    /// This node's software version, for status.
    pub version: Arc<str>,
    /// Random, chosen at every start of the process: distinguishes two processes with the same identity.
    pub boot: u128,
    /// The cluster's name: only a node with the same name is invited.
    pub cluster_name: Arc<str>,
    /// `host:port` under which others reach this node.
    pub address: Arc<str>,
    /// Encrypts the traffic between nodes.
    pub tls: Arc<Tls>,
}

/// Promises to wait for the cluster of this founder; `false` if another founder already has the promise.
pub type BootstrapPromiseFn = Arc<dyn Fn(&str) -> bool + Send + Sync>;

/// Tells what is wrong with this node.
pub type TroublesFn = Arc<dyn Fn() -> Vec<Trouble> + Send + Sync>;

/// State shared by the parts of the transport.
pub(crate) struct TransportInner {
    pub(super) key: ClusterKey,
    pub(crate) cluster: u128,
    pub(crate) generation: u64,
    pub(crate) node: NodeId,
    pub(crate) version: Arc<str>,
    pub(crate) boot: u128,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) tasks: Tasks,
    pub(super) cluster_name: Arc<str>,
    pub(super) encryption: PeerTlsState,
    address: Arc<str>,
    address_book: AddressBook,
    members: RwLock<KnownMembers>,
    pub(crate) connected: ConnectedPeers,
    channels: Mutex<HashMap<(NodeId, TrafficClass), Channel>>,
    groups: RwLock<HashMap<Arc<str>, Arc<dyn GroupEndpoint>>>,
    pub(super) join_service: OnceLock<Arc<dyn JoinService>>,
    health: Mutex<Option<Arc<dyn HealthResponder>>>,
    breakers: Mutex<Option<Arc<dyn BreakerView>>>,
    stats: Mutex<Option<StatsFn>>,
    replicas: Mutex<Option<Arc<dyn MessageReplicas>>>,
    pub(crate) headroom: HeadroomTracker,
    pub(crate) round_trips: Mutex<RoundTrips>,
    /// This node is about to stop.
    pub(crate) leaving: AtomicBool,
    refusals: Mutex<HashMap<NodeId, (Refusal, Instant)>>,
    /// The nodes with an invitation in progress, or in its backoff.
    pub(super) inviting: Mutex<BTreeSet<NodeId>>,
    promise_fn: OnceLock<BootstrapPromiseFn>,
    troubles: OnceLock<TroublesFn>,
    invited: watch::Sender<Option<Invitation>>,
    /// Limits the log lines about refused callers.
    pub(super) rejection_log_limiter: LogThrottle<Option<Refusal>>,
    expelled: watch::Sender<Option<Refusal>>,
}

/// The members of the cluster as known to this node. Ids only increase and are never reused, so an assigned
/// id that is no longer known belongs to a removed node.
#[derive(Debug, Default, PartialEq, Eq)]
struct KnownMembers {
    highest_id: NodeId,
    ids: BTreeSet<NodeId>,
}

impl KnownMembers {
    fn is_removed(&self, node: NodeId) -> bool {
        node <= self.highest_id && !self.ids.contains(&node)
    }
}

/// The transport of one node. Cheap to clone.
#[derive(Clone)]
pub struct Transport {
    pub(crate) inner: Arc<TransportInner>,
}

impl TransportOptions {
    /// Starts serving on `listener`. Groups answer as soon as they are opened.
    #[must_use]
    pub fn build(self, listener: TcpListener, clock: Arc<dyn Clock>) -> Transport {
        let inner = Arc::new(TransportInner {
            key: self.key,
            cluster: self.cluster,
            generation: self.generation,
            node: self.node,
            version: self.version,
            boot: self.boot,
            clock,
            tasks: Tasks::new(),
            cluster_name: self.cluster_name,
            encryption: PeerTlsState::new(self.tls),
            address: self.address,
            address_book: AddressBook::default(),
            members: RwLock::default(),
            connected: ConnectedPeers::new(),
            channels: Mutex::default(),
            groups: RwLock::default(),
            join_service: OnceLock::new(),
            health: Mutex::default(),
            breakers: Mutex::default(),
            stats: Mutex::default(),
            replicas: Mutex::default(),
            headroom: HeadroomTracker::new(),
            round_trips: Mutex::default(),
            leaving: AtomicBool::new(false),
            refusals: Mutex::default(),
            inviting: Mutex::default(),
            promise_fn: OnceLock::new(),
            troubles: OnceLock::new(),
            invited: watch::Sender::new(None),
            rejection_log_limiter: LogThrottle::default(),
            expelled: watch::Sender::new(None),
        });
        serve(&inner, listener);
        Transport { inner }
    }
}

fn serve(inner: &Arc<TransportInner>, listener: TcpListener) {
    let (proven, incoming) = mpsc::channel(16);
    inner.tasks.spawn(accept(Arc::clone(inner), listener, proven));
    let service = PeerService { transport: Arc::clone(inner) };
    let server = Server::builder()
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(3)))
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(16 << 20)
        .max_concurrent_streams(4_096)
        // After a freeze, a node finds many calls whose callers have given up.
        .http2_max_pending_accept_reset_streams(Some(4_096))
        .add_service(RaftServer::new(service.clone()).max_decoding_message_size(MAX_MESSAGE_SIZE))
        .add_service(HubServer(service));
    inner.tasks.spawn(async move {
        if let Err(error) = server.serve_with_incoming(ReceiverStream::new(incoming)).await {
            tracing::error!(%error, "the server for other nodes has failed");
        }
    });
}

impl TransportInner {
    /// Decides whether to admit a caller that has the key, and counts it. The returned future completes when
    /// its connections must end.
    pub(super) fn admit_connection(&self, hello: &Hello) -> Result<WaitForCancellationFutureOwned, Refusal> {
        if self.cluster == 0 && hello.cluster != 0 {
            return Err(Refusal::NotReady);
        }
        // Node ids mean nothing across clusters, so the cluster is checked first. Its nodes then invite this
        // one.
        let foreign = hello.cluster == 0 && hello.role == PeerRole::Joiner;
        if hello.cluster != self.cluster && !foreign {
            return Err(Refusal::OtherCluster);
        }
        if hello.to != NodeId(0) && hello.to != self.node {
            return Err(Refusal::WrongNode);
        }
        if !foreign {
            self.check_generation(hello.generation)?;
        }
        if hello.from != NodeId(0) && hello.from == self.node && hello.boot != self.boot {
            return Err(Refusal::IdentityTaken);
        }
        if hello.from == NodeId(0) {
            let joins = hello.role == PeerRole::Joiner;
            return if joins { Ok(self.tasks.cancelled()) } else { Err(Refusal::Protocol) };
        }
        // Lock the connected nodes first, so that a node removed at this moment is found among them.
        let mut all = self.connected.nodes.lock();
        if self.members.read().is_removed(hello.from) {
            return Err(Refusal::Removed);
        }
        let fresh = || ConnectedPeer { boot: hello.boot, connections: 0, cancel: self.tasks.child_token() };
        let present = all.entry(hello.from).or_insert_with(fresh);
        if present.boot != hello.boot {
            return Err(Refusal::IdentityTaken);
        }
        present.connections += 1;
        Ok(present.cancel.clone().cancelled_owned())
    }

    fn check_generation(&self, theirs: u64) -> Result<(), Refusal> {
        match theirs.cmp(&self.generation) {
            Ordering::Equal => Ok(()),
            Ordering::Less => Err(Refusal::OldGeneration),
            Ordering::Greater => {
                self.expel(Refusal::OldGeneration);
                Err(Refusal::NewGeneration)
            }
        }
    }

    /// Reports that the cluster has excluded this node.
    fn expel(&self, refusal: Refusal) {
        self.expelled.send_if_modified(|current| current.is_none() && current.replace(refusal).is_none());
    }

    /// Sets the members of the cluster and the highest id ever assigned. Ends the connections of removed
    /// nodes.
    pub(crate) fn set_members(&self, highest_id: NodeId, ids: BTreeSet<NodeId>) {
        let members = KnownMembers { highest_id, ids };
        let present = self.connected.nodes.lock();
        if *self.members.read() == members {
            return;
        }
        if members.is_removed(self.node) {
            self.expel(Refusal::Removed);
        }
        let removed = present.iter().filter(|(node, _)| members.is_removed(**node));
        removed.for_each(|(_, present)| present.cancel.cancel());
        self.address_book.retain(|node| !members.is_removed(node));
        self.channels.lock().retain(|(to, _), _| !members.is_removed(*to));
        *self.members.write() = members;
    }

    /// Records that an admitted connection has ended.
    pub(super) fn connection_closed(&self, peer: &PeerIdentity) {
        self.connected.connection_closed(peer.node);
    }

    pub(crate) fn address(&self, node: NodeId) -> Option<Arc<str>> {
        self.address_book.address(node)
    }

    /// Sets an address from the membership, which is used only if no newer one is known.
    pub(crate) fn hint_address(&self, node: NodeId, address: &str) {
        self.address_book.hint(node, address);
    }

    /// Records the address announced by a node that has proven its identity.
    pub(crate) fn record_announced_address(&self, node: NodeId, address: &str) {
        if self.address_book.set_announced(node, address) {
            tracing::info!(%node, address, "node has a new address");
            self.disconnect(node);
        }
    }

    /// Drops the connections to a node, because they lead to its old address.
    pub(super) fn disconnect(&self, node: NodeId) {
        self.channels.lock().retain(|(to, _), _| *to != node);
    }

    /// All known nodes and their addresses.
    pub(crate) fn addresses(&self) -> Vec<(NodeId, Arc<str>)> {
        let mut all = self.address_book.all();
        all.push((self.node, Arc::clone(&self.address)));
        all
    }

    /// Whether this node promises to wait for the cluster of `founder`.
    pub(super) fn promise(&self, founder: &str) -> bool {
        let promise = self.promise_fn.get().filter(|_| self.cluster == 0);
        promise.is_some_and(|promise| promise(founder))
    }

    /// Records that another cluster expects one of its members here.
    pub(super) fn invited(&self, invitation: Invitation) {
        if invitation.cluster != self.cluster {
            self.invited.send_replace(Some(invitation));
        }
    }

    /// A connection to `node` for one kind of traffic. It is opened on first use, and reopened when it
    /// breaks.
    pub(super) fn channel(self: &Arc<Self>, node: NodeId, class: TrafficClass) -> Channel {
        let mut channels = self.channels.lock();
        channels.entry((node, class)).or_insert_with(|| dial::channel(Arc::downgrade(self), node)).clone()
    }

    /// A client for plain calls to a node.
    pub(crate) fn client(self: &Arc<Self>, node: NodeId) -> HubClient {
        HubClient::new(self.channel(node, TrafficClass::Unary))
    }

    /// Sets the handler of requests to join. Can be called only once.
    pub(crate) fn set_join_service(
        &self,
        admission: Arc<dyn JoinService>,
    ) -> Result<(), Arc<dyn JoinService>> {
        self.join_service.set(admission)
    }

    pub(super) fn health_handler(&self) -> Result<Arc<dyn HealthResponder>, Status> {
        let responses = self.health.lock().clone();
        responses
            .ok_or_else(|| Status::unavailable("this node does not answer questions about instances yet"))
    }

    pub(super) fn breakers(&self) -> Result<Arc<dyn BreakerView>, Status> {
        let breakers = self.breakers.lock().clone();
        breakers.ok_or_else(|| Status::unavailable("this node does not answer questions about targets yet"))
    }

    pub(super) fn stats_source(&self) -> Result<StatsFn, Status> {
        self.stats.lock().clone().ok_or_else(|| Status::unavailable("this node has no statistics yet"))
    }

    pub(super) fn repair_handler(&self) -> Result<Arc<dyn MessageReplicas>, Status> {
        let replicas = self.replicas.lock().clone();
        replicas.ok_or_else(|| Status::unavailable("this node does not provide copies of messages"))
    }

    /// What is wrong with this node.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        self.troubles.get().map(|troubles| troubles()).unwrap_or_default()
    }

    pub(crate) fn group(&self, name: &str) -> Option<Arc<dyn GroupEndpoint>> {
        self.groups.read().get(name).cloned()
    }

    pub(crate) fn groups(&self) -> Vec<Arc<dyn GroupEndpoint>> {
        let groups = self.groups.read();
        let mut named: Vec<_> = groups.iter().collect();
        named.sort_by_key(|(name, _)| Arc::clone(name));
        named.into_iter().map(|(_, group)| Arc::clone(group)).collect()
    }

    pub(crate) fn register(&self, name: &Arc<str>, endpoint: Arc<dyn GroupEndpoint>) {
        self.groups.write().insert(Arc::clone(name), endpoint);
    }

    pub(crate) fn unregister(&self, name: &str) {
        self.groups.write().remove(name);
    }

    /// Why a node has just refused this one; it would do so again.
    pub(super) fn recent_rejection(&self, node: NodeId) -> Option<Refusal> {
        let (refusal, at) = self.refusals.lock().get(&node).copied()?;
        (self.clock.instant().saturating_duration_since(at) < REJECTION_BACKOFF).then_some(refusal)
    }

    /// Records and logs whether a node refuses this one. Logs only changes, not every attempt.
    pub(super) fn record_rejection(self: &Arc<Self>, node: NodeId, refusal: Option<Refusal>) {
        if matches!(refusal, Some(Refusal::NotReady | Refusal::OtherCluster)) {
            self.invite(node);
        }
        if let Some(refusal) = refusal.filter(|refusal| refusal.is_final()) {
            self.expel(refusal);
        }
        let mut refusals = self.refusals.lock();
        let changed = match refusal {
            Some(refusal) => {
                let before = refusals.insert(node, (refusal, self.clock.instant()));
                before.is_none_or(|(before, _)| before != refusal)
            }
            None => refusals.remove(&node).is_some(),
        };
        match refusal {
            Some(refusal) if changed && refusal.is_final() => {
                tracing::error!(%node, %refusal, "node permanently refuses this one");
            }
            Some(refusal) if changed => tracing::info!(%node, %refusal, "node does not accept this one yet"),
            None if changed => tracing::info!(%node, "node accepts this one again"),
            _ => {}
        }
    }
}

impl Transport {
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.inner.node
    }

    #[must_use]
    pub fn cluster(&self) -> u128 {
        self.inner.cluster
    }

    /// Sets a node's address from the replicated state. An address announced by the node itself takes
    /// precedence until the replicated one changes.
    pub fn set_address(&self, node: NodeId, address: &str) {
        if self.inner.address_book.set_replicated(node, address) {
            self.inner.disconnect(node);
        }
    }

    /// Records that a node was reached at this address and has proven its identity.
    pub fn record_verified_address(&self, node: NodeId, address: &str) {
        if node != self.node() && node != NodeId(0) {
            self.inner.record_announced_address(node, address);
        }
    }

    /// Sets the function that promises, while this node has no cluster, to wait for that of a founder. Can be
    /// called only once.
    pub fn set_promise_handler(&self, promise: BootstrapPromiseFn) {
        if self.inner.promise_fn.set(promise).is_err() {
            tracing::error!("the function for promises is already set");
        }
    }

    /// The last invitation from a cluster that expects a member here, while this node belongs to none or to
    /// another.
    #[must_use]
    pub fn invitations(&self) -> watch::Receiver<Option<Invitation>> {
        self.inner.invited.subscribe()
    }

    /// Sets the component that answers other nodes' questions about instances, until shutdown.
    pub fn set_health_handler(&self, responses: Arc<dyn HealthResponder>) {
        *self.inner.health.lock() = Some(responses);
    }

    /// Sets the component that answers other nodes' questions about targets, until shutdown.
    pub fn set_breaker_handler(&self, breakers: Arc<dyn BreakerView>) {
        *self.inner.breakers.lock() = Some(breakers);
    }

    /// Sets the source of this node's statistics.
    pub fn set_stats_source(&self, source: StatsFn) {
        *self.inner.stats.lock() = Some(source);
    }

    /// Sets the component that gives other nodes intact copies of messages, until shutdown.
    pub fn set_repair_handler(&self, replicas: Arc<dyn MessageReplicas>) {
        *self.inner.replicas.lock() = Some(replicas);
    }

    /// Sets the function that tells the other nodes what is wrong with this one. Can be called only once.
    pub fn set_troubles_source(&self, troubles: TroublesFn) {
        if self.inner.troubles.set(troubles).is_err() {
            tracing::error!("the function for troubles is already set");
        }
    }

    /// The disk space of the nodes.
    #[must_use]
    pub fn headroom(&self) -> &HeadroomTracker {
        &self.inner.headroom
    }

    #[must_use]
    pub fn generation(&self) -> u64 {
        self.inner.generation
    }

    /// Completes when the cluster has excluded this node: it was removed, or is from before a recovery.
    pub async fn expelled(&self) -> Refusal {
        let mut expelled = self.inner.expelled.subscribe();
        let refusal = expelled.wait_for(Option::is_some).await.ok().and_then(|refusal| *refusal);
        match refusal {
            Some(refusal) => refusal,
            None => std::future::pending().await,
        }
    }

    /// Why a node refuses this one, if it does.
    #[must_use]
    pub fn refusal_of(&self, node: NodeId) -> Option<Refusal> {
        self.inner.refusals.lock().get(&node).map(|(refusal, _)| *refusal)
    }

    /// Stops serving and closes all connections.
    pub async fn shutdown(&self) {
        self.inner.tasks.stop().await;
        self.inner.channels.lock().clear();
        *self.inner.health.lock() = None;
        *self.inner.breakers.lock() = None;
        *self.inner.replicas.lock() = None;
    }
}
