//! Tests of servers with little room: for connections, for abandoned statements, and for the locks of many
//! partitions.

use std::time::Duration;

use hub_core::port::{MessageStore, StoreError};
use hub_storage::postgres::prepare;
use hub_test_servers::{Kind, Server};
use sqlx::{Connection, Executor};

use super::harness::{Node, TestDatabase, deadline, service, wait_until};

/// Sends `count` messages, 20 at a time. The server may refuse the node only until the first message is
/// accepted.
async fn send(node: &Node, count: usize) {
    wait_until("the node has a connection", || async {
        match node.accept(node.message("target")).await {
            Ok(_) => true,
            Err(StoreError::Unavailable { retryable: true, .. }) => false,
            Err(error) => panic!("{error}"),
        }
    })
    .await;
    let senders = (0..20).map(|_| async {
        for _ in 0..count / 20 {
            node.accept(node.message("target")).await.unwrap();
            node.claim("target", 3).await;
            node.store.backlog(&service("target")).await.unwrap();
        }
    });
    futures::future::join_all(senders).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_statement_stops_waiting_for_a_lock_after_its_callers_deadline() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let id = node.accept(node.message("target")).await.unwrap().id;
    let mut outsider = db.connect().await;
    outsider.execute("BEGIN; SELECT * FROM deliveries FOR UPDATE").await.unwrap();
    let soon = node.clock.instant() + Duration::from_secs(1);
    assert!(node.store.cancel(id, soon).await.is_err(), "the row is locked");
    let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
         AND application_name = 'message-hub' AND wait_event_type = 'Lock'";
    let ended = tokio::time::timeout(Duration::from_secs(15), async {
        wait_until("nobody waits for the lock", || async { db.query_i64(waiting).await == 0 }).await;
    });
    ended.await.expect("the server ends it early");
    outsider.execute("COMMIT").await.unwrap();
    outsider.close().await.unwrap();
    assert_eq!(db.query_i64("SELECT count(*) FROM deliveries").await, 1, "and nothing was done");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn years_take_few_partitions() {
    let db = TestDatabase::migrated().await;
    db.sql(
        "DO $$ BEGIN FOR week IN 1..150 LOOP \
          PERFORM hub_make_partitions(now() + week * interval '7 days', now() + (week + 1) * interval '7 days'); \
         END LOOP; END $$",
    )
    .await;
    let partitions = "SELECT count(*) FROM pg_inherits WHERE inhparent = 'messages'::regclass";
    let count = db.query_i64(partitions).await;
    assert!(count <= 45, "{count} partitions");
    let days = "SELECT count(*) FROM generate_series(0, 1050, 7) AS day \
         WHERE hub_make_partitions(now() + day * interval '1 day', now() + day * interval '1 day') > 0";
    assert_eq!(db.query_i64(days).await, 0, "each day has a partition");
    // A partition stays until all its days are over, however early it began.
    db.sql("SELECT hub_drop_partitions(now() + interval '1050 days')").await;
    assert!((1..=2).contains(&db.query_i64(partitions).await));
    db.sql("SELECT hub_make_partitions(now(), now() + interval '7 days')").await;
    assert!(db.query_i64(partitions).await >= 9, "partitions are made for days before the existing ones");
}

mod exclusive {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn more_nodes_than_the_server_has_room_for_all_work() {
        let server = Server::launch_with(Kind::Postgres, &["-c", "max_connections=20"]).await.unwrap();
        let db = TestDatabase { url: server.url() };
        prepare(db.secret(), deadline()).await.unwrap();
        let nodes: Vec<Node> = (1..=6).map(|number| Node::start(&db.url, number)).collect();
        futures::future::join_all(nodes.iter().map(|node| send(node, 400))).await;
        for node in nodes {
            node.stop().await;
        }
        assert!(db.query_i64("SELECT count(*) FROM messages").await >= 2_400);
        db.assert_counters_match().await;
    }
}
