//! The sweeper, with a store that only counts.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Instant;

use async_trait::async_trait;
use hub_core::audit;
use hub_core::control::{RestoreHold, State};
use hub_core::id::MessageId;
use hub_core::message::DeadReason;
use hub_core::port::Leadership;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::clock::HubClock;
use crate::delivery::tests::log_capture::LogCapture;
use crate::testing::fake_store::{DeadLetter, FakeStore};
use crate::transaction::tests::store::Store;

const HOUR: Duration = Duration::from_secs(3_600);

#[test]
fn waits_for_the_next_end_within_bounds() {
    let now = Timestamp::from_millis(1_000_000);
    let longest = Duration::from_secs(30);
    let wait = |more, next| until_next(&SweepReport { more, next, ..SweepReport::default() }, now, longest);
    let in_ms = |ms| Some(now.plus(Duration::from_millis(ms)));
    assert_eq!(wait(true, in_ms(5_000)), BATCH_DELAY);
    assert_eq!(wait(false, None), longest);
    assert_eq!(wait(false, in_ms(5_000)), Duration::from_secs(5));
    assert_eq!(wait(false, in_ms(3_600_000)), longest);
    assert_eq!(wait(false, Some(Timestamp::EPOCH)), MIN_INTERVAL, "an end in the past causes no busy loop");
}

/// Counts the searches for old records of what operators did.
#[derive(Default)]
struct FakeAuditLog(parking_lot::Mutex<u32>);

#[async_trait]
impl AuditLog for FakeAuditLog {
    async fn write(&self, _: Vec<audit::Record>, _: Instant) -> Result<(), StoreError> {
        panic!("the sweeper only prunes")
    }
    async fn page(
        &self,
        _: &audit::Filter,
        _: Option<uuid::Uuid>,
        _: u32,
    ) -> Result<audit::Page, StoreError> {
        panic!("the sweeper only prunes")
    }
    async fn prune(&self, retention: Duration, limit: u32, _: Instant) -> Result<bool, StoreError> {
        assert_eq!((retention, limit), (HOUR * 2, 7));
        let mut times = self.0.lock();
        *times += 1;
        Ok(*times < 2)
    }
}

/// Ports over a store with these dead letters, and the sender of the control state.
pub(super) fn ports(dead: BTreeMap<MessageId, DeadLetter>) -> (Arc<FakeStore>, watch::Sender<State>, Ports) {
    let (control_state, state) = watch::channel(State::default());
    let store = Arc::new(FakeStore { dead: dead.into(), ..FakeStore::default() });
    let ports = Ports {
        store: Arc::clone(&store) as _,
        audit: Arc::<FakeAuditLog>::default(),
        transactions: Arc::<Store>::default(),
        leadership: None,
        has_pending_results: Arc::new(|| false),
        control_state: state,
        clock: Arc::new(HubClock::paused()),
        metrics: prometheus::Registry::new(),
    };
    (store, control_state, ports)
}

/// Tells `calls` of every sweep, and returns the prepared reports, then empty ones.
fn sweeping_store(
    calls: mpsc::UnboundedSender<bool>,
    reports: Vec<Result<SweepReport, StoreError>>,
) -> FakeStore {
    let reports = parking_lot::Mutex::new(reports);
    FakeStore {
        on_sweep: Some(Box::new(move |registered, retention, limit| {
            assert_eq!((retention, limit), (HOUR, 7));
            calls.send(registered(&"combat".parse().unwrap())).unwrap();
            reports.lock().pop().unwrap_or_else(|| Ok(SweepReport::default()))
        })),
        ..FakeStore::default()
    }
}

struct Harness {
    sweeps: mpsc::UnboundedReceiver<bool>,
    leadership: watch::Sender<LeaderView>,
    control_state: watch::Sender<State>,
    metrics: prometheus::Registry,
    transactions: Arc<Store>,
    forgotten: Arc<FakeAuditLog>,
    soft: CancellationToken,
    running: tokio::task::JoinSet<()>,
}

impl Harness {
    /// A sweeper that pauses for an hour unless something wakes it.
    fn start(reports: Vec<Result<SweepReport, StoreError>>) -> Self {
        let (calls, sweeps) = mpsc::unbounded_channel();
        let (leadership, seen) =
            watch::channel(LeaderView { leadership: Leadership::default(), leaderless_since: None });
        let (control_state, state) = watch::channel(State::default());
        let metrics = prometheus::Registry::new();
        let forgotten = Arc::<FakeAuditLog>::default();
        let transactions = Arc::<Store>::default();
        let ports = Ports {
            transactions: Arc::clone(&transactions) as _,
            store: Arc::new(sweeping_store(calls, reports)),
            audit: Arc::clone(&forgotten) as _,
            leadership: Some(seen),
            has_pending_results: Arc::new(|| false),
            control_state: state,
            clock: Arc::new(HubClock::paused()),
            metrics: metrics.clone(),
        };
        let options = Options {
            retention: HOUR.into(),
            audit_retention: (HOUR * 2).into(),
            archive_retention: HOUR * 3,
            dead_letter_retention: None.into(),
            limit: 7,
            max_limit: 7,
            max_interval: HOUR,
        };
        let sweeper = options.build(ports).unwrap();
        let soft = CancellationToken::new();
        let mut running = tokio::task::JoinSet::new();
        running.spawn(sweeper.run(ShutdownTokens { soft: soft.clone(), hard: CancellationToken::new() }));
        Self { sweeps, leadership, control_state, metrics, forgotten, transactions, soft, running }
    }

