//! Tells whether the replicas of a state machine have diverged.
//!
//! Each machine keeps a rolling hash of the effects of its entries, from the entry on that made it write the
//! formats of 0.4. So replicas that agree at one index agree at all earlier ones, and those that differ stay
//! different until one gets a snapshot. The control group restarts its hash once, from its whole state, at
//! the entry that makes it write the formats of 0.7.

use std::collections::{BTreeMap, VecDeque};

use crate::hash::StableHash;
use crate::id::NodeId;

/// How many of its own hashes a node remembers. They must span the time between two reports of a peer.
const MAX_RECENT_HASHES: usize = 16_384;

/// The rolling hash after an entry with these effects. The hash before the first entry is 0.
#[must_use]
pub fn roll(previous: u64, index: u64, effects: u64) -> u64 {
    StableHash::default().number(previous).number(index).number(effects).finish()
}

/// The rolling hash of a replica after one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaHash {
    /// The entry's log index.
    pub index: u64,
    pub value: u64,
}

/// What a node tells the others about its replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    pub hash: ReplicaHash,
    /// Up to this index, a majority of the voters agrees with it.
    pub confirmed_until: u64,
}

/// This node's replica differs from another, and no majority agrees with it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Divergence {
    pub node: NodeId,
    /// The first index at which their hashes were found to differ. The cause is this entry or an earlier one.
    pub index: u64,
    /// Whether a majority agrees with the other node.
    pub is_outvoted: bool,
}

/// What the comparisons with one other node have shown.
#[derive(Debug, Default)]
struct Peer {
    /// A hash of an entry that this node had not applied yet.
    pending: Option<ReplicaHash>,
    equal_until: u64,
    differs_since: Option<u64>,
    /// As in its last report.
    confirmed_until: u64,
}

/// Compares this node's replica with the reports of the others.
#[derive(Debug, Default)]
pub struct ReplicaComparison {
    /// Of consecutive entries, oldest first.
    recent: VecDeque<ReplicaHash>,
    peers: BTreeMap<NodeId, Peer>,
}

impl ReplicaComparison {
    /// Records this node's hashes of further entries.
    pub fn record(&mut self, hashes: &[ReplicaHash]) {
        for hash in hashes {
            // After a gap, a snapshot has replaced the state that was compared so far.
            if self.recent.back().is_some_and(|last| last.index.checked_add(1) != Some(hash.index)) {
                *self = Self::default();
            }

            if self.recent.len() == MAX_RECENT_HASHES {
                self.recent.pop_front();
            }
            self.recent.push_back(*hash);
        }
    }

    /// Compares another node's report, now or with its next one. Returns whether two hashes could be
    /// compared.
    pub fn compare(&mut self, node: NodeId, report: ReplicaReport) -> bool {
        let applied = self.applied();
        let peer = self.peers.entry(node).or_default();
        peer.confirmed_until = report.confirmed_until;

        let mut has_compared = false;
        for theirs in peer.pending.take().into_iter().chain([report.hash]) {
            // Keep the older one, or a node that always lags would never compare.
            if theirs.index > applied {
                peer.pending.get_or_insert(theirs);
                continue;
            }

            let found = self.recent.binary_search_by_key(&theirs.index, |own| own.index);
            let Some(own) = found.ok().and_then(|position| self.recent.get(position)) else { continue };
            has_compared = true;

            // A node that restarts reports earlier entries again.
            if *own != theirs {
                peer.differs_since.get_or_insert(theirs.index);
            } else if peer.differs_since.is_none_or(|since| since <= theirs.index) {
                peer.differs_since = None;
                peer.equal_until = peer.equal_until.max(theirs.index);
            }
        }
        has_compared
    }

    /// Forgets the nodes that have left the group.
    pub fn retain_peers(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.peers.retain(|node, _| is_member(*node));
    }

    /// The report of this node, which is `me`; `None` until its machine has a hash.
    #[must_use]
    pub fn report(&self, me: NodeId, voters: &[NodeId]) -> Option<ReplicaReport> {
        let hash = *self.recent.back()?;
        Some(ReplicaReport { hash, confirmed_until: self.confirmed_until(me, voters) })
    }

    /// `None` if no replica is known to differ from this one, or if a majority agrees with this one.
    #[must_use]
    pub fn divergence(&self, me: NodeId, voters: &[NodeId]) -> Option<Divergence> {
        let confirmed_until = self.confirmed_until(me, voters);

        let unresolved = self.peers.iter().filter_map(|(node, peer)| {
            let index = peer.differs_since.filter(|index| *index > confirmed_until)?;
            Some(Divergence { node: *node, index, is_outvoted: peer.confirmed_until >= index })
        });
        unresolved.max_by_key(|divergence| divergence.is_outvoted)
    }

