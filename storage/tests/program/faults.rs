//! Tests of the store when proposals fail, answers are lost and leadership moves: nothing is done twice,
//! nothing is reported as done that was not, and no message waits for the end of an unused lease.

use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backlog::BacklogLimits;
use hub_core::delivery::{Claim, LEASE_GRACE_PERIOD, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, NewMessage, Record, Status};
use hub_core::port::{
    AcceptMode, AppliedMark, CancelOutcome, Clock, Consistency, ConsumerQueue, DeliveryQueue, Entry,
    FreeSlots, Leadership, MessageReplicas, MessageStore, ProposeError, QueueSignal, Replicator,
    StateMachine, StoreError, Submitted, Take,
};
use hub_core::time::Timestamp;
use hub_storage::sqlite::command::{Insert, Item, TakeTag};
use hub_storage::sqlite::{
    Command, DiskLimit, Feed, Options, Reply, SqliteMachine, Store, StoreOptions, StorePorts,
};
use hub_storage::suite::{
    Fault, LocalReplicator, ManualClock, ProposeCall, TestSlots, check_every_field, full_message,
    plain_message, store_ports,
};
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

const ME: NodeId = NodeId(1);
const LEASE: Duration = Duration::from_secs(20);

/// No message is refused because of a full disk.
const NO_LIMIT: DiskLimit = DiskLimit { bytes: 0, percent: 0 };

struct Harness {
    store: Store,
    replicator: Arc<LocalReplicator<SqliteMachine>>,
    clock: Arc<ManualClock>,
    slots: Arc<TestSlots>,
    folder: tempfile::TempDir,
}

/// Runs `test` with a running store.
async fn with_harness<F: Future<Output = ()>>(test: impl FnOnce(Arc<Harness>) -> F) {
    with_harness_in(tempfile::tempdir().unwrap(), NO_LIMIT, test).await;
}

async fn with_harness_in<F: Future<Output = ()>>(
    folder: tempfile::TempDir,
    disk_limit: DiskLimit,
    test: impl FnOnce(Arc<Harness>) -> F,
) {
    with_harness_and_replicas(Arc::new(hub_core::port::NoReplicas), folder, disk_limit, test).await;
}

/// Runs `test` with a running store. `replicas` are the messages of other nodes.
async fn with_harness_and_replicas<F: Future<Output = ()>>(
    replicas: Arc<dyn MessageReplicas>,
    folder: tempfile::TempDir,
    disk_limit: DiskLimit,
    test: impl FnOnce(Arc<Harness>) -> F,
) {
    let clock = Arc::new(ManualClock::default());
    let slots = Arc::new(TestSlots::default());
    let feed = Feed::new(ME, slots.clone());
    let options = Options { folder: folder.path().join("db"), readers: 2 };
    let machine = options.open(feed.clone()).await.unwrap();
    let reader = machine.reader();
    let replicator =
        Arc::new(LocalReplicator::new(machine, ME, feed.clone(), clock.clone()).with_detached_writes());
    let mut options = StoreOptions::new(folder.path().to_owned());
    options.disk_limit = disk_limit.into();
    let ports = store_ports(replicator.clone(), reader, feed, clock.clone());
    let (service, store) = options.build(StorePorts { replicas, ..ports });
    let stop = CancellationToken::new();
    let harness = Arc::new(Harness { store, replicator, clock, slots, folder });
    let run = async {
        test(harness).await;
        stop.cancel();
    };
    tokio::join!(Box::pin(service.run(stop.clone())), run);
}

fn target() -> ServiceName {
    "target".parse().unwrap()
}

fn message(number: u64, now: Timestamp) -> NewMessage {
    let id = MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | u128::from(number)));
    let content = format!("{{\"n\":{number}}}").into();
    NewMessage { content, ..plain_message(id, "sender".parse().unwrap(), target(), now) }
}

impl Harness {
    fn deadline(&self) -> Instant {
        self.clock.instant() + Duration::from_secs(60)
    }

    fn message(&self, number: u64) -> NewMessage {
        message(number, self.clock.now())
    }

    async fn accept(&self, number: u64) -> MessageId {
        let message = self.message(number);
        let results = self.store.accept(vec![message], AcceptMode::Each, self.deadline()).await.unwrap();
        results[0].as_ref().unwrap().id
    }

