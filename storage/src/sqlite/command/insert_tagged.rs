//! The last version of the insert. It is Protocol Buffers, so a new field needs only a new tag.
//!
//! A tag is never reused. A node skips a tag that it does not know, so the leader may stamp a new field only
//! once the cluster writes the formats of its version.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hub_core::backlog::BacklogLimits;
use hub_core::codec::CodecError;
use hub_core::delivery::Claim;
use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Extras, Fingerprint, HoldKind, IdempotencyKey, NewMessage, Priority};
use hub_core::time::Timestamp;
use hub_core::transaction::TransactionId;
use prost::{Message, Oneof};
use uuid::Uuid;

use super::wire::millis;
use super::{Insert, Item};
use crate::sqlite::compression::CompressedContent;

#[derive(Clone, PartialEq, Message)]
struct InsertV8 {
    /// The sum over the compressed contents.
    #[prost(uint64, tag = "1")]
    original_bytes: u64,
    #[prost(message, repeated, tag = "2")]
    items: Vec<ItemV2>,
    #[prost(bool, tag = "3")]
    atomic: bool,
    #[prost(message, required, tag = "4")]
    limits: LimitsV1,
    #[prost(bool, tag = "5")]
    dead_letter_if_full: bool,
}

/// Reads only the size of an [`InsertV8`], and skips its messages.
#[derive(Clone, PartialEq, Message)]
struct OriginalBytes {
    #[prost(uint64, tag = "1")]
    original_bytes: u64,
}

/// Times are milliseconds since 1970.
#[derive(Clone, PartialEq, Message)]
struct ItemV2 {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    sender: String,
    #[prost(string, tag = "3")]
    target: String,
    #[prost(string, tag = "4")]
    message_type: String,
    /// Empty with `compressed`.
    #[prost(string, tag = "5")]
    content: String,
    #[prost(message, optional, tag = "6")]
    compressed: Option<CompressedV1>,
    #[prost(string, optional, tag = "7")]
    metadata: Option<String>,
    #[prost(string, optional, tag = "8")]
    correlation_id: Option<String>,
    #[prost(uint32, tag = "9")]
    priority: u32,
    #[prost(int64, tag = "10")]
    created_at: i64,
    #[prost(int64, optional, tag = "11")]
    deliver_at: Option<i64>,
    #[prost(int64, optional, tag = "12")]
    expires_at: Option<i64>,
    #[prost(int64, tag = "13")]
    too_old_at: i64,
    #[prost(uint32, optional, tag = "14")]
    max_retries: Option<u32>,
    #[prost(string, optional, tag = "15")]
    traceparent: Option<String>,
    #[prost(message, optional, tag = "16")]
    idempotency: Option<KeyV2>,
    #[prost(oneof = "HoldV2", tags = "17, 18, 19")]
    hold: Option<HoldV2>,
    #[prost(string, optional, tag = "20")]
    ordering_key: Option<String>,
    /// JSON text.
    #[prost(string, optional, tag = "21")]
    extras: Option<String>,
    #[prost(message, optional, tag = "22")]
    claim: Option<ClaimV2>,
    #[prost(message, optional, tag = "23")]
    limits: Option<LimitsV1>,
    #[prost(sfixed64, tag = "24")]
    flow: i64,
}

