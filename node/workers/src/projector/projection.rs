//! The projections of the control state: breakers and transactions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::port::{BreakerProjection, BreakerSnapshot, ProjectionError, TransactionProjection};
use hub_core::transaction::{Transaction, TransactionId};

/// A projection of one kind of thing in the control state.
#[async_trait]
pub trait Projection: Send + Sync + 'static {
    /// The projected form of one record.
    type Row: Clone + Send + Sync;
    /// The key of a row.
    type Key: Send;

    /// The name of this projection, as shown to operators.
    const NAME: &'static str;
    /// The minimum time between two writes: a record that changes constantly is written in its latest state.
    const MIN_WRITE_INTERVAL: Duration;

    /// The rows of everything that changed; of everything if there is no earlier state.
    fn changed(before: Option<&State>, now: &State) -> Vec<Self::Row>;

    /// The keys to keep when all other rows must be removed.
    fn retained_keys(before: Option<&State>, now: &State) -> Option<Vec<Self::Key>>;

    /// How many rows there should be, as [`Self::is_intact`] counts them.
    fn count(state: &State) -> usize;

    /// Writes the rows, as [`BreakerProjection::write`] does.
    async fn write(
        &self,
        rows: Vec<Self::Row>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Completes a revision, as [`BreakerProjection::finish`] does.
    async fn finish(
        &self,
        kept: Option<Vec<Self::Key>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError>;

    /// Whether no row was lost, as in [`BreakerProjection::is_intact`].
    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError>;
}

/// Each service that the hub pushes to has a breaker, as in the API. The state has a record only of those
/// that have changed.
fn has_breaker(state: &State, name: &ServiceName) -> bool {
    state.breakers.contains_key(name) || state.services.get(name).is_some_and(|service| service.is_pushed())
}

fn services_with_breaker(state: &State) -> impl Iterator<Item = &ServiceName> {
    let unchanged =
        state.services.keys().filter(|name| !state.breakers.contains_key(*name) && has_breaker(state, name));
    state.breakers.keys().chain(unchanged)
}

pub struct BreakerRows(pub Arc<dyn BreakerProjection>);

#[async_trait]
impl Projection for BreakerRows {
    type Row = BreakerSnapshot;
    type Key = ServiceName;

    const NAME: &'static str = "breakers";
    const MIN_WRITE_INTERVAL: Duration = Duration::ZERO;

    /// Breakers that are new, or whose record or default settings changed.
    fn changed(before: Option<&State>, now: &State) -> Vec<BreakerSnapshot> {
        let is_same = |before: &State| {
            before.breakers.ptr_eq(&now.breakers)
                && before.services.ptr_eq(&now.services)
                && before.breaker_defaults == now.breaker_defaults
        };
        if before.is_some_and(is_same) {
            return Vec::new();
        }

        let mut rows = Vec::new();
        for service in services_with_breaker(now) {
            let base = now.base_breaker_config(service);
            let record = now.breakers.get(service);
            let is_unchanged = before.is_some_and(|before| {
                has_breaker(before, service)
                    && before.base_breaker_config(service) == base
                    && before.breakers.get(service).map(Arc::as_ptr) == record.map(Arc::as_ptr)
            });

            if !is_unchanged {
                let record = record.cloned().unwrap_or_default();
                rows.push(BreakerSnapshot {
                    service: service.clone(),
                    config: record.settings(base),
                    record,
                });
            }
        }
        rows
    }

    fn retained_keys(before: Option<&State>, now: &State) -> Option<Vec<ServiceName>> {
        let has_removals = |before: &State| {
            !(before.breakers.ptr_eq(&now.breakers) && before.services.ptr_eq(&now.services))
                && services_with_breaker(before).any(|service| !has_breaker(now, service))
        };
        before.is_none_or(has_removals).then(|| services_with_breaker(now).cloned().collect())
    }

    fn count(state: &State) -> usize {
        services_with_breaker(state).count()
    }

    async fn write(
        &self,
        rows: Vec<BreakerSnapshot>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        self.0.write(rows, revision, deadline).await
    }

    async fn finish(
        &self,
        kept: Option<Vec<ServiceName>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        self.0.finish(kept, revision, deadline).await
    }

    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError> {
        self.0.is_intact(count, revision, deadline).await
    }
}

pub struct TransactionRows(pub Arc<dyn TransactionProjection>);

#[async_trait]
impl Projection for TransactionRows {
    type Row = Arc<Transaction>;
    type Key = TransactionId;

    const NAME: &'static str = "transactions";
    const MIN_WRITE_INTERVAL: Duration = Duration::from_millis(500);

    fn changed(before: Option<&State>, now: &State) -> Vec<Arc<Transaction>> {
        match before {
            None => now.transactions.all().values().cloned().collect(),
            Some(before) => now
                .transactions
                .changes_since(&before.transactions)
                .filter_map(|(_, now)| now.cloned())
                .collect(),
        }
    }

    /// An ended transaction is forgotten later, but its row stays. A row must be removed only if the end was
    /// not projected.
    fn retained_keys(before: Option<&State>, now: &State) -> Option<Vec<TransactionId>> {
        let has_removals = |before: &State| {
            let ended = |id| before.transactions.get(id).is_none_or(|old| old.status().is_final());
            now.transactions.changes_since(&before.transactions).any(|(id, now)| now.is_none() && !ended(id))
        };
        let open = || now.transactions.all().values().filter(|transaction| !transaction.status().is_final());
        before.is_none_or(has_removals).then(|| open().map(|transaction| transaction.id).collect())
    }

    fn count(state: &State) -> usize {
        usize::try_from(state.transactions.open()).unwrap_or(usize::MAX)
    }

    async fn write(
        &self,
        rows: Vec<Arc<Transaction>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        self.0.write(rows, revision, deadline).await
    }

    async fn finish(
        &self,
        kept: Option<Vec<TransactionId>>,
        revision: u64,
        deadline: Instant,
    ) -> Result<(), ProjectionError> {
        self.0.finish(kept, revision, deadline).await
    }

    async fn is_intact(
        &self,
        count: usize,
        revision: u64,
        deadline: Instant,
    ) -> Result<bool, ProjectionError> {
        self.0.is_intact(count, revision, deadline).await
    }
}