    /// Damages the content of a message in the database, the first one being number 1.
    async fn damage(&self, number: i64) {
        // Empties the working set, from which the node would deliver the intact message.
        self.replicator.machine().await.close().await.unwrap();
        self.overwrite(number, "damaged").await;
    }

    async fn overwrite(&self, number: i64, content: &str) {
        let mut connection = self.connect().await;
        let update = sqlx::query("UPDATE messages SET content = ? WHERE seq = ?").bind(content).bind(number);
        assert_eq!(update.execute(&mut connection).await.unwrap().rows_affected(), 1);
    }

    /// Opens the database beside the store.
    async fn connect(&self) -> sqlx::SqliteConnection {
        // Reading more than one message ends the open transaction, which locks the database.
        self.store.backlog(&target()).await.unwrap();
        let database = self.folder.path().join("db").join("messages-0.db");
        let options = sqlx::sqlite::SqliteConnectOptions::new().filename(database);
        <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap()
    }

    async fn claim(&self) -> Result<Vec<hub_core::port::Claimed>, StoreError> {
        let want = FreeSlots::new(target(), 10, LEASE);
        self.store.claim(vec![want], self.deadline()).await
    }

    async fn take(&self, count: u32) -> Result<Vec<hub_core::port::Claimed>, StoreError> {
        let take = Take::new(target(), count, LEASE);
        self.store.take(take, self.deadline()).await
    }

    async fn status(&self, id: MessageId) -> Status {
        let record = self.store.get(id, Consistency::Stale, self.deadline()).await.unwrap();
        record.unwrap().status
    }

    /// Waits until the message has this status.
    async fn wait_for_status(&self, id: MessageId, wanted: Status) {
        let wait = async {
            while self.status(id).await != wanted {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(60), wait).await.is_err() {
            panic!("{id} is {} and not {wanted}", self.status(id).await);
        }
    }

    async fn signal(&self) -> QueueSignal {
        tokio::time::timeout(Duration::from_secs(60), self.store.next()).await.unwrap()
    }

    /// Waits for a [`Fault::Failover`], and ends it after this time.
    async fn fail_over(&self, after: Duration) {
        self.replicator.crashed.notified().await;

        // The new leader has only what is on disk, and first extends all leases.
        self.replicator.machine().await.close().await.unwrap();
        self.clock.advance(after);
        let command = Command::ExtendLeases(LEASE_GRACE_PERIOD);
        let proposal = Submitted { request: RequestId(Uuid::nil()), command };
        self.replicator.propose(proposal, self.deadline()).await.unwrap();

        self.replicator.end_failover();
    }

    fn follow(&self, term: u64) {
        self.replicator.lead(Leadership { term, leader: Some(NodeId(2)), ready: false });
    }
}

fn delivered(claim: &Claim, now: Timestamp) -> Settlement {
    let attempt = Attempt {
        number: claim.attempt,
        node: claim.owner,
        instance: None,
        started_at: now,
        duration_ms: 3,
        outcome: AttemptOutcome::Delivered,
        http_status: Some(200),
        error_class: None,
        response: None,
    };
    let outcome = SettleOutcome::Delivered;
    Settlement { claim: claim.clone(), outcome, attempt: Some(attempt), error: None, urgent: false }
}

#[tokio::test]
async fn a_lost_answer_is_asked_for_again_under_the_same_request() {
    with_harness(|harness| async move {
        harness.replicator.plan([Fault::ReplyLost, Fault::ReplyLost]);
        let id = harness.accept(1).await;
        let ways = harness.replicator.take_calls();
        assert_eq!(ways.len(), 3);
        assert!(ways.iter().all(|call| *call == ways[0]), "{ways:?}");
        assert_eq!(harness.store.backlog(&target()).await.unwrap().accepted_total, 1);
        harness.replicator.plan([Fault::ReplyLost]);
        let cancelled = harness.store.cancel(id, harness.deadline()).await.unwrap();
        assert_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: false });
    })
    .await;
}

