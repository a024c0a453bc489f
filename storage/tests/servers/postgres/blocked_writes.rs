//! Tests of servers that answer but cannot write: messages are refused quickly with the cause, and accepted
//! again automatically.

use std::sync::Arc;
use std::time::Duration;

use hub_core::message::NewMessage;
use hub_core::port::{DeliveryQueue, FreeSlots, StoreError};
use hub_storage::postgres::probe;
use hub_storage::suite::ManualClock;
use hub_test_servers::{Kind, Server};
use sqlx::{Connection, Executor};

use super::harness::{LEASE, Node, TestDatabase, advance, deadline, service, wait_until};
use super::multi_node::delivered;

/// No call may hang for longer, even on a loaded machine. Messages have a deadline of one minute here, so it
/// is not the deadline that ends the call.
const MAX_CALL_DURATION: Duration = Duration::from_secs(10);

async fn send(node: &Node) -> (NewMessage, Result<(), StoreError>) {
    let message = node.message("target");
    let sent = tokio::time::timeout(MAX_CALL_DURATION, node.accept(message.clone())).await;
    (message, sent.expect("it does not hang").map(drop))
}

fn is_refused(result: &Result<(), StoreError>, expected: &str) -> bool {
    matches!(result, Err(StoreError::Unavailable { reason, retryable: true }) if reason.contains(expected))
}

/// Checks that accepted messages exist and refused ones do not.
async fn assert_results_match_rows(db: &TestDatabase, sent: &[(NewMessage, Result<(), StoreError>)]) {
    for (message, result) in sent {
        let there = db.query_i64(&format!("SELECT count(*) FROM messages WHERE id = '{}'", message.id)).await;
        match result {
            Ok(()) => assert_eq!(there, 1, "an accepted message is lost"),
            Err(StoreError::Unavailable { .. }) => assert_eq!(there, 0, "a refused message is there"),
            Err(StoreError::Unknown(_)) => {}
            Err(error) => panic!("{error}"),
        }
    }
    db.assert_counters_match().await;
}

/// Waits until messages are accepted and no problem is reported.
async fn wait_until_healthy(node: &Node) {
    wait_until("messages are taken again", || async { send(node).await.1.is_ok() }).await;
    wait_until("nothing is wrong any more", || async { node.store.write_problem().is_none() }).await;
}

