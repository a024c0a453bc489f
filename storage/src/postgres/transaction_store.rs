//! The store's public interface for transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::MessageId;
use hub_core::message::Status;
use hub_core::port::{HeldMessage, HoldResolution, StoreError, TransactionStore};
use hub_core::time::Timestamp;
use hub_core::transaction::{Transaction, TransactionId};

use super::error::PgError;
use super::store::Store;
use super::{archive, held};

#[async_trait]
impl TransactionStore for Store {
    async fn end_hold(
        &self,
        messages: Vec<(MessageId, HoldResolution)>,
        deadline: Instant,
    ) -> Result<Vec<Option<Status>>, StoreError> {
        held::end_hold(self.inner(), &messages, deadline).await
    }

    async fn held(
        &self,
        before: Timestamp,
        after: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<HeldMessage>, StoreError> {
        held::list_held(self.inner(), before, after, limit).await.map_err(PgError::into_read_error)
    }

    async fn archive(&self, ended: Vec<Arc<Transaction>>, deadline: Instant) -> Result<(), StoreError> {
        archive::write(self.inner(), &ended, deadline).await
    }

    async fn archived(
        &self,
        id: TransactionId,
        deadline: Instant,
    ) -> Result<Option<Transaction>, StoreError> {
        archive::read(self.inner(), id, deadline).await.map_err(PgError::into_read_error)
    }

    async fn prune_archive(
        &self,
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<bool, StoreError> {
        archive::prune(self.inner(), retention, limit, deadline).await.map_err(PgError::into_read_error)
    }
}
