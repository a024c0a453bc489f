//! The commands of the `messages` group and their replies. Released formats are frozen in `wire`.

mod insert_tagged;
mod reply;
mod wire;

use std::collections::BTreeMap;
use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use hub_core::audit::Record;
use hub_core::backlog::BacklogLimits;
use hub_core::codec::{self, CodecError, Decoded, Envelope, Kind};
use hub_core::control::ArchiveRow;
use hub_core::delivery::{Ack, Claim, SettleOutcome, Settlement};
use hub_core::fairness::{FlowKey, Plan};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::NewMessage;
use hub_core::port::{Erasure, FreeSlots, Take};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
pub use reply::{GrantedClaim, Reply};

use super::compression::CompressedContent;

const KIND_INSERT: Kind = 100;
const KIND_CANCEL: Kind = 101;
const KIND_REPLAY: Kind = 102;
const KIND_DISCARD: Kind = 103;
const KIND_CLAIM: Kind = 104;
const KIND_SETTLE: Kind = 105;
const KIND_SWEEP: Kind = 106;
const KIND_AUDIT: Kind = 107;
const KIND_PRUNE_AUDIT: Kind = 108;
const KIND_END_HOLD: Kind = 109;
const KIND_ARCHIVE: Kind = 110;
const KIND_PRUNE_ARCHIVE: Kind = 111;
const KIND_EXPEDITE: Kind = 112;
const KIND_DROP_DEAD_LETTERS: Kind = 113;
const KIND_CLAIM_ONE: Kind = 114;
const KIND_TAKE: Kind = 115;
const KIND_ACK: Kind = 116;
const KIND_TRIM_HISTORY: Kind = 117;
const KIND_SET_KEY_RETENTION: Kind = 118;
const KIND_EXTEND_LEASES: Kind = 119;
const KIND_ERASE: Kind = 120;
const KIND_RECORD_COPY: Kind = 121;
const KIND_CLAIM_NEXT: Kind = 122;
const KIND_CANCEL_UNTRIED: Kind = 123;

/// What can be proposed to the `messages` group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Insert(Insert),
    /// Cancel a message without a live claim.
    Cancel(MessageId),
    /// Cancel a message that was never claimed. Needs the formats of 0.6.
    CancelUntried(MessageId),
    /// Send a dead letter again.
    Replay(MessageId),
    /// Discard a dead letter.
    Discard(MessageId),
    /// Claim due messages for a node.
    Claim(ClaimDue),
    /// Like `Claim`, but also finds the heads of ordering keys that its own entry has freed. It ends no
    /// expired claim, whose result may still wait to be written. Answers `Claimed`.
    ClaimNext(ClaimDue),
    /// Claim one message for a node, if it is due. Answers `Claimed`.
    ClaimOne(ClaimOne),
    /// Claim due messages for a consumer. Answers `Claimed`.
    Take {
        /// What to claim.
        take: Take,
        /// As in [`ClaimDue`].
        aging_interval: Duration,
        /// Likewise.
        plan: Option<Plan>,
        /// Marks the leases. While any of them exists, a command with the same tag is a repeat: it gets them
        /// again, and claims nothing else. Needs the formats of 0.7.
        tag: Option<TakeTag>,
    },
    /// End messages whose consumers have done the work.
    Ack(Vec<Ack>),
    /// Make every consumer's lease last at least this long from now. Answers `Settled`.
    ExtendLeases(Duration),
    /// End attempts.
    Settle(Vec<Settlement>),
    /// End messages that have expired or are too old, and delete data past its retention.
    Sweep(Sweep),
    /// Record operator actions.
    Audit(Vec<Record>),
    /// Delete old records of operator actions. Answers `Audited`.
    PruneAudit(PruneAudit),
    /// Release or drop held messages. A message that is not held is left unchanged.
    EndHold(Vec<HoldDecision>),
    /// Archive ended transactions. Rows that are already there stay as they are.
    Archive(Vec<ArchiveEntry>),
    /// Delete transactions that ended long ago. Answers `Archived`.
    PruneArchive(PruneArchive),
    /// Make messages due now that wait for a retry. Answers `Settled`.
    MakeDue(Vec<MessageId>),
    /// Like `MakeDue`, and give each message one retry back, so that the early attempt uses none.
    Expedite(Vec<MessageId>),
    /// Delete dead letters. Answers `Settled`; messages that are no dead letters stay.
    DropDeadLetters(Vec<MessageId>),
    /// Delete finished messages before their retention is over. Answers `Swept`.
    TrimHistory(TrimHistory),
    /// Set how long idempotency keys are remembered. Answers `Swept`.
    SetKeyRetention(Duration),
    /// Erase the content of messages and of a saga. Answers `Statuses`.
    Erase(Erasure),
    /// Add a subscriber to those of a publication's fan-out. Answers `Settled`.
    RecordCopy {
        /// The publication.
        publication: MessageId,
        subscriber: ServiceName,
    },
}

