//! How much headroom a node's disk has, and whether the cluster can take new messages.

use crate::id::NodeId;

/// What a node may still write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DiskHeadroom {
    /// There is room for all writes.
    #[default]
    Enough,
    /// Only what settles messages that were already accepted; no new messages.
    Low,
    /// Nothing, so that the node keeps running.
    Exhausted,
}

/// Whether new messages would still reach a majority: more than half of the voters have headroom for them.
pub fn quorum_has_headroom(voters: &[NodeId], is_low: impl Fn(NodeId) -> bool) -> bool {
    let with_headroom = voters.iter().filter(|voter| !is_low(**voter)).count();
    voters.is_empty() || with_headroom > voters.len() / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_needs_room() {
        let takes = |voters: u64, low: &[u64]| {
            let voters: Vec<NodeId> = (1..=voters).map(NodeId).collect();
            quorum_has_headroom(&voters, |node| low.contains(&node.0))
        };
        assert!(takes(3, &[]) && takes(3, &[2]) && takes(5, &[1, 5]) && takes(1, &[]));
        assert!(!takes(3, &[1, 2]) && !takes(2, &[1]) && !takes(4, &[1, 2]) && !takes(1, &[1]));
        assert!(takes(0, &[]), "the voters are not known yet");
    }
}
