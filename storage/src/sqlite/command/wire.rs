//! The frozen wire formats of the commands, as stored in the log. Never change one: add a version.

pub(super) mod v0_6;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::audit::Record;
use hub_core::backlog::BacklogLimits;
use hub_core::codec::{CodecError, decode_body};
use hub_core::control::ArchiveRow;
use hub_core::delivery::{Ack, Ahead, Claim, SettleOutcome, Settlement};
use hub_core::fairness::{FlowKey, Plan, Share};
use hub_core::id::{InstanceId, MessageId, NodeId, ServiceName};
use hub_core::message::{
    Attempt, AttemptOutcome, DeadReason, Extras, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority,
};
use hub_core::port::{Erasure, FreeSlots, Take};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{
    ArchiveEntry, ClaimDue, ClaimOne, Command, HoldDecision, Insert, Item, PruneArchive, PruneAudit, Sweep,
    TakeTag, TrimHistory,
};
use crate::sqlite::compression::CompressedContent;

type Text = Arc<str>;

#[derive(Serialize, Deserialize)]
pub(super) struct MessageIdV1 {
    id: [u8; 16],
}

#[derive(Deserialize)]
pub(super) struct InsertV1<S> {
    items: Vec<ItemV1<S>>,
    atomic: bool,
    max_backlog: u64,
}

/// The version that added limits on the bytes and the age of backlogs.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV2<S> {
    items: Vec<ItemV1<S>>,
    atomic: bool,
    max_count: u64,
    max_bytes: u64,
    max_age_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct ItemV1<S> {
    id: [u8; 16],
    sender: S,
    target: S,
    message_type: S,
    content: S,
    metadata: Option<S>,
    correlation_id: Option<S>,
    priority: u8,
    created_at: i64,
    deliver_at: Option<i64>,
    expires_at: Option<i64>,
    too_old_at: i64,
    max_retries: Option<u8>,
    traceparent: Option<S>,
    key: Option<KeyV1<S>>,
    claim: Option<ClaimV1>,
}

#[derive(Serialize, Deserialize)]
struct KeyV1<S> {
    caller: S,
    key: S,
    fingerprint: [u8; 16],
}

#[derive(Serialize, Deserialize)]
struct ClaimV1 {
    owner: u64,
    term: u64,
    attempt: u32,
    lease_end: i64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClaimDueV1<S> {
    owner: u64,
    term: u64,
    free_slots: Vec<FreeSlotsV1<S>>,
}

/// The version that added the aging interval: the time after which a waiting message rises by one priority.
#[derive(Serialize, Deserialize)]
pub(super) struct ClaimDueV2<S> {
    claim: ClaimDueV1<S>,
    lift_ms: u64,
}

#[derive(Serialize, Deserialize)]
struct FreeSlotsV1<S> {
    target: S,
    count: u32,
    lease_ms: u64,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SettleV1<S> {
    settlements: Vec<SettlementV1<S>>,
}

#[derive(Serialize, Deserialize)]
struct SettlementV1<S> {
    message: [u8; 16],
    claim: ClaimV1,
    outcome: OutcomeV1,
    attempt: Option<AttemptV1<S>>,
    error: Option<S>,
}

#[derive(Serialize, Deserialize)]
enum OutcomeV1 {
    Delivered,
    RetryAt {
        at: i64,
        counted: bool,
    },
    Dead(DeadReasonV1),
    Expired,
    Released,
    /// Only within [`SettleV2`].
    Extend {
        until: i64,
    },
}

#[derive(Serialize, Deserialize)]
enum DeadReasonV1 {
    Gone,
    Rejected,
    Exhausted,
    TooOld,
    NoTarget,
    /// Since version 0.3.
    BacklogFull,
    /// Since version 0.7.
    AccessDenied,
}

#[derive(Serialize, Deserialize)]
struct AttemptV1<S> {
    number: u32,
    node: u64,
    instance: Option<S>,
    started_at: i64,
    duration_ms: u32,
    outcome: AttemptOutcomeV1,
    http_status: Option<u16>,
    error_class: Option<S>,
    response: Option<S>,
}

#[derive(Serialize, Deserialize)]
enum AttemptOutcomeV1 {
    Delivered,
    Failed,
    Rejected,
    NotSent,
    NoAnswer,
    HubFault,
}

#[derive(Serialize, Deserialize)]
pub(super) struct SweepV1<S> {
    limit: u32,
    retention_ms: u64,
    unregistered: Vec<S>,
}

pub(super) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

fn service(text: &Text) -> Result<ServiceName, CodecError> {
    text.parse().map_err(|error| CodecError::Body(format!("service name {error}")))
}

impl MessageIdV1 {
    pub(super) fn of(id: MessageId) -> Self {
        Self { id: id.0.into_bytes() }
    }
}

impl InsertV2<Text> {
    pub(super) fn into_insert(self) -> Result<Insert, CodecError> {
        let age = self.max_age_ms.map(Duration::from_millis);
        let limits =
            BacklogLimits { count: self.max_count, bytes: self.max_bytes, age, is_for_scheduled: false };
        insert(self.items, self.atomic, limits)
    }
}

impl ItemV1<Text> {
    fn into_item(self) -> Result<Item, CodecError> {
        let id = MessageId(Uuid::from_bytes(self.id));
        let priority = Priority::new(self.priority)
            .ok_or_else(|| CodecError::Body(format!("priority {}", self.priority)))?;
        let message = NewMessage {
            id,
            sender: service(&self.sender)?,
            target: service(&self.target)?,
            message_type: self.message_type,
            content: self.content,
            metadata: self.metadata,
            correlation_id: self.correlation_id,
            priority,
            created_at: Timestamp::from_millis(self.created_at),
            deliver_at: self.deliver_at.map(Timestamp::from_millis),
            expires_at: self.expires_at.map(Timestamp::from_millis),
            too_old_at: Timestamp::from_millis(self.too_old_at),
            max_retries: self.max_retries,
            traceparent: self.traceparent,
            idempotency: self.key.map(|key| IdempotencyKey {
                caller: key.caller.to_string(),
                key: key.key.to_string(),
                fingerprint: Fingerprint(key.fingerprint),
            }),
            hold: None,
            ordering_key: None,
            extras: None,
        };
        Ok(Item { claim: self.claim.map(|claim| claim.into_claim(id)), ..message.into() })
    }
}

impl ClaimV1 {
    fn of(claim: &Claim) -> Self {
        Self {
            owner: claim.owner.0,
            term: claim.term,
            attempt: claim.attempt,
            lease_end: claim.lease_end.as_millis(),
        }
    }

