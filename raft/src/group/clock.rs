//! Keeps a wrong wall clock out of the log. All nodes follow the time of its entries, and that never goes
//! back.

use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::StateMachine;
use hub_core::time::ClockSample;
use openraft::async_runtime::watch::WatchReceiver;

use super::core::Core;
use crate::Peers;

/// How long the voters may take to report their clocks.
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(1);

impl<M: StateMachine> Core<M> {
    /// Whether this node's time has settled. If it reached no other node when it started, it compares clocks
    /// with the voters first.
    pub(super) async fn settle_clock(&self) -> bool {
        if self.clock.is_settled() {
            return true;
        }

        let node = self.transport.node();
        let others: Vec<_> = {
            let metrics = self.raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().map(NodeId).filter(|id| *id != node).collect()
        };
        let is_only_voter = others.is_empty() && self.leading().is_some();

        let mut samples = Peers::new(&self.transport).sample_clocks_of(others, SAMPLE_TIMEOUT).await;
        if samples.is_empty() && !is_only_voter {
            return false;
        }

        samples.push(ClockSample::new(node, self.clock.wall()));
        self.clock.settle(&samples);
        true
    }
}
