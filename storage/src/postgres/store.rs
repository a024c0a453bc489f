//! The public interface of the store.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::delivery::Settlement;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Cursor, DeadGroups, Filter, IdempotencyKey, NewMessage, Page, Record};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, Backlog, CancelOutcome, Claimed, Consistency, DeadLetterOutcome,
    DeliveryQueue, MessageStore, QueueSignal, Retries, Scheduled, StoreError, Surplus, SweepReport, Want,
};
use hub_core::time::Timestamp;

use super::accept;
use super::backlog;
use super::claim;
use super::fault::Fault;
use super::groups;
use super::hasten;
use super::inner::Inner;
use super::setup::MAY_NOT_MAKE;
use super::surplus;
use super::sweep;
use super::{list, operator, record, settle};
use crate::rabbitmq::{Rows, Wanted};

/// The store and delivery queue of this node; cheap to clone. Accepting messages and signals require its
/// [`Service`](super::Service) to run. Reads see only committed rows, so [`Consistency`] makes no difference.
#[derive(Clone)]
pub struct Store {
    inner: Arc<Inner>,
}

impl Store {
    pub(super) const fn new(inner: Arc<Inner>) -> Self {
        Self { inner }
    }

    pub(super) fn inner(&self) -> &Inner {
        &self.inner
    }

    /// Why messages cannot be written although the server answers, as far as is known without asking it.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        self.inner.work.hindrance().or_else(|| self.inner.writes.trouble())
    }

    /// A problem that will prevent writes in a few days unless an operator fixes it.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        self.inner.writes.runs_out().then_some(MAY_NOT_MAKE)
    }

    /// Whether the server accepts writes. Asks over a connection for work, or if all of them are in use, over one for reads.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]: it does not answer before `deadline`.
    pub async fn takes_writes(&self, deadline: Instant) -> Result<bool, StoreError> {
        let inner = &self.inner;
        let asked = match inner.work.takes_writes_now(deadline).await {
            Some(asked) => asked,
            None => inner.reads.takes_writes(deadline).await,
        };
        asked.map_err(Fault::of_read)
    }
}

#[async_trait]
impl MessageStore for Store {
    async fn accept(
        &self,
        messages: Vec<NewMessage>,
        mode: AcceptMode,
        deadline: Instant,
    ) -> Result<Vec<Result<Accepted, AcceptRefusal>>, StoreError> {
        accept::accept(&self.inner, messages, mode, deadline).await
    }

    async fn repeats(&self, keys: &[IdempotencyKey], deadline: Instant) -> Result<Vec<bool>, StoreError> {
        accept::judge::repeats(&self.inner.reads, keys, deadline).await.map_err(Fault::of_read)
    }

    async fn get(
        &self,
        id: MessageId,
        _consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Record>, StoreError> {
        record::one(&self.inner, id, deadline).await.map_err(Fault::of_read)
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        let deadline = self.inner.soon();
        list::list(&self.inner, filter, after, limit, deadline).await.map_err(Fault::of_read)
    }

    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        most: u32,
    ) -> Result<DeadGroups, StoreError> {
        let deadline = self.inner.soon();
        groups::dead_groups(&self.inner, target, visible_to, most, deadline).await.map_err(Fault::of_read)
    }

    async fn cancel(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        operator::cancel(&self.inner, id, deadline).await
    }

    async fn replay(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        operator::replay(&self.inner, id, deadline).await
    }

    async fn discard(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        operator::discard(&self.inner, id, deadline).await
    }

    async fn hasten(
        &self,
        target: &ServiceName,
        retries: Retries,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError> {
        hasten::hasten(&self.inner, target, retries, limit, deadline).await
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        backlog::one(&self.inner.reads, target, self.inner.soon()).await.map_err(Fault::of_read)
    }

    async fn scheduled(&self, target: &ServiceName) -> Result<Scheduled, StoreError> {
        backlog::scheduled(&self.inner.reads, target, self.inner.soon()).await.map_err(Fault::of_read)
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        backlog::all(&self.inner.reads, self.inner.soon()).await.map_err(Fault::of_read)
    }

    async fn waits(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        claim::waits(&self.inner, self.inner.soon()).await.map_err(Fault::of_read)
    }

    async fn sweep(
        &self,
        registered: &(dyn for<'t> Fn(&'t ServiceName) -> bool + Send + Sync),
        retention: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<SweepReport, StoreError> {
        sweep::sweep(&self.inner, registered, retention, limit, deadline).await
    }

    async fn dead_letter_sizes(
        &self,
        target: &ServiceName,
        before: Option<MessageId>,
        limit: u32,
    ) -> Result<Vec<(MessageId, u64)>, StoreError> {
        surplus::sizes(&self.inner.reads, target, before, limit, self.inner.soon())
            .await
            .map_err(Fault::of_read)
    }

    async fn drop_dead_letters(
        &self,
        surplus: Surplus,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        surplus::drop_dead_letters(&self.inner, surplus, limit, deadline).await.map_err(Fault::of_read)
    }
}

#[async_trait]
impl DeliveryQueue for Store {
    async fn next(&self) -> QueueSignal {
        self.inner.signals.next().await
    }

    async fn claim(&self, wants: Vec<Want>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        claim::claim(&self.inner, wants, deadline).await
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        lease: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        let found = claim::untried(&self.inner, target, deadline).await.map_err(Fault::of_read)?;
        let Some(id) = found else { return Ok(None) };
        Ok(self.claim_these(vec![Wanted { id, lease }], deadline).await?.pop())
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        settle::settle(&self.inner, &settlements, deadline).await
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        claim::due(&self.inner, self.inner.soon()).await.map_err(Fault::of_read)
    }
}
