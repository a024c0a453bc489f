//! Jobs over a store in memory, whose node dies wherever the test wants.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::control::{Command, JobCommand, Reply, RestoreHold};
use hub_core::id::{MessageId, NodeId};
use hub_core::job::{Action, Job, JobCounts, JobId, JobSpec, Selector, Status as JobStatus};
use hub_core::message::{Message, Priority, Record, Status};
use hub_core::port::Clock as _;
use hub_core::stats::Recorder;
use hub_core::time::Timestamp;
use hub_storage::memory::LocalCache;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use super::next_page::PageReader;
use super::{JobScheduler, Ports};
use crate::clock::HubClock;
use crate::control_port::LeaderView;
use crate::ids::Ids;
use crate::testing::fake_control::{FakeControl, control_group};
use crate::testing::fake_store::{FakeStore, stock};

const DEAD_LETTERS: u32 = 12;

/// A store with dead letters, whose node dies at the step `fatal`.
fn store(fatal: u32) -> Arc<FakeStore> {
    let ids = (1..=DEAD_LETTERS).map(|number| MessageId(Uuid::from_u128(number.into())));
    let records = Mutex::new(ids.map(|id| (id, dead_letter(id))).collect());
    Arc::new(FakeStore { records, fatal, ..FakeStore::default() })
}