    /// The next sweep: whether it saw `combat` as registered.
    async fn swept(&mut self) -> bool {
        tokio::time::timeout(Duration::from_secs(60), self.sweeps.recv())
            .await
            .expect("a sweep in time")
            .unwrap()
    }

    fn lead(&self, term: u64, ready: bool) {
        let leadership = Leadership { term, leader: None, ready };
        self.leadership.send_replace(LeaderView { leadership, leaderless_since: None });
    }

    async fn finish(mut self) {
        self.soft.cancel();
        let ended = tokio::time::timeout(Duration::from_secs(60), self.running.join_next());
        ended.await.expect("ends in time").unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn sweeps_at_once_when_it_comes_to_lead() {
    let mut harness = Harness::start(vec![]);
    assert!(!harness.swept().await, "the first sweep comes by itself");
    harness.control_state.send_modify(|state| {
        let service = crate::delivery::tests::service("combat", &[]);
        state.services.insert(service.name.clone(), Arc::new(service));
    });
    for term in 1..4 {
        harness.lead(term, false);
        harness.lead(term, true);
        assert!(harness.swept().await, "it sees the current registry");
    }
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn goes_on_while_there_is_more_and_after_a_failure() {
    let more = SweepReport { expired: 2, dead_lettered: 3, pruned: 4, more: true, ..SweepReport::default() };
    // Taken from the end.
    let mut harness = Harness::start(vec![Ok(more.clone()), Err(StoreError::Overloaded), Ok(more)]);
    for _ in 0..4 {
        harness.swept().await;
    }
    let families = harness.metrics.gather();
    let swept = families.iter().find(|family| family.name() == "hub_swept_messages_total").unwrap();
    let counts: Vec<f64> = swept.get_metric().iter().map(|metric| metric.get_counter().get_value()).collect();
    assert_eq!(counts, [6.0, 4.0, 8.0], "buried, expired, pruned");
    // Again while there is more, then only after an hour.
    assert_eq!(*harness.forgotten.0.lock(), 2, "old records of what operators did");
    assert_eq!(harness.transactions.forgotten.load(Ordering::SeqCst), 2, "and old transactions");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn logs_the_messages_that_it_gave_up_by_service_and_reason() {
    let log = LogCapture::start();
    let dead = |service: &str, reason| (service.parse().unwrap(), reason, 2);
    let dead = vec![dead("slow", DeadReason::TooOld), dead("gone", DeadReason::NoTarget)];
    let report = SweepReport { dead_lettered: 4, dead, more: true, ..SweepReport::default() };
    let mut harness = Harness::start(vec![Ok(report.clone()), Ok(report)]);
    for _ in 0..3 {
        harness.swept().await;
    }
    harness.finish().await;
    let log = log.text();
    let dead: Vec<_> = log.lines().filter(|line| line.contains("became dead letters")).collect();
    assert_eq!(dead.len(), 2, "{log}");
    for (line, said) in dead.iter().zip([["service=gone", "no_target"], ["service=slow", "too_old"]]) {
        assert!(said.iter().all(|text| line.contains(text)) && line.contains("count=4"), "{log}");
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_rest_while_there_are_more_old_records() {
    let mut harness = Harness::start(vec![]);
    harness.swept().await;
    harness.swept().await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_restored_cluster_keeps_everything_until_it_is_resumed() {
    let mut harness = Harness::start(vec![]);
    let restore_hold = Some(RestoreHold { backup_at: Timestamp::EPOCH });
    harness.control_state.send_modify(|state| state.restore_hold = restore_hold);
    harness.lead(1, true);
    assert!(tokio::time::timeout(Duration::from_millis(300), harness.sweeps.recv()).await.is_err());
    harness.control_state.send_modify(|state| state.restore_hold = None);
    harness.lead(2, true);
    harness.swept().await;
    harness.finish().await;
}

#[test]
fn the_limit_doubles_while_quick_sweeps_leave_more_and_falls_otherwise() {
    let options = Options { max_limit: 10_000, ..Options::default() };
    let swept = |more| Ok(SweepReport { more, ..SweepReport::default() });

    assert_eq!(options.next_limit(4_000, &swept(true), Duration::ZERO), 8_000);
    assert_eq!(options.next_limit(8_000, &swept(true), Duration::ZERO), 10_000);
    assert_eq!(options.next_limit(8_000, &swept(true), QUICK_SWEEP), 4_000);
    assert_eq!(options.next_limit(1_000, &swept(false), Duration::ZERO), 1_000);
    assert_eq!(options.next_limit(8_000, &Err(StoreError::Overloaded), Duration::ZERO), 1_000);
}
