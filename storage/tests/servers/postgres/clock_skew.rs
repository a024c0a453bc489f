//! Tests with clocks that disagree: the database's clock is wrong, or the cluster's time is ahead of the true
//! date because the cluster was founded with a wrong clock. Durations stay right, and so do the times that
//! the store returns.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::MessageId;
use hub_core::message::{DeadReason, NewMessage, Record, Status};
use hub_core::port::{Clock, Consistency, DeadLetterOutcome, DeliveryQueue, MessageStore};
use hub_core::time::{Moment, Timestamp};
use hub_storage::suite::ManualClock;

use super::harness::{Node, TestDatabase, deadline, wait_until};
use super::multi_node::delivered;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// The clock of a node whose cluster's time is `lead` ahead of the true date.
#[derive(Default)]
struct SkewedClock {
    time: ManualClock,
    lead: Duration,
}

impl Clock for SkewedClock {
    fn now(&self) -> Timestamp {
        self.time.now()
    }

    fn moment(&self) -> Moment {
        let time = self.now();
        Moment { time, date: time.minus(self.lead) }
    }

    fn wall(&self) -> Timestamp {
        self.moment().date
    }

    fn instant(&self) -> Instant {
        self.time.instant()
    }

    fn since_boot(&self) -> Duration {
        self.time.since_boot()
    }
}

/// The time that is `off` milliseconds ahead of the true date.
fn database_time(clock: &SkewedClock, off: i64) -> Timestamp {
    Timestamp::from_millis(clock.moment().date.as_millis() + off)
}

/// A node and its database, whose clock is `off` milliseconds ahead of the true date.
struct Fixture {
    base: TestDatabase,
    clock: Arc<SkewedClock>,
    node: Node,
    off: i64,
}

impl Fixture {
    async fn new(lead: Duration, off: i64) -> Self {
        let db = TestDatabase::with_manual_clock().await;
        let clock = Arc::new(SkewedClock { lead, ..SkewedClock::default() });
        db.set_clock(database_time(&clock, off)).await;
        let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
        Self { base: db, clock, node, off }
    }

    /// The database's clock goes first: see [`super::harness::advance`].
    async fn advance(&self, by: Duration) {
        self.base.set_clock(database_time(&self.clock, self.off).plus(by)).await;
        self.clock.time.advance(by);
    }

    /// Sends a message that expires in a minute.
    async fn send_short(&self, target: &str) -> MessageId {
        let expires_at = Some(self.clock.now().plus(MINUTE));
        self.node.accept(NewMessage { expires_at, ..self.node.message(target) }).await.unwrap().id
    }

    async fn get(&self, id: MessageId) -> Record {
        self.node.store.get(id, Consistency::Linearizable, deadline()).await.unwrap().unwrap()
    }

    /// How many messages a sweep ends.
    async fn sweep(&self) -> u64 {
        let report = self.node.store.sweep(&|_| true, 7 * DAY, 100, deadline()).await.unwrap();
        report.expired + report.dead_lettered
    }

    /// Claims the only message of a target, and ends the attempt with this outcome.
    async fn settle(&self, target: &str, outcome: SettleOutcome) -> MessageId {
        let claimed = self.node.claim(target, 1).await.remove(0);
        let settlement = Settlement { outcome, ..delivered(&self.node, &claimed) };
        assert_eq!(self.node.store.settle(vec![settlement], deadline()).await.unwrap(), [true]);
        claimed.message.id
    }
}

/// Whether these are the same moment, as far as clocks agree that are less than a second apart.
fn is_close(one: Timestamp, other: Timestamp) -> bool {
    one.since(other).max(other.since(one)) < SECOND
}

async fn durations_last(lead: Duration, off: i64) {
    let fixture = Fixture::new(lead, off).await;
    let began = fixture.clock.now();
    let in_a_minute = Some(began.plus(MINUTE));
    for target in ["taken", "left", "rejected", "lost"] {
        fixture.send_short(target).await;
    }
    let later = NewMessage { deliver_at: in_a_minute, ..fixture.node.message("later") };
    let later = fixture.node.accept(later).await.unwrap().id;
    assert_eq!(fixture.sweep().await, 0, "a message ended at once");
    assert!(fixture.node.claim("later", 1).await.is_empty(), "a minute too early");
    let record = fixture.get(later).await;
    assert_eq!((record.deliver_at, record.message.created_at), (in_a_minute, began));
    assert!(is_close(record.retry_at.unwrap(), began.plus(MINUTE)), "{record:?}");

    let taken = fixture.get(fixture.settle("taken", SettleOutcome::Delivered).await).await;
    assert_eq!((taken.status, taken.message.expires_at), (Status::Delivered, in_a_minute));
    assert!(is_close(taken.processed_at.unwrap(), began), "{taken:?}");
    let rejected = fixture.settle("rejected", SettleOutcome::Dead(DeadReason::Rejected)).await;
    let letters = fixture.node.store.dead_groups(None, None, 10).await.unwrap();
    assert!(is_close(letters.groups[0].newest, began), "{letters:?}");
    let replayed = fixture.node.store.replay(rejected, deadline()).await.unwrap();
    assert_eq!(replayed, DeadLetterOutcome::Done(Status::Pending));
    fixture.settle("rejected", SettleOutcome::Dead(DeadReason::Rejected)).await;
    let lost = fixture.node.claim("lost", 1).await.remove(0).message.id;

    fixture.advance(MINUTE).await;
    // The store may be ending the lost lease by itself. A sweep does not wait for that.
    let ended = Cell::new(0);
    wait_until("those that were left and lost expire on time", || async {
        let swept = fixture.sweep().await;
        ended.set(ended.get() + swept);
        ended.get() == 2
    })
    .await;
    let lost = fixture.get(lost).await;
    assert!(is_close(lost.attempts[0].started_at, began), "{lost:?}");
    let replayed = fixture.node.store.replay(rejected, deadline()).await.unwrap();
    assert_eq!(replayed, DeadLetterOutcome::Expired);
    assert_eq!(fixture.node.claim("later", 1).await.len(), 1, "a minute has passed");
    fixture.node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_of_the_database_changes_no_duration() {
    for off in [3_600_000, -3_600_000] {
        durations_last(Duration::ZERO, off).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_founding_with_a_wrong_clock_changes_no_duration() {
    for off in [0, 600_000] {
        durations_last(DAY, off).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clocks_that_are_less_than_a_second_apart_change_no_time() {
    for lead in [Duration::ZERO, DAY] {
        let fixture = Fixture::new(lead, 900).await;
        let deliver_at = Some(fixture.clock.now().plus(MINUTE));
        let later = NewMessage { deliver_at, ..fixture.node.message("later") };
        let id = fixture.node.accept(later).await.unwrap().id;
        let record = fixture.get(id).await;
        assert_eq!((record.deliver_at, record.retry_at), (deliver_at, deliver_at));
        fixture.node.stop().await;
    }
}