impl Command {
    /// Whether it stores data that versions before 0.3 would lose or misread.
    pub(super) fn stores_v0_3_data(&self) -> bool {
        match self {
            Self::Insert(insert) => insert.needs_v5(),
            Self::Settle(all) => needs_settle_v2(all),
            Self::Take { .. } | Self::Ack(_) => true,
            _ => false,
        }
    }
}

fn needs_settle_v2(settlements: &[Settlement]) -> bool {
    settlements.iter().any(|one| one.urgent || matches!(one.outcome, SettleOutcome::Extend { .. }))
}

/// Identifies one take, however often it is proposed.
pub type TakeTag = NonZeroU64;

/// The decision about a held message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldDecision {
    pub message: MessageId,
    /// Why the message is dropped; `None` if it is released for delivery.
    pub drop_reason: Option<Arc<str>>,
}

/// A row of the archive, as in [`ArchiveRow`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveEntry {
    /// The id of the row.
    pub id: TransactionId,
    /// When its transaction ended.
    pub ended_at: Timestamp,
    /// The output of [`transaction_to_bytes`](hub_core::control::transaction_to_bytes).
    pub record: Arc<[u8]>,
}

/// Old transactions to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PruneArchive {
    /// Deletes those that ended before this time.
    pub before: Timestamp,
    /// Maximum number of rows to delete, oldest first. A transaction may have two.
    pub limit: u32,
}

/// Old records to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PruneAudit {
    /// Deletes those from before this time.
    pub before: Timestamp,
    /// Maximum number to delete, oldest first.
    pub limit: u32,
}

/// Messages to accept, either individually or all together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Insert {
    pub items: Vec<Item>,
    /// Whether to accept all of them or none.
    pub atomic: bool,
    /// The backlog limits of each target.
    pub limits: BacklogLimits,
    /// Whether they may be exceeded by half, because the sender has little in the targets' backlogs. Only in
    /// entries with formats before 0.5, which have no limits for each item.
    pub extra_headroom: bool,
    /// Whether a message that finds its backlog full is stored as a dead letter.
    pub dead_letter_if_full: bool,
}

/// One message to accept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub message: NewMessage,
    /// Its content in the form that the log and the database get instead.
    pub compressed: Option<CompressedContent>,
    /// The claim stamped by the leader if the message got a free delivery slot.
    pub claim: Option<Claim>,
    /// When the message counts as due, if a leader of an earlier version has put it ahead of others.
    pub virtual_time: Option<Timestamp>,
    /// Its own limits, instead of those of the command. Stamped by the leader.
    pub limits: Option<BacklogLimits>,
    /// Stamped by the leader. Needs the formats of 0.6, unless it is unknown.
    pub flow: FlowKey,
}

impl Insert {
    /// Messages as a caller sends them, which the leader has not stamped yet.
    #[must_use]
    pub const fn new(items: Vec<Item>, atomic: bool, limits: BacklogLimits) -> Self {
        Self { items, atomic, limits, extra_headroom: false, dead_letter_if_full: false }
    }

