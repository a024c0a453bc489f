//! The checker, with HTTP instances and a control group in memory.

mod schedule;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use axum::Router;
use axum::http::StatusCode;
use hub_core::control::{Command, HealthChange, Refusal, Reply, RestoreHold, State};
use hub_core::id::{InstanceId, MessageId, NodeId, RequestId, ServiceName};
use hub_core::port::{
    ClusterControl, ClusterError, ClusterStatus, Committed, Group, GroupStatus, HealthPeers, HealthReports,
    HeartbeatError, IdSource, Leadership, NodeStatus, ProposeError, QuorumCheck, ReadError, Readiness, Role,
    Submitted,
};
use hub_core::registry::{CheckKind, Health, HealthCheck};
use hub_core::time::Timestamp;
use hub_storage::suite::{FakeLog, FakeReplicator, Fault, Written};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::opinion::{Opinion, second_opinion};
use super::schedule::Suspect;
use super::*;
use crate::clock::HubClock;
use crate::delivery::tests::service;
use crate::heartbeats;
use crate::ids::Ids;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::testing::fake_network::Listener;

const ME: NodeId = NodeId(1);
const LED_BY_ME: Leadership = Leadership { term: 0, leader: Some(ME), ready: false };

/// Applies changes of health to the state that readers watch.
struct HealthLog {
    state: watch::Sender<State>,
    /// How many of the next proposals the state machine refuses.
    refuse: AtomicU32,
}

#[async_trait]
impl FakeLog for HealthLog {
    type Command = Command;
    type Reply = Reply;

    async fn write(&self, _: u64, proposals: Vec<Submitted<Command>>) -> Written<Reply> {
        if self.refuse.try_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1)).is_ok() {
            return Ok(vec![Committed { index: 1, reply: Reply::Refused(Refusal::RequestTableFull) }]);
        }
        let [Submitted { command: Command::SetHealth(changes), .. }] = &proposals[..] else {
            panic!("only health is proposed")
        };
        self.state.send_modify(|state| changes.iter().for_each(|change| set(state, change)));
        Ok(vec![Committed { index: 1, reply: Reply::Changed(1) }])
    }
}

fn set(state: &mut State, change: &HealthChange) {
    let service = state.services.get_mut(&change.service).unwrap();
    let instance = Arc::make_mut(service).instances.get_mut(&change.instance).unwrap();
    instance.health = change.health;
}

/// A cluster of this many live nodes, of which this is the first.
struct Cluster(u64);

#[async_trait]
impl ClusterControl for Cluster {
    fn node_id(&self) -> NodeId {
        ME
    }

    fn status(&self) -> ClusterStatus {
        let node = |id| NodeStatus {
            id: NodeId(id),
            rest_url: String::new(),
            raft_addr: String::new(),
            version: String::new(),
            role: Role::Voter,
            live: true,
            last_seen_ago: None,
            draining: false,
            applied: std::collections::BTreeMap::new(),
            tls: None,
            troubles: Vec::new(),
        };
        ClusterStatus {
            cluster_id: Some(1),
            generation: 1,
            node_id: ME,
            control: GroupStatus::default(),
            messages: Some(GroupStatus::default()),
            nodes: (1..=self.0).map(node).collect(),
            formats: hub_core::formats::Formats::default(),
            keeps_dead_letters: false,
            restore_hold: None,
            store: None,
        }
    }

    fn readiness(&self) -> Readiness {
        Readiness::default()
    }

    async fn quorum_without(&self, _node: NodeId) -> Option<QuorumCheck> {
        None
    }

    async fn transfer(
        &self,
        _group: Group,
        _to: Option<NodeId>,
        _deadline: Instant,
    ) -> Result<NodeId, ClusterError> {
        Err(ClusterError::NoNode)
    }

    async fn drain(&self, _node: NodeId, _deadline: Instant) -> Result<(), ClusterError> {
        Err(ClusterError::NoNode)
    }

    async fn undrain(&self, _node: NodeId, _deadline: Instant) -> Result<(), ClusterError> {
        Err(ClusterError::NoNode)
    }

    async fn remove(&self, _node: NodeId, _deadline: Instant) -> Result<(), ClusterError> {
        Err(ClusterError::NoNode)
    }
}

/// What the other nodes see: the same for each, or nothing.
#[derive(Default)]
struct FakeNeighbours {
    sees: Mutex<Option<Health>>,
    request_count: AtomicU32,
}

#[async_trait]
impl HealthPeers for FakeNeighbours {
    async fn heartbeat(
        &self,
        _: NodeId,
        _: &ServiceName,
        _: &InstanceId,
        _: Instant,
    ) -> Result<(), HeartbeatError> {
        Err(HeartbeatError::NoLeader)
    }

