//! An embedded store is copied into a database: everything is there, once, however often the copy was
//! interrupted, and what does not belong together is refused.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use hub_core::audit;
use hub_core::backlog::Backlog;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadReason, Filter, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Page,
    Record, Status,
};
use hub_core::port::{
    AcceptMode, AcceptRefusal, AuditLog, Claimed, Clock, Consistency, DeliveryQueue, FreeSlots,
    HoldResolution, IdSource, MessageStore, StoreError, TransactionStore,
};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use hub_storage::copy::{self, CopyProgress, Origin};
use hub_storage::postgres::{DestinationState, Import, ImportError, SetupError, prepare};
use hub_storage::sqlite::{DiskLimit, Export, Feed, Options, Store, StoreOptions};
use hub_storage::suite::{
    LocalReplicator, ManualClock, RealClock, SequentialIds, TestSlots, check_every_field, ended_transaction,
    full_message, plain_message, store_ports,
};
use secrecy::SecretString;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use super::harness::{LEASE, Node, TestDatabase, deadline, service, wait_until};
use super::ordering::deliver_head;
use super::proxy::Proxy;

const NODE: NodeId = NodeId(7);

/// An embedded store without a cluster around it.
struct EmbeddedStore {
    store: Store,
    clock: Arc<ManualClock>,
    ids: SequentialIds,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

impl EmbeddedStore {
    async fn open(folder: &Path, clock: &Arc<ManualClock>) -> Self {
        let feed = Feed::new(NODE, Arc::<TestSlots>::default());
        let options = Options { folder: folder.to_owned(), readers: 1 };
        let machine = options.open(feed.clone()).await.unwrap();
        let reader = machine.reader();
        let replicator = Arc::new(LocalReplicator::new(machine, NODE, feed.clone(), clock.clone()));
        let mut options = StoreOptions::new(folder.to_owned());
        options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
        let (service, store) = options.build(store_ports(replicator, reader, feed, clock.clone()));
        let stop = CancellationToken::new();
        #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
        let running = tokio::spawn(service.run(stop.clone()));
        Self { store, clock: clock.clone(), ids: SequentialIds::default(), stop, running }
    }

    async fn close(self) {
        self.stop.cancel();
        self.running.await.unwrap();
        // What was read is stored.
        self.store.backlogs().await.unwrap();
    }

    fn message(&self, target: &str) -> NewMessage {
        let now = self.clock.now();
        plain_message(self.ids.message_id(now), service("sender"), service(target), now)
    }

    async fn send(&self, message: NewMessage) -> MessageId {
        let sent = self.store.accept(vec![message], AcceptMode::Each, deadline()).await.unwrap();
        sent.into_iter().next().unwrap().unwrap().id
    }

    async fn claim(&self, target: &str) -> Claimed {
        let want = FreeSlots::new(service(target), 1, LEASE);
        self.store.claim(vec![want], deadline()).await.unwrap().pop().unwrap()
    }

    /// Writes down what an operator did, so often.
    async fn audits(&self, count: u64) -> Vec<audit::Record> {
        let now = self.clock.now();
        let record = |number: u64| audit::Record {
            id: self.ids.message_id(now).0,
            at: now,
            actor: "ops".into(),
            action: "service.pause".into(),
            target: format!("service-{number}").into(),
            reason: number.is_multiple_of(2).then(|| "try \u{e4}gain".into()),
        };
        let records: Vec<audit::Record> = (0..count).map(record).collect();
        for part in records.chunks(500) {
            self.store.write(part.to_vec(), deadline()).await.unwrap();
        }
        records
    }

    /// One attempt at the target's message.
    async fn attempt(&self, target: &str, outcome: SettleOutcome, how: AttemptOutcome) {
        let claim = self.claim(target).await.claim;
        let attempt = Attempt {
            number: claim.attempt,
            node: NODE,
            instance: Some("instance-1".parse().unwrap()),
            started_at: self.clock.now(),
            duration_ms: 17,
            outcome: how,
            http_status: Some(503),
            error_class: Some("timeout".into()),
            response: Some("try \u{e4}gain".into()),
        };
        let error = (outcome != SettleOutcome::Delivered).then(|| "target answered 503".into());
        let settlement = Settlement { claim, outcome, attempt: Some(attempt), error, urgent: false };
        assert_eq!(self.store.settle(vec![settlement], deadline()).await.unwrap(), [true]);
    }