#[tokio::test]
async fn an_unknown_outcome_stays_unknown_until_it_is_known() {
    with_harness(|harness| async move {
        // The second error only says that the second try was not written.
        harness.replicator.plan([Fault::ReplyLost, Fault::Refused(ProposeError::NoLeader)]);
        let answer =
            harness.store.accept(vec![harness.message(1)], AcceptMode::Each, harness.deadline()).await;
        assert!(matches!(answer, Err(StoreError::Unknown(_))), "{answer:?}");
        harness.replicator.plan([Fault::Refused(ProposeError::NoLeader)]);
        let answer =
            harness.store.accept(vec![harness.message(2)], AcceptMode::Each, harness.deadline()).await;
        assert!(matches!(answer, Err(StoreError::Unavailable { retryable: true, .. })), "{answer:?}");
        // The deadline passes while the outcome is unknown.
        harness.replicator.plan(vec![Fault::ReplyLost; 1_000]);
        let soon = harness.clock.instant() + Duration::from_millis(100);
        let answer = harness.store.accept(vec![harness.message(3)], AcceptMode::Each, soon).await;
        assert!(matches!(answer, Err(StoreError::Unknown(_))), "{answer:?}");
    })
    .await;
}

#[tokio::test]
async fn settlements_go_through_the_new_leader_and_take_effect_once() {
    with_harness(|harness| async move {
        let ids = [harness.accept(1).await, harness.accept(2).await];
        let claimed = harness.claim().await.unwrap();
        harness.replicator.take_calls();
        // As the leader, whose first answer is lost: the repeat is recognised by its attempt.
        harness.replicator.plan([Fault::ReplyLost]);
        let now = harness.clock.now();
        let settled = harness.store.settle(vec![delivered(&claimed[0].claim, now)], harness.deadline()).await;
        assert_eq!(settled.unwrap(), [true]);
        let ways = harness.replicator.take_calls();
        assert!(
            matches!(ways[..], [ProposeCall::InTerm(1, first), ProposeCall::InTerm(1, again)] if first == again),
            "{ways:?}"
        );
        // Leadership moves between the check and the proposal. So the proposal goes to the new leader, and
        // the claim still holds.
        harness.replicator.plan([Fault::Refused(ProposeError::LeadershipMoved)]);
        let settle = harness.store.settle(vec![delivered(&claimed[1].claim, now)], harness.deadline());
        let moved = async {
            while harness.replicator.take_calls().is_empty() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            harness.follow(2);
        };
        let (settled, ()) = tokio::join!(settle, moved);
        assert_eq!(settled.unwrap(), [true]);
        let ways = harness.replicator.take_calls();
        assert!(matches!(ways[..], [ProposeCall::Anywhere(_)]), "{ways:?}");
        for id in ids {
            assert_eq!(harness.status(id).await, Status::Delivered);
        }
        let record = harness.store.get(ids[0], Consistency::Stale, harness.deadline()).await.unwrap().unwrap();
        assert_eq!(record.attempts.len(), 1);
        // There is no leader, so the settlement was certainly not written. The store says so.
        harness.replicator.plan([Fault::Refused(ProposeError::NoLeader)]);
        let late = harness.store.settle(vec![delivered(&claimed[0].claim, now)], harness.deadline()).await;
        assert!(matches!(late, Err(StoreError::Unavailable { retryable: true, .. })), "{late:?}");
    })
    .await;
}

#[tokio::test]
async fn settlements_in_parts_are_not_certainly_undone_when_one_part_fails() {
    with_harness(|harness| async move {
        harness.accept(1).await;
        let claimed = harness.claim().await.unwrap();
        let one = delivered(&claimed[0].claim, harness.clock.now());
        // More than fit into one entry.
        harness.replicator.plan([None, Some(Fault::Refused(ProposeError::NoLeader))]);
        let answer = harness.store.settle(vec![one.clone(); 1_200], harness.deadline()).await;
        assert!(matches!(answer, Err(StoreError::Unknown(_))), "{answer:?}");
        harness.replicator.take_calls();
        let repeated = harness.store.settle(vec![one; 1_200], harness.deadline()).await;
        assert_eq!(repeated.unwrap(), [true; 1_200]);
        assert_eq!(harness.replicator.take_calls().len(), 3, "as few commands as possible");
    })
    .await;
}