    async fn check(
        &self,
        node: NodeId,
        _: &ServiceName,
        _: &InstanceId,
        _: &str,
        _: Duration,
    ) -> Option<Health> {
        assert_ne!(node, ME);
        self.request_count.fetch_add(1, Ordering::SeqCst);
        *self.sees.lock()
    }
}

async fn wait_for_health(state: &mut watch::Receiver<State>, health: Health) {
    let seen = state.wait_for(|state| {
        let service = state.services.values().next().unwrap();
        service.instances.values().all(|instance| instance.health == health)
    });
    assert!(tokio::time::timeout(Duration::from_secs(60), seen).await.unwrap().is_ok());
}

/// Starts checks at once, instead of at a random point in their interval.
struct NoJitter(Ids);

impl IdSource for NoJitter {
    fn message_id(&self, now: Timestamp) -> MessageId {
        self.0.message_id(now)
    }

    fn request_id(&self) -> RequestId {
        self.0.request_id()
    }

    fn random_below(&self, _bound: u64) -> u64 {
        0
    }

    fn fill_secret(&self, bytes: &mut [u8]) {
        self.0.fill_secret(bytes);
    }
}

/// A checker of one instance whose response a test sets.
struct Harness {
    response_status: Arc<AtomicU16>,
    control: Arc<FakeReplicator<HealthLog>>,
    view: watch::Receiver<State>,
    handle: Handle,
    others: Arc<FakeNeighbours>,
    name: ServiceName,
    tokens: ShutdownTokens,
    _tasks: JoinSet<()>,
}

impl Harness {
    /// The first `fail` proposals fail, the next `refuse` are refused.
    async fn start(check: HealthCheck, fail: usize, refuse: u32) -> Self {
        Self::among(1, check, fail, refuse).await
    }

    /// The same in a cluster of `nodes`.
    async fn among(nodes: u64, check: HealthCheck, fail: usize, refuse: u32) -> Self {
        let response = Arc::new(AtomicU16::new(500));
        let listener = Listener::bind();
        let url = listener.url();
        let answers = Arc::clone(&response);
        let app = Router::new().fallback(move || {
            let code = StatusCode::from_u16(answers.load(Ordering::SeqCst)).unwrap();
            async move { code }
        });
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { axum::serve(listener, app).await.unwrap() });

