//! Which changes are recorded, by which node, and how failures end.

use std::time::Instant;

use async_trait::async_trait;
use hub_core::breaker::{Initiator, State as Standing, Transition, TransitionReason};
use hub_core::control::{Command, JobCommand};
use hub_core::id::NodeId;
use hub_core::job::{Action, JobId, JobSpec, Selector};
use hub_core::port::{Leadership, StoreError};
use hub_core::time::Timestamp;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use super::*;
use crate::clock::HubClock;
use crate::testing::fake_control::control_group;

/// Keeps the written records, after a set number of refusals.
struct FakeAuditLog {
    calls: mpsc::UnboundedSender<Vec<String>>,
    refusals: parking_lot::Mutex<u32>,
}

#[async_trait]
impl AuditLog for FakeAuditLog {
    async fn write(&self, records: Vec<audit::Record>, _: Instant) -> Result<(), StoreError> {
        {
            let mut refusals = self.refusals.lock();
            if *refusals > 0 {
                *refusals -= 1;
                return Err(StoreError::Overloaded);
            }
        }
        let told = records.iter().map(|record| format!("{} {}", record.action, record.target)).collect();
        self.calls.send(told).unwrap();
        Ok(())
    }

    async fn page(&self, _: &audit::Filter, _: Option<Uuid>, _: u32) -> Result<audit::Page, StoreError> {
        Err(StoreError::Corrupt("the scribe only writes".into()))
    }

    async fn prune(&self, _: Duration, _: u32, _: Instant) -> Result<bool, StoreError> {
        Err(StoreError::Corrupt("the scribe only writes".into()))
    }
}

struct Harness {
    written: mpsc::UnboundedReceiver<Vec<String>>,
    state: watch::Sender<State>,
    leadership: watch::Sender<LeaderView>,
    soft: CancellationToken,
    running: tokio::task::JoinSet<()>,
}

impl Harness {
    fn start(refusals: u32) -> Self {
        let (calls, written) = mpsc::unbounded_channel();
        let (leadership, seen) =
            watch::channel(LeaderView { leadership: Leadership::default(), leaderless_since: None });
        let (state, view) = watch::channel(State::default());
        let log = Arc::new(FakeAuditLog { calls, refusals: refusals.into() });
        let clock = Arc::new(HubClock::paused());
        let writer = AuditWriter::new(Ports { state: view, leadership: seen, log, clock });
        let soft = CancellationToken::new();
        let mut running = tokio::task::JoinSet::new();
        running.spawn(writer.run(ShutdownTokens { soft: soft.clone(), hard: CancellationToken::new() }));
        Self { written, state, leadership, soft, running }
    }

    fn lead(&self, ready: bool) {
        let leadership = Leadership { term: 1, leader: None, ready };
        self.leadership.send_replace(LeaderView { leadership, leaderless_since: None });
    }

    /// An operator resets the breaker that the cluster opened earlier.
    fn reset(&self, service: &str, epoch: u64) {
        self.state.send_modify(|state| {
            let service: ServiceName = service.parse().unwrap();
            let mut record = state.breakers.get(&service).map_or_else(Record::default, |old| (**old).clone());
            let moved = |epoch, reason, initiator| Transition {
                at: Timestamp::from_millis(1_000),
                epoch,
                from: Standing::Closed,
                to: Standing::Closed,
                reason,
                initiator,
            };
            record.transitions.push_back(moved(epoch, TransitionReason::LeaseEnded, Initiator::Cluster));
            let initiator = Initiator::Operator { actor: "ops".into(), reason: None };
            record.transitions.push_back(moved(epoch + 1, TransitionReason::Reset, initiator));
            record.epoch = epoch + 1;
            state.breakers.insert(service, Arc::new(record));
        });
    }

    async fn next(&mut self) -> Vec<String> {
        tokio::time::timeout(Duration::from_secs(60), self.written.recv()).await.expect("in time").unwrap()
    }

    async fn finish(mut self) {
        self.soft.cancel();
        let ended = tokio::time::timeout(Duration::from_secs(60), self.running.join_next());
        ended.await.expect("ends in time").unwrap().unwrap();
        assert!(self.written.try_recv().is_err(), "nothing else was written");
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_writes_all_that_there_is_and_then_what_is_new() {
    let mut harness = Harness::start(0);
    harness.reset("a", 4);
    harness.lead(true);
    assert_eq!(harness.next().await, ["breaker.reset a"]);
    harness.reset("b", 6);
    assert_eq!(harness.next().await, ["breaker.reset b"]);
    harness.reset("a", 8);
    assert_eq!(harness.next().await, ["breaker.reset a"]);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn what_a_store_does_not_take_is_written_later() {
    let mut harness = Harness::start(1);
    harness.reset("a", 4);
    harness.lead(true);
    assert_eq!(harness.next().await, ["breaker.reset a"]);
    harness.finish().await;
}

#[test]
fn an_empty_state_yields_no_audit_records() {
    let stage_less = State::default();
    assert_eq!(new_records(None, &stage_less), []);
    assert_eq!(new_records(Some(&stage_less), &stage_less), []);
}

#[test]
fn a_job_is_recorded_once_with_its_filter_and_its_counts() {
    let control = control_group(NodeId(1), &Arc::new(HubClock::default()));
    let selector = Selector { correlation_id: Some("customer-42".into()), ..Selector::default() };
    let spec = JobSpec {
        action: Action::Erase,
        selector,
        per_second: 1,
        by: "ada".into(),
        reason: None,
        started_at: Timestamp::EPOCH,
    };

    control.apply(Command::Job(JobCommand::Begin(Box::new(spec))));
    let running = control.state.borrow().clone();
    control.apply(Command::Job(JobCommand::Stop { job: JobId(1), by: "bob".into(), at: Timestamp::EPOCH }));
    let ended = control.state.borrow().clone();

    let records = [new_records(None, &running), new_records(Some(&running), &ended)].concat();
    let details: Vec<_> = records.iter().filter_map(|record| record.reason.as_deref()).collect();
    assert_eq!(
        details,
        [r#"erase with correlation_id="customer-42""#, "erase stopped: 0 done, 0 skipped, 0 failed"]
    );
    assert_eq!(new_records(None, &ended), records, "a new leader writes the same records");
}
