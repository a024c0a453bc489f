//! How the clocks of the nodes that form a cluster compare with this node's. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::time::{LeaderClock, Timestamp};

/// The last measured skew of each peer. It still counts after the peer has stopped, or a founder with a wrong
/// clock would only have to wait until its peers time out.
#[derive(Default)]
pub(super) struct PeerClocks(BTreeMap<String, Duration>);

impl PeerClocks {
    /// Takes the readings of both clocks. Ignores a peer whose clock is not set.
    pub(super) fn record(&mut self, peer: &str, own: Timestamp, other: Timestamp) {
        if other >= Timestamp::EARLIEST_NOW {
            self.0.insert(peer.to_owned(), own.since(other).max(other.since(own)));
        }
    }

    /// With this node's own clock, as many agreeing peers as differing ones are a majority.
    pub(super) fn majority_agrees(&self) -> bool {
        2 * self.differing().count() <= self.0.len()
    }

    /// Names the differing peers for the operator, if there are any.
    pub(super) fn disagreement(&self) -> Option<String> {
        let differing: Vec<_> = self.differing().collect();
        (!differing.is_empty()).then(|| {
            format!(
                "this machine's clock differs by more than {} s from {}; correct the wrong clock (NTP)",
                LeaderClock::TOLERANCE.as_secs(),
                differing.join(" and ")
            )
        })
    }

    fn differing(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter(|(_, skew)| **skew > LeaderClock::TOLERANCE).map(|(peer, _)| peer.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_corrected_clock_replaces_the_earlier_skew() {
        let now = Timestamp::EARLIEST_NOW;
        let mut clocks = PeerClocks::default();

        clocks.record("b:1", now.minus(Duration::from_hours(1)), now);
        assert!(!clocks.majority_agrees());

        clocks.record("b:1", now, now);
        assert!(clocks.majority_agrees());
        assert_eq!(clocks.disagreement(), None);
    }
}