#[tokio::test]
async fn claims_whose_answer_is_lost_are_given_back() {
    with_harness(|harness| async move {
        let ids = [harness.accept(1).await, harness.accept(2).await];
        harness.replicator.plan([Fault::ReplyLost]);
        let answer = harness.claim().await;
        assert!(matches!(answer, Err(StoreError::Unknown(_))), "{answer:?}");
        // The clock does not move, so no lease ends.
        for id in ids {
            harness.wait_for_status(id, Status::Pending).await;
        }
        let again = harness.claim().await.unwrap();
        assert_eq!(again.iter().map(|one| one.claim.attempt).collect::<Vec<_>>(), [2, 2]);
        assert_eq!(harness.store.backlog(&target()).await.unwrap().in_flight, 2);
    })
    .await;
}

#[tokio::test]
async fn a_take_that_is_proposed_twice_gets_its_first_leases_and_no_others() {
    for failover in [Duration::ZERO, 2 * LEASE] {
        with_harness(|harness| async move {
            let ids = [harness.accept(1).await, harness.accept(2).await, harness.accept(3).await];
            assert_eq!(harness.take(1).await.unwrap().len(), 1, "the lease of another consumer");

            harness.replicator.plan([Fault::Failover]);
            let (taken, ()) = tokio::join!(harness.take(1), harness.fail_over(failover));
            let taken = taken.unwrap();

            let lease_end = harness.clock.now().plus(LEASE);
            let claim = Claim { message: ids[1], owner: NodeId::CONSUMER, term: 0, attempt: 1, lease_end };
            assert_eq!(taken.iter().map(|one| &one.claim).collect::<Vec<_>>(), [&claim]);
            assert_eq!(harness.status(ids[2]).await, Status::Pending);

            let release = Settlement::without_attempt(claim, SettleOutcome::Released);
            let settled = harness.store.settle_leases(vec![release], harness.deadline()).await;
            assert_eq!(settled.unwrap(), [true], "its consumer can settle it");
        })
        .await;
    }
}

#[tokio::test]
async fn a_node_that_has_restarted_recognises_a_repeated_take() {
    let folder = tempfile::tempdir().unwrap();
    let now = ManualClock::default().now();
    let apply_after_start = async |index, command| {
        let options = Options { folder: folder.path().join("db"), readers: 1 };
        let mut machine = options.open(Feed::new(ME, Arc::<TestSlots>::default())).await.unwrap();
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let mark = AppliedMark { index, opaque: vec![1].into() };
        let replies = machine.apply(vec![Entry { index, term: 1, now, commands }], mark).await.unwrap();
        assert_eq!(machine.checkpoint().await.unwrap().unwrap().index, index);
        replies
    };
    let items = vec![Item::from(message(1, now)), Item::from(message(2, now))];
    apply_after_start(1, Command::Insert(Insert::new(items, false, BacklogLimits::NONE))).await;
    let take = Take::new(target(), 1, LEASE);
    let take = Command::Take { take, aging_interval: LEASE, plan: None, tag: TakeTag::new(u64::MAX) };

    let first = apply_after_start(2, take.clone()).await;

    assert!(matches!(&first[0][0], Reply::Claimed(granted) if granted.len() == 1), "{first:?}");
    assert_eq!(apply_after_start(3, take).await, first);
}

#[tokio::test]
async fn the_leases_of_a_take_with_an_unknown_outcome_are_released_and_use_no_retry() {
    with_harness(|harness| async move {
        let ids = [harness.accept(1).await, harness.accept(2).await, harness.accept(3).await];
        assert_eq!(harness.take(1).await.unwrap().len(), 1, "the lease of another consumer");

        harness.replicator.plan([Fault::ReplyLost, Fault::Refused(ProposeError::NoLeader)]);
        let answer = harness.take(1).await;
        assert!(matches!(answer, Err(StoreError::Unknown(_))), "{answer:?}");

        // The clock does not move, so no lease ends.
        harness.wait_for_status(ids[1], Status::Pending).await;
        assert_eq!(harness.status(ids[0]).await, Status::Delivering);
        let again = harness.take(2).await.unwrap();
        let again: Vec<_> =
            again.iter().map(|one| (one.message.id, one.claim.attempt, one.retry_count)).collect();
        assert_eq!(again, [(ids[1], 2, 0), (ids[2], 1, 0)]);
    })
    .await;
}

