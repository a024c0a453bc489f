//! Runs the conformance suite of the shared cache on Redis.

use std::sync::Arc;

use hub_storage::suite::shared_cache::{Nodes, cases};
use hub_test_servers::{Kind, Namespace};

use super::support::{Cluster, long_timeout_options};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_passes_every_case() {
    let place = Namespace::on_shared(Kind::Redis).await.unwrap();
    let cases = cases();
    for case in &cases {
        let mut cluster = Cluster::new(long_timeout_options(place.url()));
        let first = cluster.connected_node(2).await;
        let second = cluster.connected_node(2).await;
        let nodes = Nodes { first: Arc::new(first.clone()), second: Arc::new(second.clone()), keeps: true };
        if let Err(failure) = (case.run)(&nodes).await {
            panic!("{}: {failure}", case.name);
        }
        for node in [first, second] {
            assert_eq!(node.counts().local, 0, "{}: decided by a node itself", case.name);
        }
    }
    println!("{} cases of the shared cache on Redis", cases.len());
}
