//! Nodes that share a Redis server.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use hub_core::limit::{DemandResult, LimitKey, LimitOutcome, LimitRequest, PermitDemand, Rate};
use hub_core::port::SharedCache;
use hub_storage::memory::LocalCache;
use hub_storage::redis::{CacheMode, Endpoint, Handle, Options, Ports};
use hub_storage::suite::{ManualClock, SequentialIds};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Generous: the machine may be busy with other tests.
const DEADLINE: Duration = Duration::from_secs(120);

/// Nodes in this process; they stop when this is dropped.
pub(crate) struct Cluster {
    options: Options,
    running: JoinSet<()>,
}

pub(crate) fn namespace() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    format!("test:{{{}-{}}}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed))
}

/// Options with a long timeout, because the tests check Redis's answers, even on a busy machine.
pub(crate) fn long_timeout_options(url: &str) -> Options {
    let mut options = Options::new(Endpoint::parse(url).unwrap(), namespace());
    options.timeout = Duration::from_secs(20);
    options
}

impl Cluster {
    pub(crate) fn new(options: Options) -> Self {
        Self { options, running: JoinSet::new() }
    }

    /// A node of a cluster with `live` nodes.
    pub(crate) fn node(&mut self, live: usize) -> Handle {
        let clock = Arc::new(ManualClock::default());
        let local = LocalCache::new(clock.clone(), Arc::new(move || live));
        let ports = Ports { clock, ids: Arc::new(SequentialIds::default()), local };
        let (service, handle) = self.options.clone().build(ports).unwrap();
        self.running.spawn(service.run(CancellationToken::new()));
        handle
    }

    /// A node that is already using Redis.
    pub(crate) async fn connected_node(&mut self, live: usize) -> Handle {
        let node = self.node(live);
        wait_until_shared(&node).await;
        node
    }
}

/// Waits until `probe` returns a value.
pub(crate) async fn wait_until<T, F: Future<Output = Option<T>>>(
    what: &str,
    mut probe: impl FnMut() -> F,
) -> T {
    let waited = tokio::time::timeout(DEADLINE, async {
        loop {
            if let Some(value) = probe().await {
                return value;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    });
    waited.await.unwrap_or_else(|_| panic!("{what}: not within {DEADLINE:?}"))
}

/// Waits until Redis decides for the node.
pub(crate) async fn wait_until_shared(node: &Handle) {
    wait_until("shared", async || (node.mode() == CacheMode::Shared).then_some(())).await;
}

/// Waits until the node decides by itself; returns the reason.
pub(crate) async fn wait_until_local(node: &Handle) -> String {
    wait_until("alone", async || match node.mode() {
        CacheMode::Local(reason) => Some(reason),
        _ => None,
    })
    .await
}

/// A rate so slow that no permit comes back during a test.
pub(crate) fn no_refill_rate(burst: u32) -> Rate {
    Rate::every(Duration::from_secs(24 * 3600), burst)
}

/// The result of a demand of the caller `name`.
pub(crate) async fn take(node: &Handle, name: &str, rate: Rate, permits: u32) -> DemandResult {
    let demand = PermitDemand { key: LimitKey::Caller(name.into()), rate, permits };
    let verdict = node.take_permits(&LimitRequest { caller: Some(demand), ..LimitRequest::default() }).await;
    verdict.unwrap().caller.unwrap()
}

/// The number of permits that the node grants in `tries` requests for one each.
pub(crate) async fn count_granted(node: &Handle, name: &str, rate: Rate, tries: u32) -> u32 {
    let mut taken = 0;
    for _ in 0..tries {
        taken += u32::from(take(node, name, rate, 1).await.outcome == LimitOutcome::Granted);
    }
    taken
}
