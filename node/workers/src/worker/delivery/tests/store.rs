//! The part of a message store that makes retries due, over the queue in memory.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::ArchiveRow;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, DeadGroups, Filter, IdempotencyKey, NewMessage, Page, Record, Status};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, Backlog, CancelOutcome, Consistency, DeadLetterOutcome, Erasure,
    KeyUse, MessageStore, RetentionCutoff, RetryScope, Scheduled, StoreError, SweepReport,
};
use uuid::Uuid;

use super::queue::FakeQueue;

/// A service whose retries never end.
pub(super) const ENDLESS: &str = "endless";

pub(super) struct Store(pub(super) Arc<FakeQueue>);

fn never<T>() -> Result<T, StoreError> {
    Err(StoreError::Corrupt("only retries are made due here".into()))
}

#[async_trait]
impl MessageStore for Store {
    async fn accept(
        &self,
        _: Vec<NewMessage>,
        _: AcceptMode,
        _: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        never()
    }
    async fn find_repeats(&self, _: &[IdempotencyKey], _: Instant) -> Result<Vec<KeyUse>, StoreError> {
        never()
    }
    async fn get(&self, _: MessageId, _: Consistency, _: Instant) -> Result<Option<Record>, StoreError> {
        never()
    }
    async fn list(&self, _: &Filter, _: Option<Cursor>, _: u32) -> Result<Page, StoreError> {
        never()
    }
    async fn dead_groups(
        &self,
        _: Option<&ServiceName>,
        _: Option<&ServiceName>,
        _: u32,
    ) -> Result<DeadGroups, StoreError> {
        never()
    }
    async fn cancel(&self, _: MessageId, _: Instant) -> Result<CancelOutcome, StoreError> {
        never()
    }
    async fn replay(&self, _: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        never()
    }
    async fn discard(&self, _: MessageId, _: Instant) -> Result<DeadLetterOutcome, StoreError> {
        never()
    }
    async fn erase(&self, _: Erasure, _: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        never()
    }
    async fn list_archive(&self, _: Uuid, _: u32, _: Instant) -> Result<Vec<ArchiveRow>, StoreError> {
        never()
    }
    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        _: Instant,
    ) -> Result<u32, StoreError> {
        Ok(if target.as_str() == ENDLESS { limit } else { self.0.expedite_retries(target, retries, limit) })
    }
    async fn backlog(&self, _: &ServiceName) -> Result<Backlog, StoreError> {
        never()
    }
    async fn key_places(&self, _: &[MessageId], _: Instant) -> Result<HashMap<MessageId, i64>, StoreError> {
        never()
    }

    async fn scheduled(&self, _: &ServiceName) -> Result<Scheduled, StoreError> {
        never()
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        never()
    }
    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        never()
    }
    async fn dead_letter_sizes(
        &self,
        _: &ServiceName,
        _: Option<MessageId>,
        _: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        never()
    }
    async fn drop_dead_letters(
        &self,
        _: RetentionCutoff,
        _: u32,
        _: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        never()
    }
    async fn sweep(
        &self,
        _: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        _: Duration,
        _: u32,
        _: Instant,
    ) -> Result<SweepReport, StoreError> {
        never()
    }
}
