//! What a [backfill](crate::backfill::Backfill) needs from the message store.

use std::time::Instant;

use async_trait::async_trait;

use super::StoreError;
use crate::id::{MessageId, ServiceName};
use crate::topic::SubscriptionId;

/// A copy with the hold [`Backfill`](crate::message::HoldKind::Backfill).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeldCopy {
    pub id: MessageId,
    /// Its size in the backlog.
    pub bytes: u64,
}

impl HeldCopy {
    /// Most copies in one release.
    pub const BATCH_SIZE: u32 = 1_000;
}

/// The backfills' part of the message store.
#[async_trait]
pub trait BackfillStore: Send + Sync + 'static {
    /// Adds a subscriber to those that each publication was fanned out to, unless it is among them. Changes
    /// no other message. After an error, it may be added to some.
    async fn record_copies(
        &self,
        publications: &[MessageId],
        subscriber: &ServiceName,
        deadline: Instant,
    ) -> Result<(), StoreError>;

    /// The first `limit` held copies of a subscription, in the order of their writes. Sees every write
    /// acknowledged before the call.
    async fn held_copies(
        &self,
        subscription: &SubscriptionId,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<HeldCopy>, StoreError>;

    /// The subscriptions that have held copies; may lag.
    async fn holding_subscriptions(&self) -> Result<Vec<SubscriptionId>, StoreError>;

    /// Releases the copies that are still held. They join their ordering keys in this order.
    async fn release_copies(&self, copies: &[HeldCopy], deadline: Instant) -> Result<(), StoreError>;
}