#[derive(Clone, PartialEq, Message)]
struct CompressedV1 {
    #[prost(uint32, tag = "1")]
    original_bytes: u32,
    #[prost(bytes = "bytes", tag = "2")]
    frame: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct KeyV2 {
    #[prost(string, tag = "1")]
    caller: String,
    #[prost(string, tag = "2")]
    key: String,
    #[prost(bytes = "vec", tag = "3")]
    fingerprint: Vec<u8>,
}

#[derive(Clone, PartialEq, Oneof)]
enum HoldV2 {
    #[prost(bytes, tag = "17")]
    Transaction(Vec<u8>),
    #[prost(message, tag = "18")]
    Sender(SenderHoldV1),
    #[prost(message, tag = "19")]
    Backfill(()),
}

#[derive(Clone, PartialEq, Message)]
struct SenderHoldV1 {
    #[prost(string, tag = "1")]
    path: String,
    #[prost(int64, tag = "2")]
    check_at: i64,
}

#[derive(Clone, PartialEq, Message)]
struct ClaimV2 {
    #[prost(uint64, tag = "1")]
    owner: u64,
    #[prost(uint64, tag = "2")]
    term: u64,
    #[prost(uint32, tag = "3")]
    attempt: u32,
    #[prost(int64, tag = "4")]
    lease_end: i64,
}

#[derive(Clone, PartialEq, Message)]
struct LimitsV1 {
    #[prost(uint64, tag = "1")]
    count: u64,
    #[prost(uint64, tag = "2")]
    bytes: u64,
    #[prost(uint64, optional, tag = "3")]
    age_ms: Option<u64>,
    #[prost(bool, tag = "4")]
    is_for_scheduled: bool,
}

pub(super) fn encode(insert: &Insert) -> Bytes {
    // Only versions before 0.5 ask for extra headroom.
    let Insert { items, atomic, limits, dead_letter_if_full, extra_headroom: _ } = insert;
    let compressed = items.iter().filter_map(|item| item.compressed.as_ref());

    let wire = InsertV8 {
        original_bytes: compressed.map(|content| u64::from(content.original_bytes)).sum(),
        items: items.iter().map(ItemV2::from).collect(),
        atomic: *atomic,
        limits: (*limits).into(),
        dead_letter_if_full: *dead_letter_if_full,
    };
    wire.encode_to_vec().into()
}

pub(super) fn decode(body: &[u8]) -> Result<Insert, CodecError> {
    let wire = InsertV8::decode(body).map_err(malformed)?;
    let items = wire.items.into_iter().map(Item::try_from).collect::<Result<_, _>>()?;

    Ok(Insert {
        dead_letter_if_full: wire.dead_letter_if_full,
        ..Insert::new(items, wire.atomic, wire.limits.into())
    })
}

/// The size of the compressed contents once they are decompressed.
pub(super) fn original_bytes(body: &[u8]) -> usize {
    OriginalBytes::decode(body).map_or(0, |wire| usize::try_from(wire.original_bytes).unwrap_or(usize::MAX))
}

fn malformed(error: impl Display) -> CodecError {
    CodecError::Body(error.to_string())
}

impl From<&Item> for ItemV2 {
    fn from(item: &Item) -> Self {
        // A leader that stamps flows stamps no virtual time.
        let Item { message, compressed, claim, limits, flow, virtual_time: _ } = item;
        let NewMessage {
            id,
            sender,
            target,
            message_type,
            content,
            metadata,
            correlation_id,
            priority,
            created_at,
            deliver_at,
            expires_at,
            too_old_at,
            max_retries,
            traceparent,
            idempotency,
            hold,
            ordering_key,
            extras,
        } = message;
        let text = |text: &Option<Arc<str>>| text.as_deref().map(str::to_owned);

        Self {
            id: id.0.into(),
            sender: sender.as_str().into(),
            target: target.as_str().into(),
            message_type: (**message_type).into(),
            content: if compressed.is_some() { "" } else { content }.into(),
            compressed: compressed
                .clone()
                .map(|CompressedContent { original_bytes, frame }| CompressedV1 { original_bytes, frame }),
            metadata: text(metadata),
            correlation_id: text(correlation_id),
            priority: priority.get().into(),
            created_at: created_at.as_millis(),
            deliver_at: deliver_at.map(Timestamp::as_millis),
            expires_at: expires_at.map(Timestamp::as_millis),
            too_old_at: too_old_at.as_millis(),
            max_retries: max_retries.map(u32::from),
            traceparent: text(traceparent),
            idempotency: idempotency.clone().map(|IdempotencyKey { caller, key, fingerprint }| KeyV2 {
                caller,
                key,
                fingerprint: fingerprint.0.into(),
            }),
            hold: hold.as_ref().map(HoldV2::from),
            ordering_key: text(ordering_key),
            extras: extras.as_deref().map(Extras::to_json),
            claim: claim.as_ref().map(|claim| ClaimV2 {
                owner: claim.owner.0,
                term: claim.term,
                attempt: claim.attempt,
                lease_end: claim.lease_end.as_millis(),
            }),
            limits: limits.map(LimitsV1::from),
            flow: flow.to_stored(),
        }
    }
}

impl TryFrom<ItemV2> for Item {
    type Error = CodecError;

