//! The frozen formats of held messages and of the transactions' commands to the store. Never change one: add a version.

use std::sync::Arc;

use hub_core::codec::{CodecError, decode_body};
use hub_core::id::MessageId;
use hub_core::message::HoldKind;
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::wire::InsertV2;
use super::{ArchiveEntry, HoldDecision, Insert, PruneArchive};

/// The version that added held messages.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV3<S> {
    insert: InsertV2<S>,
    /// The holds, each with the index of its message.
    holds: Vec<(u32, HoldV1<S>)>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct HoldEndsV1<S> {
    hold_ends: Vec<HoldEndV1<S>>,
}

#[derive(Serialize, Deserialize)]
struct HoldEndV1<S> {
    id: [u8; 16],
    dropped: Option<S>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ArchiveV1 {
    ended: Vec<ArchiveEntryV1>,
}

#[derive(Serialize, Deserialize)]
struct ArchiveEntryV1 {
    id: [u8; 16],
    ended_at: i64,
    record: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct PruneArchiveV1 {
    before: i64,
    limit: u32,
}

/// Who decides whether a held message is released.
#[derive(Serialize, Deserialize)]
enum HoldV1<S> {
    Transaction([u8; 16]),
    Sender { path: S, check_at: i64 },
}

impl<'a> HoldV1<&'a str> {
    fn of(hold: &'a HoldKind) -> Self {
        match hold {
            HoldKind::Transaction(id) => Self::Transaction(id.0.into_bytes()),
            HoldKind::Sender { path, check_at } => Self::Sender { path, check_at: check_at.as_millis() },
        }
    }
}

impl HoldV1<Arc<str>> {
    fn into_hold(self) -> HoldKind {
        match self {
            Self::Transaction(id) => HoldKind::Transaction(TransactionId(Uuid::from_bytes(id))),
            Self::Sender { path, check_at } => {
                HoldKind::Sender { path, check_at: Timestamp::from_millis(check_at) }
            }
        }
    }
}

impl<'a> InsertV3<&'a str> {
    pub(super) fn of(insert: &'a Insert) -> Self {
        let items = (0..).zip(&insert.items);
        let holds = items.filter_map(|(index, item)| Some((index, HoldV1::of(item.message.hold.as_ref()?))));
        Self { insert: InsertV2::of(insert), holds: holds.collect() }
    }
}

impl InsertV3<Arc<str>> {
    pub(super) fn into_insert(self) -> Result<Insert, CodecError> {
        let mut insert = self.insert.into_insert()?;
        for (index, hold) in self.holds {
            insert.item_mut(index)?.message.hold = Some(hold.into_hold());
        }
        Ok(insert)
    }
}

impl<'a> HoldEndsV1<&'a str> {
    pub(super) fn of(hold_ends: &'a [HoldDecision]) -> Self {
        let hold_end = |decision: &'a HoldDecision| HoldEndV1 {
            id: decision.message.0.into_bytes(),
            dropped: decision.drop_reason.as_deref(),
        };
        Self { hold_ends: hold_ends.iter().map(hold_end).collect() }
    }
}

impl ArchiveV1 {
    pub(super) fn of(ended: &[ArchiveEntry]) -> Self {
        let wire = |one: &ArchiveEntry| ArchiveEntryV1 {
            id: one.id.0.into_bytes(),
            ended_at: one.ended_at.as_millis(),
            record: one.record.to_vec(),
        };
        Self { ended: ended.iter().map(wire).collect() }
    }
}

impl PruneArchiveV1 {
    pub(super) fn of(old: PruneArchive) -> Self {
        Self { before: old.before.as_millis(), limit: old.limit }
    }
}

pub(super) fn decode_insert_v3(bytes: &[u8]) -> Result<Insert, CodecError> {
    decode_body::<InsertV3<Arc<str>>>(bytes)?.into_insert()
}

pub(super) fn decode_hold_ends(bytes: &[u8]) -> Result<Vec<HoldDecision>, CodecError> {
    let HoldEndsV1 { hold_ends } = decode_body::<HoldEndsV1<Arc<str>>>(bytes)?;
    let decision = |hold_end: HoldEndV1<Arc<str>>| HoldDecision {
        message: MessageId(Uuid::from_bytes(hold_end.id)),
        drop_reason: hold_end.dropped,
    };
    Ok(hold_ends.into_iter().map(decision).collect())
}

pub(super) fn decode_archive(bytes: &[u8]) -> Result<Vec<ArchiveEntry>, CodecError> {
    let ArchiveV1 { ended } = decode_body(bytes)?;
    let one = |wire: ArchiveEntryV1| ArchiveEntry {
        id: TransactionId(Uuid::from_bytes(wire.id)),
        ended_at: Timestamp::from_millis(wire.ended_at),
        record: wire.record.into(),
    };
    Ok(ended.into_iter().map(one).collect())
}

pub(super) fn decode_prune(bytes: &[u8]) -> Result<PruneArchive, CodecError> {
    let PruneArchiveV1 { before, limit } = decode_body(bytes)?;
    Ok(PruneArchive { before: Timestamp::from_millis(before), limit })
}
