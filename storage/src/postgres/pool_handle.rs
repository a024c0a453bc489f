//! One part of the store's access to the server: a limited number of concurrent statements over the node's
//! connections.
//!
//! A connection is reused only after a complete transaction, so it never holds half-finished work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, PgConnection, Postgres, raw_sql};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::error::{PgError, execute_command, with_deadline};
use super::metrics::ConnectionMetrics;
use super::pool::{Pool, PooledConnection};
use super::session::{Isolation, Purpose};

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

/// A connection in use. If it is dropped without [`Self::finish`], it is closed, and an open transaction is
/// rolled back.
pub(super) struct ConnectionGuard<'a> {
    handle: &'a PoolHandle,
    pooled: PooledConnection,
    acquired_at: Instant,
    deadline: Instant,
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

    /// A connection of its own, for the leader to record a loss while all others are refused. It is a new
    /// one, because an old one may lead to a server that is behind although another is not.
    pub(super) fn accepting_loss(&self) -> Self {
        Self::new(&Arc::new(self.pool.accepting_loss()), 1)
    }

    /// Uses the connections for a projection.
    #[must_use]
    pub(super) const fn for_projection(mut self) -> Self {
        self.purpose = Purpose::Projection;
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
        let guard = self.checkout(permit, self.purpose, None, deadline).await;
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
            other => guard.finish(other).await.map(|read_only: bool| !read_only),
        }
    }

    /// Takes a connection for statements that need no transaction. Behind a pooler, they get one anyway.
    pub(super) async fn acquire(&self, deadline: Instant) -> Result<ConnectionGuard<'_>, PgError> {
        self.acquire_as(self.purpose, None, deadline).await
    }

    /// Takes a connection, and begins a transaction.
    pub(super) async fn begin(
        &self,
        isolation: Isolation,
        deadline: Instant,
    ) -> Result<ConnectionGuard<'_>, PgError> {
        self.acquire_as(self.purpose, Some(isolation), deadline).await
    }

    /// Takes a connection for another purpose than that of this handle.
    pub(super) async fn acquire_as(
        &self,
        purpose: Purpose,
        transaction: Option<Isolation>,
        deadline: Instant,
    ) -> Result<ConnectionGuard<'_>, PgError> {
        if let Some(held) = self.blocked_error() {
            return Err(held);
        }
        let permit = match self.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => self.wait_for_permit(deadline).await?,
        };
        self.checkout(permit, purpose, transaction, deadline).await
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
        transaction: Option<Isolation>,
        deadline: Instant,
    ) -> Result<ConnectionGuard<'a>, PgError> {
        let pooled = self.pool.get(purpose, transaction, deadline, self.metrics.as_ref()).await?;
        Ok(ConnectionGuard { handle: self, pooled, acquired_at: self.pool.now(), deadline, _permit: permit })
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
        guard.finish(rows).await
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

    /// Whether its statements take effect only with a commit.
    pub(super) const fn in_transaction(&self) -> bool {
        self.pooled.in_transaction
    }

    /// Runs statements without arguments and commits them, in one round trip. So the server never waits for
    /// this node while it holds their locks.
    pub(super) async fn finish_with_script(
        mut self,
        during: &'static str,
        script: &str,
    ) -> Result<Vec<PgRow>, PgError> {
        let script = if self.in_transaction() { format!("{script}\n; COMMIT") } else { script.to_owned() };
        let rows = raw_sql(AssertSqlSafe(script)).fetch_all(&mut self.pooled.connection);
        let rows = with_deadline(during, self.deadline, rows).await;

        self.pooled.in_transaction &= rows.is_err();
        self.finish(rows).await
    }

    /// Undoes the open transaction, if there is one.
    pub(super) async fn roll_back(&mut self) -> Result<(), PgError> {
        self.end_transaction("rolling back", "ROLLBACK").await
    }

    /// Commits the open transaction if `result` is a success, and returns the connection. It is reused if the
    /// server answered, even with a refusal.
    pub(super) async fn finish<T>(mut self, result: Result<T, PgError>) -> Result<T, PgError> {
        let result = match result {
            Ok(value) => self.end_transaction("committing", "COMMIT").await.map(|()| value),
            failed => failed,
        };

        let pool = &self.handle.pool;
        if let Some(metrics) = &self.handle.metrics {
            metrics.observe(pool.now().saturating_duration_since(self.acquired_at), &result);
        }

        let error = match result {
            Ok(value) => {
                pool.release(self.pooled);
                return Ok(value);
            }
            Err(error) => error,
        };
        match &error {
            PgError::Rejected { .. } if !error.is_read_only() => match self.roll_back().await {
                Ok(()) => pool.release(self.pooled),
                Err(_) => pool.report_lost(self.acquired_at, self.deadline),
            },
            PgError::Rejected { .. } | PgError::Indeterminate { .. } => {
                pool.report_lost(self.acquired_at, self.deadline)
            }
            PgError::Unreachable(_) | PgError::Blocked(_) | PgError::Corrupt(_) => {}
        }
        Err(error)
    }

    async fn end_transaction(&mut self, during: &'static str, command: &'static str) -> Result<(), PgError> {
        if self.pooled.in_transaction {
            execute_command(&mut self.pooled.connection, during, self.deadline, command).await?;
            self.pooled.in_transaction = false;
        }
        Ok(())
    }
}