        let mut checked = service("combat", &[&url]);
        checked.health_check = check;
        let name = checked.name.clone();
        let mut state = State::default();
        state.services.insert(name.clone(), Arc::new(checked));
        let log = HealthLog { state: watch::Sender::new(state), refuse: AtomicU32::new(refuse) };
        let control = Arc::new(FakeReplicator::over(log, watch::Sender::new(LED_BY_ME)));
        control.plan(vec![Fault::Refused(ProposeError::NoLeader); fail]);
        // Checks must work without read barriers.
        *control.read_fault.lock() = Some(ReadError::NoLeader);
        let others = Arc::new(FakeNeighbours::default());
        let metrics = prometheus::Registry::new();
        let heartbeats = heartbeats::Ports {
            node: ME,
            control_state: control.state.subscribe(),
            control: control.clone(),
            neighbours: others.clone(),
            clock: Arc::new(HubClock::paused()),
            ids: Arc::new(Ids::new()),
            metrics: metrics.clone(),
        };
        let (_keeper, heartbeats) = heartbeats.build().unwrap();
        let ports = Ports {
            control_state: control.state.subscribe(),
            control: control.clone(),
            cluster: Arc::new(Cluster(nodes)),
            neighbours: others.clone(),
            heartbeats,
            outbound: crate::testing::fake_network::client(),
            clock: Arc::new(HubClock::paused()),
            ids: Arc::new(NoJitter(Ids::new())),
            metrics,
        };
        let (checker, handle) = Options::default().build(ports).unwrap();
        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        tasks.spawn(checker.run(tokens.clone()));
        let view = control.state.subscribe();
        Self { response_status: response, control, view, handle, others, name, tokens, _tasks: tasks }
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_fails_is_taken_out_and_one_that_recovers_comes_back() {
    let mut harness = Harness::start(quick(), 0, 0).await;
    wait_for_health(&mut harness.view, Health::Critical).await;
    let report = harness.handle.reports(&harness.name).into_values().next().unwrap();
    assert_eq!(report.checked_by, Some(ME));
    let last = report.last.unwrap();
    assert_eq!((last.observed, &*last.detail), (Some(Health::Critical), "answered 500"));
    harness.response_status.store(200, Ordering::SeqCst);
    wait_for_health(&mut harness.view, Health::Passing).await;
    harness.tokens.soft.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_change_that_failed_or_was_refused_is_told_again_without_another_check() {
    let rare = HealthCheck { interval_s: 3_600, unhealthy: 1, ..quick() };
    let mut harness = Harness::start(rare, 1, 1).await;
    wait_for_health(&mut harness.view, Health::Critical).await;
    assert_eq!(harness.control.call_count(), 3);
    harness.tokens.soft.cancel();
}

/// A node that is cut off from the others sees every check fail.
#[tokio::test(start_paused = true)]
async fn a_node_that_is_cut_off_takes_nobody_out() {
    let mut harness = Harness::start(quick(), 0, 0).await;
    harness.control.lead(Leadership::default());
    let seen = async {
        loop {
            let reports = harness.handle.reports(&harness.name);
            if reports.values().any(|report| report.last.as_ref().is_some_and(|last| last.observed.is_some()))
            {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), seen).await.expect("a check");
    assert_eq!(harness.control.call_count(), 0);
    harness.control.lead(LED_BY_ME);
    wait_for_health(&mut harness.view, Health::Critical).await;
    harness.tokens.soft.cancel();
}

#[tokio::test(start_paused = true)]
async fn without_peers_an_instance_is_critical_only_while_there_is_a_leader() {
    let (_, service, instance) = one("combat");
    let doubt = Suspect { key: (service, instance), url: "http://10.0.0.1".into(), timeout_s: 1, round: 0 };
    let others = FakeNeighbours::default();
    assert_eq!(second_opinion(&others, &[], true, &doubt).await, Opinion::Agreed);
    assert_eq!(second_opinion(&others, &[], false, &doubt).await, Opinion::Unavailable);
    assert_eq!(second_opinion(&others, &[NodeId(2)], true, &doubt).await, Opinion::Unavailable);
}

fn quick() -> HealthCheck {
    HealthCheck { kind: CheckKind::Http, interval_s: 1, healthy: 1, unhealthy: 2, ..HealthCheck::default() }
}

fn one(name: &str) -> (State, ServiceName, InstanceId) {
    let mut checked = service(name, &["http://10.0.0.1"]);
    checked.health_check = quick();
    let mut state = State::default();
    let name = checked.name.clone();
    state.services.insert(name.clone(), Arc::new(checked));
    (state, name, "i0".parse().unwrap())
}

#[tokio::test(start_paused = true)]
async fn a_node_that_alone_sees_an_instance_fail_takes_nobody_out() {
    let mut harness = Harness::among(3, quick(), 0, 0).await;
    *harness.others.sees.lock() = Some(Health::Passing);
    let asked = async |times: u32| {
        while harness.others.request_count.load(Ordering::SeqCst) < times {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), asked(2)).await.unwrap();
    assert_eq!(harness.control.call_count(), 0);
    // Nobody answers: nothing changes either.
    *harness.others.sees.lock() = None;
    tokio::time::timeout(Duration::from_secs(60), asked(6)).await.unwrap();
    assert_eq!(harness.control.call_count(), 0);
    *harness.others.sees.lock() = Some(Health::Critical);
    wait_for_health(&mut harness.view, Health::Critical).await;
    harness.tokens.soft.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_enough_where_only_that_is_checked() {
    let check = HealthCheck { kind: CheckKind::Tcp, ..quick() };
    let harness = Harness::start(check, 0, 0).await;
    let last = async || loop {
        let report = harness.handle.reports(&harness.name).into_values().next().unwrap();
        if let Some(last) = report.last {
            return last;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    let last = tokio::time::timeout(Duration::from_secs(60), last()).await.unwrap();
    assert_eq!(
        (last.observed, &*last.detail),
        (Some(Health::Passing), "connected"),
        "though it still answers 500"
    );
    harness.tokens.soft.cancel();
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_checks_nobody_until_it_is_resumed() {
    let mut harness = Harness::start(quick(), 0, 0).await;
    let restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH });
    harness.control.state.send_modify(|state| state.restore_hold = restore_hold);
    tokio::time::sleep(Duration::from_secs(3)).await;
    let checked = harness.handle.reports(&harness.name).into_values().any(|report| report.last.is_some());
    assert!(!checked && harness.control.call_count() == 0);
    harness.control.state.send_modify(|state| state.restore_hold = None);
    wait_for_health(&mut harness.view, Health::Critical).await;
    harness.tokens.soft.cancel();
}
