//! Tests of publishing and consuming: confirmations, the window, retries, dead letters, several nodes.

use std::time::Duration;

use hub_core::delivery::{Claim, SettleOutcome};
use hub_core::message::DeadReason;
use hub_core::port::{AcceptMode, Clock, DeliveryQueue, FreeSlots, MessageStore, QueueSignal};
use hub_storage::rabbitmq::QueueKind;
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::suite::RealClock;

use super::harness::{
    Hub, LEASE, database, deadline, message, options, query_i64, service, settlement, virtual_host,
    wait_until,
};
use super::lock::Lock;

async fn claim(hub: &Hub, target: &str, count: u32) -> Vec<hub_core::port::Claimed> {
    let want = FreeSlots::new(service(target), count, LEASE);
    hub.queue.claim(vec![want], deadline()).await.unwrap()
}

/// Claims one message as soon as it has arrived.
pub(super) async fn claim_one(hub: &Hub, target: &str) -> hub_core::port::Claimed {
    let end = deadline();
    loop {
        if let Some(one) = claim(hub, target, 1).await.pop() {
            return one;
        }
        assert!(RealClock.instant() < end, "no message arrived");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_message_goes_through_the_broker_and_is_delivered_once() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut hub = Hub::start(1, &database, options(&broker));
    hub.wait_until_connected().await;
    hub.deliver(50);
    let mut ids = Vec::new();
    for target in ["a", "b", "dlq.a"] {
        ids.extend(hub.accept(target, 1_500).await);
    }
    hub.assert_delivered_once(&ids).await;
    assert_eq!(query_i64(&database, "SELECT count(*) FROM deliveries").await, 0);
    assert!(hub.metric("confirmed_total") >= 4_500, "each was confirmed");
    wait_until("all is acknowledged", || async {
        // Messages received over a broken connection arrive again over the next one, and are counted twice.
        hub.metric("connections_total") > 1
            || hub.metric("acknowledged_total") == hub.metric("consumed_total")
    })
    .await;
    let mut admin = Admin::connect(options(&broker)).await.unwrap();
    let version = admin.version().await.unwrap();
    assert!(version.starts_with('4'), "{version}");
    for target in ["a", "b", "dlq.a"] {
        let queues = admin.inspect(&service(target)).await.unwrap();
        assert_eq!(queues.work.unwrap().messages, 0, "{queues:?}");
        assert_eq!(queues.dead, None);
    }
    admin.close().await;
    hub.stop().await;
}

/// Claims `count` messages as soon as they have arrived.
async fn claim_all(hub: &Hub, target: &str, count: usize) -> Vec<Claim> {
    let mut claims = Vec::new();
    while claims.len() < count {
        claims.push(claim_one(hub, target).await.claim);
    }
    claims
}

async fn settle_delivered(hub: &Hub, claims: Vec<Claim>) {
    let ends = claims.into_iter().map(|claim| settlement(claim, SettleOutcome::Delivered)).collect();
    assert!(hub.queue.settle(ends, deadline()).await.unwrap().iter().all(|took_effect| *took_effect));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_entry_is_acknowledged_only_when_its_last_message_has_ended() {
    let database = database().await;
    let broker = virtual_host().await;
    let hub = Hub::start(1, &database, options(&broker));
    hub.wait_until_connected().await;
    for target in ["many", "one"] {
        assert!(claim(&hub, target, 100).await.is_empty(), "it only registers interest");
    }
    wait_until("both are consumed", || async { hub.metric("consumers") == 2 }).await;
    hub.accept("many", 10).await;
    let mut claims = claim_all(&hub, "many", 10).await;
    let last = claims.pop().unwrap();
    settle_delivered(&hub, claims).await;
    hub.accept("one", 1).await;
    settle_delivered(&hub, claim_all(&hub, "one", 1).await).await;
    wait_until("an acknowledgement", || async { hub.metric("acknowledged_total") > 0 }).await;
    assert_eq!(hub.metric("acknowledged_total"), 1, "nine of ten have ended");
    settle_delivered(&hub, vec![last]).await;
    wait_until("all is acknowledged", || async { hub.metric("acknowledged_total") == 11 }).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_broker_holds_a_window_and_the_rest_follows() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.window = 100;
    let mut hub = Hub::start(1, &database, settings.clone());
    hub.wait_until_connected().await;
    let ids = hub.accept("target", 1_000).await;
    wait_until("the window is full", || async { hub.metric("confirmed_total") == 100 }).await;
    let parked = "SELECT count(*) FROM deliveries WHERE publish_after IS NULL";
    assert_eq!(query_i64(&database, parked).await, 900);
    let mut admin = Admin::connect(settings).await.unwrap();
    let queues = admin.inspect(&service("target")).await.unwrap();
    assert_eq!(queues.work.unwrap().messages, 100);
    admin.close().await;
    hub.deliver(50);
    hub.assert_delivered_once(&ids).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_without_room_in_the_queue_is_noted_as_parked_only_after_its_write() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.window = 1;
    let hub = Hub::start(1, &database, settings);
    hub.wait_until_connected().await;
    hub.accept("target", 1).await;
    wait_until("the queue is full", || async { hub.metric("confirmed_total") == 1 }).await;
    let mut lock = Lock::on_new_messages(&database).await;
    let is_noted = || hub.state.has_parked(&service("target"));
    let looking = async {
        lock.wait_for_waiter().await;
        assert!(!is_noted(), "a search would not find it yet, and would not be repeated");
        lock.release().await;
    };
    tokio::join!(hub.accept("target", 1), looking);
    wait_until("it is noted", || async { is_noted() }).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_queue_refuses_messages_from_a_node_that_believes_it_has_room() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.window = 100;
    let mut one = Hub::start(1, &database, settings.clone());
    let two = Hub::start(2, &database, settings);
    one.wait_until_connected().await;
    two.wait_until_connected().await;
    let mut ids = one.accept("target", 100).await;
    wait_until("the queue is full", || async { one.metric("confirmed_total") == 100 }).await;
    let end = deadline();
    while two.metric("refused_total") == 0 {
        assert!(RealClock.instant() < end, "never refused: the queue takes all");
        // This is what the node would believe if it had checked before the other one published. The queue's
        // limit is not exact.
        two.state.set_depth(&service("target"), 0);
        ids.extend(two.accept("target", 50).await);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    one.deliver(20);
    one.assert_delivered_once(&ids).await;
    two.stop().await;
    one.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_comes_again_when_it_is_due_and_a_dead_letter_is_shown() {
    let database = database().await;
    let broker = virtual_host().await;
    let hub = Hub::start(1, &database, options(&broker));
    hub.wait_until_connected().await;
    let id = hub.accept("target", 1).await[0];
    let claimed = claim_one(&hub, "target").await;
    let at = RealClock.now().plus(Duration::from_millis(300));
    let retry = settlement(claimed.claim, SettleOutcome::RetryAt { at, counted: true });
    assert_eq!(hub.queue.settle(vec![retry], deadline()).await.unwrap(), [true]);
    tokio::time::sleep(Duration::from_millis(310)).await;
    assert_eq!(hub.queue.due().await.unwrap().0, [service("target")]);
    let again = claim_one(&hub, "target").await;
    assert_eq!((again.message.id, again.claim.attempt, again.retry_count), (id, 2, 1));
    let dead = settlement(again.claim, SettleOutcome::Dead(DeadReason::Rejected));
    assert_eq!(hub.queue.settle(vec![dead], deadline()).await.unwrap(), [true]);
    wait_until("the copy is there", || async { hub.metric("dead_letter_copies_total") == 1 }).await;
    let mut admin = Admin::connect(options(&broker)).await.unwrap();
    let queues = admin.inspect(&service("target")).await.unwrap();
    assert_eq!((queues.work.unwrap().messages, queues.dead.unwrap().messages), (0, 1));
    assert_eq!(admin.purge(QueueKind::DeadLetter, &service("target")).await.unwrap(), Some(1));
    assert_eq!(admin.purge(QueueKind::DeadLetter, &service("another")).await.unwrap(), None);
    admin.close().await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_message_that_dies_while_it_waits_appears_in_the_dead_letter_queue() {
    let database = database().await;
    let broker = virtual_host().await;
    let hub = Hub::start(1, &database, options(&broker));
    hub.wait_until_connected().await;
    let mut old = message(RealClock.now(), 1, "gone");
    old.too_old_at = RealClock.now().plus(Duration::from_millis(200));
    hub.store.accept(vec![old], AcceptMode::Each, deadline()).await.unwrap();
    wait_until("it is buried", || async {
        let report = hub.store.sweep(&|_| false, Duration::from_secs(3600), 10, deadline()).await.unwrap();
        report.dead_lettered == 1
    })
    .await;
    wait_until("the copy is there", || async { hub.metric("dead_letter_copies_total") == 1 }).await;
    let mut admin = Admin::connect(options(&broker)).await.unwrap();
    assert_eq!(admin.inspect(&service("gone")).await.unwrap().dead.unwrap().messages, 1);
    admin.close().await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn prefetched_messages_without_a_free_slot_are_parked_and_delivered_later() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.prefetch_idle_timeout = Duration::from_millis(500);
    let mut hub = Hub::start(1, &database, settings);
    hub.wait_until_connected().await;
    let ids = hub.accept("target", 30).await;
    assert!(claim(&hub, "target", 0).await.is_empty(), "it only registers interest");
    wait_until("they are evicted", || async {
        hub.metric("parked_total") > 0 && hub.metric("consumers") == 0
    })
    .await;
    // The metric counts them before their rows are written.
    let parked = "SELECT count(*) FROM deliveries WHERE publish_after IS NULL";
    wait_until("they are parked", || async { query_i64(&database, parked).await > 0 }).await;
    hub.deliver(10);
    hub.assert_delivered_once(&ids).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_leaves_a_target_gives_its_messages_to_the_others() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    // Messages of targets that are not left are kept for longer than the test waits.
    settings.prefetch_idle_timeout = Duration::from_secs(3_600);
    let one = Hub::start(1, &database, settings.clone());
    let mut two = Hub::start(2, &database, settings);
    one.wait_until_connected().await;
    two.wait_until_connected().await;
    let ids = one.accept("target", 50).await;
    claim(&one, "target", 0).await;
    wait_until("some wait here", || async { one.state.prefetched(&service("target")) > 0 }).await;
    one.queue.release_prefetched(&service("target"));
    wait_until("it is not consumed here", || async { one.metric("consumers") == 0 }).await;
    two.deliver(10);
    claim(&two, "target", 0).await;
    two.assert_delivered_once(&ids).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_drains_leaves_its_messages_to_the_others() {
    let database = database().await;
    let broker = virtual_host().await;
    let one = Hub::start(1, &database, options(&broker));
    let mut two = Hub::start(2, &database, options(&broker));
    one.wait_until_connected().await;
    two.wait_until_connected().await;
    let ids = one.accept("target", 50).await;
    wait_until("it has been told", || async {
        one.queue.next().await == QueueSignal::Due(service("target"))
    })
    .await;
    claim(&one, "target", 0).await;
    wait_until("some wait here", || async { one.state.prefetched(&service("target")) > 0 }).await;
    one.stop().await;
    two.deliver(10);
    claim(&two, "target", 0).await;
    two.assert_delivered_once(&ids).await;
    two.stop().await;
}