    fn try_from(wire: ItemV2) -> Result<Self, CodecError> {
        let id = MessageId(Uuid::from_slice(&wire.id).map_err(malformed)?);
        let priority = u8::try_from(wire.priority).ok().and_then(Priority::new);
        let compressed = wire
            .compressed
            .map(|CompressedV1 { original_bytes, frame }| CompressedContent { original_bytes, frame });

        let message = NewMessage {
            id,
            sender: wire.sender.parse().map_err(malformed)?,
            target: wire.target.parse().map_err(malformed)?,
            message_type: wire.message_type.into(),
            content: match &compressed {
                Some(compressed) => compressed.decompress().map_err(malformed)?,
                None => wire.content.into(),
            },
            metadata: wire.metadata.map(Into::into),
            correlation_id: wire.correlation_id.map(Into::into),
            priority: priority.ok_or_else(|| malformed(format!("priority {}", wire.priority)))?,
            created_at: Timestamp::from_millis(wire.created_at),
            deliver_at: wire.deliver_at.map(Timestamp::from_millis),
            expires_at: wire.expires_at.map(Timestamp::from_millis),
            too_old_at: Timestamp::from_millis(wire.too_old_at),
            max_retries: wire.max_retries.map(u8::try_from).transpose().map_err(malformed)?,
            traceparent: wire.traceparent.map(Into::into),
            idempotency: wire.idempotency.map(IdempotencyKey::try_from).transpose()?,
            hold: wire.hold.map(HoldKind::try_from).transpose()?,
            ordering_key: wire.ordering_key.map(Into::into),
            extras: wire.extras.as_deref().map(Extras::from_json).transpose().map_err(malformed)?,
        };
        let claim = wire.claim.map(|ClaimV2 { owner, term, attempt, lease_end }| Claim {
            message: id,
            owner: NodeId(owner),
            term,
            attempt,
            lease_end: Timestamp::from_millis(lease_end),
        });

        let (limits, flow) = (wire.limits.map(Into::into), FlowKey::from_stored(wire.flow));
        Ok(Self { message, compressed, claim, limits, flow, virtual_time: None })
    }
}

impl TryFrom<KeyV2> for IdempotencyKey {
    type Error = CodecError;

    fn try_from(KeyV2 { caller, key, fingerprint }: KeyV2) -> Result<Self, CodecError> {
        Ok(Self {
            caller,
            key,
            fingerprint: Fingerprint(fingerprint.as_slice().try_into().map_err(malformed)?),
        })
    }
}

impl From<&HoldKind> for HoldV2 {
    fn from(hold: &HoldKind) -> Self {
        match hold {
            HoldKind::Transaction(id) => Self::Transaction(id.0.into()),
            HoldKind::Sender { path, check_at } => {
                Self::Sender(SenderHoldV1 { path: (**path).into(), check_at: check_at.as_millis() })
            }
            HoldKind::Backfill => Self::Backfill(()),
        }
    }
}

impl TryFrom<HoldV2> for HoldKind {
    type Error = CodecError;

    fn try_from(wire: HoldV2) -> Result<Self, CodecError> {
        Ok(match wire {
            HoldV2::Transaction(id) => {
                Self::Transaction(TransactionId(Uuid::from_slice(&id).map_err(malformed)?))
            }
            HoldV2::Sender(SenderHoldV1 { path, check_at }) => {
                Self::Sender { path: path.into(), check_at: Timestamp::from_millis(check_at) }
            }
            HoldV2::Backfill(()) => Self::Backfill,
        })
    }
}

impl From<BacklogLimits> for LimitsV1 {
    fn from(BacklogLimits { count, bytes, age, is_for_scheduled }: BacklogLimits) -> Self {
        Self { count, bytes, age_ms: age.map(millis), is_for_scheduled }
    }
}

impl From<LimitsV1> for BacklogLimits {
    fn from(LimitsV1 { count, bytes, age_ms, is_for_scheduled }: LimitsV1) -> Self {
        Self { count, bytes, age: age_ms.map(Duration::from_millis), is_for_scheduled }
    }
}
