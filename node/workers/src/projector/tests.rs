//! What is copied, and when.

use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use hub_core::breaker::Record;
use hub_core::id::ServiceName;
use hub_core::port::{BreakerProjection, BreakerSnapshot, Leadership};
use hub_core::time::Timestamp;
use hub_core::transaction::{Phase, Transaction};
use hub_storage::suite::ended_transaction;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::clock::HubClock;

/// Records every request.
struct RecordingStore {
    to: mpsc::UnboundedSender<String>,
    /// Whether it refuses every request.
    away: AtomicBool,
    /// The copies it holds, as `count at revision`.
    holds: Mutex<String>,
}

impl RecordingStore {
    fn record(&self, what: String) -> Result<(), ProjectionError> {
        self.to.send(what).unwrap();
        if self.away.load(Ordering::SeqCst) {
            return Err(ProjectionError::Failed("away".to_owned()));
        }
        Ok(())
    }
}

#[async_trait]
impl BreakerProjection for RecordingStore {
    async fn write(&self, copies: Vec<BreakerSnapshot>, at: u64, _: Instant) -> Result<(), ProjectionError> {
        let names: Vec<&str> = copies.iter().map(|copy| copy.service.as_str()).collect();
        self.record(format!("write {} at {at}", names.join(" ")))
    }

    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        at: u64,
        _: Instant,
    ) -> Result<(), ProjectionError> {
        let kept = kept.map(|kept| kept.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "));
        self.record(format!("finish {} at {at}", kept.as_deref().unwrap_or("-")))
    }

    async fn is_intact(&self, count: usize, at: u64, _: Instant) -> Result<bool, ProjectionError> {
        self.record(format!("look {count} at {at}"))?;
        Ok(*self.holds.lock() == format!("{count} at {at}"))
    }
}

/// A projector, its environment, and its requests.
struct Harness {
    state: watch::Sender<State>,
    leadership: watch::Sender<LeaderView>,
    store: Arc<RecordingStore>,
    requests: mpsc::UnboundedReceiver<String>,
    soft: CancellationToken,
    running: JoinSet<()>,
}

impl Harness {
    fn new(looks: bool) -> Self {
        let (to, requests) = mpsc::unbounded_channel();
        let (leadership, seen) =
            watch::channel(LeaderView { leadership: Leadership::default(), leaderless_since: None });
        let (state, view) = watch::channel(State::default());
        let store = Arc::new(RecordingStore { to, away: AtomicBool::new(false), holds: Mutex::default() });
        let projection = BreakerRows(store.clone());
        let ports = Ports {
            state: view,
            leadership: seen,
            projection,
            store_name: "the test",
            verify_interval: if looks { Duration::from_millis(20) } else { VERIFY_INTERVAL },
            clock: Arc::new(HubClock::paused()),
        };
        let soft = CancellationToken::new();
        let mut running = JoinSet::new();
        running.spawn(
            Projector::new(ports).run(ShutdownTokens { soft: soft.clone(), hard: CancellationToken::new() }),
        );
        Self { state, leadership, store, requests, soft, running }
    }

    fn set(&self, revision: u64, service: &str, epoch: Option<u64>) {
        self.state.send_modify(|state| {
            let service: ServiceName = service.parse().unwrap();
            state.revision = revision;
            match epoch {
                Some(epoch) => {
                    state.breakers.insert(service, Arc::new(Record { epoch, ..Record::default() }));
                }
                None => drop(state.breakers.remove(&service)),
            }
        });
    }

    fn lead(&self, ready: bool) {
        let leadership = Leadership { term: 1, leader: None, ready };
        self.leadership.send_replace(LeaderView { leadership, leaderless_since: None });
    }

    async fn next(&mut self) -> String {
        tokio::time::timeout(Duration::from_secs(60), self.requests.recv()).await.expect("in time").unwrap()
    }