    pub(super) fn has_compressed_content(&self) -> bool {
        self.items.iter().any(|item| item.compressed.is_some())
    }

    fn needs_v5(&self) -> bool {
        self.dead_letter_if_full || self.items.iter().any(|item| item.message.needs_v0_3())
    }

    /// The message to which a stored index refers.
    fn item_mut(&mut self, index: u32) -> Result<&mut Item, CodecError> {
        let item = usize::try_from(index).ok().and_then(|index| self.items.get_mut(index));
        item.ok_or_else(|| CodecError::Body(format!("no message {index} in the batch")))
    }
}

impl From<NewMessage> for Item {
    fn from(message: NewMessage) -> Self {
        Self {
            message,
            compressed: None,
            claim: None,
            virtual_time: None,
            limits: None,
            flow: FlowKey::UNKNOWN,
        }
    }
}

/// A node's request for claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimDue {
    /// The node that will attempt the messages.
    pub owner: NodeId,
    /// The term of the requesting leader.
    pub term: u64,
    /// How many messages to claim for which targets.
    pub free_slots: Vec<FreeSlots>,
    /// The waiting time that raises a message by one priority; zero disables this, as in version 0.1.
    pub aging_interval: Duration,
    /// Stamped by the leader, for the targets whose messages cannot go by their due times.
    pub plans: BTreeMap<ServiceName, Plan>,
}

impl ClaimDue {
    /// A request that the leader has not stamped yet.
    #[must_use]
    pub const fn new(owner: NodeId, term: u64, free_slots: Vec<FreeSlots>, aging_interval: Duration) -> Self {
        Self { owner, term, free_slots, aging_interval, plans: BTreeMap::new() }
    }

    /// Whether it has a limit on bytes.
    pub(super) fn limits_bytes(&self) -> bool {
        self.free_slots.iter().any(|want| want.max_bytes < u64::MAX)
    }
}

/// A node's request for the claim on one message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimOne {
    /// The node that will attempt the message.
    pub owner: NodeId,
    /// The term of the requesting leader.
    pub term: u64,
    pub message: MessageId,
    /// How long the claim lasts.
    pub claim_duration: Duration,
    /// The message stays if its tenant has this many claims.
    pub tenant_limit: Option<u32>,
}

/// One pass that ends messages and deletes old data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sweep {
    /// Maximum number of each kind.
    pub limit: u32,
    /// How long messages are kept after they became final.
    pub retention: Duration,
    /// Targets that are not registered: their messages end as `no_target`, not `too_old`.
    pub unregistered: Vec<ServiceName>,
    /// Whether a held message that expires gets an error message that says so.
    pub marks_unreleased: bool,
}

/// The messages that the leader has chosen for the byte limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrimHistory {
    /// The messages. One that has not finished stays.
    pub messages: Vec<MessageId>,
    /// Those of them that leave a tombstone.
    pub tombstones: Vec<MessageId>,
    /// None of them was created or has finished after this time.
    pub until: Timestamp,
    /// As in [`Sweep`]: how long tombstones are kept.
    pub retention: Duration,
}

