//! Compares this node's clock with those of the others: every 10 s, and when the node begins to lead.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::id::NodeId;
use hub_core::port::Clock;
use hub_core::time::{ClockSample, LeaderClock, SkewedClock};
use prometheus::{Gauge, IntGauge, Registry, register_gauge_with_registry, register_int_gauge_with_registry};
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
    pub node: NodeId,
    /// The hub time to adjust.
    pub clock: Arc<HubClock>,
    pub peers: Arc<dyn PeerClocks>,
    /// The control state, for its newest time and its members.
    pub state: watch::Receiver<State>,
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
        Ok(Self {
            offset: register_gauge_with_registry!(
                "hub_clock_offset_seconds",
                "Difference between this machine's clock and the date on which the cluster agrees, in seconds",
                registry
            )?,
            nodes_off: register_int_gauge_with_registry!(
                "hub_clock_nodes_off",
                "Nodes whose clock is more than 5 seconds off the median",
                registry
            )?,
        })
    }
}

impl ClockSampler {
    /// Runs forever.
    pub async fn run(mut self, metrics: SamplerMetrics) {
        let mut off = BTreeSet::new();
        // A group that this node already leads brings no change that would start a round.
        self.groups.iter_mut().for_each(watch::Receiver::mark_changed);
        loop {
            let interval =
                if self.clock.is_settled() { LeaderClock::SAMPLE_INTERVAL } else { ISOLATED_INTERVAL };
            let leads = tokio::select! {
                () = tokio::time::sleep(interval) => false,
                () = wait_for_leadership(&mut self.groups, self.node) => true,
            };

            let samples = self.samples().await;
            let found = if leads || !self.clock.is_settled() {
                let floor = self.state.borrow().clock;
                self.clock.reset(&samples, floor)
            } else {
                self.clock.adjust(&samples)
            };

            metrics.offset.set(self.clock.wall_offset().as_secs_f64());
            metrics.nodes_off.set(i64::try_from(found.len()).unwrap_or(i64::MAX));
            log_changes(&mut off, &found, &samples);
        }
    }

    async fn samples(&self) -> Vec<ClockSample> {
        let mut samples = self.peers.wall_clocks(PEER_TIMEOUT).await;

        // A node that has lost the others keeps the cluster's date: its own clock may be the wrong one.
        let is_cut_off = samples.is_empty() && self.state.borrow().members.len() > 1;
        if !(is_cut_off && self.clock.is_settled()) {
            samples.push(ClockSample::new(self.node, self.clock.wall()));
        }
        samples
    }
}

/// Logs once when a clock becomes wrong, and once when it is correct again.
fn log_changes(known_off: &mut BTreeSet<NodeId>, found: &[SkewedClock], samples: &[ClockSample]) {
    for &ClockSample { node, .. } in samples {
        if let Some(off) = found.iter().find(|off| off.node == node) {
            if known_off.insert(node) {
                warn!(
                    node = node.0,
                    millis = off.millis,
                    "[HUB-2011] a node's clock is off and is ignored; correct it (NTP)"
                );
            }
        } else if known_off.remove(&node) {
            info!(node = node.0, "the node's clock is correct again");
        }
    }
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

#[cfg(test)]
mod tests {
    use hub_core::control::Member;
    use hub_core::time::Timestamp;

    use super::*;

    struct SilentPeers;

    #[async_trait]
    impl PeerClocks for SilentPeers {
        async fn wall_clocks(&self, _: Duration) -> Vec<ClockSample> {
            Vec::new()
        }
    }

    /// Runs the sampler for a minute on a node whose wall clock is a day ahead of the date, and that reaches
    /// no other node. Returns how far the wall clock is from the date then.
    async fn wall_offset_without_peers(members: u64) -> Duration {
        let clock = Arc::new(HubClock::default());
        clock.settle(&[ClockSample::new(NodeId(2), clock.wall().minus(Duration::from_hours(24)))]);

        let mut state = State::default();
        for id in (1..=members).map(NodeId) {
            let member = Member {
                id,
                incarnation: 1,
                raft_addr: "127.0.0.1:1".into(),
                rest_url: "http://127.0.0.1:2".into(),
                version: "1".into(),
                draining: false,
                joined_at: Timestamp::EPOCH,
            };
            state.members.insert(id, member);
        }

        let sampler = ClockSampler {
            node: NodeId(1),
            clock: Arc::clone(&clock),
            peers: Arc::new(SilentPeers),
            state: watch::channel(state).1,
            groups: Vec::new(),
        };
        let run = sampler.run(SamplerMetrics::register(&Registry::new()).unwrap());
        tokio::time::timeout(Duration::from_secs(60), run).await.unwrap_err();
        clock.wall_offset()
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_that_has_lost_the_others_does_not_take_the_date_from_its_wrong_clock() {
        assert!(wall_offset_without_peers(3).await > Duration::from_hours(23));
    }

    #[tokio::test(start_paused = true)]
    async fn a_single_node_cluster_takes_the_date_from_its_own_clock() {
        assert!(wall_offset_without_peers(1).await < LeaderClock::TOLERANCE);
    }
}
