//! Rows of every released version, as they lie in databases: each sort of record with every column filled. A
//! later version must read them; what this version writes are these rows.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, RequestId};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadReason, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority, Status,
};
use hub_core::port::{
    AcceptRefusal, AppliedMark, Clock, Consistency, Entry, FreeSlots, MessageStore, StateMachine, Submitted,
};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use hub_storage::sqlite::command::{ArchiveEntry, ClaimDue, HoldDecision, Insert, Item};
use hub_storage::sqlite::{Command, DiskLimit, Feed, Options, Reply, SqliteMachine, StoreOptions};
use hub_storage::suite::{LocalReplicator, ManualClock, TestSlots, store_ports};
use sqlx::sqlite::SqliteConnectOptions;
use sqlx::{AssertSqlSafe, Connection, SqliteConnection};
use uuid::Uuid;

const TABLES: [&str; 6] = ["attempts", "backlog", "deliveries", "idempotency", "machine", "messages"];

fn id(number: u64) -> MessageId {
    MessageId(Uuid::from_u128((0x0190_0000_0000_7000_8000_u128 << 48) | u128::from(number)))
}

fn at(millis: i64) -> Timestamp {
    Timestamp::from_millis(1_800_000_000_000 + millis)
}

fn claim(number: u64) -> Claim {
    Claim { message: id(number), owner: NodeId(300), term: 7, attempt: 1, lease_end: at(20_000) }
}

fn message(number: u64) -> NewMessage {
    NewMessage {
        id: id(number),
        sender: "character".parse().unwrap(),
        target: "world.state-1".parse().unwrap(),
        message_type: "character.created".into(),
        content: format!("{{ \"name\": \"\u{c4}da's\", \"n\": {number}.0 }}").into(),
        metadata: Some("{\"correlation_id\":\"c\"}".into()),
        correlation_id: Some("c".into()),
        priority: Priority::new(9).unwrap(),
        created_at: at(0),
        deliver_at: Some(at(1)),
        expires_at: Some(at(90_000)),
        too_old_at: at(100_000),
        max_retries: Some(100),
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into()),
        idempotency: Some(IdempotencyKey {
            caller: "character".to_owned(),
            key: format!("key#{number}"),
            fingerprint: Fingerprint([9; 16]),
        }),
        hold: None,
        ordering_key: None,
        extras: None,
    }
}

fn settle(number: u64, outcome: SettleOutcome, attempt: AttemptOutcome) -> Command {
    let attempt = Attempt {
        number: 1,
        node: NodeId(300),
        instance: Some("instance-1".parse().unwrap()),
        started_at: at(4),
        duration_ms: 1_234,
        outcome: attempt,
        http_status: Some(503),
        error_class: Some("timeout".into()),
        response: Some("try again".into()),
    };
    let error = Some("target answered 503".into());
    Command::Settle(vec![Settlement {
        claim: claim(number),
        outcome,
        attempt: Some(attempt),
        error,
        urgent: false,
    }])
}

/// 1 waits, bare; 2 is under way; 3 is retrying; 4 was delivered; 5 is a dead letter; 6 was cancelled; 7
/// discarded.
fn commands() -> Vec<Command> {
    let bare = NewMessage {
        metadata: None,
        correlation_id: None,
        deliver_at: None,
        expires_at: None,
        max_retries: None,
        traceparent: None,
        idempotency: None,
        hold: None,
        ..message(1)
    };
    let mut items = vec![Item::from(bare)];
    for number in 2..=7 {
        items.push(Item { claim: (number != 6).then(|| claim(number)), ..message(number).into() });
    }
    vec![
        Command::Insert(Insert::new(items, true, BacklogLimits::NONE)),
        settle(3, SettleOutcome::RetryAt { at: at(9_000), counted: true }, AttemptOutcome::NoAnswer),
        settle(4, SettleOutcome::Delivered, AttemptOutcome::Delivered),
        settle(5, SettleOutcome::Dead(DeadReason::Exhausted), AttemptOutcome::Failed),
        Command::Cancel(id(6)),
        settle(7, SettleOutcome::Dead(DeadReason::Rejected), AttemptOutcome::Rejected),
        Command::Discard(id(7)),
        // Came too late.
        settle(4, SettleOutcome::Expired, AttemptOutcome::NotSent),
    ]
}

