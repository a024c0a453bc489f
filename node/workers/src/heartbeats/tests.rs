//! What follows from heartbeats and from their absence, and the manager over a control group in memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, HealthChange, RestoreHold, State};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{Clock, HealthPeers, HeartbeatError, Heartbeats, Leadership, ProposeError};
use hub_core::registry::{CheckKind, Health, HealthCheck, Service};
use hub_core::time::Timestamp;
use hub_storage::suite::Fault;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::table::{HeartbeatTable, InstanceKey};
use super::*;
use crate::clock::HubClock;
use crate::delivery::tests::service;
use crate::ids::Ids;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::services_changed;
use crate::testing::fake_control::{FakeControl, control_group};

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
fn start() -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000)
}

fn ttl(interval_s: u32, deregister_after_s: Option<u32>) -> HealthCheck {
    let kind = CheckKind::Ttl;
    HealthCheck { kind, interval_s, timeout_s: 1, unhealthy: 3, deregister_after_s, ..HealthCheck::default() }
}

fn service_with(name: &str, instances: usize, check: HealthCheck) -> Service {
    let urls: Vec<String> =
        (0..instances).map(|at| format!("http://10.0.{}.{}", at / 250, at % 250)).collect();
    let urls: Vec<&str> = urls.iter().map(String::as_str).collect();
    Service { health_check: check, ..service(name, &urls) }
}

fn state_with(service: Service) -> State {
    let mut state = State::default();
    state.services.insert(service.name.clone(), Arc::new(service));
    state
}

fn key(state: &State, instance: &str) -> InstanceKey {
    (state.services.keys().next().unwrap().clone(), instance.parse().unwrap())
}

fn renew(table: &mut HeartbeatTable, state: &State, key: &InstanceKey, now: Instant) -> bool {
    let service = &state.services[&key.0];
    table.renew(key.clone(), service, &service.instances[&key.1], now, start())
}

fn set(state: &mut State, key: &InstanceKey, health: Health, since: Timestamp) {
    let instance = Arc::make_mut(state.services.get_mut(&key.0).unwrap()).instances.get_mut(&key.1).unwrap();
    instance.health = health;
    instance.health_since = since;
}

