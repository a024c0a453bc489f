//! The conformance suite over SQLite with a direct replicator.

use std::sync::Arc;

use hub_core::id::NodeId;
use hub_storage::sqlite::{DiskLimit, Feed, Options, StoreOptions};
use hub_storage::suite::{
    self, BACKLOG, CaseResult, Harness, LocalReplicator, ManualClock, TestSlots, store_ports,
};
use tokio_util::sync::CancellationToken;

async fn with_harness(case: impl AsyncFnOnce(&Harness) -> CaseResult) -> CaseResult {
    let folder = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::default());
    let slots = Arc::new(TestSlots::default());
    let feed = Feed::new(NodeId(1), slots.clone());
    let options = Options { folder: folder.path().join("db"), readers: 2 };
    let machine = options.open(feed.clone()).await.unwrap();
    let reader = machine.reader();
    let replicator = LocalReplicator::new(machine, NodeId(1), feed.clone(), clock.clone());
    let mut options = StoreOptions::new(folder.path().to_owned());
    options.backlog = BACKLOG.into();
    options.scheduled_limit = hub_storage::suite::scheduled_limit();
    options.disk_limit = DiskLimit { bytes: 0, percent: 0 }.into();
    let ports = store_ports(Arc::new(replicator), reader, feed, clock.clone());
    let (service, store) = options.build(ports);
    let stop = CancellationToken::new();
    let harness = Harness {
        store: Arc::new(store.clone()),
        transactions: Arc::new(store.clone()),
        backfills: Arc::new(store.clone()),
        audit: Arc::new(store.clone()),
        consumers: Arc::new(store.clone()),
        queue: Arc::new(store),
        clock,
        slots,
        clock_hook: None,
        has_broker: false,
    };
    let run = async {
        let result = case(&harness).await;
        stop.cancel();
        result
    };
    let ((), result) = tokio::join!(service.run(stop.clone()), run);
    result
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sqlite_passes_every_case() {
    let cases = suite::cases();
    for case in &cases {
        if let Err(failure) = with_harness(async |harness| (case.run)(harness).await).await {
            panic!("{}: {failure}", case.name);
        }
    }
    println!("{} cases of the message store on SQLite", cases.len());
}
