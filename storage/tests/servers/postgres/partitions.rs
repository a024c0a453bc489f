//! Tests of partitions, keys and retention across midnight.

use std::sync::Arc;
use std::time::Duration;

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::message::{Attempt, AttemptOutcome, Filter, Fingerprint, IdempotencyKey, NewMessage};
use hub_core::port::{Clock, Consistency, DeliveryQueue, MessageStore};
use hub_core::time::Timestamp;
use hub_storage::suite::ManualClock;

use super::harness::{Node, TestDatabase, advance, deadline, wait_until};

const DAY: Duration = Duration::from_secs(24 * 3600);

async fn deliver(node: &Node) {
    let claimed = node.claim("target", 10).await;
    assert!(!claimed.is_empty());
    let settlements = claimed.iter().map(|one| {
        let attempt = Attempt {
            number: one.claim.attempt,
            node: one.claim.owner,
            instance: None,
            started_at: node.clock.now(),
            duration_ms: 1,
            outcome: AttemptOutcome::Delivered,
            http_status: Some(204),
            error_class: None,
            response: None,
        };
        Settlement {
            claim: one.claim.clone(),
            outcome: SettleOutcome::Delivered,
            attempt: Some(attempt),
            error: None,
            urgent: false,
        }
    });
    let done = node.store.settle(settlements.collect(), deadline()).await.unwrap();
    assert!(done.iter().all(|done| *done));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn messages_and_keys_work_across_midnight() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    let midnight = Timestamp::from_millis((clock.now().as_millis() / 86_400_000 + 1) * 86_400_000);
    advance(&db, &clock, midnight.since(clock.now()).saturating_sub(Duration::from_millis(1))).await;
    let with_key = || {
        let mut message = node.message("target");
        let caller = "caller".to_owned();
        let key = "key".to_owned();
        message.idempotency = Some(IdempotencyKey { caller, key, fingerprint: Fingerprint([1; 16]) });
        message
    };
    let before = node.accept(with_key()).await.unwrap();
    advance(&db, &clock, Duration::from_millis(1)).await;
    let after = node.accept(node.message("target")).await.unwrap();
    let again = node.accept(with_key()).await.unwrap();
    assert_eq!((again.id, again.replayed), (before.id, true), "the key outlives its day");
    let days = db.query_i64("SELECT count(DISTINCT tableoid) FROM messages").await;
    assert_eq!(days, 2, "each in the partition of its day");
    let page = node.store.list(&Filter::default(), None, 10).await.unwrap();
    let ids: Vec<_> = page.items.iter().map(|record| record.message.id).collect();
    assert_eq!(ids, [after.id, before.id], "newest first, over midnight");
    deliver(&node).await;
    for id in [before.id, after.id] {
        let record = node.store.get(id, Consistency::Linearizable, deadline()).await.unwrap().unwrap();
        assert_eq!(record.attempts.len(), 1);
    }
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_partition_of_a_day_is_dropped_once_it_is_empty() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    let old = node.accept(node.message("target")).await.unwrap();
    deliver(&node).await;
    let open = node.accept(node.message("target")).await.unwrap();
    let day = "SELECT count(*) FROM pg_class WHERE relname IN ('messages_20270115', 'attempts_20270115')";
    assert_eq!(db.query_i64(day).await, 2);
    let sweep = async || {
        let report = node.store.sweep(&|_| true, DAY, 100, deadline()).await.unwrap();
        report.pruned
    };
    advance(&db, &clock, DAY * 2).await;
    assert_eq!(sweep().await, 1, "the old one goes by itself");
    assert_eq!(db.query_i64(day).await, 2, "its day stays for the open one");
    assert!(node.store.get(old.id, Consistency::Linearizable, deadline()).await.unwrap().is_none());
    assert!(node.store.get(open.id, Consistency::Linearizable, deadline()).await.unwrap().is_some());
    deliver(&node).await;
    // A session that reads the partition locks it, and the sweep does not wait for that session.
    let mut holder = db.connect().await;
    sqlx::raw_sql("BEGIN; SELECT count(*) FROM messages").execute(&mut holder).await.unwrap();
    advance(&db, &clock, DAY).await;
    assert_eq!(sweep().await, 1);
    assert_eq!(db.query_i64(day).await, 2, "empty, but held");
    sqlx::raw_sql("COMMIT").execute(&mut holder).await.unwrap();
    advance(&db, &clock, Duration::from_secs(120)).await;
    sweep().await;
    assert_eq!(db.query_i64(day).await, 0, "now the day is gone");
    node.accept(node.message("target")).await.unwrap();
    node.stop().await;
}

