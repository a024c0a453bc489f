//! Tests of connections that break, and of servers that go away or stop writing: no acknowledged message is
//! lost, nothing is written twice, and an uncertain outcome is reported as unknown.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use hub_core::audit::Record;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Fingerprint, HoldKind, IdempotencyKey, NewMessage, Status};
use hub_core::port::{
    AcceptMode, AuditLog, CancelOutcome, Consistency, ConsumerQueue, DeliveryQueue, FreeSlots,
    HoldResolution, MessageStore, StoreError, Take, TransactionStore,
};
use hub_core::transaction::TransactionId;
use hub_storage::postgres::{BrokerPublisher, DeadLetterNotice, Outgoing};
use hub_storage::suite::RealClock;
use parking_lot::Mutex;
use uuid::Uuid;

use super::harness::{LEASE, Node, TestDatabase, deadline, service, wait_until};
use super::multi_node::delivered;
use super::proxy::Proxy;

/// With the end of the query, so that `READ COMMITTED` does not match.
pub(super) const COMMIT: &str = "COMMIT\0";

const KILL: &str = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity \
     WHERE datname = current_database() AND application_name = 'message-hub'";

async fn stored(db: &TestDatabase) -> HashSet<Uuid> {
    let ids = sqlx::query_scalar("SELECT id FROM messages").fetch_all(&mut db.connect().await).await;
    ids.unwrap().into_iter().collect()
}

/// Sends until `done`. Returns the ids that were acknowledged, those whose outcome is unknown, and those that
/// were certainly refused.
async fn send(node: &Node, done: &tokio_util::sync::CancellationToken) -> [Vec<Uuid>; 3] {
    let mut outcomes = [Vec::new(), Vec::new(), Vec::new()];
    while !done.is_cancelled() {
        let message = node.message("target");
        let id = message.id.0;
        match node.accept(message).await {
            Ok(accepted) => {
                assert_eq!((accepted.id.0, accepted.replayed), (id, false));
                outcomes[0].push(id);
            }
            Err(StoreError::Unknown(_)) => outcomes[1].push(id),
            Err(StoreError::Unavailable { retryable: true, .. }) => outcomes[2].push(id),
            Err(error) => panic!("{error}"),
        }
    }
    outcomes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_connections_lose_and_double_nothing() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    node.slots.grant(&service("target"), 200);
    let done = tokio_util::sync::CancellationToken::new();
    let kill = async {
        let mut killed = 0;
        while killed < 30 {
            killed += db.query_i64(KILL).await;
            tokio::time::sleep(Duration::from_millis(30)).await;
        }
        done.cancel();
    };
    let senders = futures::future::join_all((0..8).map(|_| send(&node, &done)));
    let ((), outcomes) = tokio::join!(kill, senders);
    let stored = stored(&db).await;
    let acknowledged: Vec<Uuid> = outcomes.iter().flat_map(|[yes, ..]| yes.clone()).collect();
    assert!(!acknowledged.is_empty(), "nothing was accepted between the kills");
    assert!(acknowledged.iter().all(|id| stored.contains(id)), "an acknowledged message is lost");
    let refused = outcomes.iter().flat_map(|[.., no]| no);
    assert!(refused.clone().all(|id| !stored.contains(id)), "a message that was refused is there");
    let unknown: usize = outcomes.iter().map(|[_, unknown, _]| unknown.len()).sum();
    assert!(stored.len() <= acknowledged.len() + unknown, "more is stored than was sent");
    db.assert_counters_match().await;
    // The node recovers without a restart.
    wait_until("it works again", || async { node.accept(node.message("target")).await.is_ok() }).await;
    node.stop().await;
}

/// Starts a node behind a proxy, with one flusher whose connection has already prepared the statement.
pub(super) async fn behind_proxy() -> (TestDatabase, Proxy, Node) {
    behind_proxy_with(None).await
}

