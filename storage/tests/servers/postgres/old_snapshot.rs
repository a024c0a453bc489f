//! The store behind an old snapshot, which keeps the server from removing dead rows.

use std::time::Duration;

use futures::future::try_join_all;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::message::NewMessage;
use hub_core::port::DeliveryQueue;
use hub_storage::postgres::internals::{self, OLDEST_SNAPSHOT, SUM_BACKLOGS, VACUUM_LAG};
use hub_test_servers::{Kind, Namespace};
use serde_json::Value;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row, raw_sql};

use super::harness::{Node, TestDatabase, deadline, service, wait_until};
use super::ordering::deliver_head;

const USE_TRANSACTION_IDS: &str =
    "DO $$ BEGIN FOR i IN 1..1000 LOOP PERFORM txid_current(); COMMIT; END LOOP; END $$";
/// Leaves dead rows at the front of the queue.
const END_MESSAGES: &str = "INSERT INTO deliveries (id, target, priority, status, created_at, due, ends_at) \
     SELECT gen_random_uuid(), 'target', 4, 'pending', now(), now() - n * interval '1 s', now() + interval '1 day' \
     FROM generate_series(60, 20000) n; \
     DELETE FROM deliveries WHERE due < now() - interval '59 s'";
/// Leaves dead rows among the counters, as every write does.
const END_COUNTER_SHARDS: &str = "INSERT INTO backlog (target, slot, touched_at) \
     SELECT 'target', -n, now() FROM generate_series(1, 20000) n; \
     DELETE FROM backlog WHERE slot < 0";
/// Leaves dead rows among the leases.
const SETTLE_CLAIMS: &str = "INSERT INTO deliveries (id, target, priority, status, created_at, due, ends_at, owner, \
      claimed_at, lease_end) \
     SELECT gen_random_uuid(), 'target', 4, 'delivering', now(), now(), now() + interval '1 day', 1, now(), \
      now() - n * interval '1 s' FROM generate_series(600, 20000) n; \
     DELETE FROM deliveries WHERE owner = 1";
/// Makes each extension of all leases slow, and records it in `extensions`.
const SLOW_EXTENSIONS: &str = "CREATE TABLE extensions (); \
     CREATE FUNCTION record_extension() RETURNS trigger LANGUAGE plpgsql AS \
      $$ BEGIN INSERT INTO extensions DEFAULT VALUES; PERFORM pg_sleep(0.3); RETURN NULL; END $$; \
     CREATE TRIGGER record_extension AFTER UPDATE ON deliveries FOR EACH STATEMENT \
      WHEN (starts_with(current_query(), 'UPDATE deliveries d SET lease_end')) EXECUTE FUNCTION record_extension()";

/// Holds a snapshot until the connection is dropped. Returns once these nodes use floors.
pub(super) async fn hold_snapshot(db: &TestDatabase, nodes: &[&Node]) -> PgConnection {
    let mut holder = db.connect().await;
    holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();
    db.sql(USE_TRANSACTION_IDS).await;

    for node in nodes {
        wait_until("the node has floors", || async { internals::floors(&node.store).is_some() }).await;
    }
    holder
}

fn statement(name: &str) -> &'static str {
    internals::statements().into_iter().find(|(other, _)| *other == name).unwrap().1
}

/// How many blocks a statement reads. It is rolled back.
async fn blocks_read(db: &TestDatabase, statement: &str, arguments: &str) -> u64 {
    let mut connection = db.connect().await;
    let prepare = format!("{}; PREPARE it AS {statement}", internals::session_settings());
    connection.execute(raw_sql(AssertSqlSafe(prepare))).await.unwrap();

    // The first run also reads the catalog.
    let mut plan = Value::Null;
    for _ in 0..2 {
        let explain =
            format!("BEGIN; EXPLAIN (ANALYZE, BUFFERS, FORMAT JSON) EXECUTE it ({arguments}); ROLLBACK");
        plan = connection.fetch_all(raw_sql(AssertSqlSafe(explain))).await.unwrap()[0].get(0);
    }
    ["Shared Hit Blocks", "Shared Read Blocks"].iter().map(|key| plan[0]["Plan"][key].as_u64().unwrap()).sum()
}