/// As many dead letters as one search reads.
async fn many_dead_letters(db: &TestDatabase) {
    db.sql("SELECT hub_make_partitions(hub_now(), hub_now())").await;
    db.sql(
        "INSERT INTO messages (id, sender_service, target_service, message_type, content, created_at, priority, too_old_at, \
          status, processed_at) \
         SELECT (left(hub_id_at(hub_now())::text, 14) || '7000-8000-' || lpad(to_hex(n), 12, '0'))::uuid, 'sender', 'target', \
          'a', '0', hub_now(), 4, hub_now(), 'dead_letter', hub_now() FROM generate_series(1, 10000) n",
    )
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_search_for_old_messages_does_not_pass_all_dead_letters_at_once() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    many_dead_letters(&db).await;
    advance(&db, &clock, Duration::from_millis(1)).await;
    node.accept(node.message("target")).await.unwrap();
    deliver(&node).await;
    advance(&db, &clock, DAY * 2).await;
    let mut pruned = Vec::new();
    for _ in 0..3 {
        pruned.push(node.store.sweep(&|_| true, DAY, 100, deadline()).await.unwrap().pruned);
    }
    assert_eq!(pruned, [0, 1, 0], "the first search reads the dead letters, the second goes on after them");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_becomes_old_does_not_wait_for_the_search_through_dead_letters() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    many_dead_letters(&db).await;
    advance(&db, &clock, DAY).await;
    node.accept(node.message("target")).await.unwrap();
    deliver(&node).await;
    advance(&db, &clock, DAY).await;
    let swept = node.store.sweep(&|_| true, DAY, 100, deadline()).await.unwrap();
    assert_eq!(swept.pruned, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_was_delivered_late_is_pruned_although_every_sweep_is_full() {
    let second = Duration::from_secs(1);
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    let deliver_at = Some(clock.now().plus(second * 3));
    let late = node.accept(NewMessage { deliver_at, ..node.message("target") }).await.unwrap();

    for _ in 0..10 {
        node.accept(node.message("target")).await.unwrap();
        deliver(&node).await;
        advance(&db, &clock, second * 2).await;
        node.store.sweep(&|_| true, second, 1, deadline()).await.unwrap();
    }

    assert!(node.store.get(late.id, Consistency::Linearizable, deadline()).await.unwrap().is_none());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_few_dead_letters_do_not_keep_the_space_of_their_day() {
    let db = TestDatabase::with_manual_clock().await;
    let clock = Arc::new(ManualClock::default());
    let node = Node::start_with(&db.url, 1, clock.clone(), |_| {});
    many_dead_letters(&db).await;
    db.sql("UPDATE messages SET content = to_json(repeat('x', 1000))").await;
    db.sql("DELETE FROM messages WHERE id NOT IN (SELECT id FROM messages ORDER BY ctid DESC LIMIT 3)").await;
    db.sql("VACUUM messages").await;
    let size = async || db.query_i64("SELECT pg_total_relation_size('messages_20270115')").await;
    let sweep_after = async |time| {
        advance(&db, &clock, time).await;
        node.store.sweep(&|_| true, DAY, 100, deadline()).await.unwrap();
    };

    sweep_after(DAY).await;
    assert!(size().await > 10 << 20, "its last messages are not old yet");

    let mut reader = db.connect().await;
    sqlx::raw_sql("BEGIN; SELECT count(*) FROM messages").execute(&mut reader).await.unwrap();
    sweep_after(DAY).await;
    assert!(size().await > 10 << 20, "the sweep does not wait for a reader");
    sqlx::raw_sql("COMMIT").execute(&mut reader).await.unwrap();

    wait_until("the partition is compacted", || async {
        sweep_after(Duration::from_secs(60)).await;
        size().await < 1 << 20
    })
    .await;
    assert_eq!(db.query_i64("SELECT count(*) FROM message_status WHERE status = 'dead_letter'").await, 3);
    node.stop().await;
}