fn mark() -> AppliedMark {
    AppliedMark { index: 300, opaque: vec![1, 2, 3].into() }
}

async fn open(folder: &Path) -> (SqliteMachine, Arc<Feed>) {
    let feed = Feed::new(NodeId(300), Arc::<TestSlots>::default());
    let options = Options { folder: folder.to_owned(), readers: 1 };
    (options.open(feed.clone()).await.unwrap(), feed)
}

async fn connect(folder: &Path) -> SqliteConnection {
    let options = SqliteConnectOptions::new().filename(folder.join("messages-0.db")).create_if_missing(true);
    SqliteConnection::connect_with(&options).await.unwrap()
}

/// Leaves out the columns that later versions add.
const RELEASED_COLUMNS: &str = "SELECT name FROM pragma_table_info(?) \
     WHERE name NOT IN ('twin', 'ordering_key', 'extras', 'place', 'own_due', 'flow') ORDER BY cid";

/// Every row as a statement that inserts it, with the columns that the release knows.
async fn rows(folder: &Path, tables: &[&str]) -> String {
    let mut connection = connect(folder).await;
    let mut text = String::new();
    for table in tables {
        let columns: Vec<String> =
            sqlx::query_scalar(RELEASED_COLUMNS).bind(table).fetch_all(&mut connection).await.unwrap();
        let quoted: Vec<String> = columns.iter().map(|name| format!("quote({name})")).collect();
        let query = format!(
            "SELECT 'INSERT INTO {table} ({}) VALUES (' || {} || ');' FROM {table} ORDER BY 1",
            columns.join(", "),
            quoted.join(" || ', ' || ")
        );
        let found: Vec<String> =
            sqlx::query_scalar(AssertSqlSafe(query)).fetch_all(&mut connection).await.unwrap();
        text.push_str(&found.join("\n"));
        text.push('\n');
    }
    text
}

