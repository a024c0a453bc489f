//! The conformance suite of the message store over real Raft groups: a group of one, and three nodes that are
//! asked through one that does not lead.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::audit;
use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::control::{ArchiveRow, Command, Machine};
use hub_core::fairness::{FlowCounts, FlowSample};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Cursor, DeadGroups, Filter, IdempotencyKey, NewMessage, Page, Record, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, AuditLog, CancelOutcome, Clock, Consistency, DeadLetterOutcome,
    Erasure, KeyUse, MessageStore, Replicator, RetryScope, StoreError, Submitted, SweepReport,
};
use hub_raft::{
    ClusterKey, ControlGroup, Group, GroupOptions, JoinClient, JoinRequest, MemoryOptions, Profile,
    ReconcilerOptions, Transport, TransportOptions,
};
use hub_storage::sqlite::{DiskLimit, Feed, Options, SqliteMachine, Store, StoreOptions};
use hub_storage::suite::{self, BACKLOG, Case, Harness, ManualClock, TestSlots, store_ports};
use prometheus::Registry;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

const TIMEOUT: Duration = Duration::from_secs(90);
const CLUSTER: u128 = 5;

struct TestEnv {
    clock: Arc<ManualClock>,
    slots: Arc<TestSlots>,
}

struct Node {
    card: JoinRequest,
    transport: Transport,
    control: ControlGroup,
    messages: Group<SqliteMachine>,
    store: Store,
    tasks: Vec<JoinHandle<()>>,
    stop: CancellationToken,
}

#[expect(clippy::disallowed_methods, reason = "a test has no lifecycle")]
fn spawn(work: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    tokio::spawn(work)
}

/// With long election timeouts: a case needs one leader from its start to its end, also on a busy machine.
fn group_options(name: &str, dir: &Path) -> GroupOptions {
    GroupOptions { profile: Profile::Wan, ..GroupOptions::new(name, dir.join(name)) }
}

fn key() -> ClusterKey {
    ClusterKey::new(b"the key of the tests")
}

