//! The nodes of a test cluster: each has a control group with the real control state, and a group of toys.

use std::future::Future;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use hub_core::control::{Command, Machine};
use hub_core::id::{NodeId, RequestId};
use hub_core::port::{Clock, Committed, ProposeError, Replicator, Submitted};
use hub_raft::{
    ClusterKey, ControlGroup, Group, GroupOptions, JoinClient, JoinError, JoinRequest, JoinResponse,
    MemoryOptions, MemoryState, ReconcilerOptions, Transport, TransportOptions, View,
};
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use uuid::Uuid;

use crate::clock::SystemClock;
use crate::toy::{PreviousCount, Set, Toy};

/// Generous: these tests run on loaded machines.
pub(crate) const TEST_TIMEOUT: Duration = Duration::from_secs(60);
/// Different in each process, because the port of a stopped node may now belong to a node of another test.
pub(crate) static CLUSTER: LazyLock<u128> = LazyLock::new(random);
const KEY: &[u8] = b"the key of the tests";

pub(crate) fn deadline_in(after: Duration) -> Instant {
    SystemClock.instant() + after
}

pub(crate) fn key() -> ClusterKey {
    ClusterKey::new(KEY)
}

pub(crate) fn random() -> u128 {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).unwrap();
    u128::from_be_bytes(bytes)
}

#[expect(clippy::disallowed_methods, reason = "a test has no lifecycle")]
pub(crate) fn spawn<T: Send + 'static>(work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(work)
}

