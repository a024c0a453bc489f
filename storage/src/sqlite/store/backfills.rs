//! The store's interface for backfills.

use std::time::Instant;

use async_trait::async_trait;
use futures::future::try_join_all;
use hub_core::id::{MessageId, ServiceName};
use hub_core::port::{BackfillStore, HeldCopy, HoldResolution, StoreError, TransactionStore};
use hub_core::topic::SubscriptionId;

use super::{Store, read_error, unexpected_reply};
use crate::sqlite::command::{Command, Reply};

#[async_trait]
impl BackfillStore for Store {
    async fn record_copies(
        &self,
        publications: &[MessageId],
        subscriber: &ServiceName,
        deadline: Instant,
    ) -> Result<(), StoreError> {
        let record = |publication| async move {
            let command = Command::RecordCopy { publication, subscriber: subscriber.clone() };
            match self.inner.propose(command, deadline).await? {
                Reply::Settled(_) => Ok(()),
                other => Err(unexpected_reply(&other)),
            }
        };
        try_join_all(publications.iter().copied().map(record)).await.map(drop)
    }

    async fn held_copies(
        &self,
        subscription: &SubscriptionId,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<HeldCopy>, StoreError> {
        let ports = &self.inner.ports;
        ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        Ok(ports.reader.held_copies(subscription, limit).await?)
    }

    async fn holding_subscriptions(&self) -> Result<Vec<SubscriptionId>, StoreError> {
        Ok(self.inner.ports.reader.holding_subscriptions().await?)
    }

    async fn release_copies(&self, copies: &[HeldCopy], deadline: Instant) -> Result<(), StoreError> {
        let releases = copies.iter().map(|copy| (copy.id, HoldResolution::Release)).collect();
        self.end_hold(releases, deadline).await.map(drop)
    }
}
