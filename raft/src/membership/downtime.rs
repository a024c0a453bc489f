//! Tracks how long nodes have been silent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The silent nodes of a group, and when each fell silent.
#[derive(Debug, Default)]
pub(super) struct DowntimeTracker(BTreeMap<u64, Instant>);

impl DowntimeTracker {
    /// Records a check by the leader: the nodes in the group, and those that answer.
    pub(super) fn observe(&mut self, now: Instant, nodes: &BTreeSet<u64>, responsive: &BTreeSet<u64>) {
        self.0.retain(|node, _| nodes.contains(node) && !responsive.contains(node));
        for node in nodes.difference(responsive) {
            self.0.entry(*node).or_insert(now);
        }
    }

    /// Forgets everything, because the leadership has changed.
    pub(super) fn reset(&mut self) {
        self.0.clear();
    }

    /// The nodes that have been silent for at least this long.
    pub(super) fn down_for(&self, now: Instant, at_least: Duration) -> BTreeSet<u64> {
        self.durations(now).filter(|(_, silent)| *silent >= at_least).map(|(node, _)| node).collect()
    }

    /// How long each node has been silent.
    pub(super) fn durations(&self, now: Instant) -> impl Iterator<Item = (u64, Duration)> {
        self.0.iter().map(move |(node, since)| (*node, now.saturating_duration_since(*since)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silence_counts_from_the_first_look_and_ends_with_an_answer() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let ten = Duration::from_secs(10);
        let all = BTreeSet::from([1, 2, 3]);
        let healthy = BTreeSet::from([1, 2]);
        let mut downtime = DowntimeTracker::default();
        downtime.observe(at(0), &all, &healthy);
        downtime.observe(at(9), &all, &healthy);
        assert!(downtime.down_for(at(9), ten).is_empty());
        assert_eq!(downtime.down_for(at(10), ten), BTreeSet::from([3]));
        downtime.observe(at(11), &all, &all);
        downtime.observe(at(12), &all, &healthy);
        assert!(downtime.down_for(at(20), ten).is_empty(), "it has answered in the meantime");
        downtime.reset();
        assert!(downtime.down_for(at(99), ten).is_empty());
    }
}