/// Repeats the question until there is an answer.
pub(crate) async fn wait_until<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut condition: impl FnMut() -> F,
) -> T {
    let deadline = deadline_in(TEST_TIMEOUT);
    loop {
        if let Some(response) = condition().await {
            return response;
        }
        assert!(SystemClock.instant() < deadline, "{what} did not happen");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

pub(crate) fn set(key: &str, value: &str) -> Submitted<Set> {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    let request = RequestId(Uuid::from_u128(NEXT.fetch_add(1, Ordering::Relaxed).into()));
    Submitted { request, command: Set::Key(key.to_owned(), value.to_owned()) }
}

/// How a node is started.
#[derive(Clone)]
pub(crate) struct NodeConfig {
    pub(crate) dir: PathBuf,
    pub(crate) card: JoinRequest,
    pub(crate) toys: fn(&mut GroupOptions),
    pub(crate) reconciler: ReconcilerOptions,
    pub(crate) clock: Arc<dyn Clock>,
}

impl NodeConfig {
    pub(crate) fn new(dir: PathBuf) -> Self {
        let card = JoinRequest {
            node: None,
            cluster: None,
            generation: 1,
            incarnation: random(),
            raft_addr: String::new(),
            rest_url: "http://127.0.0.1:1".to_owned(),
            version: "0.1.0".to_owned(),
            database: false,
            database_id: None,
        };
        Self {
            dir,
            card,
            toys: |_| {},
            reconciler: ReconcilerOptions::default(),
            clock: Arc::new(SystemClock),
        }
    }
}

pub(crate) struct Node {
    pub(crate) plan: NodeConfig,
    pub(crate) transport: Transport,
    pub(crate) control: ControlGroup,
    pub(crate) toys: Group<MemoryState<Toy>>,
    pub(crate) view: View<Machine>,
    pub(crate) toy: View<Toy>,
    pub(crate) registry: Registry,
    reconciler: JoinHandle<()>,
}

async fn listen(card: &mut JoinRequest) -> TcpListener {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    card.raft_addr = listener.local_addr().unwrap().to_string();
    listener
}

async fn join_with_retry(join_client: &JoinClient, card: &JoinRequest, peers: &[String]) -> NodeId {
    let joined = wait_until("joining", || try_join(join_client, card, peers));
    joined.await.node
}

async fn try_join(join_client: &JoinClient, card: &JoinRequest, peers: &[String]) -> Option<JoinResponse> {
    for peer in peers {
        match join_client.join(peer, card, Duration::from_secs(10)).await {
            Ok(joined) => return Some(joined),
            // Right after a stop the others may still see the old connections.
            Err(JoinError::Unavailable(_) | JoinError::HandshakeTimeout | JoinError::IdentityTaken) => {}
            Err(error) => panic!("not admitted: {error}"),
        }
    }
    None
}

pub(crate) fn admit(card: &JoinRequest) -> Submitted<Command> {
    let command = Command::Admit {
        node: card.node,
        incarnation: card.incarnation,
        raft_addr: card.raft_addr.as_str().into(),
        rest_url: card.rest_url.as_str().into(),
        version: card.version.as_str().into(),
    };
    Submitted { request: RequestId(Uuid::nil()), command }
}

impl Node {
    /// The first node of a cluster.
    pub(crate) async fn bootstrap(mut plan: NodeConfig) -> Self {
        let listener = listen(&mut plan.card).await;
        (plan.card.node, plan.card.cluster) = (Some(NodeId(1)), Some(*CLUSTER));
        let node = Self::open(plan, listener, random()).await;
        node.control.initialize(&node.plan.card.raft_addr).await.unwrap();
        node.toys.initialize(&node.plan.card.raft_addr).await.unwrap();
        let found = Submitted {
            request: RequestId(Uuid::nil()),
            command: Command::InitCluster { cluster: *CLUSTER },
        };
        for proposal in [found, admit(&node.plan.card)] {
            node.control.propose(proposal, deadline_in(TEST_TIMEOUT)).await.unwrap();
        }
        node
    }

    /// A node that joins, or returns, possibly at another address.
    pub(crate) async fn join(mut plan: NodeConfig, peers: &[String]) -> Self {
        let listener = listen(&mut plan.card).await;
        let join_client = JoinClient { key: key(), tls: Arc::default(), boot: random() };
        if plan.card.node.is_none() {
            plan.card.node = Some(join_with_retry(&join_client, &plan.card, peers).await);
            plan.card.cluster = Some(*CLUSTER);
            return Self::open(plan, listener, join_client.boot).await;
        }
        let node = Self::open(plan, listener, join_client.boot).await;
        wait_until("being known again", || async {
            // The node may be elected before the others know its address; then it must be asked itself.
            if node.control.leadership().leader == Some(node.id()) {
                return node
                    .control
                    .propose(admit(&node.plan.card), deadline_in(TEST_TIMEOUT))
                    .await
                    .ok()
                    .map(drop);
            }
            try_join(&join_client, &node.plan.card, peers).await.map(drop)
        })
        .await;
        node
    }

    /// A lone node that restarts.
    pub(crate) async fn reopen(mut plan: NodeConfig) -> Self {
        let listener = listen(&mut plan.card).await;
        Self::open(plan, listener, random()).await
    }

    async fn open(plan: NodeConfig, listener: TcpListener, boot: u128) -> Self {
        let node = plan.card.node.unwrap();
        let version = "0.1.0".into();
        let options = TransportOptions {
            key: key(),
            cluster: *CLUSTER,
            generation: plan.card.generation,
            node,
            version,
            boot,
            cluster_name: "".into(),
            address: plan.card.raft_addr.as_str().into(),
            tls: Arc::default(),
        };
        let transport = options.build(listener, Arc::clone(&plan.clock));
        let registry = Registry::new();
        let memory = |name: &str| MemoryOptions { dir: plan.dir.join(name).join("state") };
        let (machine, view) = memory("control").build::<Machine>().unwrap();
        let options = GroupOptions::new("control", plan.dir.join("control"));
        let control = Group::open(options, machine, &transport, None, &registry).await.unwrap();
        let (machine, toy) = memory("toys").build::<Toy>().unwrap();
        let mut options = GroupOptions::new("toys", plan.dir.join("toys"));
        (plan.toys)(&mut options);
        let toys = Group::open(options, machine, &transport, None, &registry).await.unwrap();
        let reconciler =
            plan.reconciler.clone().build(&transport, &control, Some(&toys), &view, view.subscribe());
        let reconciler = spawn(reconciler.run());
        Self { plan, transport, control, toys, view, toy, registry, reconciler }
    }

    pub(crate) fn id(&self) -> NodeId {
        self.transport.node()
    }

    pub(crate) fn address(&self) -> String {
        self.plan.card.raft_addr.clone()
    }

    /// Stops without notifying the others, like a kill; returns what is needed to start again.
    pub(crate) async fn stop(self) -> NodeConfig {
        self.reconciler.abort();
        drop(self.reconciler.await);
        self.transport.shutdown().await;
        self.toys.shutdown().await;
        self.control.shutdown().await;
        self.plan
    }

    pub(crate) async fn set(&self, key: &str, value: &str) -> Result<Committed<PreviousCount>, ProposeError> {
        self.toys.propose(set(key, value), deadline_in(TEST_TIMEOUT)).await
    }

    /// How many times the key was set, read after a barrier.
    pub(crate) async fn count(&self, key: &str) -> u64 {
        self.toys.read_barrier(deadline_in(TEST_TIMEOUT)).await.unwrap();
        self.toy.view().keys.get(key).map_or(0, |(_, count)| *count)
    }

    pub(crate) async fn leader(&self) -> NodeId {
        wait_until("a leader", || async { self.toys.leadership().leader }).await
    }

    /// The value of a counter of the toys' group.
    pub(crate) fn counter(&self, name: &str) -> f64 {
        let families = self.registry.gather();
        let family = families.iter().find(|family| family.name() == name).unwrap();
        let ours = family
            .get_metric()
            .iter()
            .find(|one| one.get_label().iter().any(|label| label.value() == "toys"));
        ours.unwrap().get_counter().get_value()
    }
}

/// Three nodes that are all voters in both groups.
pub(crate) async fn three_nodes(base: &Path, toys: fn(&mut GroupOptions)) -> Vec<Node> {
    let plan = |name: &str| NodeConfig { toys, ..NodeConfig::new(base.join(name)) };
    let first = Node::bootstrap(plan("a")).await;
    let peers = [first.address()];
    let second = Node::join(plan("b"), &peers).await;
    // Any node can admit others, not only the leader.
    let peers = [second.address(), first.address()];
    let third = Node::join(plan("c"), &peers).await;
    let nodes = vec![first, second, third];
    for node in &nodes {
        wait_for_voters(node, 3).await;
    }
    nodes
}

pub(crate) async fn wait_for_voters(node: &Node, count: usize) {
    let groups = || [node.control.status(), node.toys.status()];
    let all_vote = async {
        while groups().iter().any(|group| group.voters.len() != count) {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let came = tokio::time::timeout(TEST_TIMEOUT, all_vote).await;
    assert!(came.is_ok(), "{count} nodes do not all vote, as {} sees it: {:#?}", node.id(), groups());
}

pub(crate) async fn stop_all(nodes: Vec<Node>) {
    for node in nodes {
        node.stop().await;
    }
}
