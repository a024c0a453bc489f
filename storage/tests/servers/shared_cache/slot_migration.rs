//! Tests of a Redis Cluster that moves the hub's keys from one server to another.

use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::limit::{LimitKey, LimitRequest, PermitDemand, Rate};
use hub_storage::redis::internals::TestClient;
use hub_storage::redis::{Endpoint, Options};
use hub_test_servers::{Kind, Server};
use uuid::Uuid;

/// Long enough for a loaded machine.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Starts a second server in the same container, and waits until both are up. The first has all keys.
const START_CLUSTER: &str = "redis-server --port 7002 --requirepass message_hub --protected-mode no --cluster-enabled yes \
     --cluster-config-file second.conf --save '' --daemonize yes >/dev/null; sleep 0.3; \
     redis-cli cluster addslotsrange 0 16383; redis-cli cluster meet $(hostname -i) 7002; \
     until redis-cli -p 7002 cluster info | grep -q cluster_state:ok; do sleep 0.1; done; \
     until redis-cli cluster info | grep -q cluster_state:ok; do sleep 0.1; done";
/// Begins to move the keys to the second server.
const BEGIN_MIGRATION: &str = "redis-cli -p 7002 cluster setslot $slot importing $first; redis-cli cluster setslot $slot migrating $second";
const FINISH_MIGRATION: &str =
    "redis-cli -p 7002 cluster setslot $slot node $second; redis-cli cluster setslot $slot node $second";

async fn run(server: &Server, script: &str) {
    let names = "export REDISCLI_AUTH=message_hub; slot=$(redis-cli cluster keyslot '{moving}'); \
         first=$(redis-cli cluster myid); second=$(redis-cli -p 7002 cluster myid || true)";
    let script = format!("{names}; {script}");
    let done = tokio::time::timeout(TIMEOUT, server.exec(&["sh", "-ec", &script])).await;
    done.expect("the cluster is ready").unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_are_found_while_they_are_moved() {
    let server = Server::launch_with(Kind::Redis, &["--cluster-enabled", "yes"]).await.unwrap();
    run(&server, START_CLUSTER).await;
    run(&server, BEGIN_MIGRATION).await;
    let mut options = Options::new(Endpoint::parse(&server.url()).unwrap(), "test:{moving}".to_owned());
    options.timeout = TIMEOUT;
    let client = TestClient::new(&options).unwrap();
    let caller = PermitDemand {
        key: LimitKey::Caller("a".into()),
        rate: Rate::every(Duration::from_secs(24 * 3600), 4),
        permits: 1,
    };
    let request = LimitRequest { caller: Some(caller), ..LimitRequest::default() };
    let left = async || client.take(&request).await.unwrap().caller.unwrap().remaining;
    assert_eq!((left().await, left().await), (3, 2), "both are counted in the same place");
    assert_eq!(client.get_record(MessageId(Uuid::nil())).await.unwrap(), None);
    run(&server, FINISH_MIGRATION).await;
    assert_eq!(left().await, 1, "it counts on");
}