    fn applied(&self) -> u64 {
        self.recent.back().map_or(0, |hash| hash.index)
    }

    fn confirmed_until(&self, me: NodeId, voters: &[NodeId]) -> u64 {
        let equal_until = |voter: &NodeId| match self.peers.get(voter) {
            _ if *voter == me => self.applied(),
            Some(peer) => peer.equal_until,
            None => 0,
        };

        let mut indexes: Vec<u64> = voters.iter().map(equal_until).collect();
        indexes.sort_unstable_by(|one, other| other.cmp(one));
        indexes.get(voters.len() / 2).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::RangeInclusive;

    use super::*;

    const VOTERS: [NodeId; 3] = [NodeId(0), NodeId(1), NodeId(2)];

    #[derive(Default)]
    struct Cluster([ReplicaComparison; 3]);

    impl Cluster {
        /// Nodes with the same `state` have the same hashes.
        fn apply(&mut self, node: usize, indexes: RangeInclusive<u64>, state: u64) {
            let hashes = indexes.map(|index| ReplicaHash { index, value: roll(0, index, state) });
            self.0[node].record(&Vec::from_iter(hashes));
        }

        fn tell(&mut self, from: usize, to: usize) -> bool {
            let report = self.0[from].report(VOTERS[from], &VOTERS).unwrap();
            self.0[to].compare(VOTERS[from], report)
        }

        /// Two rounds, so that each node also learns what the others have found.
        fn exchange(&mut self, nodes: &[usize]) {
            for from in [nodes, nodes].concat() {
                for to in nodes.iter().filter(|to| **to != from) {
                    self.tell(from, *to);
                }
            }
        }

        fn outvoted(&self) -> [Option<bool>; 3] {
            [0, 1, 2]
                .map(|node| self.0[node].divergence(VOTERS[node], &VOTERS).map(|found| found.is_outvoted))
        }

        /// All agree on ten entries, and then apply ten more with these states.
        fn after(states: [u64; 3]) -> Self {
            let mut cluster = Self::default();
            (0..3).for_each(|node| cluster.apply(node, 1..=10, 0));
            cluster.exchange(&[0, 1, 2]);
            (0..3).for_each(|node| cluster.apply(node, 11..=20, states[node]));
            cluster
        }
    }

    #[test]
    fn only_the_node_that_differs_from_the_majority_reports_a_divergence() {
        for (states, expected) in [
            ([0, 0, 0], [None, None, None]),
            ([0, 7, 0], [None, Some(true), None]),
            ([0, 7, 8], [Some(false); 3]),
        ] {
            let mut cluster = Cluster::after(states);
            cluster.exchange(&[0, 1, 2]);
            assert_eq!(cluster.outvoted(), expected, "{states:?}");
        }
    }

    #[test]
    fn a_node_that_agreed_before_it_went_away_decides_nothing() {
        let mut cluster = Cluster::after([0, 7, 0]);
        cluster.exchange(&[0, 1]);
        assert_eq!(cluster.outvoted(), [Some(false), Some(false), None]);
    }

    #[test]
    fn a_node_that_always_lags_still_compares() {
        let mut cluster = Cluster::after([0, 7, 0]);
        cluster.apply(0, 21..=30, 0);
        assert!(!cluster.tell(0, 1));

        cluster.apply(0, 31..=40, 0);
        cluster.apply(1, 21..=35, 7);
        assert!(cluster.tell(0, 1));
        assert_eq!(cluster.0[1].divergence(VOTERS[1], &VOTERS).map(|found| found.index), Some(30));
    }

    #[test]
    fn a_restart_does_not_end_a_divergence_but_a_snapshot_does() {
        let mut cluster = Cluster::after([0, 7, 0]);
        cluster.exchange(&[0, 1]);

        cluster.0[1] = ReplicaComparison::default();
        cluster.apply(1, 5..=5, 0);
        assert!(cluster.tell(1, 0));
        assert_eq!(cluster.outvoted()[0], Some(false));

        cluster.apply(1, 20..=20, 0);
        cluster.exchange(&[0, 1]);
        assert_eq!(cluster.outvoted(), [None; 3]);
    }

    #[test]
    fn a_removed_node_is_forgotten() {
        let mut cluster = Cluster::after([0, 7, 0]);
        cluster.exchange(&[0, 1]);
        cluster.0[0].retain_peers(|node| node != VOTERS[1]);
        assert_eq!(cluster.outvoted()[0], None);
    }
}
