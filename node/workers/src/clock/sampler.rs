//! Compares this node's clock with those of the others: every 10 s, and when the node begins to lead.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::port::Clock;
use hub_core::time::{ClockSample, LeaderClock, SkewedClock, Timestamp};
use prometheus::{Gauge, IntGauge, Registry};
use tokio::sync::watch;
use tracing::{info, warn};

use super::HubClock;
use crate::control_port::LeaderView;

/// How long the other nodes may take to answer.
const PEER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between two rounds while this node has not reached any other.
const ISOLATED_INTERVAL: Duration = Duration::from_secs(1);

/// Asks the other nodes for their wall clocks.
#[async_trait]
pub trait PeerClocks: Send + Sync + 'static {
    /// The wall clocks of the live voters that answer within `timeout`, without this node's.
    async fn wall_clocks(&self, timeout: Duration) -> Vec<ClockSample>;
}

/// Samples the clocks of the cluster, and adjusts hub time.
pub struct ClockSampler {
    /// This node.
    pub node: NodeId,
    /// The hub time to adjust.
    pub clock: Arc<HubClock>,
    /// The other nodes.
    pub peers: Arc<dyn PeerClocks>,
    /// The newest time in the state.
    pub floor: Box<dyn Fn() -> Timestamp + Send + Sync>,
    /// The groups to watch: when this node begins to lead one, a round starts.
    pub groups: Vec<watch::Receiver<LeaderView>>,
}

/// Metrics of this machine's clock.
#[derive(Clone)]
pub struct SamplerMetrics {
    offset: Gauge,
    nodes_off: IntGauge,
}

impl SamplerMetrics {
    /// Registers the metrics.
    ///
    /// # Errors
    /// A metric of this name is already registered.
    pub fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let metrics = Self {
            offset: Gauge::new(
                "hub_clock_offset_seconds",
                "Difference between this machine's clock and the date on which the cluster agrees, in seconds",
            )?,
            nodes_off: IntGauge::new(
                "hub_clock_nodes_off",
                "Nodes whose clock is more than 5 seconds off the median",
            )?,
        };
        registry.register(Box::new(metrics.offset.clone()))?;
        registry.register(Box::new(metrics.nodes_off.clone()))?;
        Ok(metrics)
    }
}

impl ClockSampler {
    /// Runs a round that may reset the clock: at the start, and when this node begins to lead.
    pub async fn initial_round(&self) -> Vec<SkewedClock> {
        let samples = self.samples().await;
        self.clock.reset(&samples, (self.floor)())
    }

    /// Runs forever.
    pub async fn run(mut self, metrics: SamplerMetrics) {
        let mut off: Vec<NodeId> = Vec::new();
        // A group that this node already leads brings no change that would start a round.
        self.groups.iter_mut().for_each(watch::Receiver::mark_changed);
        loop {
            let alone = !self.clock.is_settled();
            let interval = if alone { ISOLATED_INTERVAL } else { LeaderClock::SAMPLE_INTERVAL };
            let leads = tokio::select! {
                () = tokio::time::sleep(interval) => false,
                () = wait_for_leadership(&mut self.groups, self.node) => true,
            };
            let found = if leads || alone {
                self.initial_round().await
            } else {
                let samples = self.samples().await;
                self.clock.adjust(&samples)
            };
            metrics.offset.set(self.clock.wall_offset().as_secs_f64());
            metrics.nodes_off.set(i64::try_from(found.len()).unwrap_or(i64::MAX));
            log_changes(&mut off, &found);
        }
    }

    async fn samples(&self) -> Vec<ClockSample> {
        let mut samples = self.peers.wall_clocks(PEER_TIMEOUT).await;
        samples.push(ClockSample::new(self.node, self.clock.wall()));
        samples
    }
}

/// Logs once when a clock becomes wrong, and once when it is correct again.
fn log_changes(previous: &mut Vec<NodeId>, found: &[SkewedClock]) {
    for off in found.iter().filter(|off| !previous.contains(&off.node)) {
        warn!(
            node = off.node.0,
            millis = off.millis,
            "[HUB-2011] a node's clock is off and is ignored; correct it (NTP)"
        );
    }
    for node in previous.iter().filter(|node| !found.iter().any(|off| off.node == **node)) {
        info!(node = node.0, "the node's clock is correct again");
    }
    *previous = found.iter().map(|off| off.node).collect();
}

/// Waits until `node` begins to lead one of the groups.
async fn wait_for_leadership(groups: &mut [watch::Receiver<LeaderView>], node: NodeId) {
    let waits = groups.iter_mut().map(|group| {
        Box::pin(async move {
            while group.changed().await.is_ok() {
                if group.borrow_and_update().leadership.leader == Some(node) {
                    return;
                }
            }
            std::future::pending::<()>().await;
        })
    });
    let waits: Vec<_> = waits.collect();
    if waits.is_empty() {
        std::future::pending::<()>().await;
    }
    let _ = futures::future::select_all(waits).await;
}