#[expect(clippy::disallowed_methods, reason = "any moment will do")]
fn some_moment() -> Instant {
    Instant::now()
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

#[test]
fn an_instance_without_heartbeats_is_critical_until_its_next_one() {
    let mut state = state_with(service_with("combat", 2, ttl(10, None)));
    let quiet = key(&state, "i0");
    let loud = key(&state, "i1");
    let begin = some_moment();
    let mut table = HeartbeatTable::new(begin);
    table.sync(&state, begin);
    assert!(!renew(&mut table, &state, &loud, begin + secs(29)), "it passes already");
    assert!(table.changes(begin + secs(29), 10).is_empty());
    assert_eq!(table.next_expiry(), Some(begin + secs(30)));
    let changes = table.changes(begin + secs(30), 10);
    assert_eq!(changes.len(), 1);
    assert_eq!((&changes[0].instance, changes[0].health), (&quiet.1, Health::Critical));
    set(&mut state, &quiet, Health::Critical, start());
    table.sync(&state, begin + secs(31));
    assert!(table.changes(begin + secs(31), 10).is_empty(), "the cluster knows");
    assert!(renew(&mut table, &state, &quiet, begin + secs(40)), "the cluster should know");
    let changes = table.changes(begin + secs(40), 10);
    assert_eq!((&changes[0].instance, changes[0].health), (&quiet.1, Health::Passing));
}

#[test]
fn a_new_leader_restarts_all_timers_and_marks_no_instance_healthy() {
    let mut state = state_with(service_with("combat", 2, ttl(10, None)));
    let critical = key(&state, "i0");
    set(&mut state, &critical, Health::Critical, start());
    let begin = some_moment();
    let mut table = HeartbeatTable::new(begin);
    table.sync(&state, begin);
    assert!(table.changes(begin + secs(29), 10).is_empty());
    assert_eq!(table.changes(begin + secs(30), 10).len(), 1, "only the one that was passing");
    // It registers again: as good as a heartbeat.
    set(&mut state, &critical, Health::Passing, start());
    table.sync(&state, begin + secs(35));
    let changes = table.changes(begin + secs(35), 10);
    assert!(changes.iter().all(|change| change.instance != critical.1), "{changes:?}");
}

#[test]
fn a_critical_instance_is_removed_unless_it_sends_a_heartbeat_or_the_leader_is_new() {
    let mut state = state_with(service_with("combat", 5, ttl(10, Some(60))));
    let begin = some_moment();
    let [gone, back, operated] = ["i0", "i1", "i2"].map(|id| key(&state, id));
    for one in [&gone, &back, &operated] {
        set(&mut state, one, Health::Critical, start());
    }
    let held = Arc::make_mut(state.services.get_mut(&operated.0).unwrap());
    held.instances.get_mut(&operated.1).unwrap().maintenance = true;
    let mut table = HeartbeatTable::new(begin);
    table.sync(&state, begin);
    let late = start().plus(secs(60));
    assert!(HeartbeatTable::may_remove(&state));
    assert!(table.expired(&state, begin + secs(29), late, 10).is_empty(), "too new to know");
    renew(&mut table, &state, &back, begin + secs(29));
    assert!(table.expired(&state, begin + secs(30), start().plus(secs(59)), 10).is_empty());
    let expired = table.expired(&state, begin + secs(30), late, 10);
    assert_eq!(expired.len(), 1);
    assert_eq!((&expired[0].instance, expired[0].since), (&gone.1, start()));
    // All look dead at once: the outage may be on this side.
    for one in ["i3", "i4"] {
        let one = key(&state, one);
        set(&mut state, &one, Health::Critical, start());
    }
    table.sync(&state, begin + secs(30));
    assert!(
        table.expired(&state, begin + secs(30), late, 10).is_empty() && !HeartbeatTable::may_remove(&state)
    );
    // A day later, one is well: the others are left over from past releases.
    let days_later = start().plus(Service::DEREGISTER_GRACE);
    assert!(table.expired(&state, begin + secs(60), days_later, 10).is_empty());
    set(&mut state, &back, Health::Passing, days_later);
    state.clock = days_later;
    assert!(
        table.expired(&state, begin + secs(60), days_later, 10).is_empty(),
        "they may be about to recover"
    );
    assert_eq!(table.expired(&state, begin + secs(60), days_later.plus(secs(60)), 10).len(), 3);
}

/// Two checked instances, both critical since [`start`].
fn in_outage(interval_s: u32, deregister_after_s: u32) -> State {
    let check = HealthCheck { kind: CheckKind::Http, ..ttl(interval_s, Some(deregister_after_s)) };
    let mut state = state_with(service_with("combat", 2, check));
    for id in ["i0", "i1"] {
        let one = key(&state, id);
        set(&mut state, &one, Health::Critical, start());
    }
    state
}

/// The first instance gets this health, so many seconds after [`start`].
fn report(state: &mut State, health: Health, second: u64) {
    let first = key(state, "i0");
    let at = start().plus(secs(second));
    set(state, &first, health, at);
    state.clock = at;
}

/// How many instances the table removes, so many seconds after [`start`].
fn removals(table: &HeartbeatTable, state: &State, second: u64) -> usize {
    table.expired(state, some_moment() + secs(3_600), start().plus(secs(second)), 10).len()
}

#[test]
fn the_time_until_removal_counts_from_the_end_of_an_outage() {
    // Checks that are further apart than `deregister_after_s` still get their turn.
    for (interval_s, wait) in [(1, 10), (20, 60)] {
        let mut state = in_outage(interval_s, 10);
        let mut table = HeartbeatTable::new(some_moment());
        table.sync(&state, some_moment());
        report(&mut state, Health::Passing, 25);
        assert_eq!(removals(&table, &state, 25), 0, "before the book has followed the change");
        table.sync(&state, some_moment());
        assert_eq!(removals(&table, &state, 25 + wait - 1), 0);
        // A change that ends no outage does not restart the time.
        report(&mut state, Health::Warning, 30);
        table.sync(&state, some_moment());
        assert_eq!(removals(&table, &state, 25 + wait), 1);
    }
}

#[test]
fn a_new_leader_counts_from_the_last_recovery() {
    let mut state = in_outage(1, 10);
    report(&mut state, Health::Passing, 25);
    let mut table = HeartbeatTable::new(some_moment());
    table.sync(&state, some_moment());
    assert_eq!(removals(&table, &state, 34), 0);
    assert_eq!(removals(&table, &state, 35), 1);
}

#[test]
fn only_changes_of_services_or_the_restore_hold_affect_timers() {
    let before = state_with(service_with("combat", 2, ttl(10, None)));
    let mut now = before.clone();
    (now.revision, now.clock) = (before.revision + 1, start());
    assert!(!services_changed(&before, &now));
    now.restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH });
    assert!(services_changed(&before, &now));
    let mut now = before.clone();
    let instance = key(&now, "i0");
    set(&mut now, &instance, Health::Critical, start());
    assert!(services_changed(&before, &now));
}