fn dead_letter(id: MessageId) -> Record {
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
            ordering_key: None,
            extras: None,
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

struct Harness {
    store: Arc<FakeStore>,
    control: Arc<FakeControl>,
    clock: Arc<HubClock>,
}

impl Harness {
    /// A job that sends five letters a second.
    fn new(fatal: u32) -> Self {
        Self::of(Action::Replay, fatal)
    }

    fn of(action: Action, fatal: u32) -> Self {
        let clock = Arc::new(HubClock::paused());
        let control = control_group(NodeId(1), &clock);
        let order = JobSpec {
            action,
            selector: Selector { sender: Some("shop".parse().unwrap()), ..Selector::default() },
            per_second: 5,
            by: "ops".into(),
            reason: None,
            started_at: clock.now(),
        };
        let permit = control.apply(Command::Job(JobCommand::Begin(Box::new(order)))).reply;
        assert!(matches!(permit, Reply::Job(_)), "{permit:?}");
        Self { store: store(fatal), control, clock }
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
        let seen = LeaderView { leadership: *self.control.leadership.borrow(), leaderless_since: None };
        let (_leads, leadership) = watch::channel(seen);
        JobScheduler::new(self.ports(leadership)).run_loop().await;
    }

    /// Leads until the job has this status.
    async fn lead_until(&self, status: JobStatus) -> Arc<Job> {
        tokio::select! {
            () = self.lead() => panic!("ended by itself"),
            job = tokio::time::timeout(Duration::from_secs(60), self.reaches(status)) => job.unwrap(),
        }
    }

    fn ports(&self, leadership: watch::Receiver<LeaderView>) -> Ports {
        Ports {
            stats: Recorder::new(self.clock.clone()),
            state: self.control.state.subscribe(),
            leadership,
            control: self.control.clone(),
            store: self.store.clone(),
            backfills: self.store.clone(),
            cache: Arc::new(LocalCache::new(self.clock.clone(), Arc::new(|| 1))),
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
    let harness = Harness::new(fatal);
    tokio::select! {
        () = harness.lead() => panic!("ended by itself"),
        () = harness.store.died.notified() => {}
        job = harness.reaches(JobStatus::Finished) => panic!("did not die at step {fatal}: {job:?}"),
    }
    harness.control.leadership.send_modify(|leadership| leadership.term += 1);
    let job = tokio::select! {
        () = harness.lead() => panic!("ended by itself"),
        job = harness.reaches(JobStatus::Finished) => job,
    };
    let sent = harness.store.sent.lock().clone();
    assert_eq!(sent.len(), DEAD_LETTERS as usize, "at step {fatal}");
    assert!(sent.values().all(|times| *times == 1), "at step {fatal}: {sent:?}");
    let done = JobCounts { done: u64::from(DEAD_LETTERS), ..JobCounts::default() };
    assert_eq!((job.counts, job.matched), (done, Some(u64::from(DEAD_LETTERS))), "at step {fatal}");
}

#[tokio::test(start_paused = true)]
async fn wherever_the_leader_dies_each_letter_is_sent_once() {
    let undisturbed = Harness::new(0);
    tokio::select! {
        () = undisturbed.lead() => panic!("ended by itself"),
        _ = undisturbed.reaches(JobStatus::Finished) => {}
    }
    let steps = undisturbed.store.steps.load(Ordering::SeqCst);
    assert!(steps > 2 * DEAD_LETTERS, "only {steps} steps");
    // All at once: each new leader first gives the old one time to end.
    futures::future::join_all((1..=steps).map(dies_at)).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_waits_while_the_backlog_is_half_full() {
    let harness = Harness::new(0);
    harness.store.depth.store(6, Ordering::SeqCst);
    let told = async {
        let job = harness.reaches(JobStatus::Waiting).await;
        assert_eq!((job.waits_for.clone(), job.counts.total()), (Some("stock".parse().unwrap()), 0));
        harness.store.depth.store(0, Ordering::SeqCst);
        harness.reaches(JobStatus::Finished).await
    };
    tokio::select! {
        () = harness.lead() => panic!("ended by itself"),
        job = told => assert_eq!(job.counts.done, u64::from(DEAD_LETTERS)),
    }
}

#[tokio::test(start_paused = true)]
async fn an_erasure_runs_before_a_restored_cluster_is_resumed_and_skips_dead_letters() {
    let harness = Harness::of(Action::Erase, 0);
    let hold = RestoreHold { backup_at: Timestamp::EPOCH };
    harness.control.state.send_modify(|state| state.restore_hold = Some(hold));

    let job = harness.lead_until(JobStatus::Finished).await;
    assert_eq!(job.counts, JobCounts { done: 0, skipped: DEAD_LETTERS.into(), failed: 0 });
}

#[tokio::test(start_paused = true)]
async fn a_job_that_is_stopped_leaves_the_rest() {
    let harness = Harness::new(0);
    let told = async {
        let mut state = harness.control.state.subscribe();
        let has_begun = |state: &hub_core::control::State| {
            state.jobs.get(JobId(1)).is_some_and(|job| job.counts.done > 0)
        };
        drop(state.wait_for(has_begun).await.unwrap());
        let by = "ops".into();
        let at = harness.clock.now();
        harness.control.apply(Command::Job(JobCommand::Stop { job: JobId(1), by, at }));
        harness.reaches(JobStatus::Stopped).await
    };
    tokio::select! {
        () = harness.lead() => panic!("ended by itself"),
        job = told => {
            let sent = harness.store.sent.lock().len() as u64;
            assert_eq!((job.counts.done, job.remaining()), (sent, Some(u64::from(DEAD_LETTERS) - sent)));
            assert!(sent < u64::from(DEAD_LETTERS), "all were sent");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_target_without_room_holds_up_no_other_and_the_next_leader_returns_to_it() {
    let harness = Harness::of(Action::Replay, 0).with_billing();
    harness.store.depth.store(6, Ordering::SeqCst);
    let job = harness.lead_until(JobStatus::Waiting).await;
    assert_eq!((job.waits_for.clone(), job.counts.done, job.remaining()), (Some(stock()), 4, Some(8)));
    let sent: Vec<u128> = harness.store.sent.lock().keys().map(|id| id.0.as_u128()).collect();
    assert_eq!(sent, [1, 4, 7, 10], "those of billing");

    harness.control.leadership.send_modify(|leadership| leadership.term += 1);
    harness.store.depth.store(0, Ordering::SeqCst);
    let job = harness.lead_until(JobStatus::Finished).await;
    assert_eq!(job.counts, JobCounts { done: u64::from(DEAD_LETTERS), ..JobCounts::default() });
    let sent = harness.store.sent.lock().clone();
    assert!(sent.len() == DEAD_LETTERS as usize && sent.values().all(|times| *times == 1), "{sent:?}");
}

#[tokio::test(start_paused = true)]
async fn scheduled_messages_do_not_block_a_replay() {
    let harness = Harness::new(0);
    harness.store.depth.store(6, Ordering::SeqCst);
    harness.store.scheduled.store(6, Ordering::SeqCst);
    assert_eq!(harness.lead_until(JobStatus::Finished).await.counts.done, u64::from(DEAD_LETTERS));
}

/// Chooses pages for the harness's job without working on them, so that all its messages still match.
/// `before_page` gets the number of each page. Returns the pages, until the job waits or has read everything.
async fn pages(harness: &Harness, before_page: impl Fn(u64)) -> Vec<Vec<u128>> {
    let seen = LeaderView { leadership: *harness.control.leadership.borrow(), leaderless_since: None };
    let ports = harness.ports(watch::channel(seen).1);
    let mut reader = PageReader::new(&ports);
    let mut job = Job::clone(harness.control.state.borrow().jobs.get(JobId(1)).unwrap());
    let mut pages = Vec::new();
    while job.waits_for.is_none() && (job.cursor.is_some() || job.deferred.values().any(Option::is_some)) {
        before_page(job.sequence);
        let next = reader.read(&job).await.unwrap();
        pages.push(next.items.iter().map(|item| item.id.0.as_u128()).collect());
        job = Job {
            sequence: job.sequence + 1,
            cursor: next.cursor,
            deferred: next.deferred,
            waits_for: next.waits_for,
            ..job
        };
    }
    pages
}

#[tokio::test(start_paused = true)]
async fn each_message_is_chosen_once_whenever_its_target_has_room() {
    for depths in 0..3_u64.pow(4) {
        let harness = Harness::of(Action::Replay, 0);
        // More letters of billing than fit into one page.
        for record in harness.store.records.lock().values_mut().skip(1).take(8) {
            record.message.target = "billing".parse().unwrap();
        }
        // Room for all, for one, or for two on each of the first pages.
        let depth = |page: u64| {
            [0, 5, 4][usize::try_from(depths / 3_u64.pow(page.min(4).try_into().unwrap()) % 3).unwrap()]
        };
        let pages = pages(&harness, |page| harness.store.depth.store(depth(page), Ordering::SeqCst)).await;
        assert!(pages.iter().all(|page| page.len() <= 5), "{pages:?}");
        let mut chosen = pages.concat();
        chosen.sort_unstable();
        assert!(chosen.into_iter().eq(1..=DEAD_LETTERS.into()), "{depths}: {pages:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_resend_passes_over_a_target_whose_store_would_refuse_new_messages() {
    let harness = Harness::of(Action::Resend, 0).with_billing();
    for record in harness.store.records.lock().values_mut() {
        record.status = Status::Delivered;
    }
    *harness.store.waited.lock() = BacklogLimits::default().age;
    assert_eq!(pages(&harness, |_| {}).await, [vec![10, 7, 4, 1], vec![]]);
}

#[tokio::test(start_paused = true)]
async fn a_cancel_job_waits_for_running_attempts_and_counts_each_message_once() {
    let harness = Harness::of(Action::Cancel, 0);
    let set = |numbers: std::ops::RangeInclusive<u128>, status| {
        for number in numbers {
            harness.store.records.lock().get_mut(&MessageId(Uuid::from_u128(number))).unwrap().status =
                status;
        }
    };
    let min_backoff = || harness.control.state.borrow().jobs.min_backoff(&stock(), Timestamp::EPOCH);
    set(1..=12, Status::Pending);
    set(2..=4, Status::Delivering);
    let job = harness.lead_until(JobStatus::Waiting).await;
    assert_eq!((job.matched, job.counts.done, job.remaining()), (Some(12), 8, Some(4)));
    assert!(!min_backoff().is_zero());

    harness.control.leadership.send_modify(|leadership| leadership.term += 1);
    set(1..=3, Status::Retrying);
    set(4..=4, Status::Delivered);
    let job = harness.lead_until(JobStatus::Finished).await;
    assert_eq!((job.matched, job.counts), (Some(12), JobCounts { done: 11, skipped: 1, failed: 0 }));
    assert!(min_backoff().is_zero());
}