/// The problem that `doctor` finds.
async fn diagnosed_problem(db: &TestDatabase) -> String {
    probe(db.secret(), deadline()).await.unwrap().write_problem.unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_are_refused_with_the_name_of_the_session_that_locks_the_tables() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut sent = vec![send(&node).await];
    assert_eq!(diagnosed_problem(&db).await, "", "nothing is wrong");
    let mut outsider = db.connect().await;
    outsider.execute("SET application_name = 'report'; BEGIN; LOCK TABLE messages").await.unwrap();
    sent.push(send(&node).await);
    assert!(is_refused(&sent[1].1, ""), "{:?}", sent[1].1);
    wait_until("the cause is known", || async {
        node.store.write_problem().is_some_and(|why| why.contains("(report)"))
    })
    .await;
    sent.push(send(&node).await);
    assert!(is_refused(&sent[2].1, "the table messages"), "{:?}", sent[2].1);
    let doctor = diagnosed_problem(&db).await;
    assert!(doctor.contains("is locked by session") && doctor.contains("(report)"), "{doctor}");
    outsider.execute("COMMIT").await.unwrap();
    wait_until_healthy(&node).await;
    assert_results_match_rows(&db, &sent).await;
    outsider.close().await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_that_breaks_a_constraint_is_refused_for_good_and_the_others_can_be_written() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    for _ in 0..2 {
        node.accept(node.message("target")).await.unwrap();
    }
    let ends: Vec<_> = node.claim("target", 2).await.iter().map(|one| delivered(&node, one)).collect();
    let id = ends[0].claim.message;
    db.sql(&format!(
        "ALTER TABLE messages ADD CONSTRAINT picky CHECK (id <> '{id}' OR status <> 'delivered')"
    ))
    .await;
    let refused = node.store.settle(ends.clone(), deadline()).await;
    assert!(
        matches!(&refused, Err(StoreError::Unavailable { reason, retryable: false }) if reason.contains("picky")),
        "{refused:?}"
    );
    assert_eq!(node.store.settle(ends[1..].to_vec(), deadline()).await.unwrap(), [true]);
    assert_eq!(node.store.write_problem(), None, "it still accepts messages");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_waits_for_a_standby_is_unknown() {
    let server = Server::launch(Kind::Postgres).await.unwrap();
    let db = TestDatabase { url: server.url() };
    hub_storage::postgres::prepare(db.secret(), deadline()).await.unwrap();
    // Set before any session starts.
    server.sql("ALTER SYSTEM SET synchronous_standby_names = 'gone'").await.unwrap();
    server.sql("SELECT pg_reload_conf()").await.unwrap();
    wait_until("it is known", || async {
        server.sql("SHOW synchronous_standby_names").await.unwrap() == "gone"
    })
    .await;
    let node = Node::start(&db.url, 1);
    let first = send(&node).await;
    assert!(matches!(&first.1, Err(StoreError::Unknown(why)) if why.contains("standby")), "{:?}", first.1);
    server.sql("ALTER SYSTEM RESET synchronous_standby_names").await.unwrap();
    server.sql("SELECT pg_reload_conf()").await.unwrap();
    wait_until_healthy(&node).await;
    let there = db.query_i64(&format!("SELECT count(*) FROM messages WHERE id = '{}'", first.0.id)).await;
    assert_eq!(there, 1, "it had been done");
    db.assert_counters_match().await;
    node.stop().await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_result_is_still_written_if_its_lease_ended_while_the_tables_were_locked() {
        let db = TestDatabase::with_manual_clock().await;
        let clock = Arc::new(ManualClock::default());
        let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
        for _ in 0..2 {
            node.accept(node.message("target")).await.unwrap();
        }
        let claimed = node.claim("target", 2).await;
        let mut outsider = db.connect().await;
        outsider.execute("BEGIN; LOCK TABLE deliveries").await.unwrap();
        wait_until("writes are held back", || async { node.store.write_problem().is_some() }).await;
        advance(&db, &clock, LEASE).await;
        // After a shorter lock, the results would get less time.
        tokio::time::sleep(Duration::from_secs(5)).await;
        outsider.execute("COMMIT").await.unwrap();
        // This also ends leases.
        wait_until("the lock is gone", || async { node.store.due().await.is_ok() }).await;
        let end = delivered(&node, &claimed[0]);
        assert_eq!(node.store.settle(vec![end], deadline()).await.unwrap(), [true]);
        wait_until("the other lease is ended", || async {
            let want = FreeSlots::new(service("target"), 1, LEASE);
            node.store.claim(vec![want], deadline()).await.is_ok_and(|claimed| !claimed.is_empty())
        })
        .await;
        outsider.close().await.unwrap();
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_standby_that_is_gone_is_named_and_holds_nobody_up() {
        let server = Server::launch(Kind::Postgres).await.unwrap();
        let db = TestDatabase { url: server.url() };
        hub_storage::postgres::prepare(db.secret(), deadline()).await.unwrap();
        let node = Node::start(&db.url, 1);
        let mut sent = vec![send(&node).await];
        server.sql("ALTER SYSTEM SET synchronous_standby_names = 'gone'").await.unwrap();
        server.sql("SELECT pg_reload_conf()").await.unwrap();
        // The server's sessions notice the change one after the other.
        wait_until("the standby is waited for", || async {
            node.store.write_problem().is_some_and(|why| why.contains("\"gone\""))
        })
        .await;
        sent.push(send(&node).await);
        assert!(is_refused(&sent[1].1, "synchronous_standby_names"), "{:?}", sent[1].1);
        assert!(diagnosed_problem(&db).await.contains("synchronous_standby_names"));
        // A write that waits for the standby cannot be cancelled, so no more may follow it.
        tokio::time::sleep(Duration::from_secs(15)).await;
        let sessions = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'message-hub'";
        assert!(db.query_i64(sessions).await <= 16, "sessions pile up");
        server.sql("ALTER SYSTEM RESET synchronous_standby_names").await.unwrap();
        server.sql("SELECT pg_reload_conf()").await.unwrap();
        wait_until_healthy(&node).await;
        assert_results_match_rows(&db, &sent).await;
        node.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_full_disk_is_named() {
        let server = Server::launch(Kind::Postgres).await.unwrap();
        server.exec(&["mkdir", "-m", "700", "/dev/shm/disk"]).await.unwrap();
        server.sql("CREATE TABLESPACE small LOCATION '/dev/shm/disk'").await.unwrap();
        server.sql("ALTER DATABASE message_hub SET default_tablespace = small").await.unwrap();
        let db = TestDatabase { url: server.url() };
        hub_storage::postgres::prepare(db.secret(), deadline()).await.unwrap();
        let node = Node::start(&db.url, 1);
        let mut sent = vec![send(&node).await];
        let fill = "dd if=/dev/zero of=/dev/shm/filler bs=1M 2>&1; dd if=/dev/zero of=/dev/shm/rest bs=4k 2>&1 || true";
        let told = server.exec(&["sh", "-c", fill]).await.unwrap();
        assert!(told.contains("No space left on device"), "{told}");
        while !is_refused(&sent.last().unwrap().1, "(53100)") {
            sent.push(send(&node).await);
            assert!(sent.len() < 10_000, "never refused");
        }
        let trouble = node.store.write_problem().expect("it is known at once");
        assert!(trouble.contains("No space left on device"), "{trouble}");
        assert!(diagnosed_problem(&db).await.contains("No space left on device"));
        // No more messages are sent. The node must detect the recovery by itself, and not too early.
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(node.store.write_problem().is_some(), "there is no room yet");
        server.exec(&["rm", "/dev/shm/filler", "/dev/shm/rest"]).await.unwrap();
        wait_until("it is found out", || async { node.store.write_problem().is_none() }).await;
        wait_until_healthy(&node).await;
        assert_results_match_rows(&db, &sent).await;
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_failure_of_the_connection_leaves_the_outcome_unknown() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    // The error of a connection pooler that loses the server during a commit.
    db.sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS \
         $$ BEGIN RAISE 'server conn crashed?' USING ERRCODE = '08P01'; END $$; \
         CREATE TRIGGER fail AFTER INSERT ON deliveries FOR EACH ROW EXECUTE FUNCTION fail()",
    )
    .await;
    let result = node.accept_within(node.message("target"), Duration::from_secs(2)).await;
    assert!(matches!(&result, Err(StoreError::Unknown(_))), "{result:?}");
    node.stop().await;
}
