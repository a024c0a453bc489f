//! Turns the state of one group into the start of another.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use hub_core::id::NodeId;
use hub_core::port::AppliedMark;

use super::mark::{mark_from_meta, read_mark};
use crate::type_config::{Membership, NodeAddr, SnapshotMeta, StoredMembership};

/// The same mark in a group whose only member is `node`, so that a node that opens the state does not call the old members.
///
/// # Errors
/// The mark cannot be read.
pub fn with_single_member(mark: &AppliedMark, node: NodeId) -> io::Result<AppliedMark> {
    let (last_log_id, _) = read_mark(mark)?;
    let nodes = BTreeMap::from([(node.0, NodeAddr::default())]);
    let only = Membership::new(vec![BTreeSet::from([node.0])], nodes).map_err(io::Error::other)?;
    let last_membership = StoredMembership::new(last_log_id, only);
    Ok(mark_from_meta(&SnapshotMeta { last_log_id, last_membership }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::type_config::log_id;

    #[test]
    fn others_are_forgotten_and_the_place_in_the_log_is_kept() {
        let nodes =
            BTreeMap::from([1, 2, 3].map(|node| (node, NodeAddr { addr: format!("10.0.0.{node}:8300") })));
        let all = Membership::new(vec![BTreeSet::from([1, 2, 3])], nodes).unwrap();
        let last = Some(log_id(4, 2, 70));
        let last_membership = StoredMembership::new(Some(log_id(1, 1, 3)), all);
        let before = mark_from_meta(&SnapshotMeta { last_log_id: last, last_membership });
        let after = with_single_member(&before, NodeId(9)).unwrap();
        assert_eq!(after.index, 70);
        let (found, membership) = read_mark(&after).unwrap();
        assert_eq!(found, last);
        assert_eq!(membership.membership().voter_ids().collect::<Vec<_>>(), [9]);
        assert_eq!(membership.membership().nodes().count(), 1);
    }
}
