//! Tests of a Redis Cluster whose keys are on a different server from the one in the URL.

use std::time::Duration;

use hub_core::limit::LimitOutcome;
use hub_storage::redis::{Endpoint, Options, probe};
use hub_storage::suite::ManualClock;
use hub_test_servers::{Kind, Server};

use super::support::{Cluster, long_timeout_options, no_refill_rate, take, wait_until, wait_until_shared};

/// The second server, in the same container.
const START_SECOND_SERVER: &str = "redis-server --port 7002 --requirepass message_hub --protected-mode no --cluster-enabled yes \
     --cluster-config-file second.conf --save '' --daemonize yes >/dev/null && sleep 0.3";

async fn run(server: &Server, script: &str) -> String {
    let script = format!("export REDISCLI_AUTH=message_hub; {script}");
    server.exec(&["sh", "-ec", &script]).await.unwrap().trim().to_owned()
}

/// Waits until the answer of the server in the URL to a read of a key begins with `start`.
async fn wait_for_reply(server: &Server, start: &str) {
    wait_until(start, async || {
        let said = run(server, "redis-cli get a; redis-cli -p 7002 get a || true").await;
        (said.starts_with(start) && !said.contains("CLUSTERDOWN")).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_followed_through_a_redis_cluster() {
    let server = Server::launch_with(Kind::Redis, &["--cluster-enabled", "yes"]).await.unwrap();
    run(&server, START_SECOND_SERVER).await;
    run(&server, "redis-cli -p 7002 cluster addslotsrange 0 16383").await;
    run(&server, "redis-cli cluster meet $(hostname -i) 7002").await;
    wait_for_reply(&server, "MOVED").await;
    let mut cluster = Cluster::new(long_timeout_options(&server.url()));
    let one = cluster.connected_node(2).await;
    let other = cluster.connected_node(2).await;
    for (node, left) in [(&one, 3), (&other, 2), (&one, 1)] {
        let ruling = take(node, "a", no_refill_rate(4), 1).await;
        assert_eq!((ruling.outcome, ruling.remaining), (LimitOutcome::Granted, left), "both count together");
    }
    let options = Options::new(Endpoint::parse(&server.url()).unwrap(), "test:{probe}".to_owned());
    probe(&options, &ManualClock::default(), Duration::from_secs(60)).await.unwrap();

    // The keys come back to the server in the URL, and the other one is gone.
    run(&server, "redis-cli -p 7002 shutdown nosave || true").await;
    run(&server, "redis-cli cluster delslotsrange 0 16383; redis-cli cluster addslotsrange 0 16383").await;
    wait_for_reply(&server, "").await;
    for node in [&one, &other] {
        take(node, "b", no_refill_rate(4), 1).await;
        wait_until_shared(node).await;
    }
    let left = async |node| take(node, "c", no_refill_rate(4), 1).await.remaining;
    assert_eq!((left(&one).await, left(&other).await), (3, 2), "both count together again");
}