impl codec::Command for Command {
    fn encode(&self) -> Envelope {
        if let Some(older) = wire::v0_6::encode(self) {
            return older;
        }

        match self {
            Self::Insert(insert) => {
                Envelope { kind: KIND_INSERT, version: 8, flags: 0, body: insert_tagged::encode(insert) }
            }
            Self::CancelUntried(id) => {
                Envelope::required(KIND_CANCEL_UNTRIED, 1, &wire::MessageIdV1::of(*id))
            }
            Self::Cancel(id) => Envelope::required(KIND_CANCEL, 1, &wire::MessageIdV1::of(*id)),
            Self::Replay(id) => Envelope::required(KIND_REPLAY, 1, &wire::MessageIdV1::of(*id)),
            Self::Discard(id) => Envelope::required(KIND_DISCARD, 1, &wire::MessageIdV1::of(*id)),
            Self::Claim(claim) => Envelope::required(KIND_CLAIM, 4, &wire::ClaimDueV4::of(claim)),
            Self::ClaimNext(claim) => Envelope::required(KIND_CLAIM_NEXT, 3, &wire::ClaimDueV4::of(claim)),
            Self::ClaimOne(claim @ ClaimOne { tenant_limit: Some(limit), .. }) => {
                Envelope::required(KIND_CLAIM_ONE, 2, &wire::ClaimOneV2::of(claim, *limit))
            }
            Self::ClaimOne(claim) => Envelope::required(KIND_CLAIM_ONE, 1, &wire::ClaimOneV1::of(claim)),
            Self::Take { take, aging_interval, plan, tag: Some(tag) } => Envelope::required(
                KIND_TAKE,
                3,
                &wire::TakeV3::of(take, *aging_interval, plan.as_ref(), *tag),
            ),
            Self::Take { take, aging_interval, plan: Some(plan), tag: None } => {
                Envelope::required(KIND_TAKE, 2, &wire::TakeV2::of(take, *aging_interval, plan))
            }
            Self::Take { take, aging_interval, plan: None, tag: None } => {
                Envelope::required(KIND_TAKE, 1, &wire::TakeV1::of(take, *aging_interval))
            }
            Self::ExtendLeases(by) => Envelope::required(KIND_EXTEND_LEASES, 1, &wire::millis(*by)),
            Self::Ack(acks) => {
                Envelope::required(KIND_ACK, 2, &acks.iter().map(wire::AckV2::of).collect::<Vec<_>>())
            }
            Self::Settle(all) => Envelope::required(KIND_SETTLE, 2, &wire::SettleV2::of(all)),
            Self::Sweep(sweep) if sweep.marks_unreleased => {
                Envelope::required(KIND_SWEEP, 2, &wire::SweepV1::of(sweep))
            }
            Self::Sweep(sweep) => Envelope::required(KIND_SWEEP, 1, &wire::SweepV1::of(sweep)),
            Self::Audit(all) => Envelope::required(KIND_AUDIT, 1, &wire::AuditV1::of(all)),
            Self::PruneAudit(old) => Envelope::required(KIND_PRUNE_AUDIT, 1, &wire::PruneAuditV1::of(*old)),
            Self::EndHold(hold_ends) => {
                Envelope::required(KIND_END_HOLD, 1, &wire::HoldEndsV1::of(hold_ends))
            }
            Self::Archive(ended) => Envelope::required(KIND_ARCHIVE, 1, &wire::ArchiveV1::of(ended)),
            Self::PruneArchive(old) => {
                Envelope::required(KIND_PRUNE_ARCHIVE, 1, &wire::PruneArchiveV1::of(*old))
            }
            Self::TrimHistory(trim) => {
                Envelope::required(KIND_TRIM_HISTORY, 1, &wire::TrimHistoryV1::of(trim))
            }
            Self::SetKeyRetention(keys) => {
                Envelope::required(KIND_SET_KEY_RETENTION, 1, &wire::millis(*keys))
            }
            Self::Erase(erasure) if erasure.removes_ordering_keys => {
                Envelope::required(KIND_ERASE, 2, &wire::ErasureV1::of(erasure))
            }
            Self::Erase(erasure) => Envelope::required(KIND_ERASE, 1, &wire::ErasureV1::of(erasure)),
            Self::RecordCopy { publication, subscriber } => {
                Envelope::required(KIND_RECORD_COPY, 1, &wire::RecordCopyV1::of(*publication, subscriber))
            }
            Self::MakeDue(ids) => Envelope::required(KIND_EXPEDITE, 1, &wire::IdsV1::of(ids)),
            Self::Expedite(ids) => Envelope::required(KIND_EXPEDITE, 2, &wire::IdsV1::of(ids)),
            Self::DropDeadLetters(ids) => {
                Envelope::required(KIND_DROP_DEAD_LETTERS, 1, &wire::IdsV1::of(ids))
            }
        }
    }

