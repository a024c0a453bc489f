//! Commands on many messages, and calls that run out of time beside others.

use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::port::{CancelOutcome, MessageStore, StoreError};
use sqlx::{AssertSqlSafe, Executor};

use super::faults::{COMMIT, behind_proxy};
use super::harness::{Node, TestDatabase, deadline, wait_until};

const CANCELLED: CancelOutcome = CancelOutcome::Cancelled { may_have_arrived: false };
const COUNT_CANCELLED: &str = "SELECT count(*) FROM messages WHERE status = 'cancelled'";

async fn send(node: &Node, count: usize) -> Vec<MessageId> {
    let sends = (0..count).map(|_| async { node.accept(node.message("target")).await.unwrap().id });
    futures::future::join_all(sends).await
}

async fn cancel(node: &Node, ids: &[MessageId]) -> Vec<CancelOutcome> {
    node.store.cancel_many(ids, deadline()).await.into_iter().map(Result::unwrap).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn many_messages_are_cancelled_in_one_transaction() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);

    assert_eq!(cancel(&node, &send(&node, 200).await).await, [CANCELLED; 200]);

    assert_eq!(db.query_i64("SELECT count(DISTINCT xmin::text) FROM messages").await, 1);
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_locked_message_holds_up_no_other_of_its_batch() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let ids = send(&node, 3).await;
    let mut other = db.connect().await;
    let lock = format!("BEGIN; SELECT FROM deliveries WHERE id = '{}' FOR UPDATE", ids[0]);
    other.execute(AssertSqlSafe(lock)).await.unwrap();

    let unlock = async {
        wait_until("the others are cancelled", || async { db.query_i64(COUNT_CANCELLED).await == 2 }).await;
        other.execute("COMMIT").await.unwrap();
    };

    assert_eq!(tokio::join!(cancel(&node, &ids), unlock).0, [CANCELLED; 3]);
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_whose_commit_gets_no_response_still_reports_each_message_as_cancelled() {
    let (db, proxy, node) = behind_proxy().await;
    let ids = send(&node, 3).await;

    proxy.cut_response_to(COMMIT, false);

    assert_eq!(cancel(&node, &ids).await, [CANCELLED; 3]);
    assert_eq!(proxy.cuts(), 1, "the response was cut off");
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_that_run_out_of_time_make_no_send_fail() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let ids = send(&node, 50).await;

    for millis in [0, 1, 2, 5] {
        let soon = node.clock.instant() + Duration::from_millis(millis);
        let cancels = futures::future::join_all(ids.iter().map(|id| node.store.cancel(*id, soon)));
        let results = cancels.await;
        let is_cut_off =
            |result| matches!(result, Err(StoreError::Unavailable { .. } | StoreError::Unknown(_)));
        assert!(results.into_iter().any(is_cut_off) || millis > 0, "no call ran out of time");

        send(&node, 20).await;
    }
    node.stop().await;
}
