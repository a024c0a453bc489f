//! Tests with brokers that answer but do not let a hub use all of its queues: the hub reports this, and
//! delivers the rest.

use hub_core::id::RequestId;
use hub_storage::rabbitmq::admin::Admin;
use hub_storage::rabbitmq::{BrokerStatus, Error};
use hub_test_servers::{Kind as Engine, Server};
use tokio::net::{TcpListener, TcpStream};

use super::harness::{Hub, broker, database, options, service, virtual_host, wait_until};

/// Waits until the hub reports this problem.
async fn wait_for_problem(hub: &Hub, expected: &str) {
    wait_until(expected, async || match hub.state.status() {
        BrokerStatus::Degraded(why) | BrokerStatus::Disconnected(why) => why.contains(expected),
        BrokerStatus::Healthy | BrokerStatus::Blocked => false,
    })
    .await;
}

async fn wait_until_healthy(hub: &Hub) {
    wait_until("nothing is wrong any more", async || hub.state.status() == BrokerStatus::Healthy).await;
}

mod extended {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_limit_of_the_virtual_host_is_named_and_stops_no_delivery() {
        let database = database().await;
        let broker = broker().await;
        let settings = options(broker.url());
        let mut admin = Admin::connect(settings.clone()).await.unwrap();
        admin.declare(&service("first")).await.unwrap();
        broker.admin().limit("{\"max-queues\": 2}").await.unwrap();
        let error = admin.declare(&service("second")).await.unwrap_err();
        assert!(matches!(error, Error::Limit(_)) && !error.is_permanent(), "{error:?}");
        admin.close().await;

        let mut hub = Hub::start(1, &database, settings.clone());
        hub.wait_until_connected().await;
        hub.deliver(20);
        let mut ids = hub.accept("second", 5).await;
        ids.extend(hub.accept("first", 5).await);
        hub.assert_delivered_once(&ids).await;
        wait_for_problem(&hub, "queue limit").await;
        broker.admin().clear_limits().await.unwrap();
        ids.extend(hub.accept("second", 5).await);
        hub.assert_delivered_once(&ids).await;
        wait_until_healthy(&hub).await;
        hub.stop().await;

        broker.admin().limit("{\"max-connections\": 0}").await.unwrap();
        let error = Admin::connect(settings).await.err().unwrap();
        assert!(matches!(error, Error::Limit(_)) && !error.is_permanent(), "{error:?}");
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_right_that_is_taken_away_is_named() {
        let database = database().await;
        let broker = broker().await;
        // Users belong to the whole broker.
        let poor = format!("poor_{}", broker.name());
        broker.admin().add_user(&poor, "poor").await.unwrap();
        let all = [".*"; 3];
        broker.admin().permit(&poor, all).await.unwrap();
        let login = format!("{poor}:poor@");
        let mut hub =
            Hub::start(1, &database, options(&broker.url().replace("message_hub:message_hub@", &login)));
        hub.wait_until_connected().await;
        hub.deliver(20);
        let mut ids = hub.accept("target", 5).await;
        hub.assert_delivered_once(&ids).await;
        wait_until_healthy(&hub).await;
        broker.admin().permit(&poor, [".*", "^$", ".*"]).await.unwrap();
        // The broker checks the rights again on a new connection.
        broker.admin().close_connections().await.unwrap();
        ids.extend(hub.accept("target", 5).await);
        wait_for_problem(&hub, "ACCESS_REFUSED").await;
        broker.admin().permit(&poor, all).await.unwrap();
        hub.assert_delivered_once(&ids).await;
        wait_until_healthy(&hub).await;
        hub.stop().await;
    }

    /// A queue whose leader is frozen behaves like one that has lost its majority: the broker reports that it
    /// exists and is empty, confirms nothing, and closes the connection of any consumer.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_queue_that_does_not_answer_is_named_and_stops_no_delivery() {
        let database = database().await;
        let server = Server::launch(Engine::RabbitMq).await.unwrap();
        let mut hub = Hub::start(1, &database, options(&server.url()));
        hub.wait_until_connected().await;
        let leader = async |does: &str| {
            let call = format!("ok = sys:{does}('%2F_message-hub.silent')");
            server.admin().eval(&call).await.unwrap();
        };
        let mut ids = hub.accept("silent", 5).await;
        wait_until("its queue is there", async || hub.metric("confirmed_total") == 5).await;
        leader("suspend").await;
        hub.deliver(20);
        ids.extend(hub.accept("target", 5).await);
        hub.assert_delivered_once(&ids).await;
        // More than can be in progress at a time.
        ids.extend(hub.accept("silent", 1_200).await);
        ids.extend(hub.accept("target", 100).await);
        hub.assert_delivered_once(&ids).await;
        wait_for_problem(&hub, "message-hub.silent does not answer").await;
        ids.extend(hub.accept("target", 100).await);
        hub.assert_delivered_once(&ids).await;
        assert_eq!((hub.metric("connections_total"), hub.metric("republished_total")), (1, 0));
        leader("resume").await;
        ids.extend(hub.accept("silent", 5).await);
        hub.assert_delivered_once(&ids).await;
        wait_until_healthy(&hub).await;
        assert_eq!(hub.metric("connections_total"), 1);
        hub.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_policy_that_drops_messages_is_found() {
    let broker = broker().await;
    let admin = Admin::connect(options(broker.url())).await.unwrap();
    let mark = |number| RequestId(uuid::Uuid::from_u128(number));
    assert_eq!(admin.check_retention(mark(1)).await.unwrap(), (200, 200));
    for (number, policy) in [(2, r#"{"message-ttl": 100}"#), (3, r#"{"max-length": 50}"#)] {
        broker.admin().set_policy("^message-hub", "all", policy).await.unwrap();
        let (left, all) = admin.check_retention(mark(number)).await.unwrap();
        assert!(left <= 50 && all == 200, "{policy}: {left} of {all}");
    }
    admin.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_policies_for_the_hubs_type_of_queue_count() {
    let broker = broker().await;
    let admin = Admin::connect(options(broker.url())).await.unwrap();
    for (number, kind, left) in [(1, "classic_queues", 200), (2, "quorum_queues", 50)] {
        broker.admin().set_policy("^message-hub", kind, r#"{"max-length": 50}"#).await.unwrap();
        let mark = RequestId(uuid::Uuid::from_u128(number));
        assert_eq!(admin.check_retention(mark).await.unwrap(), (left, 200), "{kind}");
    }
    let vhost = format!("-p '{}' ", broker.name());
    assert!(admin.policies_command().contains(&vhost), "{}", admin.policies_command());
    admin.close().await;
    assert_eq!(broker.admin().queues().await.unwrap(), [], "a queue is left");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_is_found_under_its_ipv6_address() {
    let broker = virtual_host().await;
    let (start, place) = broker.split_once("127.0.0.1:").unwrap();
    let (port, place) = place.split_once('/').unwrap();
    let port: u16 = port.parse().unwrap();
    let listener = TcpListener::bind("[::1]:0").await.unwrap();
    let url = format!("{start}[::1]:{}/{place}", listener.local_addr().unwrap().port());
    let pass_on = async {
        let (mut client, _) = listener.accept().await.unwrap();
        let mut server = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        // The result does not matter: the client has finished.
        drop(tokio::io::copy_bidirectional(&mut client, &mut server).await);
    };
    let use_it = async {
        let mut admin = Admin::connect(options(&url)).await.unwrap();
        assert_eq!(admin.declare(&service("target")).await.unwrap().work.unwrap().messages, 0);
        admin.close().await;
    };
    tokio::join!(pass_on, use_it);
}