    fn into_claim(self, message: MessageId) -> Claim {
        Claim {
            message,
            owner: NodeId(self.owner),
            term: self.term,
            attempt: self.attempt,
            lease_end: Timestamp::from_millis(self.lease_end),
        }
    }
}

impl<'a> ClaimDueV1<&'a str> {
    pub(super) fn of(claim: &'a ClaimDue) -> Self {
        let want = |want: &'a FreeSlots| FreeSlotsV1 {
            target: want.target.as_str(),
            count: want.count,
            lease_ms: millis(want.claim_duration),
        };
        Self {
            owner: claim.owner.0,
            term: claim.term,
            free_slots: claim.free_slots.iter().map(want).collect(),
        }
    }
}

impl ClaimDueV1<Text> {
    fn into_claim(self, aging_interval: Duration) -> Result<ClaimDue, CodecError> {
        let want = |want: FreeSlotsV1<Text>| {
            Ok(FreeSlots::new(service(&want.target)?, want.count, Duration::from_millis(want.lease_ms)))
        };
        let free_slots = self.free_slots.into_iter().map(want).collect::<Result<_, CodecError>>()?;
        Ok(ClaimDue::new(NodeId(self.owner), self.term, free_slots, aging_interval))
    }
}

impl<'a> ClaimDueV2<&'a str> {
    pub(super) fn of(claim: &'a ClaimDue) -> Self {
        Self { claim: ClaimDueV1::of(claim), lift_ms: millis(claim.aging_interval) }
    }
}

impl<'a> SettlementV1<&'a str> {
    fn of(settlement: &'a Settlement) -> Self {
        Self {
            message: settlement.claim.message.0.into_bytes(),
            claim: ClaimV1::of(&settlement.claim),
            outcome: OutcomeV1::of(&settlement.outcome),
            attempt: settlement.attempt.as_ref().map(AttemptV1::of),
            error: settlement.error.as_deref(),
        }
    }
}

impl SettlementV1<Text> {
    fn into_settlement(self) -> Result<Settlement, CodecError> {
        let message = MessageId(Uuid::from_bytes(self.message));
        Ok(Settlement {
            claim: self.claim.into_claim(message),
            outcome: self.outcome.into_outcome(),
            attempt: self.attempt.map(AttemptV1::into_attempt).transpose()?,
            error: self.error,
            urgent: false,
        })
    }
}

impl OutcomeV1 {
    fn of(outcome: &SettleOutcome) -> Self {
        match outcome {
            SettleOutcome::Delivered => Self::Delivered,
            SettleOutcome::RetryAt { at, counted } => Self::RetryAt { at: at.as_millis(), counted: *counted },
            SettleOutcome::Dead(reason) => Self::Dead(match reason {
                DeadReason::Gone => DeadReasonV1::Gone,
                DeadReason::Rejected => DeadReasonV1::Rejected,
                DeadReason::Exhausted => DeadReasonV1::Exhausted,
                DeadReason::TooOld => DeadReasonV1::TooOld,
                DeadReason::NoTarget => DeadReasonV1::NoTarget,
                DeadReason::BacklogFull => DeadReasonV1::BacklogFull,
                DeadReason::AccessDenied => DeadReasonV1::AccessDenied,
            }),
            SettleOutcome::Expired => Self::Expired,
            SettleOutcome::Released => Self::Released,
            SettleOutcome::Extend { until } => Self::Extend { until: until.as_millis() },
        }
    }