async fn behind_proxy_with(publisher: Option<Arc<dyn BrokerPublisher>>) -> (TestDatabase, Proxy, Node) {
    let db = TestDatabase::migrated().await;
    let proxy = Proxy::start(&db.url).await;
    let node = Node::start_with_ports(
        |ports| ports.publisher = publisher,
        proxy.url(),
        1,
        Arc::new(RealClock),
        |options| {
            options.flushers = 1;
        },
    );
    for _ in 0..3 {
        node.accept(node.message("warm")).await.unwrap();
    }
    (db, proxy, node)
}

/// Accepts a message whose insert is committed, but not answered.
async fn accept_unanswered(
    db: &TestDatabase,
    proxy: &Proxy,
    node: &Node,
    within: Option<Duration>,
) -> (NewMessage, Result<bool, StoreError>) {
    let message = node.message("target");
    proxy.cut_response_to(&message.content, within.is_some());
    let result = node.accept_within(message.clone(), within.unwrap_or(Duration::from_secs(60))).await;
    assert_eq!(proxy.cuts(), 1, "the answer was cut off");
    let there = db.query_i64(&format!("SELECT count(*) FROM messages WHERE id = '{}'", message.id)).await;
    assert_eq!(there, 1, "after the commit");
    (message, result.map(|accepted| accepted.replayed))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_lost_after_the_commit_is_asked_for_again() {
    let (db, proxy, node) = behind_proxy().await;
    node.slots.grant(&service("target"), 1);
    let (message, result) = accept_unanswered(&db, &proxy, &node, None).await;
    assert!(!result.unwrap(), "it is the first, not a replay");
    let count = db.query_i64("SELECT count(*) FROM messages WHERE target_service = 'target'").await;
    assert_eq!(count, 1, "written once");
    // The node uses the claim that was written with the message.
    let handed = node.next_claimed().await;
    assert_eq!(handed.iter().map(|one| one.message.id).collect::<Vec<_>>(), [message.id]);
    assert_eq!(node.slots.free(&service("target")), 0);
    db.assert_counters_match().await;
    node.stop().await;
}

/// A publisher whose broker accepts everything.
#[derive(Default)]
struct RecordingPublisher(Mutex<Vec<MessageId>>);

impl BrokerPublisher for RecordingPublisher {
    fn reserve(&self, _: &ServiceName) -> Option<Duration> {
        Some(Duration::from_secs(25))
    }

    fn cancel_reservation(&self, _: &ServiceName) {}

    fn publish(&self, messages: Vec<Outgoing>) {
        self.0.lock().extend(messages.into_iter().map(|message| message.id));
    }

    fn publish_dead_letters(&self, _: Vec<DeadLetterNotice>) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_whose_answer_was_lost_is_published_at_once() {
    let recorder = Arc::new(RecordingPublisher::default());
    let (db, proxy, node) = behind_proxy_with(Some(recorder.clone())).await;
    let (message, result) = accept_unanswered(&db, &proxy, &node, None).await;
    assert!(!result.unwrap(), "it is the first, not a replay");
    assert!(recorder.0.lock().contains(&message.id));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_whose_outcome_stayed_unknown_is_found_at_once_to_be_published() {
    let (db, proxy, node) = behind_proxy_with(Some(Arc::<RecordingPublisher>::default())).await;
    let (message, result) = accept_unanswered(&db, &proxy, &node, Some(Duration::from_secs(3))).await;
    assert!(matches!(result, Err(StoreError::Unknown(_))), "{result:?}");
    proxy.set_down(false);
    let free =
        format!("SELECT count(*) FROM deliveries WHERE id = '{}' AND publish_after IS NULL", message.id);
    wait_until("no node has undertaken to publish it", || async { db.query_i64(&free).await == 1 }).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_outcome_that_nobody_can_tell_is_unknown_and_its_claim_is_given_back() {
    let (db, proxy, node) = behind_proxy().await;
    node.slots.grant(&service("target"), 1);
    let (message, result) = accept_unanswered(&db, &proxy, &node, Some(Duration::from_secs(6))).await;
    assert!(matches!(result, Err(StoreError::Unknown(_))), "{result:?}");
    assert_eq!(node.slots.free(&service("target")), 1, "the slot is free");
    // The node now knows that nothing can be sent, so it refuses the next message without waiting for the
    // deadline.
    let refused = tokio::time::timeout(Duration::from_secs(50), node.accept(node.message("target"))).await;
    let refused = refused.expect("it does not wait for the deadline");
    assert!(matches!(refused, Err(StoreError::Unavailable { retryable: true, .. })), "{refused:?}");
    proxy.set_down(false);
    wait_until("the claim is given back", || async {
        let record = node.store.get(message.id, Consistency::Linearizable, deadline()).await;
        record.is_ok_and(|record| record.unwrap().status == Status::Pending)
    })
    .await;
    let claimed = node.claim("target", 5).await;
    assert_eq!(claimed.iter().map(|one| one.claim.attempt).collect::<Vec<_>>(), [2]);
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn claims_that_nobody_got_are_given_back() {
    let (db, proxy, node) = behind_proxy().await;
    node.accept(node.message("target")).await.unwrap();
    let want = hub_core::port::FreeSlots::new(service("target"), 1, Duration::from_secs(3_600));
    proxy.cut_response_to(COMMIT, false);
    let lost = node.store.claim(vec![want], deadline()).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    assert_eq!(proxy.cuts(), 1);
    wait_until("the message can be claimed", || async { !node.claim("target", 1).await.is_empty() }).await;
    db.assert_counters_match().await;
    node.stop().await;
}

fn take_one(lease: Duration) -> Take {
    Take::new(service("target"), 1, lease)
}

/// Waits until the only lease that was granted is released, and has used no retry.
async fn wait_until_released(db: &TestDatabase) {
    let ended = "SELECT count(*) FROM deliveries WHERE target = 'target' AND attempt = 1 AND owner IS NULL";
    wait_until("the lease has ended", || async { db.query_i64(ended).await == 1 }).await;
    assert_eq!(db.query_i64("SELECT sum(retry_count) FROM deliveries").await, 0, "it has expired");
    db.assert_counters_match().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_no_consumer_got_is_released_after_an_outage_that_outlasts_it() {
    let (db, proxy, node) = behind_proxy().await;
    node.accept(node.message("target")).await.unwrap();
    let lease = Duration::from_millis(100);

    proxy.cut_response_to(COMMIT, true);
    let lost = node.store.take(take_one(lease), deadline()).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    let overdue =
        "SELECT count(*) FROM deliveries WHERE owner = 0 AND lease_end < now() - interval '1 second'";
    wait_until("the outage has outlasted the lease", || async { db.query_i64(overdue).await == 1 }).await;
    proxy.set_down(false);

    wait_until_released(&db).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_is_committed_after_its_deadline_is_released() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    node.accept(node.message("target")).await.unwrap();
    // Like a slow standby, this holds up the commit, also after the node has closed its connection.
    db.sql(
        "CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql SET client_connection_check_interval = 0 \
         AS $$ BEGIN PERFORM pg_sleep(2.5); RETURN NULL; END $$; \
         CREATE CONSTRAINT TRIGGER slow AFTER UPDATE ON deliveries INITIALLY DEFERRED \
         FOR EACH ROW WHEN (NEW.owner = 0) EXECUTE FUNCTION slow()",
    )
    .await;

    let lost = node
        .store
        .take(take_one(Duration::from_secs(3_600)), deadline_in(&node, Duration::from_secs(1)))
        .await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");

    wait_until_released(&db).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_read_only_server_serves_reads_and_is_written_to_again_when_it_recovers() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let first = node.accept(node.message("target")).await.unwrap();
    assert!(node.store.is_writable(deadline()).await.unwrap());
    let name = db.url.rsplit_once('/').unwrap().1.to_owned();
    db.sql(&format!("ALTER DATABASE {name} SET default_transaction_read_only = on")).await;
    db.query_i64(KILL).await;
    wait_until("writes are refused", || async {
        matches!(
            // The outcome of a write that was in progress when the connection broke stays unknown.
            node.accept_within(node.message("target"), Duration::from_secs(2)).await,
            Err(StoreError::Unavailable { retryable: true, reason }) if reason.contains("read-only")
        )
    })
    .await;
    assert!(!node.store.is_writable(deadline()).await.unwrap(), "it is known without a write");
    let record = node.store.get(first.id, Consistency::Linearizable, deadline()).await.unwrap();
    assert_eq!(record.unwrap().message.id, first.id, "reads go on");
    let again = sqlx::query(sqlx::AssertSqlSafe(format!(
        "ALTER DATABASE {name} SET default_transaction_read_only = off"
    )));
    let mut admin = db.connect().await;
    sqlx::query("SET default_transaction_read_only = off").execute(&mut admin).await.unwrap();
    again.execute(&mut admin).await.unwrap();
    wait_until("it is known", || async { node.store.is_writable(deadline()).await.unwrap() }).await;
    wait_until("it writes again", || async { node.accept(node.message("target")).await.is_ok() }).await;
    db.assert_counters_match().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_to_a_silent_server_end_at_their_deadline() {
    let (db, proxy, node) = behind_proxy().await;
    proxy.set_stalled(true);
    let brief = Duration::from_secs(2);
    let calls = (0..6).map(|number| {
        let message = node.message("target");
        let node = &node;
        async move {
            tokio::time::sleep(Duration::from_millis(number * 100)).await;
            (message.id, node.accept_within(message, brief).await)
        }
    });
    let read =
        node.store.get(hub_core::id::MessageId(Uuid::nil()), Consistency::Stale, deadline_in(&node, brief));
    let look = node.store.is_writable(deadline_in(&node, brief));
    let all = async { tokio::join!(futures::future::join_all(calls), read, look) };
    let (results, read, look) =
        tokio::time::timeout(Duration::from_secs(50), all).await.expect("no call hangs");
    assert!(matches!(read, Err(StoreError::Unavailable { retryable: true, .. })), "{read:?}");
    assert!(matches!(look, Err(StoreError::Unavailable { retryable: true, .. })), "{look:?}");
    proxy.set_stalled(false);
    wait_until("it works again", || async { node.accept(node.message("target")).await.is_ok() }).await;
    let stored = stored(&db).await;
    for (id, result) in results {
        match result {
            Err(StoreError::Unknown(_)) => {}
            Err(StoreError::Unavailable { retryable: true, .. }) => {
                assert!(!stored.contains(&id.0), "a message that was refused is there");
            }
            other => panic!("{other:?}"),
        }
    }
    db.assert_counters_match().await;
    node.stop().await;
}

fn deadline_in(node: &Node, within: Duration) -> std::time::Instant {
    node.clock.instant() + within
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn json_that_jsonb_cannot_hold_is_stored() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut odd = node.message("target");
    odd.metadata = Some("{\"a\":\"\\u0000\",\"b\":\"\\ud800\"}".into());
    odd.correlation_id = Some("c\0d".into());
    odd.content = "[\"\\u0000\", 1e400]".into();
    node.accept(odd.clone()).await.unwrap();
    let record = node.store.get(odd.id, Consistency::Linearizable, deadline()).await.unwrap().unwrap();
    assert_eq!((record.message.metadata, record.message.content), (odd.metadata, odd.content));
    let filter = hub_core::message::Filter { correlation_id: odd.correlation_id, ..Default::default() };
    let page = node.store.list(&filter, None, 10).await.unwrap();
    assert_eq!(page.items.len(), 1, "found by its correlation id");
    let mut plain = node.message("target");
    plain.metadata = Some("{\"correlation_id\":\"x\"}".into());
    node.accept(plain).await.unwrap();
    let found = db.query_i64("SELECT count(*) FROM messages WHERE metadata->>'correlation_id' = 'x'").await;
    assert_eq!(found, 1, "metadata can be asked for in SQL");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_result_is_still_written_if_its_lease_ended_while_the_server_was_away() {
    let (_base, proxy, node) = behind_proxy().await;
    for _ in 0..2 {
        node.accept(node.message("target")).await.unwrap();
    }
    let want = FreeSlots::new(service("target"), 2, Duration::from_secs(1));
    let claimed = node.store.claim(vec![want], deadline()).await.unwrap();
    proxy.set_down(true);
    tokio::time::sleep(Duration::from_secs(3)).await;
    proxy.set_down(false);
    // This also ends leases.
    wait_until("it answers again", || async { node.store.due().await.is_ok() }).await;
    let end = delivered(&node, &claimed[0]);
    assert_eq!(node.store.settle(vec![end], deadline()).await.unwrap(), [true]);
    wait_until("the other lease is ended", || async {
        node.store
            .claim(vec![FreeSlots::new(service("target"), 1, LEASE)], deadline())
            .await
            .is_ok_and(|again| again.iter().any(|one| one.message.id == claimed[1].message.id))
    })
    .await;
    node.stop().await;
}

/// The next claim on the same message has the same number, and must stay when the first one is released.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_claim_that_was_rolled_back_takes_no_other_with_it() {
    let (db, proxy, node) = behind_proxy().await;
    node.accept(node.message("target")).await.unwrap();
    let want = || vec![FreeSlots::new(service("target"), 1, LEASE)];
    proxy.cut_before(COMMIT);
    let lost = node.store.claim(want(), deadline()).await;
    assert!(matches!(lost, Err(StoreError::Unknown(_))), "{lost:?}");
    let held = "SELECT count(*) FROM deliveries WHERE owner IS NOT NULL AND attempt = 1";
    assert_eq!(db.query_i64(held).await, 0, "the claim was not rolled back");
    proxy.set_down(false);
    wait_until("it is claimed again", || async {
        node.store.claim(want(), deadline()).await.is_ok_and(|claimed| !claimed.is_empty())
    })
    .await;
    // Meanwhile, the node releases the claim whose answer was lost.
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(db.query_i64(held).await, 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_of_which_a_part_is_written_is_not_refused() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut old = node.message("target");
    let new = node.message("target");
    let caller = "caller".to_owned();
    let key = "key".to_owned();
    old.idempotency = Some(IdempotencyKey { caller, key, fingerprint: Fingerprint([1; 16]) });
    node.accept(old.clone()).await.unwrap();
    // Only looking up the old message fails.
    db.sql("UPDATE idempotency SET accepted_at = 'infinity'").await;
    db.sql(
        "CREATE OR REPLACE FUNCTION hub_millis(moment timestamptz) RETURNS bigint LANGUAGE plpgsql STABLE AS $$ BEGIN \
         IF moment = 'infinity' THEN RAISE 'it fails'; END IF; \
         RETURN round(date_part('epoch', moment) * 1000)::bigint; END $$",
    )
    .await;
    let batch = vec![old, new.clone()];
    let result = node.store.accept(batch, AcceptMode::Each, deadline_in(&node, Duration::from_secs(3))).await;
    assert!(matches!(result, Err(StoreError::Unknown(_))), "{result:?}");
    assert!(stored(&db).await.contains(&new.id.0), "it was committed");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_attempt_that_ends_during_a_cancellation_counts() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let id = node.accept(node.message("target")).await.unwrap().id;
    let mut other = db.connect().await;
    let attempt = format!(
        "BEGIN; UPDATE deliveries SET retry_count = 1, status = 'retrying'; \
         INSERT INTO attempts (id, number, node, started_at, duration_ms, outcome) VALUES ('{id}', 1, 2, now(), 1, 'failed')"
    );
    sqlx::raw_sql(sqlx::AssertSqlSafe(attempt)).execute(&mut other).await.unwrap();
    let end = async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() \
             AND application_name = 'message-hub' AND wait_event_type = 'Lock'";
        wait_until("the cancellation waits", || async { db.query_i64(waiting).await > 0 }).await;
        sqlx::raw_sql("COMMIT").execute(&mut other).await.unwrap();
    };
    let (cancelled, ()) = tokio::join!(node.store.cancel(id, deadline()), end);
    assert_eq!(cancelled.unwrap(), CancelOutcome::Cancelled { may_have_arrived: true });
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_whose_answer_is_lost_is_not_called_unwritten() {
    let (db, proxy, node) = behind_proxy().await;
    let record = Record {
        id: Uuid::from_u128(7),
        at: node.clock.now(),
        actor: "somebody".into(),
        action: "service.pause".into(),
        target: "target".into(),
        reason: Some("it is slow".into()),
    };
    proxy.cut_response_to("it is slow", true);
    let written = node.store.write(vec![record], deadline_in(&node, Duration::from_secs(2))).await;
    assert!(matches!(written, Err(StoreError::Unknown(_))), "{written:?}");
    assert_eq!(db.query_i64("SELECT count(*) FROM audit").await, 1, "it was written");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_messages_of_which_a_part_is_released_are_not_called_unchanged() {
    let db = TestDatabase::migrated().await;
    let node = Node::start(&db.url, 1);
    let mut held = Vec::new();
    for _ in 0..2 {
        let hold = Some(HoldKind::Transaction(TransactionId(Uuid::from_u128(7))));
        held.push(node.accept(NewMessage { hold, ..node.message("target") }).await.unwrap().id);
    }
    db.sql(
        "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'it fails'; END $$; \
         CREATE TRIGGER fails BEFORE UPDATE ON messages FOR EACH ROW EXECUTE FUNCTION fail()",
    )
    .await;
    // More messages than fit into one statement. Only the last one needs an update of `messages`, which
    // fails.
    let mut ends = vec![(held[0], HoldResolution::Release)];
    ends.extend((1_000..2_000).map(|id| (MessageId(Uuid::from_u128(id)), HoldResolution::Release)));
    ends.push((held[1], HoldResolution::Drop { reason: "rolled_back" }));
    let ended = node.store.end_hold(ends, deadline()).await;
    assert!(matches!(ended, Err(StoreError::Unknown(_))), "{ended:?}");
    assert_eq!(db.query_i64("SELECT count(*) FROM deliveries").await, 1, "one was released");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeat_is_not_refused_if_nobody_can_say_what_the_first_try_did() {
    let (_base, proxy, node) = behind_proxy().await;
    let brief = Duration::from_secs(2);
    let hold = Some(HoldKind::Transaction(TransactionId(Uuid::from_u128(7))));
    let held = node.accept(NewMessage { hold, ..node.message("target") }).await.unwrap().id;
    let release = || vec![(held, HoldResolution::Release)];
    assert_eq!(node.store.end_hold(release(), deadline()).await.unwrap(), [Some(Status::Pending)]);
    let claimed = node.claim("target", 1).await;
    let end = delivered(&node, &claimed[0]);
    assert_eq!(node.store.settle(vec![end.clone()], deadline()).await.unwrap(), [true]);

    proxy.cut_before("AS may_have_arrived FROM unnest");
    let released = node.store.end_hold(release(), deadline_in(&node, brief)).await;
    assert!(matches!(released, Err(StoreError::Unknown(_))), "{released:?}");
    proxy.set_down(false);
    wait_until("it works again", || async { node.accept(node.message("target")).await.is_ok() }).await;
    proxy.cut_before("AND a.node = u.node AND a.outcome = u.outcome");
    let settled = node.store.settle(vec![end], deadline_in(&node, brief)).await;
    assert!(matches!(settled, Err(StoreError::Unknown(_))), "{settled:?}");
    node.stop().await;
}
