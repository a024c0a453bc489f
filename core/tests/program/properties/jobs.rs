//! Bulk jobs against a reference model: whatever is reported late or twice, each message counts once.

use std::sync::Arc;

use hub_core::control::{Command, JobCommand, Machine, Reply};
use hub_core::formats::Formats;
use hub_core::id::{MessageId, RequestId};
use hub_core::job::{Action, Job, JobCounts, JobId, JobItem, JobProgress, JobSpec, Selector, Status};
use hub_core::port::{Entry, MemoryMachine as _, Submitted};
use hub_core::time::Timestamp;
use proptest::prelude::*;
use uuid::Uuid;

const JOB: JobId = JobId(1);

/// What happens to a job. A leader only ever reports on what it has seen.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The leader works on the page, leaves `left` messages for later, and notes up to `more` new ones.
    Progress {
        left: usize,
        more: usize,
    },
    /// The last report arrives again, even if its sender no longer leads.
    Repeat,
    /// Another leader takes over, from a snapshot.
    Restart,
    Stop,
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (0..3_usize, 0..5_usize).prop_map(|(left, more)| Event::Progress { left, more }),
        2 => Just(Event::Repeat),
        2 => Just(Event::Restart),
        1 => Just(Event::Stop),
    ]
}

struct Harness {
    machine: Machine,
    index: u64,
    /// Messages that no page has taken yet.
    waiting: Vec<JobItem>,
    last: Option<JobProgress>,
}

impl Harness {
    fn new(count: u128) -> Self {
        let waiting = (1..=count)
            .map(|number| JobItem { id: MessageId(Uuid::from_u128(number)), at: Timestamp::EPOCH });
        let mut harness =
            Self { machine: Machine::default(), index: 0, waiting: waiting.collect(), last: None };
        harness.apply(Command::FinishUpgrade(Formats::V0_2));
        let order = JobSpec {
            action: Action::Replay,
            selector: Selector::default(),
            per_second: 1,
            by: "ops".into(),
            reason: None,
            started_at: Timestamp::EPOCH,
        };
        assert!(matches!(harness.apply(Command::Job(JobCommand::Begin(Box::new(order)))), Reply::Job(_)));
        harness.report(JobProgress { matched: Some(count as u64), ..harness.blank() });
        harness
    }

    fn apply(&mut self, command: Command) -> Reply {
        self.index += 1;
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let now = Timestamp::from_millis(i64::try_from(self.index).unwrap());
        self.machine.apply(&Entry { index: self.index, term: 1, now, commands }).remove(0)
    }

    fn job(&self) -> Arc<Job> {
        Arc::clone(self.machine.state().jobs.get(JOB).unwrap())
    }

    fn blank(&self) -> JobProgress {
        let job = self.job();
        JobProgress {
            job: JOB,
            sequence: job.sequence,
            at: self.machine.state().clock,
            matched: None,
            counts: JobCounts::default(),
            unfinished: Vec::new(),
            next: Vec::new(),
            cursor: job.cursor,
            deferred: job.deferred.clone(),
            waits_for: None,
        }
    }

    fn report(&mut self, turn: JobProgress) -> bool {
        self.last = Some(turn.clone());
        self.apply(Command::Job(JobCommand::Progress(Box::new(turn)))) == Reply::Changed(1)
    }

    fn report_progress(&mut self, left: usize, more: usize) {
        let job = self.job();
        let (left, worked) = job.page.split_at(left.min(job.page.len()));
        let counts = JobCounts { done: worked.len() as u64, ..JobCounts::default() };
        let more = if left.is_empty() { more.min(self.waiting.len()) } else { 0 };
        let next = self.waiting.split_off(self.waiting.len() - more);
        let is_over = left.is_empty() && next.is_empty() && self.waiting.is_empty();
        let blank = self.blank();
        let cursor = blank.cursor.filter(|_| !is_over);
        let has_stopped = job.status() == Status::Stopping;
        let is_taken = self.report(JobProgress {
            counts,
            unfinished: left.to_vec(),
            next: next.clone(),
            cursor,
            ..blank
        });
        assert_eq!(is_taken, job.ended_at.is_none());
        if has_stopped || !is_taken {
            self.waiting.extend(next);
        }
    }

    fn check(&self, count: u64) {
        let job = self.job();
        let untouched = (self.waiting.len() + job.page.len()) as u64;
        assert_eq!((job.matched, job.remaining()), (Some(count), Some(untouched)), "{job:?}");
        assert_eq!(job.counts.total() + untouched, count, "{job:?}");
        assert!(job.ended_at.is_none() || job.page.is_empty());
    }
}

proptest! {
    #[test]
    fn each_message_counts_once(count in 0..20_u8, events in prop::collection::vec(event(), 0..40)) {
        let mut harness = Harness::new(count.into());
        for event in events {
            let before = harness.job();
            match event {
                Event::Progress { left, more } => harness.report_progress(left, more),
                Event::Repeat => {
                    let last = harness.last.clone().unwrap();
                    prop_assert!(!harness.report(last));
                    prop_assert_eq!(&harness.job(), &before);
                }
                Event::Restart => {
                    super::assert_records_are_complete(harness.machine.state());
                    let copy = Machine::decode(harness.machine.encode().into()).unwrap();
                    prop_assert_eq!(&copy, &harness.machine);
                    harness.machine = copy;
                }
                Event::Stop => {
                    let by = "ops".into();
                    let at = Timestamp::EPOCH;
                    let stopped = harness.apply(Command::Job(JobCommand::Stop { job: JOB, by, at }));
                    prop_assert!(matches!(stopped, Reply::Job(_)));
                }
            }
            harness.check(count.into());
        }
    }
}
