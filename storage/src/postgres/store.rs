//! The public interface of the store.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::control::ArchiveRow;
use hub_core::delivery::Settlement;
use hub_core::fairness::{FlowCounts, FlowSample, TenantKey};
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{
    Attempt, Cursor, DeadGroups, Filter, IdempotencyKey, NewMessage, Page, Record, Status,
};
use hub_core::port::{
    AcceptMode, AcceptRefusal, Accepted, CancelOutcome, Claimed, Consistency, DeadLetterOutcome,
    DeliveryQueue, Erasure, FreeSlots, HeldMessage, HoldResolution, KeyUse, MessageStore, QueueSignal,
    RetryScope, StoreError, SweepReport, TransactionStore,
};
use hub_core::time::Timestamp;
use uuid::Uuid;

use super::commands::Command;
use super::error::PgError;
use super::inner::Inner;
use super::setup::PARTITION_RIGHTS_HINT;
use super::{
    accept, archive, backlog, claim, commands, dead_letter_groups, dead_letter_retention, erasure, expedite,
    held, list, markers, planned_claim, record, row, settle, sweep,
};
use crate::queue_reader::QueueReader;

/// The store and delivery queue of this node; cheap to clone. Accepting messages and signals require its
/// [`Service`](super::Service) to run. Reads see only committed rows, so they need no read barrier.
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
    pub fn write_problem(&self) -> Option<String> {
        self.inner.work.blocked_reason().or_else(|| self.inner.write_health.failure_reason())
    }

    /// A problem that will prevent writes in a few days unless an operator fixes it.
    #[must_use]
    pub fn warning(&self) -> Option<&'static str> {
        self.inner.write_health.partitions_run_out().then_some(PARTITION_RIGHTS_HINT)
    }

    /// Whether another cluster has taken over the database, so that this one can never use it again.
    #[must_use]
    pub fn is_cluster_replaced(&self) -> bool {
        self.inner.connector.is_replaced()
    }

    /// What holds a snapshot so old that messages can be late, such as `session 71 of "backup" (pg_dump)`.
    #[must_use]
    pub fn old_snapshot_holder(&self) -> Option<String> {
        self.inner.old_snapshot.lock().clone()
    }

    /// Whether the index exists without which tenants are not kept apart.
    #[must_use]
    pub fn has_flow_index(&self) -> bool {
        self.inner.flow_index.is_valid()
    }

    /// Whether the server accepts writes. Asks over a connection for work, or if all of them are in use, over
    /// one for reads.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]: it does not answer before `deadline`.
    pub async fn is_writable(&self, deadline: Instant) -> Result<bool, StoreError> {
        let inner = &self.inner;
        let writable = match inner.work.try_is_writable(deadline).await {
            Some(writable) => writable,
            None => inner.reads.is_writable(deadline).await,
        };
        writable.map_err(PgError::into_read_error)
    }

    /// Reads the server's clock.
    ///
    /// # Errors
    /// [`StoreError::Unavailable`]: it does not answer before `deadline`.
    pub async fn server_time(&self, deadline: Instant) -> Result<Timestamp, StoreError> {
        let read = async {
            let query = || sqlx::query("SELECT hub_millis(hub_now()) AS now");
            let rows = self.inner.reads.read("reading the clock", deadline, query).await?;
            row::time(
                rows.first().ok_or_else(|| PgError::Corrupt("the server reports no time".to_owned()))?,
                "now",
            )
        };
        read.await.map_err(PgError::into_read_error)
    }
}

