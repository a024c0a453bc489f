//! The rows passed from one store to the other, in a form that both understand.

use std::sync::Arc;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, HoldKind, Message, Status};
use hub_core::time::Timestamp;
use uuid::Uuid;

/// A message with all its stored data.
pub(crate) struct StoredMessage {
    /// Its position in the order of the source.
    pub(crate) seq: i64,
    /// Where it first joined its ordering key.
    pub(crate) first_place: Option<i64>,
    pub(crate) message: Message,
    pub(crate) correlation_id: Option<Arc<str>>,
    pub(crate) deliver_at: Option<Timestamp>,
    pub(crate) too_old_at: Timestamp,
    pub(crate) status: Status,
    pub(crate) processed_at: Option<Timestamp>,
    pub(crate) retry_count: u32,
    pub(crate) attempt: u32,
    pub(crate) may_have_arrived: bool,
    pub(crate) dead_reason: Option<Arc<str>>,
    pub(crate) error: Option<Arc<str>>,
    pub(crate) last_request: Option<Uuid>,
    pub(crate) delivery: Option<DeliveryState>,
    /// Who decides when its hold ends. While this is set, the message is not waiting for delivery.
    pub(crate) hold: Option<HoldKind>,
}

/// The delivery state of an open message. No node holds a claim on it.
pub(crate) struct DeliveryState {
    pub(crate) status: Status,
    pub(crate) due: Timestamp,
    pub(crate) ends_at: Timestamp,
    pub(crate) attempt: u32,
    pub(crate) retry_count: u32,
    pub(crate) may_have_arrived: bool,
    pub(crate) error: Option<Arc<str>>,
    /// Its place among the messages of its ordering key.
    pub(crate) place: Option<i64>,
    /// When it would be due, while it is behind the head of that key.
    pub(crate) own_due: Option<Timestamp>,
}

/// Consecutive messages, and their attempts.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) messages: Vec<StoredMessage>,
    pub(crate) attempts: Vec<(MessageId, Attempt)>,
}

/// A caller's idempotency key.
pub(crate) struct StoredKey {
    pub(crate) caller: String,
    pub(crate) key: String,
    pub(crate) fingerprint: Vec<u8>,
    pub(crate) message: Uuid,
    pub(crate) accepted_at: Timestamp,
    pub(crate) stored_at: Timestamp,
}

/// The totals of one target that only grow and cannot be counted from the rows.
pub(crate) struct CumulativeTotals {
    pub(crate) target: ServiceName,
    pub(crate) accepted: u64,
    pub(crate) delivered: u64,
}