    /// Messages in every state, old and new ones; each target has one.
    async fn fill(&self) -> Vec<MessageId> {
        let mut ids =
            vec![self.send(NewMessage { idempotency: key("old", 1), ..self.message("plain") }).await];
        self.clock.advance(Duration::from_secs(3 * 24 * 3600));
        ids.push(self.send(self.message("dead")).await);
        self.attempt("dead", SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await;
        self.clock.advance(Duration::from_secs(60));
        ids.push(self.send(NewMessage { idempotency: key("new", 1), ..self.message("keyed") }).await);
        ids.push(self.send(self.full()).await);
        let expiring =
            NewMessage { expires_at: Some(self.clock.now().plus(LEASE)), ..self.message("expiring") };
        ids.push(self.send(expiring).await);
        for target in ["delivered", "discarded", "replayed", "retrying", "cancelled", "claimed", "again"] {
            ids.push(self.send(self.message(target)).await);
        }
        self.attempt("delivered", SettleOutcome::Delivered, AttemptOutcome::Delivered).await;
        for target in ["discarded", "replayed"] {
            self.attempt(target, SettleOutcome::Dead(DeadReason::Exhausted), AttemptOutcome::Failed).await;
        }
        self.store.discard(ids[6], deadline()).await.unwrap();
        self.store.replay(ids[7], deadline()).await.unwrap();
        for _ in 0..30 {
            let retry = SettleOutcome::RetryAt { at: self.clock.now(), counted: true };
            self.attempt("retrying", retry, AttemptOutcome::NoAnswer).await;
        }
        self.store.cancel(ids[9], deadline()).await.unwrap();
        self.clock.advance(LEASE + LEASE);
        self.store.sweep(&|_| true, Duration::from_secs(30 * 24 * 3600), 100, deadline()).await.unwrap();
        let retry = SettleOutcome::RetryAt { at: self.clock.now(), counted: true };
        self.attempt("again", retry, AttemptOutcome::Failed).await;
        self.claim("claimed").await;
        self.claim("again").await;
        ids
    }

    /// One with every field, except a key and a hold.
    fn full(&self) -> NewMessage {
        let now = self.clock.now();
        let full = full_message(self.ids.message_id(now), service("sender"), service("scheduled"), now);
        NewMessage { idempotency: None, hold: None, ..full }
    }
}

fn key(key: &str, body: u8) -> Option<IdempotencyKey> {
    let caller = "caller\0".to_owned();
    let key = key.to_owned();
    Some(IdempotencyKey { caller, key, fingerprint: Fingerprint([body; 16]) })
}

/// Everything that reads show.
async fn visible_state(
    store: &dyn MessageStore,
    ids: &[MessageId],
) -> (Vec<Record>, Vec<Page>, Vec<(hub_core::id::ServiceName, Backlog)>) {
    let mut records = Vec::new();
    for id in ids {
        records.push(store.get(*id, Consistency::Linearizable, deadline()).await.unwrap().unwrap());
    }
    let plain = Filter::default;
    let mut filters: Vec<Filter> =
        Status::ALL.into_iter().map(|status| Filter { status: Some(status), ..plain() }).collect();
    filters.extend([
        plain(),
        Filter { target: Some(service("retrying")), ..plain() },
        Filter { target: Some(service("dead")), status: Some(Status::DeadLetter), ..plain() },
        Filter { visible_to: Some(service("sender")), ..plain() },
        Filter { correlation_id: Some("a\0\\b".into()), ..plain() },
    ]);
    let mut pages = Vec::new();
    for filter in &filters {
        pages.push(store.list(filter, None, 100).await.unwrap());
    }
    (records, pages, store.backlogs().await.unwrap())
}

fn origin(walk: &Export) -> Origin {
    Origin { cluster: u128::MAX - 5, node: NODE.0, entry: walk.applied().index }
}

/// One run of a copy to its end.
async fn run(
    folder: &Path,
    url: &str,
    clock: &Arc<ManualClock>,
    tell: impl FnMut(&CopyProgress) + Send,
) -> Result<CopyProgress, copy::Error> {
    let mut walk = Export::open(folder).await?;
    let secret = SecretString::from(url.to_owned());
    let (mut import, _) = Import::begin(&secret, origin(&walk), clock.clone(), false).await?;
    let done = copy::run(&mut walk, &mut import, tell).await?;
    walk.close().await?;
    import.finish().await?;
    Ok(done)
}

async fn begin(
    db: &TestDatabase,
    origin: Origin,
    start_over: bool,
) -> Result<(Import, DestinationState), ImportError> {
    Import::begin(&db.secret(), origin, Arc::new(RealClock), start_over).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copied_messages_are_read_and_delivered_as_before() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let ids = embedded.fill().await;
    let (mut records, pages, mut backlogs) = visible_state(&embedded.store, &ids).await;
    let audits = embedded.audits(1_001).await;
    embedded.close().await;
    db.set_clock(clock.now()).await;
    let done = run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();
    assert_eq!((done.messages, done.open, done.dead_letters, done.keys), (12, 7, 1, 1));
    db.assert_counters_match().await;

    let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
    let all = audit::Filter::default();
    let written = node.store.page(&all, None, 2_000).await.unwrap();
    assert!(written.items.iter().rev().eq(&audits), "what operators did");
    let (found, found_pages, found_backlogs) = visible_state(&node.store, &ids).await;
    // What was claimed waits again, and says that nobody knows how its attempt ended.
    for (at, status) in [(10, Status::Pending), (11, Status::Retrying)] {
        let before = &mut records[at];
        let after = &found[at];
        assert_eq!((before.status, after.status), (Status::Delivering, status));
        let lapsed = after.attempts.last().unwrap();
        assert_eq!((lapsed.outcome, lapsed.node), (AttemptOutcome::NoAnswer, NODE));
        assert!(after.retry_at.is_some_and(|due| due <= clock.now()), "due at once");
        before.status = after.status;
        (before.retry_at, before.holder) = (after.retry_at, None);
        before.error_message.clone_from(&after.error_message);
        before.attempts.push(lapsed.clone());
    }
    assert_eq!(found, records);
    for (before, after) in pages.iter().zip(&found_pages) {
        let ids = |page: &Page| {
            let shown = page.items.iter().filter(|record| !ids[10..].contains(&record.message.id));
            shown.cloned().collect::<Vec<_>>()
        };
        assert_eq!(ids(after), ids(before));
    }
    for (_, backlog) in &mut backlogs {
        backlog.in_flight = 0;
    }
    assert_eq!(found_backlogs, backlogs);

    let again = |name, body| NewMessage { idempotency: key(name, body), ..node.message("keyed") };
    let accepted = async |message| {
        node.store.accept(vec![message], AcceptMode::Each, deadline()).await.unwrap().remove(0)
    };
    let replayed = node.accept(again("new", 1)).await.unwrap();
    assert_eq!((replayed.id, replayed.replayed), (ids[2], true));
    assert_eq!(accepted(again("new", 2)).await, Err(AcceptRefusal::KeyReused));
    assert!(!node.accept(again("old", 2)).await.unwrap().replayed, "its day is over");

    for (target, id, number) in
        [("plain", 0, 1), ("replayed", 7, 2), ("retrying", 8, 31), ("claimed", 10, 2), ("again", 11, 3)]
    {
        let claimed = node.claim(target, 5).await;
        assert_eq!(claimed.len(), 1, "{target}");
        assert_eq!((claimed[0].claim.message, claimed[0].claim.attempt), (ids[id], number), "{target}");
    }
    for target in ["dead", "scheduled", "expiring", "delivered", "discarded", "cancelled"] {
        assert!(node.claim(target, 5).await.is_empty(), "{target}");
    }
    node.store.replay(ids[1], deadline()).await.unwrap();
    assert_eq!(node.claim("dead", 5).await.len(), 1);
    node.stop().await;
    db.assert_counters_match().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_field_of_a_message_is_copied() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let now = clock.now();
    let sent = full_message(embedded.ids.message_id(now), service("sender"), service("target"), now);
    embedded.send(sent.clone()).await;
    embedded.close().await;
    db.set_clock(now).await;
    run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();

    let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
    check_every_field(&node.store, &node.store, &sent, deadline()).await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_strict_dead_letter_stays_the_head_of_its_key() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let mut ids = Vec::new();
    for _ in 0..2 {
        let mut message = NewMessage { ordering_key: Some("key".into()), ..embedded.message("target") };
        message.make_strict();
        ids.push(embedded.send(message).await);
    }
    embedded.attempt("target", SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await;
    embedded.close().await;

    db.set_clock(clock.now()).await;
    run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();

    let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
    node.store.replay(ids[0], deadline()).await.unwrap();
    for id in ids {
        deliver_head(&node, id).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_keeps_its_order_and_new_messages_join_its_end() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(
            embedded
                .send(NewMessage { ordering_key: Some("key".into()), ..embedded.message("target") })
                .await,
        );
    }
    // The oldest message moves to the end.
    embedded.attempt("target", SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await;
    embedded.store.replay(ids[0], deadline()).await.unwrap();
    ids.rotate_left(1);
    embedded.claim("target").await;
    embedded.close().await;

    db.set_clock(clock.now()).await;
    run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();
    let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
    ids.push(node.accept(node.keyed_message("key")).await.unwrap().id);
    for id in ids {
        deliver_head(&node, id).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_keeps_held_messages_and_ended_transactions() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let hold = HoldKind::Transaction(TransactionId(embedded.ids.message_id(clock.now()).0));
    let check = HoldKind::Sender { path: "/check".into(), check_at: clock.now().plus(LEASE) };
    let ids = [
        embedded.send(NewMessage { hold: Some(hold.clone()), ..embedded.message("dropped") }).await,
        embedded.send(NewMessage { hold: Some(check), ..embedded.full() }).await,
        embedded.send(NewMessage { hold: Some(hold), ..embedded.message("released") }).await,
    ];
    embedded.store.end_hold(vec![(ids[2], HoldResolution::Release)], deadline()).await.unwrap();
    let all: Vec<_> = (1..1_002).map(|number| ended_transaction(number, clock.now(), 1).unwrap()).collect();
    embedded.store.archive(all.clone(), deadline()).await.unwrap();
    clock.advance(LEASE);
    let held = embedded.store.held(clock.now(), None, 10).await.unwrap();
    assert_eq!(held.len(), 2);
    let before = visible_state(&embedded.store, &ids).await;
    embedded.close().await;
    db.set_clock(clock.now()).await;
    run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();

    let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
    assert_eq!(node.store.held(clock.now(), None, 10).await.unwrap(), held);
    assert_eq!(visible_state(&node.store, &ids).await, before);
    for one in [&all[0], &all[1_000]] {
        assert_eq!(node.store.archived(one.id, deadline()).await.unwrap().as_ref(), Some(&**one));
    }
    assert!(node.store.archived_by_key("sender", "k", deadline()).await.unwrap().is_some());
    let hold_ends =
        vec![(ids[0], HoldResolution::Drop { reason: "rolled_back" }), (ids[1], HoldResolution::Release)];
    let found = node.store.end_hold(hold_ends, deadline()).await.unwrap();
    assert_eq!(found, [Some(Status::Cancelled), Some(Status::Pending)]);
    assert!(node.claim("scheduled", 5).await.is_empty(), "before its time");
    assert_eq!(node.claim("released", 5).await.len(), 1);
    node.stop().await;
    db.assert_counters_match().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_clock_of_the_database_changes_no_copied_time() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let ahead: fn(Timestamp) -> Timestamp = |now| now.plus(3 * HOUR);
    let behind: fn(Timestamp) -> Timestamp = |now| now.minus(3 * HOUR);
    for there in [ahead, behind] {
        let folder = tempfile::tempdir().unwrap();
        let db = TestDatabase::with_manual_clock().await;
        let clock = Arc::default();
        let embedded = EmbeddedStore::open(folder.path(), &clock).await;
        let keyed = NewMessage { idempotency: key("new", 1), ..embedded.message("keyed") };
        let keyed = embedded.send(keyed).await;
        // The key is still valid, but not by a clock that is ahead.
        clock.advance(22 * HOUR);
        let check = HoldKind::Sender { path: "/check".into(), check_at: clock.now().plus(LEASE) };
        let ids = [
            keyed,
            embedded.send(embedded.message("dead")).await,
            embedded.send(embedded.full()).await,
            embedded.send(NewMessage { hold: Some(check), ..embedded.full() }).await,
        ];
        embedded.attempt("dead", SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected).await;
        let before = visible_state(&embedded.store, &ids).await;
        embedded.close().await;
        db.set_clock(there(clock.now())).await;
        run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();

        let node = Node::start_with(&db.url, 9, clock.clone(), |_| {});
        assert_eq!(visible_state(&node.store, &ids).await, before);
        let swept = node.store.sweep(&|_| true, 720 * HOUR, 100, deadline()).await.unwrap();
        assert_eq!((swept.expired, swept.dead_lettered), (0, 0), "before their time");
        let again = NewMessage { idempotency: key("new", 1), ..node.message("keyed") };
        assert!(node.accept(again).await.unwrap().replayed);
        assert!(node.claim("scheduled", 5).await.is_empty(), "before its time");
        clock.advance(HOUR);
        db.set_clock(there(clock.now())).await;
        assert_eq!(node.claim("scheduled", 5).await.len(), 1);
        node.stop().await;
        db.assert_counters_match().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_interrupted_copy_resumes() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::empty().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let mut ids = Vec::new();
    for number in 0..2_600_usize {
        let key = key(&format!("key{number:05}"), 3);
        ids.push(NewMessage {
            idempotency: key,
            ..embedded.message(if number % 3 == 0 { "a" } else { "b" })
        });
    }
    for chunk in ids.chunks(500) {
        let sent = embedded.store.accept(chunk.to_vec(), AcceptMode::Each, deadline()).await.unwrap();
        assert!(sent.iter().all(Result::is_ok));
    }
    embedded.close().await;

    // Before a part, at its end when nobody knows whether it was written, and in the keys.
    let proxy = Proxy::start(&db.url).await;
    for (messages, keys, needle) in [
        (0, 0, "BEGIN"),
        (1_000, 0, "COMMIT"),
        (2_600, 0, "COMMIT"),
        (2_600, 2_000, "BEGIN"),
        (2_600, 2_600, "COMMIT"),
    ] {
        let cuts = proxy.cuts();
        let mut armed = false;
        let stopped = run(folder.path(), proxy.url(), &clock, |done| {
            let there = done.messages >= messages && done.keys >= keys.min(2_600);
            if there && !std::mem::replace(&mut armed, there) {
                proxy.cut_response_to(needle, false);
            }
        });
        let stopped = stopped.await.unwrap_err();
        assert!(matches!(&stopped, copy::Error::Target(ImportError::Interrupted(_))), "{stopped}");
        assert_eq!(proxy.cuts(), cuts + 1);
        // No hub takes it for whole.
        let refused = prepare(db.secret(), deadline()).await.unwrap_err();
        assert!(matches!(refused, SetupError::UnfinishedCopy) && refused.is_permanent(), "{refused}");
        wait_until("the server has let go of it", async || {
            db.query_i64(
                "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'message-hub-store-copy' \
                         AND datname = current_database()",
            )
            .await
                == 0
        })
        .await;
    }
    let done = run(folder.path(), &db.url, &clock, |_| {}).await.unwrap();
    assert_eq!((done.messages, done.open), (2_600, 2_600));
    assert_eq!(db.query_i64("SELECT count(*) FROM messages").await, 2_600);
    assert_eq!(db.query_i64("SELECT count(DISTINCT key) FROM idempotency").await, 2_600);
    db.assert_counters_match().await;
    prepare(db.secret(), deadline()).await.unwrap();
    // Once more, it is said that it is done.
    let walk = Export::open(folder.path()).await.unwrap();
    let (_, state) = begin(&db, origin(&walk), false).await.unwrap();
    assert_eq!(state, DestinationState::Finished(done));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_messages_are_left_out_and_named() {
    let folder = tempfile::tempdir().unwrap();
    let db = TestDatabase::empty().await;
    let clock = Arc::default();
    let embedded = EmbeddedStore::open(folder.path(), &clock).await;
    let mut ids = Vec::new();
    for _ in 0..3 {
        ids.push(embedded.send(embedded.message("target")).await);
    }
    embedded.close().await;
    let options = sqlx::sqlite::SqliteConnectOptions::new().filename(folder.path().join("messages-0.db"));
    let mut source = <sqlx::SqliteConnection as sqlx::Connection>::connect_with(&options).await.unwrap();
    sqlx::query("UPDATE messages SET content = 'x' WHERE seq = 2").execute(&mut source).await.unwrap();
    <sqlx::SqliteConnection as sqlx::Connection>::close(source).await.unwrap();
    let mut walk = Export::open(folder.path()).await.unwrap();
    let (mut import, _) = begin(&db, origin(&walk), false).await.unwrap();
    let done = copy::run(&mut walk, &mut import, |_| {}).await.unwrap();
    assert_eq!((done.messages, done.open), (2, 2));
    assert_eq!(walk.damaged(), [ids[1]]);
    import.finish().await.unwrap();
    assert_eq!(db.query_i64("SELECT sum(depth)::bigint FROM backlog").await, 2);
    assert_eq!(
        db.query_i64("SELECT sum(accepted_total)::bigint FROM backlog").await,
        3,
        "all that were ever accepted"
    );
}

/// As one does that was started while the database was away, and so was not refused at its start.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_hub_accepts_no_message_until_the_copy_is_finished() {
    let db = TestDatabase::migrated().await;
    db.sql("INSERT INTO store_copy (cluster, node, entry) VALUES ('1', 1, 1)").await;
    let hub = Node::start(&db.url, 1);
    let refused = hub.accept_within(hub.message("a"), Duration::from_secs(5)).await.unwrap_err();
    assert!(
        matches!(&refused, StoreError::Unavailable { reason, .. } if reason.contains("copy")),
        "{refused}"
    );
    assert_eq!(db.query_i64("SELECT count(*) FROM messages").await, 0);
    db.sql("UPDATE store_copy SET finished_at = hub_now()").await;
    wait_until("it accepts", || async { hub.accept(hub.message("a")).await.is_ok() }).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_into_a_database_that_is_in_use_or_holds_other_data_is_refused() {
    let db = TestDatabase::migrated().await;
    let mine = Origin { cluster: 5, node: 1, entry: 40 };
    let node = Node::start(&db.url, 1);
    node.accept(node.message("target")).await.unwrap();
    let refused = begin(&db, mine, false).await.err().unwrap();
    assert!(matches!(refused, ImportError::InUse(_)), "{refused}");
    node.stop().await;
    wait_until("the hub has gone", async || {
        !matches!(begin(&db, mine, false).await.err(), Some(ImportError::InUse(_)))
    })
    .await;
    for start_over in [false, true] {
        let refused = begin(&db, mine, start_over).await.err().unwrap();
        assert!(matches!(refused, ImportError::Refused(DestinationState::Occupied)), "{refused}");
    }

    let db = TestDatabase::empty().await;
    assert_eq!(Import::inspect(&db.secret(), mine, &RealClock).await.unwrap(), DestinationState::Empty);
    let (_, state) = begin(&db, mine, false).await.unwrap();
    assert_eq!(state, DestinationState::Empty);
    let look = async |origin| Import::inspect(&db.secret(), origin, &RealClock).await.unwrap();
    assert!(matches!(look(mine).await, DestinationState::Partial(_)));
    let later = Origin { entry: 41, ..mine };
    let other = Origin { node: 2, ..mine };
    assert_eq!(look(later).await, DestinationState::Outdated(mine));
    assert_eq!(look(other).await, DestinationState::Foreign(mine));
    let refused = begin(&db, later, false).await.err().unwrap();
    assert!(matches!(refused, ImportError::Refused(DestinationState::Outdated(_))), "{refused}");
    let (_, state) = begin(&db, later, true).await.unwrap();
    assert_eq!(
        (state, look(later).await),
        (DestinationState::Empty, DestinationState::Partial(CopyProgress::default()))
    );
    db.sql("UPDATE store_copy SET copied_at = now(), finished_at = now()").await;
    let refused = begin(&db, mine, true).await.err().unwrap();
    assert!(matches!(refused, ImportError::Refused(DestinationState::FinishedOther(_))), "{refused}");
}
