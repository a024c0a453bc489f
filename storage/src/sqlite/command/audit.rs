//! The frozen format of version 1 of audit records. Never change it: add a version.

use std::sync::Arc;

use hub_core::audit::Record;
use hub_core::codec::{CodecError, decode_body};
use hub_core::time::Timestamp;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::PruneAudit;

#[derive(Serialize, Deserialize)]
pub(super) struct AuditV1<S> {
    records: Vec<RecordV1<S>>,
}

#[derive(Serialize, Deserialize)]
struct RecordV1<S> {
    id: [u8; 16],
    at: i64,
    actor: S,
    action: S,
    target: S,
    reason: Option<S>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PruneAuditV1 {
    before: i64,
    limit: u32,
}

impl PruneAuditV1 {
    pub(super) fn of(old: PruneAudit) -> Self {
        Self { before: old.before.as_millis(), limit: old.limit }
    }
}

pub(super) fn decode_prune(bytes: &[u8]) -> Result<PruneAudit, CodecError> {
    let PruneAuditV1 { before, limit } = decode_body(bytes)?;
    Ok(PruneAudit { before: Timestamp::from_millis(before), limit })
}

impl<'a> AuditV1<&'a str> {
    pub(super) fn of(records: &'a [Record]) -> Self {
        let shape = |record: &'a Record| RecordV1 {
            id: record.id.into_bytes(),
            at: record.at.as_millis(),
            actor: &*record.actor,
            action: &*record.action,
            target: &*record.target,
            reason: record.reason.as_deref(),
        };
        Self { records: records.iter().map(shape).collect() }
    }
}

pub(super) fn decode(bytes: &[u8]) -> Result<Vec<Record>, CodecError> {
    let AuditV1 { records } = decode_body::<AuditV1<Arc<str>>>(bytes)?;
    let record = |shape: RecordV1<Arc<str>>| Record {
        id: Uuid::from_bytes(shape.id),
        at: Timestamp::from_millis(shape.at),
        actor: shape.actor,
        action: shape.action,
        target: shape.target,
        reason: shape.reason,
    };
    Ok(records.into_iter().map(record).collect())
}

/// Approximate size of a record in the log, in bytes.
pub(super) fn size(record: &Record) -> usize {
    let reason = record.reason.as_deref().map_or(0, str::len);
    64 + record.actor.len() + record.action.len() + record.target.len() + reason
}
