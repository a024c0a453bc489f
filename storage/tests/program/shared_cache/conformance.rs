//! Runs the conformance suite of the shared cache on a node's own cache and on Redis.

use std::sync::Arc;

use hub_storage::memory::LocalCache;
use hub_storage::suite::ManualClock;
use hub_storage::suite::shared_cache::{Case, Nodes, cases};
use hub_test_servers::{Kind, Namespace};

use super::support::{Cluster, long_timeout_options};

async fn run(case: &Case, nodes: Nodes) {
    if let Err(failure) = (case.run)(&nodes).await {
        panic!("{}: {failure}", case.name);
    }
}

#[tokio::test]
async fn a_node_by_itself_passes_every_case() {
    let cases = cases();
    for case in &cases {
        let cache = Arc::new(LocalCache::new(Arc::new(ManualClock::default()), Arc::new(|| 1)));
        run(case, Nodes { first: cache.clone(), second: cache, keeps: false }).await;
    }
    println!("{} cases of the shared cache on a node by itself", cases.len());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn redis_passes_every_case() {
    let place = Namespace::on_shared(Kind::Redis).await.unwrap();
    let cases = cases();
    for case in &cases {
        let mut cluster = Cluster::new(long_timeout_options(place.url()));
        let first = cluster.connected_node(2).await;
        let second = cluster.connected_node(2).await;
        let nodes = Nodes { first: Arc::new(first.clone()), second: Arc::new(second.clone()), keeps: true };
        run(case, nodes).await;
        for node in [first, second] {
            assert_eq!(node.counts().local, 0, "{}: decided by a node itself", case.name);
        }
    }
    println!("{} cases of the shared cache on Redis", cases.len());
}
