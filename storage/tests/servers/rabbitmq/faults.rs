//! Tests with failing brokers: they close connections, lose queues, restart, lose all data, or run out of
//! memory. No message is lost.

use hub_core::port::{Clock, DeliveryQueue, FreeSlots};
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::rabbitmq::{Error, Options, Prefix, QueueKind, internals};
use hub_storage::suite::RealClock;
use hub_test_servers::{Kind as Engine, Server};
use lapin::options::{QueueDeclareOptions, QueueDeleteOptions};
use lapin::types::FieldTable;
use secrecy::SecretString;

use super::harness::{
    Hub, LEASE, broker, database, deadline, options, query_i64, service, virtual_host, wait_until,
};
use super::lock::Lock;

async fn depth(options: &Options, target: &str) -> Option<u32> {
    let mut admin = Admin::connect(options.clone()).await.ok()?;
    let depth = admin.inspect(&service(target)).await.ok()?.work;
    admin.close().await;
    Some(depth?.messages)
}

/// Waits until this many messages are in the broker again, and prints how long it took.
async fn wait_for_republish(options: &Options, count: u32) {
    let begun = RealClock.instant();
    wait_until("published again", || async { depth(options, "target").await == Some(count) }).await;
    let took = RealClock.instant().duration_since(begun);
    println!("published again after {took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deleted_queue_is_made_again() {
    let database = database().await;
    let broker = virtual_host().await;
    let settings = options(&broker);
    let mut hub = Hub::start(1, &database, settings.clone());
    hub.wait_until_connected().await;
    hub.deliver(50);
    let first = hub.accept("target", 10).await;
    hub.assert_delivered_once(&first).await;
    let connection = internals::connect(&settings).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let queue = settings.prefix.queue_name(QueueKind::Work, &service("target"));
    channel.queue_delete(queue.into(), QueueDeleteOptions::default()).await.unwrap();
    let mut ids = first;
    ids.extend(hub.accept("target", 200).await);
    hub.assert_delivered_once(&ids).await;
    connection.close(200, "the test is done".into()).await.unwrap();
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_queue_with_other_arguments_is_reported() {
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.prefix = "other".parse::<Prefix>().unwrap();
    let connection = internals::connect(&settings).await.unwrap();
    let channel = connection.create_channel().await.unwrap();
    let classic = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
    channel.queue_declare("other.target".into(), classic, FieldTable::default()).await.unwrap();
    let mut admin = Admin::connect(settings.clone()).await.unwrap();
    let error = admin.declare(&service("target")).await.unwrap_err();
    assert!(matches!(&error, Error::Arguments { queue, .. } if queue == "other.target"), "{error:?}");
    assert!(error.is_permanent());
    // The other queues are not affected, and are created over the same connection.
    assert_eq!(admin.declare(&service("another")).await.unwrap().work.unwrap().messages, 0);
    admin.close().await;

    let database = database().await;
    let mut hub = Hub::start(1, &database, settings);
    hub.wait_until_connected().await;
    hub.deliver(10);
    let mut ids = hub.accept("target", 3).await;
    ids.extend(hub.accept("another", 20).await);
    hub.assert_delivered_once(&ids).await;
    assert!(hub.metric("fallback_claims_total") >= 3);
    connection.close(200, "the test is done".into()).await.unwrap();
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wrong_address_or_password_is_reported() {
    let broker = virtual_host().await;
    let connect = async |url: String| match Admin::connect(options(&url)).await {
        Ok(_) => panic!("connected to {url}"),
        Err(error) => error,
    };
    let wrong = connect(broker.replace("message_hub:message_hub@", "message_hub:wrong@")).await;
    assert!(matches!(wrong, Error::Credentials(_)) && wrong.is_permanent(), "{wrong:?}");
    let wrong = connect(format!("{broker}_not_there")).await;
    assert!(matches!(wrong, Error::VirtualHost(_)) && wrong.is_permanent(), "{wrong:?}");
    let wrong = connect("amqp://127.0.0.1:1/%2f".to_owned()).await;
    assert!(matches!(wrong, Error::Unreachable(_)) && !wrong.is_permanent(), "{wrong:?}");
    let wrong = connect("http://secret@127.0.0.1:1".to_owned()).await;
    assert!(matches!(&wrong, Error::Url(_)) && !wrong.to_string().contains("secret"), "{wrong}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn connections_closed_by_the_broker_come_back_and_lose_nothing() {
    let database = database().await;
    let broker = broker().await;
    let mut hub = Hub::start(1, &database, options(broker.url()));
    hub.wait_until_connected().await;
    hub.deliver(20);
    let mut ids = Vec::new();
    for round in 1..=3 {
        ids.extend(hub.accept("target", 400).await);
        let before = hub.metric("connections_total");
        broker.admin().close_connections().await.unwrap();
        ids.extend(hub.accept("target", 400).await);
        wait_until("connected anew", || async { hub.metric("connections_total") > before }).await;
        println!("round {round}: {} of {} delivered", hub.delivered().len(), ids.len());
    }
    hub.assert_delivered_once(&ids).await;
    hub.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_draining_node_publishes_the_messages_that_it_takes_from_the_store() {
    let database = database().await;
    let broker = virtual_host().await;
    let mut settings = options(&broker);
    settings.window = 100;
    let hub = Hub::start(1, &database, settings.clone());
    hub.wait_until_connected().await;
    hub.accept("target", 500).await;
    wait_until("the window is full", || async { hub.metric("confirmed_total") == 100 }).await;

    let mut lock = Lock::on_publishing(&database).await;
    let want = FreeSlots::new(service("target"), 20, LEASE);
    assert!(hub.queue.claim(vec![want], deadline()).await.unwrap().is_empty(), "it only registers interest");
    lock.wait_for_waiter().await;
    hub.drain();
    lock.release().await;

    wait_until("what is said to be published is", || async {
        let published = "SELECT count(*) FROM deliveries WHERE publish_after IS NOT NULL";
        let published = query_i64(&database, published).await;
        published > 100 && depth(&settings, "target").await.map(i64::from) == Some(published)
    })
    .await;
    assert_eq!(hub.metric("republished_total"), 0);
    hub.stop().await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_restarted_and_a_wiped_broker_lose_nothing() {
        let database = database().await;
        let server = Server::launch(Engine::RabbitMq).await.unwrap();
        let settings = options(&server.url());
        let hub = Hub::start(1, &database, settings.clone());
        hub.wait_until_connected().await;
        let mut ids = hub.accept("target", 200).await;
        wait_until("all are there", || async { depth(&settings, "target").await == Some(200) }).await;

        server.stop().await.unwrap();
        wait_until("the connection is gone", || async { hub.metric("connected") == 0 }).await;
        ids.extend(hub.accept("target", 100).await);

        // A hub that runs would publish the others at once.
        hub.stop().await;
        server.start().await.unwrap();
        wait_until("the broker answers", || async { depth(&settings, "target").await.is_some() }).await;
        assert_eq!(depth(&settings, "target").await, Some(200), "what was confirmed outlives a restart");

        let mut hub = Hub::start(1, &database, settings.clone());
        hub.wait_until_connected().await;
        server.wipe().await.unwrap();
        hub.wait_until_connected().await;
        wait_until("the queue is empty", || async { depth(&settings, "target").await.is_some() }).await;
        wait_until("what the broker has lost is published again", || async {
            hub.metric("republished_total") > 0
        })
        .await;
        hub.deliver(20);
        hub.assert_delivered_once(&ids).await;
        hub.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_purged_queue_is_filled_again() {
        let database = database().await;
        let broker = virtual_host().await;
        let settings = options(&broker);
        let mut hub = Hub::start(1, &database, settings.clone());
        hub.wait_until_connected().await;
        let ids = hub.accept("target", 300).await;
        wait_until("all are there", || async { depth(&settings, "target").await == Some(300) }).await;
        let mut admin = Admin::connect(settings.clone()).await.unwrap();
        assert_eq!(admin.purge(QueueKind::Work, &service("target")).await.unwrap(), Some(300), "purged");
        admin.close().await;
        wait_for_republish(&settings, 300).await;
        assert!(hub.metric("republished_total") >= 300);
        hub.deliver(50);
        hub.assert_delivered_once(&ids).await;
        hub.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_frozen_broker_is_given_up_and_found_again() {
        let database = database().await;
        let server = Server::launch(Engine::RabbitMq).await.unwrap();
        let mut hub = Hub::start(1, &database, options(&server.url()));
        hub.wait_until_connected().await;
        hub.deliver(20);
        let mut ids = hub.accept("target", 50).await;
        hub.assert_delivered_once(&ids).await;
        server.pause().await.unwrap();
        ids.extend(hub.accept("target", 200).await);
        wait_until("the connection is given up", || async { hub.metric("connected") == 0 }).await;
        ids.extend(hub.accept("target", 50).await);
        hub.assert_delivered_once(&ids).await;
        assert!(hub.metric("fallback_claims_total") >= 250, "the broker was not frozen");

        server.unpause().await.unwrap();
        let window = options(&server.url()).window;
        wait_until("there is room for a whole window again", || async {
            hub.state.capacity(&service("target")) == window
        })
        .await;
        hub.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_without_memory_pauses_publishing_but_no_delivery() {
    let database = database().await;
    let server = Server::launch(Engine::RabbitMq).await.unwrap();
    let mut hub = Hub::start(1, &database, options(&server.url()));
    hub.wait_until_connected().await;
    hub.deliver(20);
    let mut ids = hub.accept("target", 20).await;
    hub.assert_delivered_once(&ids).await;
    server.admin().limit_memory(0.0).await.unwrap();
    // The broker reports this only to publishers.
    ids.extend(hub.accept("target", 5).await);
    wait_until("blocked", || async { hub.metric("blocked") == 1 }).await;
    let confirmed = hub.metric("confirmed_total");
    ids.extend(hub.accept("target", 300).await);
    hub.assert_delivered_once(&ids).await;
    assert_eq!(hub.metric("confirmed_total"), confirmed, "nothing is taken");

    server.admin().limit_memory(0.6).await.unwrap();
    wait_until("the late copies are dropped", || async { hub.metric("stale_total") > 0 }).await;
    hub.assert_delivered_once(&ids).await;
    hub.stop().await;
}

#[test]
fn the_debug_output_of_the_options_has_no_password() {
    let options = Options::new(SecretString::from("amqp://user:hidden@host".to_owned()), Prefix::default());
    assert!(!format!("{options:?}").contains("hidden"));
}

mod exclusive {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn messages_that_a_full_queue_refused_are_parked_even_if_the_connection_ends() {
        let database = database().await;
        let broker = broker().await;
        let mut settings = options(broker.url());
        settings.window = 1_000;
        let one = Hub::start(1, &database, settings.clone());
        let two = Hub::start(2, &database, settings);
        one.wait_until_connected().await;
        two.wait_until_connected().await;
        one.accept("target", 1_000).await;
        wait_until("the queue is full", || async { one.metric("confirmed_total") == 1_000 }).await;

        let lock = Lock::on_changes(&database).await;
        let mut all = 0;
        wait_until("more is refused than is parked in one step", async || {
            // The node checks the queue itself from time to time, and from then on parks what it accepts.
            two.state.set_depth(&service("target"), 0);
            all += i64::try_from(two.accept("target", 200).await.len()).unwrap();
            two.metric("refused_total") > 600
        })
        .await;
        wait_until("all is answered", || async {
            two.metric("refused_total") + two.metric("confirmed_total") == two.metric("published_total")
        })
        .await;
        let refused = all - two.metric("confirmed_total");
        broker.admin().close_connections().await.unwrap();
        wait_until("connected anew", || async { two.metric("connections_total") == 2 }).await;
        lock.release().await;
        let parked = "SELECT count(*) FROM deliveries WHERE publish_after IS NULL";
        wait_until("all that was refused is parked", || async {
            query_i64(&database, parked).await == refused
        })
        .await;
        assert_eq!(two.metric("republished_total"), 0);
        one.stop().await;
        two.stop().await;
    }
}
