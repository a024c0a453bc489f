//! Converts between a machine's applied mark and what openraft knows about the same entry: its log id and the membership.

use std::io;

use bytes::Bytes;
use hub_core::port::AppliedMark;
use prost::Message;

use crate::proto::{self as pb, state_from_proto, state_to_proto};
use crate::type_config::{LogId, SnapshotMeta, StoredMembership};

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