/// Ten thousand healthy instances send heartbeats for twenty minutes, and nothing is reported.
#[test]
fn an_idle_cluster_writes_nothing() {
    let state = state_with(service_with("combat", 10_000, ttl(10, Some(60))));
    let begin = some_moment();
    let mut table = HeartbeatTable::new(begin);
    table.sync(&state, begin);
    let keys: Vec<InstanceKey> = state
        .services
        .values()
        .next()
        .unwrap()
        .instances
        .keys()
        .map(|id| (state.services.keys().next().unwrap().clone(), id.clone()))
        .collect();
    for minute in 0..60_u64 {
        for (at, key) in keys.iter().enumerate() {
            // Each at its own moment.
            let now = begin + secs(minute * 20) + Duration::from_millis(at as u64);
            assert!(!renew(&mut table, &state, key, now));
        }
        let now = begin + secs(minute * 20 + 10);
        assert!(table.changes(now, 1).is_empty());
        assert!(table.expired(&state, now, start().plus(secs(minute * 20)), 1).is_empty());
    }
}

/// The other node, which leads when the test says so.
#[derive(Default)]
struct Neighbour {
    heartbeat_count: AtomicU32,
}

#[async_trait]
impl HealthPeers for Neighbour {
    async fn heartbeat(
        &self,
        node: NodeId,
        _: &ServiceName,
        _: &InstanceId,
        _: Instant,
    ) -> Result<(), HeartbeatError> {
        assert_eq!(node, OTHER);
        self.heartbeat_count.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn check(
        &self,
        _: NodeId,
        _: &ServiceName,
        _: &InstanceId,
        _: &str,
        _: Duration,
    ) -> Option<Health> {
        None
    }
}

struct Harness {
    control: Arc<FakeControl>,
    neighbour: Arc<Neighbour>,
    handle: Handle,
    clock: Arc<HubClock>,
    tasks: JoinSet<()>,
}

impl Harness {
    /// One instance with this check; this node leads.
    fn start(check: HealthCheck) -> Self {
        let (mut harness, monitor) = Self::prepare(check);
        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        harness.tasks.spawn(monitor.run(tokens));
        harness
    }

    /// The same, with a manager that does not run.
    fn prepare(check: HealthCheck) -> (Self, HeartbeatMonitor) {
        let clock = Arc::new(HubClock::paused());
        let control = control_group(ME, &clock);
        control.register("combat", "http://10.0.0.1", check);
        let neighbour = Arc::new(Neighbour::default());
        let ports = Ports {
            node: ME,
            control_state: control.state.subscribe(),
            control: control.clone(),
            neighbours: neighbour.clone(),
            clock: clock.clone(),
            ids: Arc::new(Ids::new()),
            metrics: prometheus::Registry::new(),
        };
        let (monitor, handle) = ports.build().unwrap();
        (Self { control, neighbour, handle, clock, tasks: JoinSet::new() }, monitor)
    }

    async fn heartbeat(&self, instance: &str) -> Result<(), HeartbeatError> {
        let deadline = self.clock.instant() + secs(30);
        self.handle.record(&"combat".parse().unwrap(), &instance.parse().unwrap(), deadline).await
    }

    async fn until(&self, fits: impl FnMut(&State) -> bool) {
        let mut state = self.control.state.subscribe();
        let seen = state.wait_for(fits);
        assert!(tokio::time::timeout(secs(60), seen).await.unwrap().is_ok());
    }