    fn into_outcome(self) -> SettleOutcome {
        match self {
            Self::Delivered => SettleOutcome::Delivered,
            Self::RetryAt { at, counted } => {
                SettleOutcome::RetryAt { at: Timestamp::from_millis(at), counted }
            }
            Self::Dead(reason) => SettleOutcome::Dead(match reason {
                DeadReasonV1::Gone => DeadReason::Gone,
                DeadReasonV1::Rejected => DeadReason::Rejected,
                DeadReasonV1::Exhausted => DeadReason::Exhausted,
                DeadReasonV1::TooOld => DeadReason::TooOld,
                DeadReasonV1::NoTarget => DeadReason::NoTarget,
                DeadReasonV1::BacklogFull => DeadReason::BacklogFull,
                DeadReasonV1::AccessDenied => DeadReason::AccessDenied,
            }),
            Self::Expired => SettleOutcome::Expired,
            Self::Released => SettleOutcome::Released,
            Self::Extend { until } => SettleOutcome::Extend { until: Timestamp::from_millis(until) },
        }
    }
}

impl<'a> AttemptV1<&'a str> {
    fn of(attempt: &'a Attempt) -> Self {
        Self {
            number: attempt.number,
            node: attempt.node.0,
            instance: attempt.instance.as_ref().map(InstanceId::as_str),
            started_at: attempt.started_at.as_millis(),
            duration_ms: attempt.duration_ms,
            outcome: match attempt.outcome {
                AttemptOutcome::Delivered => AttemptOutcomeV1::Delivered,
                AttemptOutcome::Failed => AttemptOutcomeV1::Failed,
                AttemptOutcome::Rejected => AttemptOutcomeV1::Rejected,
                AttemptOutcome::NotSent => AttemptOutcomeV1::NotSent,
                AttemptOutcome::NoAnswer => AttemptOutcomeV1::NoAnswer,
                AttemptOutcome::HubFault => AttemptOutcomeV1::HubFault,
            },
            http_status: attempt.http_status,
            error_class: attempt.error_class.as_deref(),
            response: attempt.response.as_deref(),
        }
    }
}

impl AttemptV1<Text> {
    fn into_attempt(self) -> Result<Attempt, CodecError> {
        let instance = match self.instance {
            Some(text) => Some(
                text.parse::<InstanceId>()
                    .map_err(|error| CodecError::Body(format!("instance id {error}")))?,
            ),
            None => None,
        };
        Ok(Attempt {
            number: self.number,
            node: NodeId(self.node),
            instance,
            started_at: Timestamp::from_millis(self.started_at),
            duration_ms: self.duration_ms,
            outcome: match self.outcome {
                AttemptOutcomeV1::Delivered => AttemptOutcome::Delivered,
                AttemptOutcomeV1::Failed => AttemptOutcome::Failed,
                AttemptOutcomeV1::Rejected => AttemptOutcome::Rejected,
                AttemptOutcomeV1::NotSent => AttemptOutcome::NotSent,
                AttemptOutcomeV1::NoAnswer => AttemptOutcome::NoAnswer,
                AttemptOutcomeV1::HubFault => AttemptOutcome::HubFault,
            },
            http_status: self.http_status,
            error_class: self.error_class,
            response: self.response,
        })
    }
}

impl<'a> SweepV1<&'a str> {
    pub(super) fn of(sweep: &'a Sweep) -> Self {
        Self {
            limit: sweep.limit,
            retention_ms: millis(sweep.retention),
            unregistered: sweep.unregistered.iter().map(ServiceName::as_str).collect(),
        }
    }
}

pub(super) fn decode_message_id(bytes: &[u8]) -> Result<MessageId, CodecError> {
    decode_body::<MessageIdV1>(bytes).map(|target| MessageId(Uuid::from_bytes(target.id)))
}

fn insert(items: Vec<ItemV1<Text>>, atomic: bool, limits: BacklogLimits) -> Result<Insert, CodecError> {
    let items = items.into_iter().map(ItemV1::into_item).collect::<Result<_, _>>()?;
    Ok(Insert::new(items, atomic, limits))
}

pub(super) fn decode_insert_v1(bytes: &[u8]) -> Result<Insert, CodecError> {
    let wire: InsertV1<Text> = decode_body(bytes)?;
    let limits = BacklogLimits { count: wire.max_backlog, ..BacklogLimits::NONE };
    insert(wire.items, wire.atomic, limits)
}

pub(super) fn decode_insert(bytes: &[u8]) -> Result<Insert, CodecError> {
    decode_body::<InsertV2<Text>>(bytes)?.into_insert()
}

pub(super) fn decode_claim_v1(bytes: &[u8]) -> Result<ClaimDue, CodecError> {
    decode_body::<ClaimDueV1<Text>>(bytes)?.into_claim(Duration::ZERO)
}

pub(super) fn decode_claim(bytes: &[u8]) -> Result<ClaimDue, CodecError> {
    let ClaimDueV2 { claim, lift_ms } = decode_body::<ClaimDueV2<Text>>(bytes)?;
    claim.into_claim(Duration::from_millis(lift_ms))
}

pub(super) fn decode_settle(bytes: &[u8]) -> Result<Vec<Settlement>, CodecError> {
    let wire: SettleV1<Text> = decode_body(bytes)?;
    wire.settlements.into_iter().map(SettlementV1::into_settlement).collect()
}

pub(super) fn decode_sweep(bytes: &[u8]) -> Result<Sweep, CodecError> {
    let wire: SweepV1<Text> = decode_body(bytes)?;
    let unregistered = wire.unregistered.iter().map(service).collect::<Result<_, _>>()?;
    Ok(Sweep {
        limit: wire.limit,
        retention: Duration::from_millis(wire.retention_ms),
        unregistered,
        marks_unreleased: false,
    })
}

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
    Sender {
        path: S,
        check_at: i64,
    },
    /// Since version 0.4.
    Backfill,
}