async fn lag(connection: &mut PgConnection) -> i64 {
    sqlx::query_scalar(VACUUM_LAG).fetch_one(connection).await.unwrap()
}

#[tokio::test]
async fn an_open_transaction_holds_back_vacuum_until_it_ends() {
    let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
    let mut forgotten = PgConnection::connect(namespace.url()).await.unwrap();
    let mut other = PgConnection::connect(namespace.url()).await.unwrap();
    for begin in ["BEGIN; SELECT txid_current()", "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1"] {
        assert_eq!(lag(&mut other).await, 0);
        forgotten.execute(begin).await.unwrap();
        for _ in 0..10 {
            other.execute("SELECT txid_current()").await.unwrap();
        }
        assert!(lag(&mut other).await >= 10, "{begin}");
        forgotten.execute("ROLLBACK").await.unwrap();
    }
}

#[tokio::test]
async fn the_holder_of_the_oldest_snapshot_is_named_with_its_program() {
    let db = TestDatabase::empty().await;
    let mut holder = db.connect().await;
    holder.execute("SET application_name = 'pg_dump'").await.unwrap();
    let pid: i32 = holder.fetch_one("SELECT pg_backend_pid()").await.unwrap().get(0);
    holder.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await.unwrap();

    let named: String = db.connect().await.fetch_one(OLDEST_SNAPSHOT).await.unwrap().get(0);

    assert!(named.starts_with(&format!("session {pid} of ")) && named.ends_with("(pg_dump)"), "{named}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_and_polls_skip_the_dead_rows_of_ended_messages() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let _holder = hold_snapshot(&db, &[&node]).await;
    let waiting = node.accept(node.message("target")).await.unwrap().id;
    db.sql(END_MESSAGES).await;

    let floors = format!("'{}'", internals::floors(&node.store).unwrap());
    for (name, arguments) in [
        (
            "claim",
            "'{target}', '{1}', '{1000}', 1, 1, 60000, 1000, '{1000}', 1000, FLOORS, true, NULL, NULL, NULL",
        ),
        ("due", "0, FLOORS, true, '{target}'"),
        ("loads", "'{target}', FLOORS"),
        ("take parked", "'target', 1, 1000, 60000, FLOORS"),
    ] {
        let from_the_start = blocks_read(&db, statement(name), &arguments.replace("FLOORS", "NULL")).await;
        let from_the_floors = blocks_read(&db, statement(name), &arguments.replace("FLOORS", &floors)).await;
        assert!(from_the_floors * 3 < from_the_start, "{name}: {from_the_floors} of {from_the_start} blocks");
    }

    deliver_head(&node, waiting).await;
    node.stop().await;
}

/// The index is ordered by flow first, so its own pages are still read.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_of_flows_fetches_no_dead_rows_below_the_floors() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let _holder = hold_snapshot(&db, &[&node]).await;
    node.accept(node.message("target")).await.unwrap();
    db.sql(END_MESSAGES).await;

    let floors = internals::floors(&node.store).unwrap();
    let without_floors = blocks_read(&db, statement("list heads"), "'target', NULL").await;
    let with_floors = blocks_read(&db, statement("list heads"), &format!("'target', '{floors}'")).await;

    let pages = "SELECT pg_relation_size('deliveries') / 8192";
    let table_pages: i64 = db.connect().await.fetch_one(pages).await.unwrap().get(0);
    let skipped = without_floors.saturating_sub(with_floors);
    assert!(skipped > table_pages.cast_unsigned() * 9 / 10, "{skipped} of {table_pages} pages were skipped");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_poll_for_due_messages_skips_the_dead_rows_of_the_counters() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let _holder = hold_snapshot(&db, &[&node]).await;
    node.accept(node.message("target")).await.unwrap();
    db.sql(END_COUNTER_SHARDS).await;

    let floors = internals::floors(&node.store).unwrap();
    let without_floors = blocks_read(&db, statement("due"), "0, NULL, true, '{}'").await;
    let with_floors = blocks_read(&db, statement("due"), &format!("0, '{floors}', true, '{{target}}'")).await;

    assert!(with_floors * 3 < without_floors, "{with_floors} of {without_floors} blocks");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_sums_of_the_backlogs_skip_the_dead_rows_of_settled_claims() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let _holder = hold_snapshot(&db, &[&node]).await;
    db.sql(SETTLE_CLAIMS).await;

    node.store.due().await.unwrap();

    let from_the_start = blocks_read(&db, SUM_BACKLOGS, "0").await;
    let from_the_floor =
        blocks_read(&db, SUM_BACKLOGS, &internals::claim_floor(&node.store).to_string()).await;
    assert!(from_the_floor * 3 < from_the_start, "{from_the_floor} of {from_the_start} blocks");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_polls_after_a_start_extend_the_leases_only_once() {
    let db = TestDatabase::migrated().await;
    db.sql(SLOW_EXTENSIONS).await;
    let node = Node::start(&db.url, 1);

    try_join_all((0..4).map(|_| node.store.due())).await.unwrap();

    let count: i64 = db.connect().await.fetch_one("SELECT count(*) FROM extensions").await.unwrap().get(0);
    assert_eq!(count, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_poll_finds_the_first_message_of_a_target_that_another_node_has_accepted() {
    let db = TestDatabase::migrated().await;
    let (node, other) = (Node::start(&db.url, 1), Node::start(&db.url, 2));
    let _holder = hold_snapshot(&db, &[&node]).await;

    other.accept(other.message("target")).await.unwrap();
    other.stop().await;

    wait_until("the target is due", || async { node.store.due().await.unwrap().0 == [service("target")] })
        .await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_poll_sees_a_write_of_another_node_to_a_target_that_was_busy_lately() {
    let db = TestDatabase::migrated().await;
    let (node, other) = (Node::start(&db.url, 1), Node::start(&db.url, 2));
    deliver_head(&other, other.accept(other.message("target")).await.unwrap().id).await;
    let _holder = hold_snapshot(&db, &[&node]).await;
    let in_hours = |hours| other.clock.now().plus(Duration::from_hours(hours));
    let schedule = async |target, hours| {
        other.accept(NewMessage { deliver_at: Some(in_hours(hours)), ..other.message(target) }).await.unwrap()
    };

    // Only the counters tell of this message, so the node has also read that `target` is empty.
    schedule("idle", 3).await;
    wait_until("the node has read the counters", || async { node.store.due().await.unwrap().1.is_some() })
        .await;
    schedule("target", 1).await;

    let next = node.store.due().await.unwrap().1.unwrap();
    assert!(next < in_hours(2), "{next:?}");
    other.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_that_a_dead_node_has_put_below_the_floor_is_delivered() {
    let db = TestDatabase::migrated().await;
    let (node, other) = (Node::start(&db.url, 1), Node::start(&db.url, 2));
    let _holder = hold_snapshot(&db, &[&node]).await;
    let id = other.accept(other.message("target")).await.unwrap().id;
    let claim = other.claim("target", 1).await.remove(0).claim;

    let retry =
        SettleOutcome::RetryAt { at: other.clock.now().plus(Duration::from_secs(3_600)), counted: true };
    other.store.settle(vec![Settlement::without_attempt(claim, retry)], deadline()).await.unwrap();
    other.stop().await;
    // Between two milliseconds, as `now()` in an operator's statement gives it.
    db.sql("UPDATE deliveries SET due = hub_now() - interval '60.0001 s'").await;

    deliver_head(&node, id).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_goes_on_after_a_commit_whose_mark_is_below_the_floor() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let _holder = hold_snapshot(&db, &[&node]).await;
    let send = async |key| node.accept(node.keyed_message(key)).await.unwrap().id;
    let [head, next] = [send("slow").await, send("slow").await];

    let mut late = db.connect().await;
    late.execute(AssertSqlSafe(format!("BEGIN; DELETE FROM deliveries WHERE id = '{head}'"))).await.unwrap();
    let mark: i64 = late.fetch_one("SELECT max(id) FROM key_marks").await.unwrap().get(0);
    wait_until("the floor has passed the mark", || async {
        deliver_head(&node, send("other").await).await;
        internals::first_mark(&node.store) > mark
    })
    .await;
    late.execute("COMMIT").await.unwrap();

    deliver_head(&node, next).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_floors_end_with_the_snapshot() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);

    hold_snapshot(&db, &[&node]).await.close().await.unwrap();

    wait_until("the node has no floors", || async { internals::floors(&node.store).is_none() }).await;
    node.stop().await;
}