#[tokio::test]
async fn a_claim_that_is_not_waited_for_is_given_back() {
    with_harness(|harness| async move {
        let id = harness.accept(1).await;
        // Drops the call at different points: before the claim is written, after it, and while the messages
        // are read.
        let mut taken = None;
        for polls in 1..1_000 {
            let mut claim = Box::pin(harness.claim());
            for _ in 0..polls {
                if let Poll::Ready(claimed) = futures::poll!(&mut claim) {
                    taken = claimed.unwrap().pop();
                    break;
                }
                tokio::task::yield_now().await;
            }
            drop(claim);
            if taken.is_some() {
                break;
            }
            harness.wait_for_status(id, Status::Pending).await;
        }
        let claim = taken.unwrap().claim;
        let release =
            Settlement { claim, outcome: SettleOutcome::Released, attempt: None, error: None, urgent: false };
        assert_eq!(harness.store.settle(vec![release], harness.deadline()).await.unwrap(), [true]);
        let cancelled = harness.store.cancel(id, harness.deadline()).await.unwrap();
        assert_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: false }, "nothing was sent");
    })
    .await;
}

#[tokio::test]
async fn messages_claimed_at_accept_wait_for_no_lease_when_leadership_is_lost() {
    with_harness(|harness| async move {
        assert_eq!(harness.signal().await, QueueSignal::Started);
        harness.slots.grant(&target(), 2);
        let first = harness.accept(1).await;
        let second = harness.accept(2).await;
        let QueueSignal::Claimed(taken) = harness.signal().await else { panic!("no claims") };
        let third = {
            harness.slots.grant(&target(), 1);
            harness.accept(3).await
        };
        let taken: Vec<_> = taken.iter().map(|one| one.message.id).collect();
        assert_eq!(taken, [first, second]);
        harness.follow(2);
        // The third message was not handed over yet, so it is free at once. The others may be on their way to
        // the target.
        harness.wait_for_status(third, Status::Pending).await;
        assert_eq!(harness.signal().await, QueueSignal::Stopped);
        assert_eq!(harness.status(first).await, Status::Delivering);
        assert_eq!(harness.slots.free(&target()), 1);
        let cancelled = harness.store.cancel(third, harness.deadline()).await.unwrap();
        assert_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: false });
        // A message may have arrived if its lease ends while it is being delivered.
        harness.clock.advance(LEASE);
        let cancelled = harness.store.cancel(first, harness.deadline()).await.unwrap();
        assert_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: true });
    })
    .await;
}

#[tokio::test]
async fn a_damaged_message_does_not_hold_up_the_others() {
    with_harness(|harness| async move {
        let ids = [harness.accept(1).await, harness.accept(2).await, harness.accept(3).await];
        assert_eq!(harness.store.backlog(&target()).await.unwrap().depth, 3);
        harness.damage(2).await;
        let claimed: Vec<_> = harness.claim().await.unwrap().iter().map(|one| one.message.id).collect();
        assert_eq!(claimed, [ids[0], ids[2]]);
        let shown = harness.store.get(ids[1], Consistency::Stale, harness.deadline()).await;
        assert!(matches!(shown, Err(StoreError::Corrupt(_))), "{shown:?}");
        // The damaged message is not claimed again and again.
        assert!(harness.claim().await.unwrap().is_empty());
        let (due, next) = harness.store.due().await.unwrap();
        assert_eq!((due, next), (vec![], Some(harness.clock.now().plus(LEASE))));
        harness.clock.advance(Duration::from_secs(600));
        assert_eq!(harness.store.due().await.unwrap().0, [target()]);
    })
    .await;
}

/// Another node, which answers once the test has said what.
#[derive(Default)]
struct FakePeer(Mutex<Option<Option<Record>>>);

