//! One part of the store's access to the server: a limited number of concurrent statements over the node's connections.
//!
//! A connection is reused only after a complete statement, so it never holds half-finished work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{PgConnection, Postgres};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::error::{PgError, with_deadline};
use super::metrics::ConnectionMetrics;
use super::pool::{Pool, PooledConnection, Purpose};

/// Whether this session cannot write, because of a standby, or a server, role or database that is read-only.
const IS_READ_ONLY: &str = "SELECT pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on'";

/// Gives one part of the store access to the server.
pub(super) struct PoolHandle {
    pool: Arc<Pool>,
    purpose: Purpose,
    metrics: Option<ConnectionMetrics>,
    permits: Semaphore,
    /// Why all statements are refused, if they would hang.
    blocked: watch::Sender<Option<String>>,
}

/// A connection in use. If it is dropped without [`Self::release`], it is not reused.
pub(super) struct ConnectionGuard<'a> {
    handle: &'a PoolHandle,
    pooled: PooledConnection,
    acquired_at: Instant,
    _permit: SemaphorePermit<'a>,
}

impl PoolHandle {
    /// Allows `max_concurrency` concurrent statements.
    pub(super) fn new(pool: &Arc<Pool>, max_concurrency: u32) -> Self {
        let permits = Semaphore::new(usize::try_from(max_concurrency.max(1)).unwrap_or(1));
        Self {
            pool: Arc::clone(pool),
            purpose: Purpose::Work,
            metrics: None,
            permits,
            blocked: watch::Sender::new(None),
        }
    }

    /// Uses the connections for reads, whose statements give up on tables that another session has locked.
    #[must_use]
    pub(super) const fn for_reads(mut self) -> Self {
        self.purpose = Purpose::Read;
        self
    }

    /// Records the use of connections in these metrics.
    #[must_use]
    pub(super) fn with_metrics(mut self, metrics: ConnectionMetrics) -> Self {
        self.metrics = Some(metrics);
        self
    }

    /// Refuses all statements for this reason, or stops refusing them with `None`.
    pub(super) fn set_blocked(&self, reason: Option<String>) {
        self.blocked.send_if_modified(|current| {
            let changed = *current != reason;
            *current = reason;
            changed
        });
    }

    /// Why all statements are refused.
    pub(super) fn blocked_reason(&self) -> Option<String> {
        self.blocked.borrow().clone()
    }

    /// [`Self::blocked_reason`] as an error.
    pub(super) fn blocked_error(&self) -> Option<PgError> {
        self.blocked_reason().map(PgError::Blocked)
    }

    /// Waits until all statements are refused, and returns why.
    pub(super) async fn wait_until_blocked(&self) -> PgError {
        let mut hold = self.blocked.subscribe();
        let reason = hold.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        PgError::Blocked(reason.unwrap_or_default())
    }

    /// Why nothing can be sent at the moment, if that is known.
    pub(super) fn fail_fast_error(&self) -> Option<PgError> {
        self.blocked_error().or_else(|| self.pool.fail_fast_error())
    }

    /// Whether the server has answered for at least this long since it was last away.
    pub(super) fn has_been_up_for(&self, min_uptime: Duration) -> bool {
        self.pool.has_been_up_for(min_uptime)
    }

    /// Whether the server accepts writes, asked over an idle connection; `None` if all are in use.
    pub(super) async fn try_is_writable(&self, deadline: Instant) -> Option<Result<bool, PgError>> {
        let permit = self.permits.try_acquire().ok()?;
        let guard = self.checkout(permit, self.purpose, deadline).await;
        let writable = match guard {
            Ok(guard) => self.check_writable(guard, deadline).await,
            Err(error) => Err(error),
        };
        match writable {
            // The connection was dead, which says nothing about the server.
            Err(PgError::Indeterminate { .. }) if self.pool.now() < deadline => {
                Some(self.is_writable(deadline).await)
            }
            other => Some(other),
        }
    }

    /// Whether the server accepts writes.
    pub(super) async fn is_writable(&self, deadline: Instant) -> Result<bool, PgError> {
        let guard = self.acquire(deadline).await?;
        self.check_writable(guard, deadline).await
    }

    async fn check_writable(
        &self,
        mut guard: ConnectionGuard<'_>,
        deadline: Instant,
    ) -> Result<bool, PgError> {
        let writable = sqlx::query_scalar(IS_READ_ONLY).fetch_one(guard.connection());
        match with_deadline("asking whether it takes writes", deadline, writable).await {
            Ok(true) => {
                // The next connection may lead to another server, or have other settings.
                self.pool.purge();
                Ok(false)
            }
            other => guard.release(other).map(|read_only: bool| !read_only),
        }
    }

