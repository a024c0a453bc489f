//! Placeholder: delete this file with the real implementation.
#![allow(clippy::unimplemented)]
use hub_core::{delivery::*, id::*, message::*, port::*};
use std::time::Instant;
#[async_trait::async_trait]
impl ConsumerQueue for super::Store {
    async fn take(&self, _: Take, _: Instant) -> Result<Vec<Claimed>, StoreError> {
        unimplemented!()
    }
    async fn ack(&self, _: Vec<Ack>, _: Instant) -> Result<Vec<AckOutcome>, StoreError> {
        unimplemented!()
    }
    async fn settle_leases(&self, _: Vec<Settlement>, _: Instant) -> Result<Vec<bool>, StoreError> {
        unimplemented!()
    }
    async fn due_targets(&self) -> Result<Vec<ServiceName>, StoreError> {
        unimplemented!()
    }
    async fn statuses(
        &self,
        _: &[MessageId],
        _: Consistency,
        _: Instant,
    ) -> Result<Vec<Option<Summary>>, StoreError> {
        unimplemented!()
    }
    async fn list_key(
        &self,
        _: &ServiceName,
        _: &str,
        _: Option<Cursor>,
        _: u32,
    ) -> Result<Page, StoreError> {
        unimplemented!()
    }
    fn listen(&self, _: std::sync::Arc<dyn StoreListener>) {}
}
