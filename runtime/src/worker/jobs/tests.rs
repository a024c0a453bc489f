//! Jobs over a store in memory, whose node dies wherever the test wants.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Formats, JobCommand, Reply};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::job::{Action, Choice, Job, JobId, Order, Status as JobStatus, Tally};
use hub_core::message::{
    Cursor, DeadGroups, Filter, IdempotencyKey, Message, NewMessage, Page, Priority, Record, Status,
};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, Backlog, BacklogLimits, CancelOutcome, Clock as _, Consistency,
    DeadLetterOutcome, MessageStore, Retries, StoreError, Surplus, SweepReport,
};
use hub_core::time::Timestamp;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::{Jobs, Ports};
use crate::clock::HubClock;
use crate::control_port::Seen;
use crate::ids::Ids;
use crate::worker::control_double::Control;

const LETTERS: u32 = 12;

/// Dead letters that die again as soon as they are sent.
#[derive(Default)]
struct Letters {
    records: Mutex<BTreeMap<MessageId, Record>>,
    /// How often each was sent.
    sent: Mutex<BTreeMap<MessageId, u32>>,
    depth: AtomicU64,
    /// Steps so far, and the one at which the node dies.
    steps: AtomicU32,
    fatal: u32,
    died: Notify,
}

impl Letters {
    fn new(fatal: u32) -> Arc<Self> {
        let store = Self { fatal, ..Self::default() };
        for number in 1..=LETTERS {
            let record = letter(MessageId(Uuid::from_u128(number.into())));
            store.records.lock().unwrap().insert(record.message.id, record);
        }
        Arc::new(store)
    }

    /// A place at which the node can die.
    async fn step(&self) {
        if self.steps.fetch_add(1, Ordering::SeqCst) + 1 == self.fatal {
            self.died.notify_one();
            pending::<()>().await;
        }
    }
}

fn letter(id: MessageId) -> Record {
    Record {
        message: Message {
            id,
            sender: "shop".parse().unwrap(),
            target: "stock".parse().unwrap(),
            message_type: "t".into(),
            content: "1".into(),
            metadata: None,
            priority: Priority::default(),
            created_at: Timestamp::from_millis(1_000),
            expires_at: None,
            max_retries: None,
            traceparent: None,
        },
        status: Status::DeadLetter,
        retry_count: 0,
        processed_at: Some(Timestamp::from_millis(2_000)),
        error_message: None,
        dead_reason: Some("exhausted".into()),
        deliver_at: None,
        retry_at: None,
        holder: None,
        attempts: Vec::new(),
    }
}

#[async_trait]
impl MessageStore for Letters {
    async fn accept(
        &self,
        _: Vec<NewMessage>,
        _: AcceptMode,
        _: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        panic!("nothing new is sent")
    }

    async fn repeats(&self, _: &[IdempotencyKey], _: Instant) -> Result<Vec<bool>, StoreError> {
        panic!("nothing new is sent")
    }

    async fn get(&self, id: MessageId, _: Consistency, _: Instant) -> Result<Option<Record>, StoreError> {
        Ok(self.records.lock().unwrap().get(&id).cloned())
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        self.step().await;
        let records = self.records.lock().unwrap();
        let found = records.values().rev().filter(|record| {
            filter.status == Some(record.status) && after.is_none_or(|after| record.message.id < after.0)
        });
        let items: Vec<Record> = found.take(limit as usize).cloned().collect();
        let next = items.last().filter(|_| items.len() == limit as usize);
        Ok(Page { next: next.map(|last| Cursor(last.message.id)), items })
    }

    async fn dead_groups(
        &self,
        _: Option<&ServiceName>,
        _: Option<&ServiceName>,
        _: u32,
    ) -> Result<DeadGroups, StoreError> {
        panic!("nothing is grouped")
    }

    async fn cancel(&self, _: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        panic!("nothing is cancelled")
    }

    async fn replay(&self, id: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        self.step().await;
        *self.sent.lock().unwrap().entry(id).or_default() += 1;
        // After the job began.
        let again = Timestamp::from_millis(i64::from(u32::MAX) * 1_000);
        self.records.lock().unwrap().entry(id).and_modify(|record| record.processed_at = Some(again));
        self.step().await;
        Ok(DeadLetterOutcome::Done(Status::Pending))
    }

    async fn discard(&self, _: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        panic!("nothing is discarded")
    }

    async fn hasten(&self, _: &ServiceName, _: Retries, _: u32, _: Instant) -> Result<u32, StoreError> {
        panic!("nothing is made due")
    }

    async fn backlog(&self, _: &ServiceName) -> Result<Backlog, StoreError> {
        Ok(Backlog { depth: self.depth.load(Ordering::SeqCst), ..Backlog::default() })
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        Ok(Vec::new())
    }

    async fn waits(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        Ok(Vec::new())
    }

    async fn dead_letter_sizes(
        &self,
        _: Option<MessageId>,
        _: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        panic!("nothing is measured")
    }

    async fn drop_dead_letters(
        &self,
        _: Surplus,
        _: u32,
        _: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        panic!("nothing is dropped")
    }

