//! The interface that the RabbitMQ client needs from the store that keeps the rows.
//!
//! An open row without a claim is in one of two states. With a `publish_after`, a node has the right to
//! publish it; once that time has passed, the broker's copy may be lost. Without one, the row is *parked*: it
//! is not in the broker, because it is not due or because the broker already holds enough messages for its
//! target. It is published when it is due and there is room.

use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{Claimed, StoreError};

use crate::postgres::Outgoing;

/// How long a node that reserves a row for publishing keeps the others from doing so.
pub const PUBLISH_GRACE: Duration = Duration::from_secs(25);

/// Counts of one target's unclaimed rows that nodes have reserved for publishing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingPublishes {
    pub target: ServiceName,
    /// The number of such rows.
    pub total: u32,
    /// How many of them have passed their `publish_after`.
    pub overdue: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RowClaimRequest {
    pub id: MessageId,
    pub claim_duration: Duration,
    /// The row is left if the earlier claims for its target have reached this size.
    pub max_bytes: u64,
}

/// Access to the rows. Each call is one durable step, so its result may be acted on.
#[async_trait]
pub trait RowStore: Send + Sync + 'static {
    /// Reserves parked rows of `target` that are due, for [`PUBLISH_GRACE`]; highest priority first.
    async fn take_parked(&self, target: &ServiceName, limit: u32) -> Result<Vec<Outgoing>, StoreError>;

    /// Renews the reservation of rows of `target` whose `publish_after` has passed; oldest first.
    async fn take_overdue(&self, target: &ServiceName, limit: u32) -> Result<Vec<Outgoing>, StoreError>;

    /// The targets that have overdue rows.
    async fn pending_publishes(&self) -> Result<Vec<PendingPublishes>, StoreError>;

    /// Returns those of these targets that have parked rows that are due.
    async fn targets_with_parked(&self, targets: Vec<ServiceName>) -> Result<Vec<ServiceName>, StoreError>;

    /// Whether the store must choose the next messages of `target`, because its tenants are paused, limited
    /// or competing. Nothing is published for it then.
    fn bypasses_broker(&self, target: &ServiceName) -> bool;

    /// For each target with due rows, how long the oldest has been due.
    async fn oldest_due(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError>;

    /// Parks rows that are not claimed.
    async fn park(&self, ids: Vec<MessageId>) -> Result<(), StoreError>;

    /// Claims those rows that are due and unclaimed, all in one durable step.
    /// Leaves the rest once the claims have reached `total_bytes`.
    async fn claim_by_id(
        &self,
        requests: Vec<RowClaimRequest>,
        total_bytes: u64,
        deadline: Instant,
    ) -> Result<Vec<Claimed>, StoreError>;
}