async fn until<T, F: Future<Output = Option<T>>>(
    clock: &ManualClock,
    what: &str,
    mut poll: impl FnMut() -> F,
) -> T {
    let deadline = clock.instant() + TIMEOUT;
    loop {
        if let Some(answer) = poll().await {
            return answer;
        }
        assert!(clock.instant() < deadline, "{what} did not come about");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn new_join_request(incarnation: u128) -> (JoinRequest, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let join_request = JoinRequest {
        node: None,
        cluster: Some(CLUSTER),
        generation: 1,
        incarnation,
        raft_addr: listener.local_addr().unwrap().to_string(),
        rest_url: "http://127.0.0.1:1".to_owned(),
        version: "0.1.0".to_owned(),
        database: false,
        database_id: None,
    };
    (join_request, listener)
}

impl Node {
    async fn open(env: &TestEnv, join_request: JoinRequest, listener: TcpListener, dir: &Path) -> Self {
        let node = join_request.node.unwrap();
        let boot = join_request.incarnation;
        let version = "0.1.0".into();
        let options = TransportOptions {
            key: key(),
            cluster: CLUSTER,
            generation: 1,
            node,
            version,
            boot,
            cluster_name: "".into(),
            address: "".into(),
            tls: Arc::default(),
        };
        let transport = options.build(listener, env.clock.clone());
        let registry = Registry::new();
        let memory = MemoryOptions { dir: dir.join("control-state") };
        let (machine, view) = memory.build::<Machine>().unwrap();
        let options = group_options("control", dir);
        let control = Group::open(options, machine, &transport, None, &registry).await.unwrap();
        let feed = Feed::new(node, env.slots.clone());
        let options = Options { folder: dir.join("db"), readers: 2 };
        let machine = options.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let options = group_options("messages", dir);
        let messages =
            Group::open(options, machine, &transport, Some(feed.clone()), &registry).await.unwrap();
        let mut options = StoreOptions::new(dir.to_owned());
        options.backlog = BACKLOG.into();
        options.scheduled_limit = hub_storage::suite::scheduled_limit();
        options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let ports = store_ports(Arc::new(messages.clone()), reader, feed, env.clock.clone());
        let (service, store) = options.build(ports);
        let stop = CancellationToken::new();
        let keeper = ReconcilerOptions::default().build(
            &transport,
            &control,
            Some(&messages),
            &view,
            view.subscribe(),
        );
        let tasks = vec![spawn(service.run(stop.clone())), spawn(keeper.run())];
        Self { card: join_request, transport, control, messages, store, tasks, stop }
    }

    async fn bootstrap(env: &TestEnv, dir: &Path) -> Self {
        let (mut join_request, listener) = new_join_request(1).await;
        join_request.node = Some(NodeId(1));
        let node = Self::open(env, join_request, listener, dir).await;
        let address = node.card.raft_addr.as_str();
        node.control.initialize(address).await.unwrap();
        node.messages.initialize(address).await.unwrap();
        let join_request = &node.card;
        let admit = Command::Admit {
            node: join_request.node,
            incarnation: join_request.incarnation,
            raft_addr: join_request.raft_addr.as_str().into(),
            rest_url: join_request.rest_url.as_str().into(),
            version: join_request.version.as_str().into(),
        };
        for command in [Command::InitCluster { cluster: CLUSTER }, admit] {
            let proposal = Submitted { request: RequestId(Uuid::nil()), command };
            node.control.propose(proposal, env.clock.instant() + TIMEOUT).await.unwrap();
        }
        node
    }

    async fn join(env: &TestEnv, dir: &Path, incarnation: u128, peer: &str) -> Self {
        let (mut join_request, listener) = new_join_request(incarnation).await;
        let joiner = JoinClient { key: key(), tls: Arc::default(), boot: incarnation };
        let poll = || async { joiner.join(peer, &join_request, Duration::from_secs(10)).await.ok() };
        let joined = until(&env.clock, "joining", poll).await;
        join_request.node = Some(joined.node);
        Self::open(env, join_request, listener, dir).await
    }

    async fn shutdown(self) {
        self.stop.cancel();
        for task in self.tasks {
            task.abort();
            let _ = task.await;
        }
        self.transport.shutdown().await;
        self.messages.shutdown().await;
        self.control.shutdown().await;
    }
}

/// Calls that any node can answer go to one that does not lead. Lists and counters may lag there, so they go
/// to the leader.
struct ViaFollower {
    other: Store,
    leader: Store,
}

#[async_trait]
impl MessageStore for ViaFollower {
    async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        self.other.accept(messages, mode, deadline).await
    }

    async fn find_repeats(
        &self,
        keys: &[IdempotencyKey],
        deadline: Instant,
    ) -> Result<Vec<KeyUse>, StoreError> {
        self.other.find_repeats(keys, deadline).await
    }

    async fn get(
        &self,
        id: MessageId,
        how: Consistency,
        deadline: Instant,
    ) -> Result<Option<Record>, StoreError> {
        self.other.get(id, how, deadline).await
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        self.leader.list(filter, after, limit).await
    }

    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError> {
        self.leader.senders().await
    }

    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        most: u32,
    ) -> Result<DeadGroups, StoreError> {
        self.leader.dead_groups(target, visible_to, most).await
    }

    async fn cancel(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        self.other.cancel(id, deadline).await
    }

    async fn cancel_untried(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        self.other.cancel_untried(id, deadline).await
    }

    async fn replay(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.other.replay(id, deadline).await
    }

    async fn discard(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.other.discard(id, deadline).await
    }

    async fn erase(&self, erasure: Erasure, deadline: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        self.other.erase(erasure, deadline).await
    }

    async fn list_archive(
        &self,
        from: Uuid,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<ArchiveRow>, StoreError> {
        self.other.list_archive(from, limit, deadline).await
    }

    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError> {
        self.other.expedite_retries(target, retries, limit, deadline).await
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        self.leader.backlog(target).await
    }

    async fn key_places(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<HashMap<MessageId, i64>, StoreError> {
        self.leader.key_places(ids, deadline).await
    }

    async fn scheduled(&self, target: &ServiceName) -> Result<BacklogSize, StoreError> {
        self.leader.scheduled(target).await
    }

    fn scheduled_limit(&self) -> Option<BacklogSize> {
        self.leader.scheduled_limit()
    }

    async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError> {
        self.leader.count_due(target).await
    }

    async fn count_claims(&self, target: &ServiceName) -> Result<FlowCounts, StoreError> {
        self.leader.count_claims(target).await
    }

    async fn sample_flows(&self, target: &ServiceName) -> Result<FlowSample, StoreError> {
        self.leader.sample_flows(target).await
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        self.leader.backlogs().await
    }

    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        self.leader.head_wait_times().await
    }

    async fn sweep(
        &self,
        registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<SweepReport, StoreError> {
        self.leader.sweep(registered, retention, limit, deadline).await
    }

    async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        self.leader.dead_letter_sizes(target, before, limit).await
    }

    async fn drop_dead_letters(
        &self,
        age: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        self.leader.drop_dead_letters(age, limit, deadline).await
    }
}

#[async_trait]
impl AuditLog for ViaFollower {
    async fn write(&self, records: Vec<audit::Record>, deadline: Instant) -> Result<(), StoreError> {
        self.other.write(records, deadline).await
    }

    async fn page(
        &self,
        filter: &audit::Filter,
        after: Option<Uuid>,
        limit: u32,
    ) -> Result<audit::Page, StoreError> {
        self.leader.page(filter, after, limit).await
    }

    async fn prune(&self, retention: Duration, limit: u32, deadline: Instant) -> Result<bool, StoreError> {
        self.leader.prune(retention, limit, deadline).await
    }
}

/// Runs a case on a fresh cluster; `None` if the leader changed meanwhile, so that the result says nothing
/// about the store.
async fn run_case(case: &Case, count: usize) -> Option<suite::CaseResult> {
    let folder = tempfile::tempdir().unwrap();
    let env = TestEnv { clock: Arc::default(), slots: Arc::default() };
    let mut nodes = vec![Node::bootstrap(&env, &folder.path().join("1")).await];
    let peer = nodes[0].card.raft_addr.clone();
    for number in 1..count {
        let dir = folder.path().join((number + 1).to_string());
        nodes.push(Node::join(&env, &dir, number as u128 + 1, &peer).await);
    }
    for node in &nodes {
        let all = || async { (node.messages.status().voters.len() == count).then_some(()) };
        until(&env.clock, "all voting", all).await;
    }
    let ready = || async { nodes.iter().position(|node| node.messages.leadership().ready) };
    let leader = until(&env.clock, "a leader", ready).await;
    let before = nodes[leader].messages.leadership();
    let other = (leader + 1) % count;
    let through =
        Arc::new(ViaFollower { other: nodes[other].store.clone(), leader: nodes[leader].store.clone() });
    let queue = Arc::new(nodes[leader].store.clone());
    let harness = Harness {
        store: through.clone(),
        transactions: queue.clone(),
        backfills: queue.clone(),
        consumers: queue.clone(),
        audit: through,
        queue,
        clock: env.clock.clone(),
        slots: env.slots.clone(),
        clock_hook: None,
        has_broker: false,
    };
    let verdict = (case.run)(&harness).await;
    let moved = nodes[leader].messages.leadership() != before;
    for node in nodes {
        node.shutdown().await;
    }
    (!moved).then_some(verdict)
}

pub(crate) async fn run_all_cases(count: usize) {
    let cases = suite::cases();
    for case in &cases {
        let mut verdict = None;
        for _ in 0..5 {
            verdict = run_case(case, count).await;
            if verdict.is_some() {
                break;
            }
        }
        match verdict {
            Some(Ok(())) => {}
            Some(Err(failure)) => panic!("{}: {failure}", case.name),
            None => panic!("{}: no leader lasted", case.name),
        }
    }
    println!("{} cases of the message store on SQLite, replicated by a group of {count}", cases.len());
}