    fn decode(envelope: Envelope) -> Result<Decoded<Self>, CodecError> {
        let body = &envelope.body;
        Ok(Decoded::Value(match (envelope.kind, envelope.version) {
            (KIND_INSERT, 1) => Self::Insert(wire::decode_insert_v1(body)?),
            (KIND_INSERT, 2) => Self::Insert(wire::decode_insert(body)?),
            (KIND_INSERT, 3) => Self::Insert(wire::decode_insert_v3(body)?),
            (KIND_INSERT, 4) => Self::Insert(wire::decode_insert_v4(body)?),
            (KIND_INSERT, 5) => Self::Insert(wire::decode_insert_v5(body)?),
            (KIND_INSERT, 6) => Self::Insert(wire::decode_insert_v6(body)?),
            (KIND_INSERT, 7) => Self::Insert(wire::decode_insert_v7(body)?),
            (KIND_INSERT, 8) => Self::Insert(insert_tagged::decode(body)?),
            (KIND_CANCEL_UNTRIED, 1) => Self::CancelUntried(wire::decode_message_id(body)?),
            (KIND_CANCEL, 1) => Self::Cancel(wire::decode_message_id(body)?),
            (KIND_REPLAY, 1) => Self::Replay(wire::decode_message_id(body)?),
            (KIND_DISCARD, 1) => Self::Discard(wire::decode_message_id(body)?),
            (KIND_CLAIM, 1) => Self::Claim(wire::decode_claim_v1(body)?),
            (KIND_CLAIM, 2) => Self::Claim(wire::decode_claim(body)?),
            (KIND_CLAIM, 3) => Self::Claim(wire::decode_claim_v3(body)?),
            (KIND_CLAIM, 4) => Self::Claim(wire::decode_claim_v4(body)?),
            (KIND_CLAIM_NEXT, 1) => Self::ClaimNext(wire::decode_claim(body)?),
            (KIND_CLAIM_NEXT, 2) => Self::ClaimNext(wire::decode_claim_v3(body)?),
            (KIND_CLAIM_NEXT, 3) => Self::ClaimNext(wire::decode_claim_v4(body)?),
            (KIND_CLAIM_ONE, 1) => Self::ClaimOne(wire::decode_claim_one(body)?),
            (KIND_CLAIM_ONE, 2) => Self::ClaimOne(wire::decode_claim_one_v2(body)?),
            (KIND_SETTLE, 1) => Self::Settle(wire::decode_settle(body)?),
            (KIND_SETTLE, 2) => Self::Settle(wire::decode_settle_v2(body)?),
            (KIND_TAKE, 1) => wire::decode_take(body)?,
            (KIND_TAKE, 2) => wire::decode_take_v2(body)?,
            (KIND_TAKE, 3) => wire::decode_take_v3(body)?,
            (KIND_ACK, 1) => Self::Ack(wire::decode_acks(body)?),
            (KIND_ACK, 2) => Self::Ack(wire::decode_acks_v2(body)?),
            (KIND_EXTEND_LEASES, 1) => Self::ExtendLeases(Duration::from_millis(codec::decode_body(body)?)),
            (KIND_SWEEP, 1) => Self::Sweep(wire::decode_sweep(body)?),
            (KIND_SWEEP, 2) => Self::Sweep(Sweep { marks_unreleased: true, ..wire::decode_sweep(body)? }),
            (KIND_AUDIT, 1) => Self::Audit(wire::decode_audit(body)?),
            (KIND_PRUNE_AUDIT, 1) => Self::PruneAudit(wire::decode_prune_audit(body)?),
            (KIND_END_HOLD, 1) => Self::EndHold(wire::decode_hold_ends(body)?),
            (KIND_ARCHIVE, 1) => Self::Archive(wire::decode_archive(body)?),
            (KIND_PRUNE_ARCHIVE, 1) => Self::PruneArchive(wire::decode_prune_archive(body)?),
            (KIND_EXPEDITE, 1) => Self::MakeDue(wire::decode_ids(body)?),
            (KIND_EXPEDITE, 2) => Self::Expedite(wire::decode_ids(body)?),
            (KIND_DROP_DEAD_LETTERS, 1) => Self::DropDeadLetters(wire::decode_ids(body)?),
            (KIND_TRIM_HISTORY, 1) => Self::TrimHistory(wire::decode_trim_history(body)?),
            (KIND_SET_KEY_RETENTION, 1) => {
                Self::SetKeyRetention(Duration::from_millis(codec::decode_body(body)?))
            }
            (KIND_ERASE, 1) => Self::Erase(wire::decode_erasure(body)?),
            (KIND_ERASE, 2) => {
                Self::Erase(Erasure { removes_ordering_keys: true, ..wire::decode_erasure(body)? })
            }
            (KIND_RECORD_COPY, 1) => wire::decode_record_copy(body)?,
            _ => return envelope.unknown(),
        }))
    }