impl HoldV1<Text> {
    fn into_hold(self) -> HoldKind {
        match self {
            Self::Transaction(id) => HoldKind::Transaction(TransactionId(Uuid::from_bytes(id))),
            Self::Sender { path, check_at } => {
                HoldKind::Sender { path, check_at: Timestamp::from_millis(check_at) }
            }
            Self::Backfill => HoldKind::Backfill,
        }
    }
}

impl InsertV3<Text> {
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
    decode_body::<InsertV3<Text>>(bytes)?.into_insert()
}

pub(super) fn decode_hold_ends(bytes: &[u8]) -> Result<Vec<HoldDecision>, CodecError> {
    let HoldEndsV1 { hold_ends } = decode_body::<HoldEndsV1<Text>>(bytes)?;
    let decision = |hold_end: HoldEndV1<Text>| HoldDecision {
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

pub(super) fn decode_prune_archive(bytes: &[u8]) -> Result<PruneArchive, CodecError> {
    let PruneArchiveV1 { before, limit } = decode_body(bytes)?;
    Ok(PruneArchive { before: Timestamp::from_millis(before), limit })
}

/// The version that added virtual times, which put messages further ahead in the queue of their target.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV4<S> {
    insert: InsertV3<S>,
    extra_headroom: bool,
    /// The virtual times, each with the index of its message.
    virtual_times: Vec<(u32, i64)>,
}

impl InsertV4<Text> {
    fn into_insert(self) -> Result<Insert, CodecError> {
        let mut insert = self.insert.into_insert()?;
        insert.extra_headroom = self.extra_headroom;
        for (index, virtual_time) in self.virtual_times {
            insert.item_mut(index)?.virtual_time = Some(Timestamp::from_millis(virtual_time));
        }
        Ok(insert)
    }
}

pub(super) fn decode_insert_v4(bytes: &[u8]) -> Result<Insert, CodecError> {
    decode_body::<InsertV4<Text>>(bytes)?.into_insert()
}

/// The version that added ordering keys, extras, and dead letters for a full backlog.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV5<S> {
    insert: InsertV4<S>,
    dead_letter_if_full: bool,
    /// The ordering keys, each with the index of its message.
    ordering_keys: Vec<(u32, S)>,
    /// The extras as JSON, each with the index of its message.
    extras: Vec<(u32, String)>,
}

