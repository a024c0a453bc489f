//! How fit a node is to lead, and when it hands over to another. Nodes are only compared with each other, so
//! a fault that all of them share moves no leadership.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::NodeId;
use crate::port::{Check, Trouble};
use crate::time::Timestamp;

/// What keeps a node from the leader's work, from the least to the most serious.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Impairment {
    /// Its disk has no room for new messages.
    LowDisk,
    /// An operator is draining it.
    Draining,
    /// It does not serve with the formats that the cluster writes.
    OldFormats,
    /// It cannot write to the database.
    NoDatabase,
    /// Its writes to disk do not end.
    Stalled,
}

impl Impairment {
    /// The most serious impairment of a node; `None` if it is fit.
    #[must_use]
    pub fn of(troubles: &[Trouble], is_draining: bool, is_disk_low: bool) -> Option<Self> {
        let fails = |check| troubles.iter().any(|trouble| trouble.failing && trouble.check == check);

        if fails(Check::PROGRESS) {
            Some(Self::Stalled)
        } else if fails(Check::STORE) {
            Some(Self::NoDatabase)
        } else if fails(Check::FORMATS) {
            Some(Self::OldFormats)
        } else if is_draining {
            Some(Self::Draining)
        } else {
            is_disk_low.then_some(Self::LowDisk)
        }
    }

    /// A readable description.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::LowDisk => "its free disk space is low",
            Self::Draining => "it is draining",
            Self::OldFormats => "it does not serve with the cluster's formats",
            Self::NoDatabase => "it cannot write to the database",
            Self::Stalled => "its writes to disk make no progress",
        }
    }

    /// For how long another node must be better off. Nodes notice the start and the end of a shared fault at
    /// different times.
    const fn grace_period(self) -> Duration {
        match self {
            Self::LowDisk | Self::Draining => Duration::ZERO,
            // An idle node probes its database every five seconds.
            Self::NoDatabase => Duration::from_secs(6),
            Self::OldFormats | Self::Stalled => Duration::from_secs(2),
        }
    }
}

/// Since when each other voter has been better off than this node.
#[derive(Debug, Default)]
pub struct Successors(BTreeMap<NodeId, Timestamp>);

impl Successors {
    /// Takes the present state of this node and of the other live voters. Returns those to hand over to now.
    pub fn update(
        &mut self,
        own: Option<Impairment>,
        others: &BTreeMap<NodeId, Option<Impairment>>,
        now: Timestamp,
    ) -> Vec<NodeId> {
        let best = others.values().min().filter(|best| **best < own);
        let fittest = others.iter().filter(|(_, impairment)| Some(*impairment) == best);
        self.0 = fittest.map(|(node, _)| (*node, self.0.get(node).copied().unwrap_or(now))).collect();

        let grace_period = own.map_or(Duration::ZERO, Impairment::grace_period);
        self.0.iter().filter(|(_, since)| now.since(**since) >= grace_period).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::Impairment::{Draining, LowDisk, NoDatabase, Stalled};
    use super::*;

    /// `states` gives the impairments of the nodes 1 to 3 in each second. Returns when node 1 first hands
    /// over, and to which nodes.
    fn first_handover(states: impl Fn(i64) -> [Option<Impairment>; 3]) -> Option<(i64, Vec<NodeId>)> {
        let mut successors = Successors::default();
        (0..60).find_map(|second| {
            let [own, two, three] = states(second);
            let others = [(NodeId(2), two), (NodeId(3), three)].into();
            let chosen = successors.update(own, &others, Timestamp::from_millis(second * 1_000));
            (!chosen.is_empty()).then_some((second, chosen))
        })
    }

    #[test]
    fn an_impaired_node_hands_over_to_the_fittest_after_its_grace_period() {
        assert_eq!(first_handover(|_| [Some(Stalled), Some(LowDisk), None]), Some((2, vec![NodeId(3)])));
        assert_eq!(
            first_handover(|_| [Some(NoDatabase), None, Some(NoDatabase)]),
            Some((6, vec![NodeId(2)]))
        );
        assert_eq!(
            first_handover(|_| [Some(Draining), Some(Stalled), Some(LowDisk)]),
            Some((0, vec![NodeId(3)]))
        );
    }

    #[test]
    fn a_shared_fault_moves_no_leadership_even_if_the_others_see_less_of_it() {
        let states = |second| {
            let other = (5..35).contains(&second).then_some(NoDatabase);
            [(second < 40).then_some(NoDatabase), other, other]
        };

        assert_eq!(first_handover(states), None);
    }

    #[test]
    fn short_stalls_do_not_add_up() {
        assert_eq!(first_handover(|second| [(second % 3 > 0).then_some(Stalled), None, None]), None);
    }
}