    fn instance_is(state: &State, health: Health) -> bool {
        state.services.values().all(|service| service.instances.values().all(|one| one.health == health))
    }
}

#[tokio::test(start_paused = true)]
async fn an_expired_timer_makes_an_instance_critical_until_a_heartbeat_arrives() {
    let harness = Harness::start(ttl(1, None));
    harness.control.plan([Fault::Refused(ProposeError::NoLeader)]);
    harness.until(|state| Harness::instance_is(state, Health::Critical)).await;
    let beats = async {
        loop {
            harness.heartbeat("i0").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = beats => {}
        () = harness.until(|state| Harness::instance_is(state, Health::Passing)) => {}
    }
    let report = harness.handle.reports(harness.control.state.borrow().services.values().next().unwrap());
    let report = report.into_values().next().unwrap();
    assert_eq!((report.checked_by, &*report.last.unwrap().detail), (Some(ME), "heartbeat"));
    assert_eq!(harness.heartbeat("i9").await, Err(HeartbeatError::Unknown));
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_slept_through_an_election_changes_nothing() {
    let (harness, monitor) = Harness::prepare(ttl(10, None));
    let begin = harness.clock.instant();
    let mut table = HeartbeatTable::new(begin);
    table.sync(&harness.control.state.borrow(), begin);
    *harness.handle.shared().table.lock() = Some(table);
    // It wakes up when all timers have long ended, and does not know yet that another node leads.
    harness.control.leadership.send_replace(Leadership { term: 2, leader: Some(OTHER), ready: false });
    monitor.report(1, begin + secs(60)).await;
    assert!(Harness::instance_is(&harness.control.state.borrow(), Health::Passing));
    monitor.report(2, begin + secs(60)).await;
    assert!(Harness::instance_is(&harness.control.state.borrow(), Health::Critical));
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_stays_critical_is_removed_and_must_register_again() {
    let check = HealthCheck { unhealthy: 1, ..ttl(1, Some(1)) };
    let harness = Harness::start(check.clone());
    harness.control.register_instance("combat", ("i1", "http://10.0.0.2"), check);
    let beats = async {
        loop {
            harness.heartbeat("i1").await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        () = beats => {}
        () = harness.until(|state| state.services.values().all(|service| service.instances.len() == 1)) => {}
    }
    assert_eq!(harness.heartbeat("i0").await, Err(HeartbeatError::Unknown));
    assert!(harness.control.call_count() >= 2, "critical first, then gone");
}

#[tokio::test(start_paused = true)]
async fn heartbeats_follow_the_leader() {
    let harness = Harness::start(ttl(3_600, None));
    harness.heartbeat("i0").await.unwrap();
    assert_eq!(harness.neighbour.heartbeat_count.load(Ordering::SeqCst), 0);
    harness.control.leadership.send_replace(Leadership { term: 2, leader: Some(OTHER), ready: false });
    harness.heartbeat("i0").await.unwrap();
    assert_eq!(harness.neighbour.heartbeat_count.load(Ordering::SeqCst), 1);
    // There is no leader for a while, and the manager waits for one.
    harness.control.leadership.send_replace(Leadership { term: 3, leader: None, ready: false });
    let heard = harness.heartbeat("i0");
    tokio::pin!(heard);
    assert!(tokio::time::timeout(Duration::from_millis(50), &mut heard).await.is_err());
    harness.control.leadership.send_replace(Leadership { term: 3, leader: Some(ME), ready: true });
    heard.await.unwrap();
    assert_eq!(harness.control.call_count(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_heartbeat_for_what_is_checked_otherwise_is_refused() {
    let harness = Harness::start(HealthCheck { kind: CheckKind::Tcp, ..HealthCheck::default() });
    assert_eq!(harness.heartbeat("i0").await, Err(HeartbeatError::NotExpected));
    let change = HealthChange {
        service: "combat".parse().unwrap(),
        instance: "i0".parse().unwrap(),
        url: "http://10.0.0.1".into(),
        health: Health::Critical,
    };
    harness.control.apply(Command::SetHealth(vec![change]));
    harness.until(|state| Harness::instance_is(state, Health::Critical)).await;
}

#[tokio::test(start_paused = true)]
async fn in_a_restored_cluster_the_time_of_instances_begins_when_it_is_resumed() {
    let harness = Harness::start(HealthCheck { unhealthy: 1, ..ttl(1, Some(1)) });
    let restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH });
    harness.control.state.send_modify(|state| state.restore_hold = restore_hold);
    tokio::time::sleep(Duration::from_millis(2_500)).await;
    assert_eq!(harness.control.call_count(), 0, "nobody is called critical");
    harness.control.state.send_modify(|state| state.restore_hold = None);
    harness.until(|state| Harness::instance_is(state, Health::Critical)).await;
}