impl InsertV5<Text> {
    fn into_insert(self) -> Result<Insert, CodecError> {
        let mut insert = self.insert.into_insert()?;
        insert.dead_letter_if_full = self.dead_letter_if_full;
        for (index, key) in self.ordering_keys {
            insert.item_mut(index)?.message.ordering_key = Some(key);
        }
        for (index, text) in self.extras {
            let extras =
                Extras::from_json(&text).map_err(|error| CodecError::Body(format!("extras: {error}")))?;
            insert.item_mut(index)?.message.extras = Some(extras);
        }
        Ok(insert)
    }
}

pub(super) fn decode_insert_v5(bytes: &[u8]) -> Result<Insert, CodecError> {
    decode_body::<InsertV5<Text>>(bytes)?.into_insert()
}

/// The version that added limits for single messages.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV6<S> {
    insert: InsertV5<S>,
    limits: Vec<ItemLimitsV1>,
}

/// The limit on the age is always that of the command.
#[derive(Serialize, Deserialize)]
struct ItemLimitsV1 {
    index: u32,
    count: u64,
    bytes: u64,
    is_for_scheduled: bool,
}

impl InsertV6<Text> {
    fn into_insert(self) -> Result<Insert, CodecError> {
        let mut insert = self.insert.into_insert()?;
        let age = insert.limits.age;
        for ItemLimitsV1 { index, count, bytes, is_for_scheduled } in self.limits {
            insert.item_mut(index)?.limits = Some(BacklogLimits { count, bytes, age, is_for_scheduled });
        }
        Ok(insert)
    }
}

pub(super) fn decode_insert_v6(bytes: &[u8]) -> Result<Insert, CodecError> {
    decode_body::<InsertV6<Text>>(bytes)?.into_insert()
}

/// The version that added compressed content. Such a message has an empty content in `insert`.
#[derive(Serialize, Deserialize)]
pub(super) struct InsertV7<S> {
    /// The sum over `contents`, big-endian. It comes first, so that it can be read alone.
    original_bytes: [u8; 4],
    insert: InsertV6<S>,
    contents: Vec<CompressedContentV1>,
}

#[derive(Serialize, Deserialize)]
struct CompressedContentV1 {
    index: u32,
    original_bytes: u32,
    frame: Bytes,
}

pub(super) fn original_bytes_of_insert_v7(bytes: &[u8]) -> usize {
    bytes.first_chunk().map_or(0, |size| u32::from_be_bytes(*size) as usize)
}

pub(super) fn decode_insert_v7(bytes: &[u8]) -> Result<Insert, CodecError> {
    let wire: InsertV7<Text> = decode_body(bytes)?;
    let mut insert = wire.insert.into_insert()?;

    for CompressedContentV1 { index, original_bytes, frame } in wire.contents {
        let compressed = CompressedContent { original_bytes, frame };
        let item = insert.item_mut(index)?;
        item.message.content = compressed
            .decompress()
            .map_err(|error| CodecError::Body(format!("compressed content: {error}")))?;
        item.compressed = Some(compressed);
    }
    Ok(insert)
}

/// The version that added the outcome `Extend`, and whether each settlement is urgent.
#[derive(Serialize, Deserialize)]
pub(super) struct SettleV2<S> {
    settlements: Vec<(SettlementV1<S>, bool)>,
}

impl<'a> SettleV2<&'a str> {
    pub(super) fn of(settlements: &'a [Settlement]) -> Self {
        Self { settlements: settlements.iter().map(|one| (SettlementV1::of(one), one.urgent)).collect() }
    }
}

pub(super) fn decode_settle_v2(bytes: &[u8]) -> Result<Vec<Settlement>, CodecError> {
    let SettleV2 { settlements } = decode_body::<SettleV2<Text>>(bytes)?;
    settlements.into_iter().map(|(one, urgent)| Ok(Settlement { urgent, ..one.into_settlement()? })).collect()
}

/// The version that added a limit on bytes to each entry of `free_slots`.
#[derive(Serialize, Deserialize)]
pub(super) struct ClaimDueV3<S> {
    claim: ClaimDueV2<S>,
    max_bytes: Vec<u64>,
}

impl<'a> ClaimDueV3<&'a str> {
    pub(super) fn of(claim: &'a ClaimDue) -> Self {
        Self {
            claim: ClaimDueV2::of(claim),
            max_bytes: claim.free_slots.iter().map(|want| want.max_bytes).collect(),
        }
    }
}