    /// Takes an idle connection, or makes one.
    pub(super) async fn acquire(&self, deadline: Instant) -> Result<ConnectionGuard<'_>, PgError> {
        self.acquire_as(self.purpose, deadline).await
    }

    /// Like [`Self::acquire`], for writing new messages. Statements give up on tables that another session has locked.
    pub(super) async fn acquire_for_accept(&self, deadline: Instant) -> Result<ConnectionGuard<'_>, PgError> {
        self.acquire_as(Purpose::Accept, deadline).await
    }

    async fn acquire_as(&self, purpose: Purpose, deadline: Instant) -> Result<ConnectionGuard<'_>, PgError> {
        if let Some(held) = self.blocked_error() {
            return Err(held);
        }
        let permit = match self.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => self.wait_for_permit(deadline).await?,
        };
        self.checkout(permit, purpose, deadline).await
    }

    async fn wait_for_permit(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, PgError> {
        let permit = tokio::select! {
            permit = tokio::time::timeout_at(deadline.into(), self.permits.acquire()) => permit,
            held = self.wait_until_blocked() => return Err(held),
        };
        let busy = || PgError::Unreachable("all connections were busy until the deadline".to_owned());
        permit.map_err(|_| busy())?.map_err(|_| busy())
    }

    async fn checkout<'a>(
        &'a self,
        permit: SemaphorePermit<'a>,
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<ConnectionGuard<'a>, PgError> {
        let pooled = self.pool.get(purpose, deadline, self.metrics.as_ref()).await?;
        Ok(ConnectionGuard { handle: self, pooled, acquired_at: self.pool.now(), _permit: permit })
    }

    /// Runs one statement that changes something, and returns its rows.
    pub(super) async fn write(
        &self,
        during: &'static str,
        deadline: Instant,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, PgError> {
        let mut guard = self.acquire(deadline).await?;
        let rows = with_deadline(during, deadline, query.fetch_all(guard.connection())).await;
        guard.release(rows)
    }

    /// Runs one statement that changes nothing, and returns its rows. Tries again if the connection was dead.
    pub(super) async fn read<'q>(
        &self,
        during: &'static str,
        deadline: Instant,
        query: impl Fn() -> Query<'q, Postgres, PgArguments> + Send,
    ) -> Result<Vec<PgRow>, PgError> {
        match self.write(during, deadline, query()).await {
            Err(PgError::Indeterminate { .. }) if self.pool.now() < deadline => {
                self.write(during, deadline, query()).await
            }
            other => other,
        }
    }
}

impl ConnectionGuard<'_> {
    pub(super) const fn connection(&mut self) -> &mut PgConnection {
        &mut self.pooled.connection
    }

    fn record_use<T>(&self, result: &Result<T, PgError>) {
        if let Some(metrics) = &self.handle.metrics {
            metrics.observe(self.handle.pool.now().saturating_duration_since(self.acquired_at), result);
        }
    }

    /// Returns the connection after a statement. It is reused if the server answered, even with a refusal. For transactions, use
    /// [`Self::release_after_transaction`].
    pub(super) fn release<T>(self, result: Result<T, PgError>) -> Result<T, PgError> {
        self.record_use(&result);
        match &result {
            Ok(_) => self.handle.pool.release(self.pooled),
            Err(error @ PgError::Rejected { .. }) if !error.is_read_only() => {
                self.handle.pool.release(self.pooled);
            }
            Err(PgError::Rejected { .. } | PgError::Indeterminate { .. }) => {
                self.handle.pool.report_lost(self.acquired_at)
            }
            Err(PgError::Unreachable(_) | PgError::Blocked(_) | PgError::Corrupt(_)) => {}
        }
        result
    }

    /// Returns the connection after a transaction. It is reused only if everything succeeded.
    pub(super) fn release_after_transaction<T>(self, result: Result<T, PgError>) -> Result<T, PgError> {
        self.record_use(&result);
        match &result {
            Ok(_) => self.handle.pool.release(self.pooled),
            Err(PgError::Indeterminate { .. }) => self.handle.pool.report_lost(self.acquired_at),
            Err(error) if error.is_read_only() => self.handle.pool.report_lost(self.acquired_at),
            Err(_) => {}
        }
        result
    }
}