#[async_trait]
impl MessageReplicas for FakePeer {
    async fn fetch(&self, _: MessageId) -> Option<Record> {
        loop {
            let answer = self.0.lock().clone();
            if let Some(copy) = answer {
                return copy;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[tokio::test]
async fn a_damaged_message_is_delivered_as_soon_as_it_is_repaired() {
    delivered_after_repair(true).await;
}

#[tokio::test]
async fn a_message_that_is_intact_again_needs_no_copy() {
    delivered_after_repair(false).await;
}

async fn delivered_after_repair(by_copy: bool) {
    let other = Arc::<FakePeer>::default();
    with_harness_and_replicas(other.clone(), tempfile::tempdir().unwrap(), NO_LIMIT, |harness| async move {
        let id = harness.accept(1).await;
        let whole = harness.store.get(id, Consistency::Stale, harness.deadline()).await.unwrap();
        harness.damage(1).await;
        assert!(harness.claim().await.unwrap().is_empty());
        if !by_copy {
            harness.overwrite(1, &harness.message(1).content).await;
        }
        *other.0.lock() = Some(whole.filter(|_| by_copy));
        let claimed = async {
            loop {
                let claimed = harness.claim().await.unwrap();
                if let Some(first) = claimed.first() {
                    return first.message.id;
                }
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        // The clock stands still, so the message is not due by itself.
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), claimed).await.unwrap(), id);
    })
    .await;
}

#[tokio::test]
async fn a_repair_restores_every_field_of_a_message() {
    /// The columns that another node's record does not carry. The test damages all others, so also a new one.
    const NOT_REPAIRED: [&str; 7] =
        ["seq", "id", "attempt", "may_have_arrived", "too_old_at", "last_request", "correlation_id"];
    let peer = Arc::<FakePeer>::default();
    with_harness_and_replicas(peer.clone(), tempfile::tempdir().unwrap(), NO_LIMIT, |harness| async move {
        let store = &harness.store;
        let deadline = harness.deadline();
        let plain = harness.message(1);
        let sent = full_message(plain.id, plain.sender, plain.target, plain.created_at);
        store.accept(vec![sent.clone()], AcceptMode::Each, deadline).await.unwrap();
        let read = async || store.get(sent.id, Consistency::Stale, deadline).await;
        let intact = read().await.unwrap();

        let mut connection = harness.connect().await;
        let columns = sqlx::query_scalar::<_, String>("SELECT name FROM pragma_table_info('messages')");
        let mut columns = columns.fetch_all(&mut connection).await.unwrap();
        columns.retain(|column| !NOT_REPAIRED.contains(&column.as_str()));
        let assignments: Vec<_> = columns.iter().map(|column| format!("{column} = 1")).collect();
        let damage = format!("UPDATE messages SET {}", assignments.join(", "));
        sqlx::query(sqlx::AssertSqlSafe(damage)).execute(&mut connection).await.unwrap();
        assert!(matches!(read().await, Err(StoreError::Corrupt(_))));

        *peer.0.lock() = Some(intact);
        let repaired = async {
            while read().await.is_err() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), repaired).await.unwrap();
        check_every_field(store, store, &sent, deadline).await.unwrap();
    })
    .await;
}

#[tokio::test]
async fn without_free_disk_new_messages_are_refused_and_all_else_goes_on() {
    let full = DiskLimit { bytes: u64::MAX, percent: 0 };
    with_harness_in(tempfile::tempdir().unwrap(), full, |harness| async move {
        let refused =
            harness.store.accept(vec![harness.message(1)], AcceptMode::Each, harness.deadline()).await;
        assert!(matches!(refused, Err(StoreError::DiskLow)), "{refused:?}");
        assert_eq!(harness.replicator.take_calls(), [], "nothing was proposed");
        // Messages that other nodes accept are still replicated, claimed and settled here.
        for number in [2, 3] {
            let items = vec![Item::from(harness.message(number))];
            let command = Command::Insert(Insert::new(items, false, BacklogLimits::NONE));
            let proposal = Submitted { request: RequestId(Uuid::nil()), command };
            harness.replicator.propose(proposal, harness.deadline()).await.unwrap();
        }
        let claimed = harness.claim().await.unwrap();
        assert_eq!(claimed.len(), 2);
        let end = delivered(&claimed[0].claim, harness.clock.now());
        assert_eq!(harness.store.settle(vec![end], harness.deadline()).await.unwrap(), [true]);
        harness.clock.advance(LEASE);
        let cancelled = harness.store.cancel(claimed[1].message.id, harness.deadline()).await.unwrap();
        assert_eq!(cancelled, CancelOutcome::Cancelled { may_have_arrived: true });
    })
    .await;
}

/// Makes a database that is too large to be checked at start; returns a connection to it, and the path of its
/// file.
async fn large_database(folder: &std::path::Path) -> (sqlx::SqliteConnection, std::path::PathBuf) {
    let feed = Feed::new(ME, Arc::<TestSlots>::default());
    let options = Options { folder: folder.join("db"), readers: 1 };
    let mut machine = options.open(feed).await.unwrap();
    let now = ManualClock::default().now();
    for number in 1..=36 {
        let content = format!("\"{}\"", "x".repeat(1 << 20)).into();
        let message = NewMessage { content, ..message(number, now) };
        let items = vec![Item::from(message)];
        let command = Command::Insert(Insert::new(items, false, BacklogLimits::NONE));
        let commands = vec![Submitted { request: RequestId(Uuid::nil()), command }];
        let mark = AppliedMark { index: number, opaque: vec![1].into() };
        machine.apply(vec![Entry { index: number, term: 1, now, commands }], mark).await.unwrap();
    }
    assert_eq!(machine.checkpoint().await.unwrap().unwrap().index, 36);
    drop(machine);
    let database = folder.join("db").join("messages-0.db");
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(&database);
    (<sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap(), database)
}

/// Writes all that is in the write-ahead log to the database file.
async fn checkpoint_wal(connection: &mut sqlx::SqliteConnection) {
    let busy: i64 =
        sqlx::query_scalar("PRAGMA wal_checkpoint(TRUNCATE)").fetch_one(connection).await.unwrap();
    assert_eq!(busy, 0, "a reader prevents it");
}

#[tokio::test]
async fn a_node_that_refuses_messages_gets_room_again_without_a_commit() {
    let folder = tempfile::tempdir().unwrap();
    let (mut connection, database) = large_database(folder.path()).await;
    sqlx::query("DELETE FROM messages").execute(&mut connection).await.unwrap();
    checkpoint_wal(&mut connection).await;
    <sqlx::SqliteConnection as sqlx::Connection>::close(connection).await.unwrap();
    let size = || std::fs::metadata(&database).unwrap().len();
    let full = size();
    with_harness_in(folder, DiskLimit { bytes: u64::MAX, percent: 0 }, |harness| async move {
        let smaller = async {
            while size() > full * 3 / 4 {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), smaller).await.unwrap();
        assert_eq!(harness.replicator.take_calls(), [], "nothing was proposed");
    })
    .await;
}

/// Damages a page of a large database that nothing has read yet.
async fn damaged_database(folder: &std::path::Path) {
    let (mut connection, database) = large_database(folder).await;
    // What is left in the write-ahead log would hide the damage.
    checkpoint_wal(&mut connection).await;
    let page: i64 = sqlx::query_scalar("SELECT rootpage FROM sqlite_schema WHERE name = 'attempts'")
        .fetch_one(&mut connection)
        .await
        .unwrap();
    let size: i64 = sqlx::query_scalar("PRAGMA page_size").fetch_one(&mut connection).await.unwrap();
    <sqlx::SqliteConnection as sqlx::Connection>::close(connection).await.unwrap();
    let file = std::fs::OpenOptions::new().write(true).open(&database).unwrap();
    let at = (page - 1) * size;
    std::os::unix::fs::FileExt::write_all_at(&file, &[0xee; 64], at.cast_unsigned()).unwrap();
}

#[tokio::test]
async fn damage_in_a_large_database_is_found_while_it_runs_and_stops_the_machine() {
    let folder = tempfile::tempdir().unwrap();
    damaged_database(folder.path()).await;
    with_harness_in(folder, NO_LIMIT, |harness| async move {
        // The store opens, and accepts messages until the check has found the damage.
        let stopped = async {
            for number in 100.. {
                let soon = harness.clock.instant() + Duration::from_millis(100);
                let answer =
                    harness.store.accept(vec![harness.message(number)], AcceptMode::Each, soon).await;
                match answer {
                    Ok(_) => tokio::time::sleep(Duration::from_millis(5)).await,
                    Err(error) => return error.to_string(),
                }
            }
            unreachable!()
        };
        let error = tokio::time::timeout(Duration::from_secs(60), stopped).await.unwrap();
        assert!(error.contains("damaged"), "{error}");
    })
    .await;
}