fn golden(name: &str) -> String {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden/0.1.0").join(name);
    std::fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// What was ever released: how many steps of the schema were taken, and the rows.
const RELEASED: [(usize, &str); 2] = [(1, "rows.sql"), (3, "rows_3.sql")];

const MIGRATIONS: [&str; 4] = [
    include_str!("../../../migrations/sqlite/0001_messages.sql"),
    include_str!("../../../migrations/sqlite/0002_audit.sql"),
    include_str!("../../../migrations/sqlite/0003_backlog_bytes.sql"),
    include_str!("../../../migrations/sqlite/0004_transactions.sql"),
];

/// The database as a release left it.
async fn create_released_database(folder: &Path, (steps, rows): (usize, &str)) {
    std::fs::write(folder.join("current"), golden("current")).unwrap();
    let mut connection = connect(folder).await;
    let schema = MIGRATIONS[..steps].concat();
    let ours = format!("PRAGMA application_id = 1296586050; PRAGMA user_version = {steps};");
    for text in [&schema, "DELETE FROM machine;", &golden(rows), &ours] {
        sqlx::raw_sql(AssertSqlSafe(text.to_owned())).execute(&mut connection).await.unwrap();
    }
    connection.close().await.unwrap();
}

#[tokio::test]
async fn this_version_writes_the_rows_of_its_release() {
    let folder = tempfile::tempdir().unwrap();
    let (mut machine, _) = open(folder.path()).await;
    let commands = commands().into_iter().enumerate().map(|(number, command)| Submitted {
        request: RequestId(Uuid::from_u128(number as u128 + 1)),
        command,
    });
    let entry = Entry { index: 300, term: 7, now: at(0), commands: commands.collect() };
    machine.apply(vec![entry], mark()).await.unwrap();
    machine.close().await.unwrap();
    assert_eq!(rows(folder.path(), &TABLES).await, golden("rows_3.sql"));
    assert_eq!(std::fs::read_to_string(folder.path().join("current")).unwrap(), golden("current"));
}

#[tokio::test]
async fn the_database_stays_readable_for_0_2_until_it_holds_data_of_0_3() {
    let folder = tempfile::tempdir().unwrap();
    let version = async || -> i64 {
        sqlx::query_scalar("PRAGMA user_version").fetch_one(&mut connect(folder.path()).await).await.unwrap()
    };
    let (mut machine, _) = open(folder.path()).await;
    apply(&mut machine, 1, commands()).await;
    machine.close().await.unwrap();
    assert_eq!(version().await, 4);

    let keyed = NewMessage { ordering_key: Some("key".into()), idempotency: None, ..message(99) };
    let insert = Insert::new(vec![keyed.clone().into()], false, BacklogLimits::NONE);
    apply(&mut machine, 2, vec![Command::Insert(insert)]).await;
    machine.close().await.unwrap();
    assert_eq!(version().await, 5);

    drop(machine);
    let (machine, _) = open(folder.path()).await;
    assert_eq!(machine.reader().record(keyed.id).await.unwrap().unwrap().message, keyed.to_message());
}

/// Held for a transaction, and until the sender confirms it; and a transaction that has ended.
fn held_commands() -> Vec<Command> {
    let check = HoldKind::Sender { path: "/check".into(), check_at: at(30_000) };
    let held = |number, hold| NewMessage { hold: Some(hold), ..message(number) };
    let messages = [held(8, HoldKind::Transaction(TransactionId(id(90).0))), held(9, check)];
    let items = messages.map(Item::from).into();
    let ended = ArchiveEntry { id: TransactionId(id(91).0), ended_at: at(5), record: [1, 0, 255][..].into() };
    vec![Command::Insert(Insert::new(items, false, BacklogLimits::NONE)), Command::Archive(vec![ended])]
}

async fn apply(machine: &mut SqliteMachine, index: u64, commands: Vec<Command>) -> Vec<Reply> {
    let submitted = |(number, command)| Submitted { request: RequestId(Uuid::from_u128(number)), command };
    let commands = (1..).zip(commands).map(submitted).collect();
    let mark = AppliedMark { index, opaque: vec![1, 2, 3].into() };
    let entry = Entry { index, term: 7, now: at(0), commands };
    let replies = machine.apply(vec![entry], mark).await.unwrap().remove(0);
    machine.close().await.unwrap();
    replies
}

#[tokio::test]
async fn held_messages_and_ended_transactions_are_written_as_released_and_read() {
    const HOLDING: [&str; 4] = ["archive", "backlog", "held", "messages"];
    let folder = tempfile::tempdir().unwrap();
    let (mut machine, _) = open(folder.path()).await;
    apply(&mut machine, 300, held_commands()).await;
    assert_eq!(rows(folder.path(), &HOLDING).await, golden("rows_4_held.sql"));
    drop(machine);

    let folder = tempfile::tempdir().unwrap();
    create_released_database(folder.path(), (4, "rows_4_held.sql")).await;
    let mut connection = connect(folder.path()).await;
    let machine = "INSERT INTO machine VALUES (1, 0, x'', 0, 1, 0, 0)";
    sqlx::query(machine).execute(&mut connection).await.unwrap();
    connection.close().await.unwrap();
    let (mut machine, _) = open(folder.path()).await;
    let drop_reason = Some("rolled_back".into());
    let hold_ends = vec![
        HoldDecision { message: id(8), drop_reason: None },
        HoldDecision { message: id(9), drop_reason },
    ];
    let replies = apply(&mut machine, 301, vec![Command::EndHold(hold_ends)]).await;
    assert_eq!(replies, [Reply::Statuses(vec![Some(Status::Pending), Some(Status::Cancelled)])]);
    assert_eq!(rows(folder.path(), &["held"]).await, "\n");
}

#[tokio::test]
async fn rows_of_every_release_are_read_and_worked_with() {
    for release in RELEASED {
        let folder = tempfile::tempdir().unwrap();
        create_released_database(folder.path(), release).await;
        check_database(folder.path()).await;
    }
}

async fn check_database(folder: &Path) {
    let (mut machine, feed) = open(folder).await;
    assert_eq!(machine.applied(), mark());
    assert_eq!(rows(folder, &TABLES).await, golden("rows_3.sql"), "brought up to date");
    // Keys, delivery rows and ended ones are all believed, checksums included.
    let want = FreeSlots::new("world.state-1".parse().unwrap(), 9, Duration::from_secs(20));
    let other = IdempotencyKey { fingerprint: Fingerprint([8; 16]), ..message(2).idempotency.unwrap() };
    let reused = NewMessage { idempotency: Some(other), ..message(8) };
    let next = vec![
        Command::Insert(Insert::new(vec![Item::from(reused)], false, BacklogLimits::NONE)),
        Command::Replay(id(5)),
        settle(2, SettleOutcome::Delivered, AttemptOutcome::Delivered),
        Command::Claim(ClaimDue::new(NodeId(300), 8, vec![want], Duration::ZERO)),
    ];
    let request = RequestId(Uuid::from_u128(1 << 64));
    let commands = next.into_iter().map(|command| Submitted { request, command }).collect();
    let entry = Entry { index: 301, term: 8, now: at(9_000), commands };
    let replies = machine.apply(vec![entry], AppliedMark { index: 301, ..mark() }).await.unwrap().remove(0);
    assert_eq!(replies[0], Reply::Inserted(vec![Err(AcceptRefusal::KeyReused)]));
    assert_eq!(replies[2], Reply::Settled(vec![true]));
    let Reply::Claimed(granted) = &replies[3] else { panic!("{replies:?}") };
    let mut granted: Vec<_> = granted.iter().map(|one| (one.message, one.attempt, one.retry_count)).collect();
    granted.sort_unstable();
    assert_eq!(granted, [(id(1), 1, 0), (id(3), 2, 1), (id(5), 2, 0)]);
    read_back(machine, feed, folder).await;
}

async fn read_back(machine: SqliteMachine, feed: Arc<Feed>, folder: &Path) {
    use Status as S;
    let clock = Arc::new(ManualClock::default());
    let deadline = clock.instant() + Duration::from_secs(60);
    let reader = machine.reader();
    let replicator = Arc::new(LocalReplicator::new(machine, NodeId(300), feed.clone(), clock.clone()));
    let mut options = StoreOptions::new(folder.to_owned());
    options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
    let (_, store) = options.build(store_ports(replicator, reader, feed, clock));
    let ends =
        [S::Delivering, S::Delivered, S::Delivering, S::Delivered, S::Delivering, S::Cancelled, S::Discarded];
    for (number, status) in (1..).zip(ends) {
        let record = store.get(id(number), Consistency::Stale, deadline).await.unwrap().unwrap();
        assert_eq!((record.status, &record.message.content), (status, &message(number).content), "{number}");
        let attempts: usize = if [1, 6].contains(&number) { 0 } else { 1 };
        assert_eq!(record.attempts.len(), attempts, "{number}");
        assert!(record.attempts.iter().all(|attempt| attempt.response.as_deref() == Some("try again")));
    }
    let backlog = store.backlog(&"world.state-1".parse().unwrap()).await.unwrap();
    let found = (backlog.depth, backlog.in_flight, backlog.accepted_total, backlog.delivered_total);
    assert_eq!((found, backlog.dead_letters), ((3, 3, 7, 2), 0));
}