    async fn sweep(
        &self,
        _: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        _: Duration,
        _: u32,
        _: Instant,
    ) -> Result<SweepReport, StoreError> {
        Ok(SweepReport::default())
    }
}

struct Stage {
    store: Arc<Letters>,
    control: Arc<Control>,
    clock: Arc<HubClock>,
}

impl Stage {
    /// A job that sends five letters a second.
    fn new(fatal: u32) -> Self {
        let clock = Arc::new(HubClock::default());
        let control = Control::new(NodeId(1), &clock);
        control.apply(Command::FinishUpgrade(Formats::V0_2));
        let order = Order {
            action: Action::Replay,
            choice: Choice::default(),
            per_second: 5,
            by: "ops".into(),
            reason: None,
            given_at: clock.now(),
        };
        let begun = control.apply(Command::Job(JobCommand::Begin(Box::new(order)))).reply;
        assert!(matches!(begun, Reply::Job(_)), "{begun:?}");
        Self { store: Letters::new(fatal), control, clock }
    }

    /// Leads in the current term, until dropped.
    async fn lead(&self) {
        let seen = Seen { leadership: *self.control.leadership.borrow(), leaderless: None };
        let (_leads, leadership) = watch::channel(seen);
        let jobs = Jobs::new(Ports {
            state: self.control.state.subscribe(),
            leadership,
            control: self.control.clone(),
            store: self.store.clone(),
            backlog: BacklogLimits { count: 10, ..BacklogLimits::NONE }.into(),
            max_age: Duration::from_secs(60).into(),
            clock: self.clock.clone(),
            ids: Arc::new(Ids::new()),
        });
        jobs.follow().await;
    }

    async fn reaches(&self, status: JobStatus) -> Arc<Job> {
        let mut state = self.control.state.subscribe();
        let job = |state: &hub_core::control::State| state.jobs.get(JobId(1)).cloned().unwrap();
        let reached = state.wait_for(|state| job(state).status() == status).await.unwrap();
        job(&reached)
    }
}

/// Kills the leader at a step, and lets the next one finish the job.
async fn dies_at(fatal: u32) {
    let stage = Stage::new(fatal);
    tokio::select! {
        () = stage.lead() => panic!("ended by itself"),
        () = stage.store.died.notified() => {}
        job = stage.reaches(JobStatus::Finished) => panic!("did not die at step {fatal}: {job:?}"),
    }
    stage.control.leadership.send_modify(|leadership| leadership.term += 1);
    let job = tokio::select! {
        () = stage.lead() => panic!("ended by itself"),
        job = stage.reaches(JobStatus::Finished) => job,
    };
    let sent = stage.store.sent.lock().unwrap().clone();
    assert_eq!(sent.len(), LETTERS as usize, "at step {fatal}");
    assert!(sent.values().all(|times| *times == 1), "at step {fatal}: {sent:?}");
    let done = Tally { done: u64::from(LETTERS), ..Tally::default() };
    assert_eq!((job.tally, job.matched), (done, Some(u64::from(LETTERS))), "at step {fatal}");
}

#[tokio::test]
async fn wherever_the_leader_dies_each_letter_is_sent_once() {
    let undisturbed = Stage::new(0);
    tokio::select! {
        () = undisturbed.lead() => panic!("ended by itself"),
        _ = undisturbed.reaches(JobStatus::Finished) => {}
    }
    let steps = undisturbed.store.steps.load(Ordering::SeqCst);
    assert!(steps > 2 * LETTERS, "only {steps} steps");
    // All at once: each new leader first gives the old one time to end.
    futures::future::join_all((1..=steps).map(dies_at)).await;
}

#[tokio::test]
async fn a_job_waits_while_the_backlog_is_half_full() {
    let stage = Stage::new(0);
    stage.store.depth.store(6, Ordering::SeqCst);
    let told = async {
        let job = stage.reaches(JobStatus::Waiting).await;
        assert_eq!((job.waits_for.clone(), job.tally.total()), (Some("stock".parse().unwrap()), 0));
        stage.store.depth.store(0, Ordering::SeqCst);
        stage.reaches(JobStatus::Finished).await
    };
    tokio::select! {
        () = stage.lead() => panic!("ended by itself"),
        job = told => assert_eq!(job.tally.done, u64::from(LETTERS)),
    }
}

#[tokio::test]
async fn a_job_that_is_stopped_leaves_the_rest() {
    let stage = Stage::new(0);
    let told = async {
        let mut state = stage.control.state.subscribe();
        let has_begun =
            |state: &hub_core::control::State| state.jobs.get(JobId(1)).is_some_and(|job| job.tally.done > 0);
        drop(state.wait_for(has_begun).await.unwrap());
        let (by, at) = ("ops".into(), stage.clock.now());
        stage.control.apply(Command::Job(JobCommand::Stop { job: JobId(1), by, at }));
        stage.reaches(JobStatus::Stopped).await
    };
    tokio::select! {
        () = stage.lead() => panic!("ended by itself"),
        job = told => {
            let sent = stage.store.sent.lock().unwrap().len() as u64;
            assert_eq!((job.tally.done, job.remaining()), (sent, Some(u64::from(LETTERS) - sent)));
            assert!(sent < u64::from(LETTERS), "all were sent");
        }
    }
}
