//! Runs the conformance suite of the shared cache on a node's own cache.

use std::sync::Arc;

use hub_storage::memory::LocalCache;
use hub_storage::suite::ManualClock;
use hub_storage::suite::shared_cache::{Nodes, cases};

#[tokio::test]
async fn the_local_cache_passes_every_case() {
    let cases = cases();
    for case in &cases {
        let cache = Arc::new(LocalCache::new(Arc::new(ManualClock::default()), Arc::new(|| 1)));
        let nodes = Nodes { first: cache.clone(), second: cache, keeps: false };
        if let Err(failure) = (case.run)(&nodes).await {
            panic!("{}: {failure}", case.name);
        }
    }
    println!("{} cases of the shared cache on a node by itself", cases.len());
}
