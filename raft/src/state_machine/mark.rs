//! Converts between a machine's applied mark and what openraft knows about the same entry: its log id and the
//! membership.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use bytes::Bytes;
use hub_core::id::NodeId;
use hub_core::port::AppliedMark;
use prost::Message;

use crate::proto::{self as pb, state_from_proto, state_to_proto};
use crate::type_config::{LogId, Membership, NodeAddr, SnapshotMeta, StoredMembership, log_id};

pub(crate) fn read_mark(mark: &AppliedMark) -> Result<(Option<LogId>, StoredMembership), io::Error> {
    if mark.opaque.is_empty() {
        return Ok((None, StoredMembership::default()));
    }
    let invalid =
        |error: &dyn std::error::Error| io::Error::new(io::ErrorKind::InvalidData, error.to_string());
    let state = pb::AppliedState::decode(mark.opaque.clone()).map_err(|error| invalid(&error))?;
    state_from_proto(&state).map_err(|error| invalid(&error))
}

pub(super) fn meta_from_mark(mark: &AppliedMark) -> Result<SnapshotMeta, io::Error> {
    let (last_log_id, last_membership) = read_mark(mark)?;
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// The mark of a snapshot received with `meta`.
pub(crate) fn mark_from_meta(meta: &SnapshotMeta) -> AppliedMark {
    let opaque =
        Bytes::from(state_to_proto(meta.last_log_id.as_ref(), &meta.last_membership).encode_to_vec());
    AppliedMark { index: meta.last_log_id.as_ref().map_or(0, LogId::index), opaque }
}

/// The mark of a state that was not taken from a snapshot. It names no members.
#[must_use]
pub fn mark_at(term: u64, index: u64) -> AppliedMark {
    let last_log_id = Some(log_id(term, 0, index));
    mark_from_meta(&SnapshotMeta { last_log_id, last_membership: StoredMembership::default() })
}

/// The same mark in a group whose only member is `node`, so that a node that opens the state does not call
/// the old members.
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

    #[test]
    fn reducing_a_mark_to_one_member_keeps_its_log_position() {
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