impl ClaimDueV3<Text> {
    fn into_claim(self) -> Result<ClaimDue, CodecError> {
        let Self { claim: ClaimDueV2 { claim, lift_ms }, max_bytes } = self;
        let mut claim = claim.into_claim(Duration::from_millis(lift_ms))?;
        for (want, max_bytes) in claim.free_slots.iter_mut().zip(max_bytes) {
            want.max_bytes = max_bytes;
        }
        Ok(claim)
    }
}

pub(super) fn decode_claim_v3(bytes: &[u8]) -> Result<ClaimDue, CodecError> {
    decode_body::<ClaimDueV3<Text>>(bytes)?.into_claim()
}

/// The version that added a plan for some of the targets.
#[derive(Serialize, Deserialize)]
pub(super) struct ClaimDueV4<S> {
    claim: ClaimDueV3<S>,
    plans: Vec<(S, PlanV1)>,
}

impl<'a> ClaimDueV4<&'a str> {
    pub(super) fn of(claim: &'a ClaimDue) -> Self {
        let plans = claim.plans.iter().map(|(target, plan)| (target.as_str(), PlanV1::of(plan)));
        Self { claim: ClaimDueV3::of(claim), plans: plans.collect() }
    }
}

pub(super) fn decode_claim_v4(bytes: &[u8]) -> Result<ClaimDue, CodecError> {
    let ClaimDueV4 { claim, plans } = decode_body::<ClaimDueV4<Text>>(bytes)?;
    let plans = plans.into_iter().map(|(target, plan)| Ok((service(&target)?, plan.into_plan()?)));
    Ok(ClaimDue { plans: plans.collect::<Result<_, CodecError>>()?, ..claim.into_claim()? })
}

#[derive(Serialize, Deserialize)]
struct PlanV1 {
    /// The priority, the flow and the count of each.
    shares: Vec<(u8, i64, u32)>,
    tenant_limit: Option<u32>,
    fills: bool,
}

impl PlanV1 {
    fn of(plan: &Plan) -> Self {
        let shares =
            plan.shares.iter().map(|share| (share.priority.get(), share.flow.to_stored(), share.count));
        Self { shares: shares.collect(), tenant_limit: plan.tenant_limit, fills: plan.fills }
    }

