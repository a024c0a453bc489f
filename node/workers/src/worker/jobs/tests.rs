//! Jobs over a store in memory, whose node dies wherever the test wants.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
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
    DeadLetterOutcome, MessageStore, Retries, Scheduled, StoreError, Surplus, SweepReport,
};
use hub_core::time::Timestamp;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use uuid::Uuid;

use super::next_page::PageReader;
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
    /// The backlog of `stock`, the scheduled part of it, and how long it has been waiting. Other targets have none.
    depth: AtomicU64,
    scheduled: AtomicU64,
    waited: Mutex<Option<Duration>>,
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
            store.records.lock().insert(record.message.id, record);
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

fn stock() -> ServiceName {
    "stock".parse().unwrap()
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
        Ok(self.records.lock().get(&id).cloned())
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        self.step().await;
        let records = self.records.lock();
        let found = records.values().rev().filter(|record| {
            filter.status == Some(record.status)
                && filter.target.as_ref().is_none_or(|target| *target == record.message.target)
                && after.is_none_or(|after| record.message.id < after.0)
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
        *self.sent.lock().entry(id).or_default() += 1;
        // After the job began.
        let again = Timestamp::from_millis(i64::from(u32::MAX) * 1_000);
        self.records.lock().entry(id).and_modify(|record| record.processed_at = Some(again));
        self.step().await;
        Ok(DeadLetterOutcome::Done(Status::Pending))
    }

    async fn discard(&self, _: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        panic!("nothing is discarded")
    }

    async fn hasten(&self, _: &ServiceName, _: Retries, _: u32, _: Instant) -> Result<u32, StoreError> {
        panic!("nothing is made due")
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        let depth = if *target == stock() { self.depth.load(Ordering::SeqCst) } else { 0 };
        Ok(Backlog { depth, ..Backlog::default() })
    }

    async fn scheduled(&self, _: &ServiceName) -> Result<Scheduled, StoreError> {
        Ok(Scheduled { count: self.scheduled.load(Ordering::SeqCst), bytes: 0 })
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        Ok(Vec::new())
    }

    async fn waits(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        Ok(self.waited.lock().map(|waited| (stock(), waited)).into_iter().collect())
    }

    async fn dead_letter_sizes(
        &self,
        _: &ServiceName,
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
        Self::of(Action::Replay, Formats::V0_2, fatal)
    }

    fn of(action: Action, formats: Formats, fatal: u32) -> Self {
        let clock = Arc::new(HubClock::default());
        let control = Control::new(NodeId(1), &clock);
        control.apply(Command::FinishUpgrade(formats));
        let order = Order {
            action,
            choice: Choice { sender: Some("shop".parse().unwrap()), ..Choice::default() },
            per_second: 5,
            by: "ops".into(),
            reason: None,
            given_at: clock.now(),
        };
        let begun = control.apply(Command::Job(JobCommand::Begin(Box::new(order)))).reply;
        assert!(matches!(begun, Reply::Job(_)), "{begun:?}");
        Self { store: Letters::new(fatal), control, clock }
    }

    /// Gives every third letter to `billing`, whose backlog is empty. The newest stays with `stock`.
    fn with_billing(self) -> Self {
        for record in self.store.records.lock().values_mut().step_by(3) {
            record.message.target = "billing".parse().unwrap();
        }
        self
    }

    /// Leads in the current term, until dropped.
    async fn lead(&self) {
        let seen = Seen { leadership: *self.control.leadership.borrow(), leaderless: None };
        let (_leads, leadership) = watch::channel(seen);
        Jobs::new(self.ports(leadership)).follow().await;
    }

    /// Leads until the job has this status.
    async fn lead_until(&self, status: JobStatus) -> Arc<Job> {
        tokio::select! {
            () = self.lead() => panic!("ended by itself"),
            job = tokio::time::timeout(Duration::from_secs(60), self.reaches(status)) => job.unwrap(),
        }
    }

    fn ports(&self, leadership: watch::Receiver<Seen>) -> Ports {
        Ports {
            state: self.control.state.subscribe(),
            leadership,
            control: self.control.clone(),
            store: self.store.clone(),
            backlog: BacklogLimits { count: 10, ..BacklogLimits::default() }.into(),
            max_age: Duration::from_secs(60).into(),
            clock: self.clock.clone(),
            ids: Arc::new(Ids::new()),
        }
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
    let sent = stage.store.sent.lock().clone();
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
        let by = "ops".into();
        let at = stage.clock.now();
        stage.control.apply(Command::Job(JobCommand::Stop { job: JobId(1), by, at }));
        stage.reaches(JobStatus::Stopped).await
    };
    tokio::select! {
        () = stage.lead() => panic!("ended by itself"),
        job = told => {
            let sent = stage.store.sent.lock().len() as u64;
            assert_eq!((job.tally.done, job.remaining()), (sent, Some(u64::from(LETTERS) - sent)));
            assert!(sent < u64::from(LETTERS), "all were sent");
        }
    }
}

#[tokio::test]
async fn a_target_without_room_holds_up_no_other_and_the_next_leader_returns_to_it() {
    let stage = Stage::of(Action::Replay, Formats::V0_3, 0).with_billing();
    stage.store.depth.store(6, Ordering::SeqCst);
    let job = stage.lead_until(JobStatus::Waiting).await;
    assert_eq!((job.waits_for.clone(), job.tally.done, job.remaining()), (Some(stock()), 4, Some(8)));
    let sent: Vec<u128> = stage.store.sent.lock().keys().map(|id| id.0.as_u128()).collect();
    assert_eq!(sent, [1, 4, 7, 10], "those of billing");

    stage.control.leadership.send_modify(|leadership| leadership.term += 1);
    stage.store.depth.store(0, Ordering::SeqCst);
    let job = stage.lead_until(JobStatus::Finished).await;
    assert_eq!(job.tally, Tally { done: u64::from(LETTERS), ..Tally::default() });
    let sent = stage.store.sent.lock().clone();
    assert!(sent.len() == LETTERS as usize && sent.values().all(|times| *times == 1), "{sent:?}");
}

#[tokio::test]
async fn before_the_upgrade_is_finished_a_job_waits_for_all_targets() {
    let stage = Stage::new(0).with_billing();
    stage.store.depth.store(6, Ordering::SeqCst);
    let job = stage.lead_until(JobStatus::Waiting).await;
    assert_eq!((job.tally.done, job.deferred.len()), (0, 0));
}

#[tokio::test]
async fn scheduled_messages_do_not_block_a_replay() {
    let stage = Stage::new(0);
    stage.store.depth.store(6, Ordering::SeqCst);
    stage.store.scheduled.store(6, Ordering::SeqCst);
    assert_eq!(stage.lead_until(JobStatus::Finished).await.tally.done, u64::from(LETTERS));
}

/// Chooses pages for the stage's job without working on them, so that all its messages still match. `before_page` gets the number
/// of each page. Returns the pages, until the job waits or has read everything.
async fn pages(stage: &Stage, before_page: impl Fn(u64)) -> Vec<Vec<u128>> {
    let seen = Seen { leadership: *stage.control.leadership.borrow(), leaderless: None };
    let ports = stage.ports(watch::channel(seen).1);
    let mut reader = PageReader::new(&ports);
    let mut job = Job::clone(stage.control.state.borrow().jobs.get(JobId(1)).unwrap());
    let mut pages = Vec::new();
    while job.waits_for.is_none() && (job.place.is_some() || job.deferred.values().any(Option::is_some)) {
        before_page(job.turn);
        let next = reader.read(&job).await.unwrap();
        pages.push(next.items.iter().map(|item| item.id.0.as_u128()).collect());
        job = Job {
            turn: job.turn + 1,
            place: next.place,
            deferred: next.deferred,
            waits_for: next.waits_for,
            ..job
        };
    }
    pages
}

#[tokio::test]
async fn each_message_is_chosen_once_whenever_its_target_has_room() {
    for depths in 0..3_u64.pow(4) {
        let stage = Stage::of(Action::Replay, Formats::V0_3, 0);
        // More letters of billing than fit into one page.
        for record in stage.store.records.lock().values_mut().skip(1).take(8) {
            record.message.target = "billing".parse().unwrap();
        }
        // Room for all, for one, or for two on each of the first pages.
        let depth = |page: u64| {
            [0, 5, 4][usize::try_from(depths / 3_u64.pow(page.min(4).try_into().unwrap()) % 3).unwrap()]
        };
        let pages = pages(&stage, |page| stage.store.depth.store(depth(page), Ordering::SeqCst)).await;
        assert!(pages.iter().all(|page| page.len() <= 5), "{pages:?}");
        let mut chosen = pages.concat();
        chosen.sort_unstable();
        assert!(chosen.into_iter().eq(1..=LETTERS.into()), "{depths}: {pages:?}");
    }
}

#[tokio::test]
async fn a_resend_passes_over_a_target_whose_store_would_refuse_new_messages() {
    let stage = Stage::of(Action::Resend, Formats::V0_3, 0).with_billing();
    for record in stage.store.records.lock().values_mut() {
        record.status = Status::Delivered;
    }
    *stage.store.waited.lock() = BacklogLimits::default().age;
    assert_eq!(pages(&stage, |_| {}).await, [vec![10, 7, 4, 1], vec![]]);
}
