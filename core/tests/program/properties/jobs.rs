//! Bulk jobs against a plain model: whatever is reported late or twice, each message counts once.

use std::sync::Arc;

use hub_core::control::{Command, Formats, JobCommand, Machine, Reply};
use hub_core::id::{MessageId, RequestId};
use hub_core::job::{Action, Choice, Item, Job, JobId, Order, Status, Tally, Turn};
use hub_core::port::{Entry, MemoryMachine as _, Submitted};
use hub_core::time::Timestamp;
use proptest::prelude::*;
use uuid::Uuid;

const JOB: JobId = JobId(1);

/// What happens to a job. A leader only ever reports on what it has seen.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The leader works on the page, leaves `left` messages for later, and notes up to `more` new ones.
    Turn {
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
        8 => (0..3_usize, 0..5_usize).prop_map(|(left, more)| Event::Turn { left, more }),
        2 => Just(Event::Repeat),
        2 => Just(Event::Restart),
        1 => Just(Event::Stop),
    ]
}

struct Bench {
    machine: Machine,
    index: u64,
    /// Messages that no page has taken yet.
    waiting: Vec<Item>,
    last: Option<Turn>,
}

impl Bench {
    fn new(count: u128) -> Self {
        let waiting =
            (1..=count).map(|number| Item { id: MessageId(Uuid::from_u128(number)), at: Timestamp::EPOCH });
        let mut bench =
            Self { machine: Machine::default(), index: 0, waiting: waiting.collect(), last: None };
        bench.apply(Command::FinishUpgrade(Formats::V0_2));
        let order = Order {
            action: Action::Replay,
            choice: Choice::default(),
            per_second: 1,
            by: "ops".into(),
            reason: None,
            given_at: Timestamp::EPOCH,
        };
        assert!(matches!(bench.apply(Command::Job(JobCommand::Begin(Box::new(order)))), Reply::Job(_)));
        bench.tell(Turn { matched: Some(count as u64), ..bench.blank() });
        bench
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

    fn blank(&self) -> Turn {
        let job = self.job();
        Turn {
            job: JOB,
            turn: job.turn,
            at: self.machine.state().clock,
            matched: None,
            tally: Tally::default(),
            left: Vec::new(),
            next: Vec::new(),
            place: job.place,
            deferred: job.deferred.clone(),
            waits_for: None,
        }
    }

    fn tell(&mut self, turn: Turn) -> bool {
        self.last = Some(turn.clone());
        self.apply(Command::Job(JobCommand::Turn(Box::new(turn)))) == Reply::Changed(1)
    }

    fn turn(&mut self, left: usize, more: usize) {
        let job = self.job();
        let (left, worked) = job.page.split_at(left.min(job.page.len()));
        let tally = Tally { done: worked.len() as u64, ..Tally::default() };
        let more = if left.is_empty() { more.min(self.waiting.len()) } else { 0 };
        let next = self.waiting.split_off(self.waiting.len() - more);
        let is_over = left.is_empty() && next.is_empty() && self.waiting.is_empty();
        let blank = self.blank();
        let place = blank.place.filter(|_| !is_over);
        let has_stopped = job.status() == Status::Stopping;
        let is_taken = self.tell(Turn { tally, left: left.to_vec(), next: next.clone(), place, ..blank });
        assert_eq!(is_taken, job.ended_at.is_none());
        if has_stopped || !is_taken {
            self.waiting.extend(next);
        }
    }

    fn check(&self, count: u64) {
        let job = self.job();
        let untouched = (self.waiting.len() + job.page.len()) as u64;
        assert_eq!((job.matched, job.remaining()), (Some(count), Some(untouched)), "{job:?}");
        assert_eq!(job.tally.total() + untouched, count, "{job:?}");
        assert!(job.ended_at.is_none() || job.page.is_empty());
    }
}

proptest! {
    #[test]
    fn each_message_counts_once(count in 0..20_u8, events in prop::collection::vec(event(), 0..40)) {
        let mut bench = Bench::new(count.into());
        for event in events {
            let before = bench.job();
            match event {
                Event::Turn { left, more } => bench.turn(left, more),
                Event::Repeat => {
                    let last = bench.last.clone().unwrap();
                    prop_assert!(!bench.tell(last));
                    prop_assert_eq!(&bench.job(), &before);
                }
                Event::Restart => {
                    let copy = Machine::decode(bench.machine.encode().into()).unwrap();
                    prop_assert_eq!(&copy, &bench.machine);
                    bench.machine = copy;
                }
                Event::Stop => {
                    let by = "ops".into();
                    let at = Timestamp::EPOCH;
                    let stopped = bench.apply(Command::Job(JobCommand::Stop { job: JOB, by, at }));
                    prop_assert!(matches!(stopped, Reply::Job(_)));
                }
            }
            bench.check(count.into());
        }
    }
}