    fn into_plan(self) -> Result<Plan, CodecError> {
        let share = |(priority, flow, count)| {
            let priority =
                Priority::new(priority).ok_or_else(|| CodecError::Body(format!("priority {priority}")))?;
            Ok(Share { priority, flow: FlowKey::from_stored(flow), count })
        };
        let shares = self.shares.into_iter().map(share).collect::<Result<_, CodecError>>()?;
        Ok(Plan { shares, tenant_limit: self.tenant_limit, fills: self.fills })
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct TakeV1<S> {
    target: S,
    count: u32,
    max_bytes: u64,
    lease_ms: u64,
    lift_ms: u64,
}

impl<'a> TakeV1<&'a str> {
    pub(super) fn of(take: &'a Take, aging_interval: Duration) -> Self {
        Self {
            target: take.target.as_str(),
            count: take.count,
            max_bytes: take.max_bytes,
            lease_ms: millis(take.lease),
            lift_ms: millis(aging_interval),
        }
    }
}

impl TakeV1<Text> {
    fn into_command(
        self,
        plan: Option<Plan>,
        tag: Option<TakeTag>,
        ahead: Ahead,
    ) -> Result<Command, CodecError> {
        let Self { target, count, max_bytes, lease_ms, lift_ms } = self;
        let take = Take {
            target: service(&target)?,
            count,
            ahead,
            max_bytes,
            lease: Duration::from_millis(lease_ms),
        };
        Ok(Command::Take { take, aging_interval: Duration::from_millis(lift_ms), plan, tag })
    }
}

pub(super) fn decode_take(bytes: &[u8]) -> Result<Command, CodecError> {
    decode_body::<TakeV1<Text>>(bytes)?.into_command(None, None, Ahead::default())
}

/// The version that added a plan.
#[derive(Serialize, Deserialize)]
pub(super) struct TakeV2<S> {
    take: TakeV1<S>,
    plan: PlanV1,
}

impl<'a> TakeV2<&'a str> {
    pub(super) fn of(take: &'a Take, aging_interval: Duration, plan: &Plan) -> Self {
        Self { take: TakeV1::of(take, aging_interval), plan: PlanV1::of(plan) }
    }
}

pub(super) fn decode_take_v2(bytes: &[u8]) -> Result<Command, CodecError> {
    let TakeV2 { take, plan } = decode_body::<TakeV2<Text>>(bytes)?;
    take.into_command(Some(plan.into_plan()?), None, Ahead::default())
}

/// The version that added a tag, and messages ahead.
#[derive(Serialize, Deserialize)]
pub(super) struct TakeV3<S> {
    take: TakeV1<S>,
    plan: Option<PlanV1>,
    tag: TakeTag,
    ahead_count: u32,
    ahead_bytes: u64,
}

impl<'a> TakeV3<&'a str> {
    pub(super) fn of(take: &'a Take, aging_interval: Duration, plan: Option<&Plan>, tag: TakeTag) -> Self {
        let Ahead { count: ahead_count, max_bytes: ahead_bytes } = take.ahead;
        Self {
            take: TakeV1::of(take, aging_interval),
            plan: plan.map(PlanV1::of),
            tag,
            ahead_count,
            ahead_bytes,
        }
    }
}

pub(super) fn decode_take_v3(bytes: &[u8]) -> Result<Command, CodecError> {
    let TakeV3 { take, plan, tag, ahead_count, ahead_bytes } = decode_body::<TakeV3<Text>>(bytes)?;
    let ahead = Ahead { count: ahead_count, max_bytes: ahead_bytes };
    take.into_command(plan.map(PlanV1::into_plan).transpose()?, Some(tag), ahead)
}

#[derive(Serialize, Deserialize)]
pub(super) struct AcksV1<S> {
    /// The id of each message, and its reply.
    acks: Vec<([u8; 16], Option<S>)>,
}

pub(super) fn decode_acks(bytes: &[u8]) -> Result<Vec<Ack>, CodecError> {
    let AcksV1 { acks } = decode_body::<AcksV1<Text>>(bytes)?;
    Ok(acks
        .into_iter()
        .map(|(id, reply)| Ack { reply, ..Ack::new(MessageId(Uuid::from_bytes(id))) })
        .collect())
}

/// The version that added `attempt` and `reply_dropped`.
#[derive(Serialize, Deserialize)]
pub(super) struct AckV2<S> {
    id: [u8; 16],
    attempt: Option<u32>,
    reply: Option<S>,
    reply_dropped: bool,
}

impl<'a> AckV2<&'a str> {
    pub(super) fn of(ack: &'a Ack) -> Self {
        Self {
            id: ack.message.0.into_bytes(),
            attempt: ack.attempt,
            reply: ack.reply.as_deref(),
            reply_dropped: ack.reply_dropped,
        }
    }
}

pub(super) fn decode_acks_v2(bytes: &[u8]) -> Result<Vec<Ack>, CodecError> {
    Ok(decode_body::<Vec<AckV2<Text>>>(bytes)?
        .into_iter()
        .map(|AckV2 { id, attempt, reply, reply_dropped }| Ack {
            message: MessageId(Uuid::from_bytes(id)),
            attempt,
            reply,
            reply_dropped,
        })
        .collect())
}

#[derive(Serialize, Deserialize)]
pub(super) struct ClaimOneV1 {
    owner: u64,
    term: u64,
    message: [u8; 16],
    lease_ms: u64,
}

impl ClaimOneV1 {
    pub(super) fn of(claim: &ClaimOne) -> Self {
        Self {
            owner: claim.owner.0,
            term: claim.term,
            message: claim.message.0.into_bytes(),
            lease_ms: millis(claim.claim_duration),
        }
    }

    const fn into_claim(self, tenant_limit: Option<u32>) -> ClaimOne {
        ClaimOne {
            owner: NodeId(self.owner),
            term: self.term,
            message: MessageId(Uuid::from_bytes(self.message)),
            claim_duration: Duration::from_millis(self.lease_ms),
            tenant_limit,
        }
    }
}

pub(super) fn decode_claim_one(bytes: &[u8]) -> Result<ClaimOne, CodecError> {
    Ok(decode_body::<ClaimOneV1>(bytes)?.into_claim(None))
}

/// The version that added the limit of the message's tenant.
#[derive(Serialize, Deserialize)]
pub(super) struct ClaimOneV2 {
    claim: ClaimOneV1,
    tenant_limit: u32,
}

impl ClaimOneV2 {
    pub(super) fn of(claim: &ClaimOne, tenant_limit: u32) -> Self {
        Self { claim: ClaimOneV1::of(claim), tenant_limit }
    }
}

pub(super) fn decode_claim_one_v2(bytes: &[u8]) -> Result<ClaimOne, CodecError> {
    let ClaimOneV2 { claim, tenant_limit } = decode_body(bytes)?;
    Ok(claim.into_claim(Some(tenant_limit)))
}

#[derive(Serialize, Deserialize)]
pub(super) struct IdsV1 {
    ids: Vec<[u8; 16]>,
}

impl IdsV1 {
    pub(super) fn of(messages: &[MessageId]) -> Self {
        Self { ids: messages.iter().map(|id| id.0.into_bytes()).collect() }
    }

    fn into_ids(self) -> Vec<MessageId> {
        self.ids.into_iter().map(|id| MessageId(Uuid::from_bytes(id))).collect()
    }
}

pub(super) fn decode_ids(bytes: &[u8]) -> Result<Vec<MessageId>, CodecError> {
    decode_body(bytes).map(IdsV1::into_ids)
}

#[derive(Serialize, Deserialize)]
pub(super) struct ErasureV1 {
    messages: IdsV1,
    saga: Option<ArchiveEntryV1>,
    at: i64,
}

impl ErasureV1 {
    pub(super) fn of(erasure: &Erasure) -> Self {
        let saga = erasure.saga.as_ref().map(|row| ArchiveEntryV1 {
            id: row.id.into_bytes(),
            ended_at: row.ended_at.as_millis(),
            record: row.record.clone(),
        });
        Self { messages: IdsV1::of(&erasure.messages), saga, at: erasure.at.as_millis() }
    }
}

pub(super) fn decode_erasure(bytes: &[u8]) -> Result<Erasure, CodecError> {
    let ErasureV1 { messages, saga, at } = decode_body(bytes)?;
    let saga = saga.map(|wire| ArchiveRow {
        id: Uuid::from_bytes(wire.id),
        ended_at: Timestamp::from_millis(wire.ended_at),
        record: wire.record,
    });
    Ok(Erasure {
        messages: messages.into_ids(),
        saga,
        at: Timestamp::from_millis(at),
        removes_ordering_keys: false,
    })
}

#[derive(Serialize, Deserialize)]
pub(super) struct RecordCopyV1 {
    publication: [u8; 16],
    subscriber: ServiceName,
}

impl RecordCopyV1 {
    pub(super) fn of(publication: MessageId, subscriber: &ServiceName) -> Self {
        Self { publication: publication.0.into_bytes(), subscriber: subscriber.clone() }
    }
}

pub(super) fn decode_record_copy(bytes: &[u8]) -> Result<Command, CodecError> {
    let RecordCopyV1 { publication, subscriber } = decode_body(bytes)?;
    Ok(Command::RecordCopy { publication: MessageId(Uuid::from_bytes(publication)), subscriber })
}

#[derive(Serialize, Deserialize)]
pub(super) struct TrimHistoryV1 {
    messages: IdsV1,
    tombstones: IdsV1,
    until: i64,
    retention_ms: u64,
}

impl TrimHistoryV1 {
    pub(super) fn of(trim: &TrimHistory) -> Self {
        Self {
            messages: IdsV1::of(&trim.messages),
            tombstones: IdsV1::of(&trim.tombstones),
            until: trim.until.as_millis(),
            retention_ms: millis(trim.retention),
        }
    }
}

pub(super) fn decode_trim_history(bytes: &[u8]) -> Result<TrimHistory, CodecError> {
    let wire: TrimHistoryV1 = decode_body(bytes)?;
    Ok(TrimHistory {
        messages: wire.messages.into_ids(),
        tombstones: wire.tombstones.into_ids(),
        until: Timestamp::from_millis(wire.until),
        retention: Duration::from_millis(wire.retention_ms),
    })
}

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

pub(super) fn decode_prune_audit(bytes: &[u8]) -> Result<PruneAudit, CodecError> {
    let PruneAuditV1 { before, limit } = decode_body(bytes)?;
    Ok(PruneAudit { before: Timestamp::from_millis(before), limit })
}

impl<'a> AuditV1<&'a str> {
    pub(super) fn of(records: &'a [Record]) -> Self {
        let wire = |record: &'a Record| RecordV1 {
            id: record.id.into_bytes(),
            at: record.at.as_millis(),
            actor: &*record.actor,
            action: &*record.action,
            target: &*record.target,
            reason: record.reason.as_deref(),
        };
        Self { records: records.iter().map(wire).collect() }
    }
}

pub(super) fn decode_audit(bytes: &[u8]) -> Result<Vec<Record>, CodecError> {
    let AuditV1 { records } = decode_body::<AuditV1<Text>>(bytes)?;
    let record = |wire: RecordV1<Text>| Record {
        id: Uuid::from_bytes(wire.id),
        at: Timestamp::from_millis(wire.at),
        actor: wire.actor,
        action: wire.action,
        target: wire.target,
        reason: wire.reason,
    };
    Ok(records.into_iter().map(record).collect())
}
