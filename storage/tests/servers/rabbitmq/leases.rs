//! Consumers' leases do not involve the broker.

use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::MessageId;
use hub_core::port::{Clock, ConsumerQueue, DeliveryQueue, Take};
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::suite::RealClock;

use super::harness::{Hub, LEASE, database, deadline, options, service, virtual_host, wait_until};
use super::publishing::claim_one;

async fn start(broker: &str) -> Hub {
    let hub = Hub::start(1, &database().await, options(broker));
    hub.wait_until_connected().await;
    hub
}

async fn take(hub: &Hub, target: &str) -> Vec<MessageId> {
    let take = Take { max_bytes: 1 << 20, ..Take::new(service(target), 10, 10 * LEASE) };
    hub.store.take(take, deadline()).await.unwrap().iter().map(|leased| leased.message.id).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deferral_acknowledges_the_copy_in_the_broker() {
    let hub = start(&virtual_host().await).await;
    hub.accept("target", 1).await;
    let claim = claim_one(&hub, "target").await.claim;
    let deferral = Settlement::without_attempt(
        claim,
        SettleOutcome::Extend { until: RealClock.now().plus(100 * LEASE) },
    );
    assert_eq!(hub.queue.settle(vec![deferral], deadline()).await.unwrap(), [true]);
    wait_until("the copy is acknowledged", async || hub.metric("acknowledged_total") > 0).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pull_service_gets_no_queue_and_takes_what_was_published_before_its_change() {
    let broker = virtual_host().await;
    let hub = start(&broker).await;
    let pulled = hub.accept("puller", 1).await;
    let published = hub.accept("target", 1).await;
    wait_until("the id is in the broker", async || hub.metric("confirmed_total") > 0).await;
    assert_eq!(take(&hub, "puller").await, pulled);
    assert_eq!(take(&hub, "target").await, published);

    // Back in the mode `push`, the stale id does not hand the leased message out again.
    let next = hub.accept("target", 1).await;
    assert_eq!(claim_one(&hub, "target").await.message.id, next[0]);
    let mut admin = Admin::connect(options(&broker)).await.unwrap();
    assert_eq!(admin.inspect(&service("puller")).await.unwrap().work, None);
    admin.close().await;
    hub.stop().await;
}
