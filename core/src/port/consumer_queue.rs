//! The store as consumers and waiting callers use it. Unlike the [`DeliveryQueue`](super::DeliveryQueue), it
//! works on every node, and no broker is involved.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use super::{AcceptRefusal, Claimed, Consistency, StoreError};
use crate::delivery::{Ack, Ahead, AheadLimit, Settlement};
use crate::id::{MessageId, ServiceName};
use crate::message::{BlockedKey, BlockedKeyCount, Cursor, Page, Status, Summary};

/// A request for leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Take {
    /// The target whose messages are taken.
    pub target: ServiceName,
    /// Most messages, apart from those `ahead`.
    pub count: u32,
    /// Further messages, as far as [`AheadLimit`] allows. A store may give none.
    pub ahead: Ahead,
    /// Most bytes of their contents and metadata. The first message always fits.
    pub max_bytes: u64,
    /// How long the leases last.
    pub lease: Duration,
}

impl Take {
    /// For messages of any size, and none ahead.
    #[must_use]
    pub fn new(target: ServiceName, count: u32, lease: Duration) -> Self {
        Self { target, count, ahead: Ahead::default(), max_bytes: u64::MAX, lease }
    }

    /// Most messages in all.
    #[must_use]
    pub const fn total(&self) -> u32 {
        self.count.saturating_add(self.ahead.count)
    }

    /// `None` if it asks for no message ahead.
    #[must_use]
    pub fn ahead_limit(&self) -> Option<AheadLimit> {
        (self.ahead.count > 0).then(|| AheadLimit::new(self.count, self.ahead))
    }
}

/// The result of an ack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckOutcome {
    /// The ack has ended the message.
    Delivered,
    /// It was delivered before.
    Repeated,
    /// It has ended in another way, is a dead letter, or was never handed out.
    Conflict(Status),
    /// No such message.
    NotFound,
}

/// Hears of changes that this node writes or applies. These are hints: a store may leave some out, so
/// listeners also poll. Must not block.
pub trait StoreListener: Send + Sync + 'static {
    /// The target may have a message that is due and not claimed.
    fn on_due(&self, target: &ServiceName);

    /// These messages have ended, or are dead letters.
    fn on_ended(&self, messages: &[MessageId]);
}

/// Leases, acks, and where messages stand.
#[async_trait]
pub trait ConsumerQueue: Send + Sync + 'static {
    /// Claims due messages for [`NodeId::CONSUMER`](crate::id::NodeId::CONSUMER), in the order of any claim.
    /// Sees every message that was acknowledged before the call, and writes nothing if none is due or being
    /// written. Such a lease counts as a retry if it expires. After an unknown outcome, the store releases
    /// the leases as soon as it can, which uses no retry.
    async fn take(&self, take: Take, deadline: Instant) -> Result<Vec<Claimed>, StoreError>;

    /// Like [`Self::take`], but only for messages whose expired leases have used up their retries: their own
    /// limit, or else `max_retries`. May exceed `max_bytes`, and may leave the work to the leader.
    async fn take_exhausted(
        &self,
        take: Take,
        max_retries: u32,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError>;

    /// Ends open messages as delivered that were claimed at least once, whoever holds them now. The row of
    /// the attempt is [`Ack::into_attempt`]: that of the running attempt or, without a claim, a new one.
    /// Returns one outcome for each, in order.
    ///
    /// After a [late](Ack::is_late) ack, the ordering key waits for an ack that is not, or for the end of the
    /// current lease. An ack may also [deliver a dead letter](Ack::delivers_dead_letter), as a new attempt.
    async fn ack(&self, acks: Vec<Ack>, deadline: Instant) -> Result<Vec<AckOutcome>, StoreError>;

    /// Settles leases, as [`DeliveryQueue::settle`](super::DeliveryQueue::settle) does claims.
    async fn settle_leases(
        &self,
        settlements: Vec<Settlement>,
        deadline: Instant,
    ) -> Result<Vec<bool>, StoreError>;

    /// The targets for which [`Self::take`] may find a message; may lag.
    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError>;

    /// The state of each message, in order; `None` if there is no such message. Reads no content.
    async fn statuses(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError>;

    /// A page of the open messages of an ordering key that are not held, head first, without attempts. Its
    /// cursor is a [`Cursor::at_place`]. May lag behind writes.
    async fn list_key(
        &self,
        target: &ServiceName,
        key: &str,
        after: Option<Cursor>,
        limit: u32,
    ) -> Result<Page, StoreError>;

    /// The blocked ordering keys of a target, longest first; may lag.
    async fn blocked_keys(&self, target: &ServiceName, limit: u32) -> Result<Vec<BlockedKey>, StoreError>;

    /// The targets that have blocked ordering keys; may lag.
    async fn blocked_key_counts(&self) -> Result<Vec<BlockedKeyCount>, StoreError>;

    /// The delivered messages whose keys wait for the holder of their last lease; may lag.
    async fn late_acked(&self) -> Result<Vec<MessageId>, StoreError>;

    /// The refusal that a message of this size would get because the target's backlog is full; may lag. Cheap
    /// enough for every send.
    async fn backlog_refusal(
        &self,
        target: &ServiceName,
        bytes: u64,
        deadline: Instant,
    ) -> Result<Option<AcceptRefusal>, StoreError>;

    /// Sets the listener. Only the first call counts.
    fn listen(&self, listener: Arc<dyn StoreListener>);
}
