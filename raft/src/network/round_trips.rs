//! Estimates how far away the other nodes are, from the times of the calls that poll them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use hub_core::id::NodeId;

/// The shortest of this many samples counts: load delays some calls, but distance delays all.
const SAMPLES: usize = 8;

/// The last round trips to each node that responds.
#[derive(Default)]
pub(crate) struct RoundTrips(BTreeMap<NodeId, VecDeque<Duration>>);

impl RoundTrips {
    pub(crate) fn record(&mut self, node: NodeId, round_trip: Duration) {
        let samples = self.0.entry(node).or_default();
        samples.push_front(round_trip);
        samples.truncate(SAMPLES);
    }

    pub(crate) fn retain(&mut self, is_live: impl Fn(&NodeId) -> bool) {
        self.0.retain(|node, _| is_live(node));
    }

    /// The round trip to a node; zero for this one, and for one that has not responded.
    pub(crate) fn to(&self, node: NodeId) -> Duration {
        self.0.get(&node).and_then(|samples| samples.iter().min()).copied().unwrap_or_default()
    }

    /// The time in which half of the other nodes respond. With this one, they are a quorum.
    pub(crate) fn to_quorum(&self) -> Duration {
        let mut all: Vec<_> = self.0.keys().map(|node| self.to(*node)).collect();
        all.sort_unstable();
        all.get(all.len().saturating_sub(1) / 2).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: Duration = Duration::from_millis(1);
    const FAR: Duration = Duration::from_millis(30);

    #[test]
    fn a_node_is_distant_only_if_all_recent_calls_were_slow() {
        let mut trips = RoundTrips::default();
        trips.record(NodeId(2), NEAR);

        for _ in 0..SAMPLES {
            assert_eq!(trips.to(NodeId(2)), NEAR);
            trips.record(NodeId(2), FAR);
        }
        assert_eq!(trips.to(NodeId(2)), FAR);
    }

    #[test]
    fn a_distant_node_counts_once_the_quorum_needs_it() {
        let mut trips = RoundTrips::default();
        assert_eq!(trips.to_quorum(), Duration::ZERO);

        trips.record(NodeId(2), FAR);
        trips.record(NodeId(3), NEAR);
        assert_eq!(trips.to_quorum(), NEAR);

        trips.retain(|node| *node != NodeId(3));
        assert_eq!(trips.to_quorum(), FAR);
    }
}