    fn decoded_size(envelope: &Envelope) -> usize {
        match (envelope.kind, envelope.version) {
            (KIND_INSERT, 7) => envelope.body.len() + wire::original_bytes_of_insert_v7(&envelope.body),
            (KIND_INSERT, 8) => {
                envelope.body.len().saturating_add(insert_tagged::original_bytes(&envelope.body))
            }
            _ => envelope.body.len(),
        }
    }

    fn size_hint(&self) -> usize {
        match self {
            Self::Insert(insert) => insert.items.iter().map(|item| item.message.size_hint() + 128).sum(),
            Self::Settle(all) => all.iter().map(settlement_size).sum(),
            Self::Ack(acks) => acks.iter().map(|ack| 32 + ack.reply.as_deref().map_or(0, str::len)).sum(),
            Self::Take { .. } | Self::RecordCopy { .. } => 128,
            Self::Claim(claim) | Self::ClaimNext(claim) => 64 + 64 * claim.free_slots.len(),
            Self::Sweep(sweep) => 64 + 64 * sweep.unregistered.len(),
            Self::Audit(all) => all.iter().map(audit_size).sum(),
            Self::EndHold(hold_ends) => 64 + 40 * hold_ends.len(),
            Self::Archive(ended) => ended.iter().map(ArchiveEntry::size).sum(),
            Self::MakeDue(ids) | Self::Expedite(ids) | Self::DropDeadLetters(ids) => 64 + 16 * ids.len(),
            Self::Erase(erasure) => {
                64 + 16 * erasure.messages.len() + erasure.saga.as_ref().map_or(0, |row| row.record.len())
            }
            Self::TrimHistory(trim) => 64 + 16 * (trim.messages.len() + trim.tombstones.len()),
            Self::Cancel(_)
            | Self::CancelUntried(_)
            | Self::SetKeyRetention(_)
            | Self::ExtendLeases(_)
            | Self::ClaimOne(_)
            | Self::Replay(_)
            | Self::Discard(_)
            | Self::PruneAudit(_)
            | Self::PruneArchive(_) => 64,
        }
    }

    /// The slots of settled deliveries are free already.
    fn can_wait(&self) -> bool {
        matches!(self, Self::Settle(all) if !all.iter().any(|one| one.urgent))
    }
}

impl From<ArchiveRow> for ArchiveEntry {
    fn from(row: ArchiveRow) -> Self {
        Self { id: TransactionId(row.id), ended_at: row.ended_at, record: row.record.into() }
    }
}

impl ArchiveEntry {
    /// Approximate size in the log, in bytes.
    pub(crate) fn size(&self) -> usize {
        64 + self.record.len()
    }
}

/// Approximate size of a settlement in the log, in bytes.
pub(crate) fn settlement_size(settlement: &Settlement) -> usize {
    let attempt = settlement.attempt.as_ref();
    let response = attempt.and_then(|attempt| attempt.response.as_deref()).map_or(0, str::len);
    192 + response + settlement.error.as_deref().map_or(0, str::len)
}

/// Approximate size of an audit record in the log, in bytes.
fn audit_size(record: &Record) -> usize {
    let reason = record.reason.as_deref().map_or(0, str::len);
    64 + record.actor.len() + record.action.len() + record.target.len() + reason
}
