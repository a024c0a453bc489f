//! Order per key while writers and promoters race, or die.

use hub_core::id::MessageId;
use hub_core::port::{DeliveryQueue, MessageStore};
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use super::harness::{Node, TestDatabase, deadline, wait_until};
use super::multi_node::delivered;

async fn send(node: &Node) -> MessageId {
    node.accept(node.keyed_message("key")).await.unwrap().id
}

/// Waits for the only message that is due, and delivers it.
pub(super) async fn deliver_head(node: &Node, expected: MessageId) {
    wait_until("the key has a head", || async {
        let claimed = node.claim("target", 10).await;
        let Some(head) = claimed.first() else { return false };
        assert_eq!((claimed.len(), head.message.id), (1, expected));
        assert_eq!(node.store.settle(vec![delivered(node, head)], deadline()).await.unwrap(), [true]);
        true
    })
    .await;
}

/// Removes an open message as every ending does, in a transaction that stays open.
async fn begin_to_end(db: &TestDatabase, id: MessageId) -> PgConnection {
    let mut connection = db.connect().await;
    let ended =
        connection.execute(AssertSqlSafe(format!("BEGIN; DELETE FROM deliveries WHERE id = '{id}'"))).await;
    assert_eq!(ended.unwrap().rows_affected(), 1);
    connection
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_is_inserted_while_the_head_ends_becomes_the_head() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut ending = begin_to_end(&db, send(&node).await).await;
    let next = send(&node).await;
    wait_until("its mark is used up", || async { db.query_i64("SELECT count(*) FROM key_marks").await == 0 })
        .await;
    assert_eq!(db.query_i64("SELECT count(own_due) FROM deliveries").await, 1, "still behind");
    ending.execute("COMMIT").await.unwrap();
    deliver_head(&node, next).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_ends_while_it_is_promoted_does_not_stop_its_key() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let ids = [send(&node).await, send(&node).await, send(&node).await];
    let mut ending = begin_to_end(&db, ids[1]).await;
    let commit = async {
        let blocked = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'transactionid'";
        wait_until("the promoter waits for the row", || async { db.query_i64(blocked).await > 0 }).await;
        ending.execute("COMMIT").await.unwrap();
    };
    tokio::join!(node.store.cancel(ids[0], deadline()), commit).0.unwrap();
    deliver_head(&node, ids[2]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_node_promotes_for_one_that_died_after_its_write() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let ids = [send(&node).await, send(&node).await];
    node.stop().await;
    begin_to_end(&db, ids[0]).await.execute("COMMIT").await.unwrap();
    assert_eq!(db.query_i64("SELECT count(*) FROM deliveries WHERE own_due IS NULL").await, 0, "heads");
    let other = Node::start(&db.url, 2);
    deliver_head(&other, ids[1]).await;
    other.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn two_nodes_that_write_and_promote_one_key_keep_its_order() {
    let db = TestDatabase::migrated().await;
    let nodes = [Node::start(&db.url, 1), Node::start(&db.url, 2)];
    let messages: Vec<_> = (0..100).map(|_| nodes[0].keyed_message("key")).collect();
    // Against the order of the ids.
    let in_turn = |first| messages.iter().rev().zip(nodes.iter().cycle().skip(first));
    let sending = async {
        for (message, node) in in_turn(0) {
            node.accept(message.clone()).await.unwrap();
        }
    };
    let delivering = async {
        for (message, node) in in_turn(1) {
            deliver_head(node, message.id).await;
        }
    };
    tokio::join!(sending, delivering);
    db.assert_counters_match().await;
    for node in nodes {
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_keeps_its_order_in_a_copy_of_the_database_without_sequences() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut sent = vec![send(&node).await, send(&node).await, send(&node).await];

    db.sql("ALTER SEQUENCE key_places RESTART; ALTER SEQUENCE first_places RESTART").await;
    hub_storage::postgres::prepare(db.secret(), deadline()).await.unwrap();
    sent.push(send(&node).await);

    assert_eq!(db.query_i64("SELECT count(DISTINCT first_place) FROM messages").await, 4);
    for id in sent {
        deliver_head(&node, id).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_statement_that_ends_a_delivered_head_promotes_only_the_next_message() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let [first, second, third] = [send(&node).await, send(&node).await, send(&node).await];

    // Without marks, the promoter does nothing.
    db.connect().await.execute("DROP TRIGGER deliveries_mark_delete ON deliveries").await.unwrap();
    assert_eq!(db.query_i64("SELECT count(*) FROM key_marks").await, 0);

    for expected in [first, second, third] {
        deliver_head(&node, expected).await;
    }
    node.stop().await;
}