impl Store {
    /// A failover may have lost the record of an attempt.
    async fn allow_for_lost_writes(
        &self,
        outcome: CancelOutcome,
        id: MessageId,
        deadline: Instant,
    ) -> CancelOutcome {
        match outcome {
            CancelOutcome::Cancelled { may_have_arrived: false } => {
                CancelOutcome::Cancelled { may_have_arrived: self.may_lack_writes(id, deadline).await }
            }
            outcome => outcome,
        }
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

    async fn find_repeats(
        &self,
        keys: &[IdempotencyKey],
        deadline: Instant,
    ) -> Result<Vec<KeyUse>, StoreError> {
        accept::dedup::find_repeats(&self.inner.reads, keys, deadline).await.map_err(PgError::into_read_error)
    }

    async fn get(
        &self,
        id: MessageId,
        consistency: Consistency,
        deadline: Instant,
    ) -> Result<Option<Record>, StoreError> {
        record::get_with_attempts(&self.inner, &[id], consistency, deadline).await?.remove(&id).transpose()
    }

    async fn get_many(
        &self,
        ids: &[MessageId],
        consistency: Consistency,
        deadline: Instant,
    ) -> Vec<Result<Option<Record>, StoreError>> {
        match record::get_with_attempts(&self.inner, ids, consistency, deadline).await {
            Ok(found) => ids.iter().map(|id| found.get(id).cloned().transpose()).collect(),
            Err(error) => vec![Err(error); ids.len()],
        }
    }

    async fn list(&self, filter: &Filter, after: Option<Cursor>, limit: u32) -> Result<Page, StoreError> {
        let deadline = self.inner.default_deadline();
        list::list(&self.inner, filter, after, limit, deadline).await.map_err(PgError::into_read_error)
    }

    async fn last_attempts(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<HashMap<MessageId, Attempt>, StoreError> {
        record::last_attempts(&self.inner, ids, deadline).await.map_err(PgError::into_read_error)
    }

    async fn senders(&self) -> Result<Vec<ServiceName>, StoreError> {
        list::senders(&self.inner, self.inner.default_deadline()).await.map_err(PgError::into_read_error)
    }

    async fn dead_groups(
        &self,
        target: Option<&ServiceName>,
        visible_to: Option<&ServiceName>,
        limit: u32,
    ) -> Result<DeadGroups, StoreError> {
        let deadline = self.inner.default_deadline();
        dead_letter_groups::dead_groups(&self.inner, target, visible_to, limit, deadline)
            .await
            .map_err(PgError::into_read_error)
    }

    async fn may_lack_writes(&self, id: MessageId, deadline: Instant) -> bool {
        markers::may_lack_writes(&self.inner, id, deadline).await
    }

    async fn cancel(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        let outcome = commands::execute(&self.inner, Command::Cancel, id, deadline).await?;
        Ok(self.allow_for_lost_writes(outcome.into(), id, deadline).await)
    }

    async fn cancel_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<CancelOutcome, StoreError>> {
        let mut outcomes = commands::execute_many(&self.inner, Command::Cancel, ids, deadline).await;

        // The oldest message is the one that a failover has most likely affected.
        if let Some(oldest) = ids.iter().min()
            && self.may_lack_writes(*oldest, deadline).await
        {
            for outcome in &mut outcomes {
                if let Ok(CancelOutcome::Cancelled { may_have_arrived }) = outcome {
                    *may_have_arrived = true;
                }
            }
        }
        outcomes
    }

    async fn cancel_untried(&self, id: MessageId, deadline: Instant) -> Result<CancelOutcome, StoreError> {
        let outcome = commands::execute(&self.inner, Command::CancelUntried, id, deadline).await?;
        Ok(self.allow_for_lost_writes(outcome.into(), id, deadline).await)
    }

    async fn replay(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        commands::execute(&self.inner, Command::Replay, id, deadline).await.map(Into::into)
    }

    async fn replay_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        commands::execute_many(&self.inner, Command::Replay, ids, deadline).await
    }

    async fn discard(&self, id: MessageId, deadline: Instant) -> Result<DeadLetterOutcome, StoreError> {
        commands::execute(&self.inner, Command::Discard, id, deadline).await.map(Into::into)
    }

    async fn discard_many(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Vec<Result<DeadLetterOutcome, StoreError>> {
        commands::execute_many(&self.inner, Command::Discard, ids, deadline).await
    }

    async fn erase(&self, erasure: Erasure, deadline: Instant) -> Result<Vec<Option<Status>>, StoreError> {
        erasure::erase(&self.inner, &erasure, deadline).await
    }

    async fn list_archive(
        &self,
        from: Uuid,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<ArchiveRow>, StoreError> {
        archive::list(&self.inner, from, limit, deadline).await.map_err(PgError::into_read_error)
    }

    async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError> {
        expedite::expedite_retries(&self.inner, target, retries, limit, deadline).await
    }

    async fn backlog(&self, target: &ServiceName) -> Result<Backlog, StoreError> {
        backlog::for_target(&self.inner, target).await.map_err(PgError::into_read_error)
    }

    async fn key_places(
        &self,
        ids: &[MessageId],
        deadline: Instant,
    ) -> Result<HashMap<MessageId, i64>, StoreError> {
        list::key_places(&self.inner, ids, deadline).await.map_err(PgError::into_read_error)
    }

    async fn scheduled(&self, target: &ServiceName) -> Result<BacklogSize, StoreError> {
        self.inner.count_scheduled(target).await
    }

    fn scheduled_limit(&self) -> Option<BacklogSize> {
        self.inner.options.scheduled_limit.get()
    }

    async fn count_due(&self, target: &ServiceName) -> Result<u64, StoreError> {
        self.inner.count_due(target).await
    }

    async fn count_claims(&self, target: &ServiceName) -> Result<FlowCounts, StoreError> {
        planned_claim::read_claim_counts(&self.inner, target).await.map_err(PgError::into_read_error)
    }

    async fn sample_flows(&self, target: &ServiceName) -> Result<FlowSample, StoreError> {
        let waiting = self.backlog(target).await?.waiting(self.scheduled(target).await?);
        self.inner.sample(target, waiting).await
    }

    async fn backlogs(&self) -> Result<Vec<(ServiceName, Backlog)>, StoreError> {
        backlog::for_all_targets(&self.inner).await.map_err(PgError::into_read_error)
    }

    async fn head_wait_times(&self) -> Result<Vec<(ServiceName, Duration)>, StoreError> {
        claim::queue_delays(&self.inner, self.inner.default_deadline())
            .await
            .map_err(PgError::into_read_error)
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
        dead_letter_retention::sizes(&self.inner.reads, target, before, limit, self.inner.default_deadline())
            .await
            .map_err(PgError::into_read_error)
    }

    async fn drop_dead_letters(
        &self,
        age: Duration,
        limit: u32,
        deadline: Instant,
    ) -> Result<Vec<(ServiceName, u64)>, StoreError> {
        dead_letter_retention::drop_dead_letters(&self.inner, age, limit, deadline)
            .await
            .map_err(PgError::into_read_error)
    }
}

#[async_trait]
impl DeliveryQueue for Store {
    async fn next(&self) -> QueueSignal {
        self.inner.signals.next().await
    }

    async fn claim(&self, wants: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        claim::claim(&self.inner, self.inner.ports.node, wants, u64::MAX, None, deadline).await
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        let want = FreeSlots::new(target.clone(), 1, claim_duration);
        planned_claim::claim_untried(&self.inner, want, paused_tenant, deadline).await
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        settle::settle(&self.inner, &settlements, deadline).await
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        claim::due(&self.inner, claim::ClaimFilter::All, self.inner.default_deadline())
            .await
            .map_err(PgError::into_read_error)
    }
}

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

    async fn held_sizes(&self, deadline: Instant) -> Result<Vec<(ServiceName, BacklogSize)>, StoreError> {
        held::sizes(self.inner(), deadline).await.map_err(PgError::into_read_error)
    }

    async fn write_archive(&self, groups: Vec<Vec<ArchiveRow>>, deadline: Instant) -> Result<(), StoreError> {
        archive::write(self.inner(), groups, deadline).await
    }

    async fn read_archive(&self, id: Uuid, deadline: Instant) -> Result<Option<Vec<u8>>, StoreError> {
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