    async fn end(mut self) {
        self.soft.cancel();
        let ended = tokio::time::timeout(Duration::from_secs(60), self.running.join_next()).await;
        ended.expect("ends").unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_copies_all_and_then_what_changes() {
    let mut harness = Harness::new(false);
    harness.set(5, "a", Some(5));
    harness.set(6, "b", Some(6));
    harness.lead(true);
    assert_eq!(harness.next().await, "write a b at 6");
    assert_eq!(harness.next().await, "finish a b at 6");
    harness.set(7, "b", Some(7));
    assert_eq!(harness.next().await, "write b at 7");
    assert_eq!(harness.next().await, "finish - at 7");
    harness.set(8, "a", None);
    assert_eq!(harness.next().await, "finish b at 8");
    harness.end().await;
}

#[tokio::test(start_paused = true)]
async fn breakers_that_the_store_has_lost_are_written_again() {
    let mut harness = Harness::new(true);
    "1 at 5".clone_into(&mut harness.store.holds.lock());
    harness.set(5, "a", Some(5));
    harness.lead(true);
    assert_eq!(harness.next().await, "write a at 5");
    assert_eq!(harness.next().await, "finish a at 5");
    for _ in 0..3 {
        assert_eq!(harness.next().await, "look 1 at 5", "nothing was lost");
    }
    // A change that does not concern breakers is not copied.
    harness.state.send_modify(|state| state.revision = 6);
    assert_eq!(harness.next().await, "look 1 at 5");
    "0 at 0".clone_into(&mut harness.store.holds.lock());
    let mut next = harness.next().await;
    while next == "look 1 at 5" {
        next = harness.next().await;
    }
    assert_eq!(next, "write a at 6");
    assert_eq!(harness.next().await, "finish a at 6");
    harness.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_loss_in_the_store_is_detected_under_constant_changes() {
    let mut harness = Harness::new(true);
    harness.set(5, "a", Some(5));
    harness.lead(true);
    assert_eq!(harness.next().await, "write a at 5");
    assert_eq!(harness.next().await, "finish a at 5");
    let looked = async {
        let mut revision = 6;
        loop {
            // Far more often than the projector checks.
            harness.state.send_modify(|state| state.revision = revision);
            revision += 1;
            tokio::time::sleep(Duration::from_millis(1)).await;
            if let Ok(asked) = harness.requests.try_recv() {
                return asked;
            }
        }
    };
    let asked = tokio::time::timeout(Duration::from_secs(60), looked).await.expect("a look");
    assert_eq!(asked, "look 1 at 5");
    harness.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_breaker_deleted_during_a_store_outage_is_removed_from_the_store_afterwards() {
    let mut harness = Harness::new(false);
    harness.set(5, "a", Some(5));
    harness.lead(true);
    assert_eq!(harness.next().await, "write a at 5");
    assert_eq!(harness.next().await, "finish a at 5");
    harness.store.away.store(true, Ordering::SeqCst);
    harness.set(6, "b", Some(6));
    assert_eq!(harness.next().await, "write b at 6", "it is unknown whether it arrived");
    harness.set(7, "b", None);
    harness.store.away.store(false, Ordering::SeqCst);
    assert_eq!(harness.next().await, "write a at 7");
    assert_eq!(harness.next().await, "finish a at 7");
    harness.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_to_the_store_is_retried() {
    let mut harness = Harness::new(false);
    harness.store.away.store(true, Ordering::SeqCst);
    harness.set(5, "a", Some(5));
    harness.lead(true);
    assert_eq!(harness.next().await, "write a at 5");
    harness.set(6, "b", Some(6));
    assert_eq!(harness.next().await, "write a b at 6", "in its latest state");
    harness.store.away.store(false, Ordering::SeqCst);
    assert_eq!(harness.next().await, "write a b at 6");
    assert_eq!(harness.next().await, "finish a b at 6");
    harness.end().await;
}

/// A state with these transactions, each with whether it has ended.
fn transactions(all: &[(u64, bool)]) -> State {
    let mut state = State::default();
    for (number, over) in all {
        let one = (*ended_transaction(*number, Timestamp::EPOCH, 0).unwrap()).clone();
        let phase = if *over { one.phase.clone() } else { Phase::Active { until: Timestamp::MAX } };
        state.transactions.put(Transaction { phase, ..one });
    }
    state
}

#[test]
fn transactions_are_copied_as_they_change_and_removed_only_if_nobody_saw_their_end() {
    type Subject = super::TransactionRows;
    let changed = |before: Option<&State>, now: &State| -> Vec<u64> {
        Subject::changed(before, now).iter().map(|one| one.decision().map_or(0, |end| end.index)).collect()
    };
    let kept =
        |before: Option<&State>, now: &State| Subject::retained_keys(before, now).map(|kept| kept.len());
    let first = transactions(&[(1, false), (2, false), (3, true)]);
    assert_eq!((changed(None, &first), kept(None, &first)), (vec![0, 0, 3], Some(2)), "a new leader");
    assert_eq!(Subject::count(&first), 2);
    assert_eq!((changed(Some(&first), &first), kept(Some(&first), &first)), (vec![], None));
    let mut later = first.clone();
    later.transactions.put((*ended_transaction(2, Timestamp::EPOCH, 0).unwrap()).clone());
    assert_eq!((changed(Some(&first), &later), kept(Some(&first), &later)), (vec![2], None), "one ended");
    let mut latest = later.clone();
    for one in later.transactions.all().values().filter(|one| one.status().is_final()) {
        assert!(latest.transactions.evict(one.id, Timestamp::MAX));
    }
    assert_eq!((changed(Some(&later), &latest), kept(Some(&later), &latest)), (vec![], None), "forgotten");
    assert_eq!(
        (changed(Some(&first), &latest), kept(Some(&first), &latest)),
        (vec![], Some(1)),
        "its end was missed"
    );
}
