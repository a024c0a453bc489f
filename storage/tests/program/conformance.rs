//! The conformance suite over SQLite with a direct replicator.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::Formats;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::port::{AcceptMode, Clock, FreeSlots, RetryScope};
use hub_storage::sqlite::{DiskLimit, Feed, Options, StoreOptions, StorePorts};
use hub_storage::suite::{
    self, BACKLOG, CaseResult, Harness, LocalReplicator, ManualClock, TestSlots, plain_message, store_ports,
};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

async fn with_harness(formats: Formats, case: impl AsyncFnOnce(&Harness) -> CaseResult) -> CaseResult {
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
    let (service, store) = options.build(StorePorts { formats: Arc::new(move || formats), ..ports });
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
        if let Err(failure) = with_harness(Formats::NEWEST, async |harness| (case.run)(harness).await).await {
            panic!("{}: {failure}", case.name);
        }
    }
    println!("{} cases of the message store on SQLite", cases.len());
}

/// A node of version 0.2 could apply neither of these commands.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn before_the_upgrade_is_finished_sqlite_claims_no_untried_message_and_gives_no_retry_back() {
    let case = async |harness: &Harness| {
        let lease = Duration::from_secs(20);
        let deadline = harness.clock.instant() + Duration::from_secs(60);
        let now = harness.clock.now();
        let target: ServiceName = "target".parse().unwrap();
        let message = plain_message(MessageId(Uuid::from_u128(1)), target.clone(), target.clone(), now);
        harness.store.accept(vec![message], AcceptMode::Each, deadline).await?;
        assert_eq!(harness.queue.claim_untried(&target, lease, deadline).await?, None);

        let want = || vec![FreeSlots::new(target.clone(), 1, lease)];
        let claim = harness.queue.claim(want(), deadline).await?.remove(0).claim;
        let outcome = SettleOutcome::RetryAt { at: now.plus(lease), counted: true };
        harness
            .queue
            .settle(vec![Settlement { claim, outcome, attempt: None, error: None, urgent: false }], deadline)
            .await?;
        assert_eq!(harness.store.expedite_retries(&target, RetryScope::Planned, 1, deadline).await?, 1);
        assert_eq!(harness.queue.claim(want(), deadline).await?.remove(0).retry_count, 1);
        Ok(())
    };
    with_harness(Formats::V0_2, case).await.unwrap();
}
