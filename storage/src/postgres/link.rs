//! One part of the store's access to the server: a limited number of concurrent statements over the node's connections.
//!
//! A connection is reused only after a complete statement, so it never holds half-finished work.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{PgConnection, Postgres};
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use super::fault::{Fault, within};
use super::metrics::UseMetrics;
use super::pool::{Kept, Pool, Purpose};

/// Whether this session cannot write, because of a standby, or a server, role or database that is read-only.
const READ_ONLY: &str = "SELECT pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on'";

/// Gives one part of the store access to the server.
pub(super) struct Link {
    pool: Arc<Pool>,
    purpose: Purpose,
    metrics: Option<UseMetrics>,
    permits: Semaphore,
    /// Why all statements are refused, if they would hang.
    hold: watch::Sender<Option<String>>,
}

/// A connection in use. If it is dropped without [`Self::close`], it is not reused.
pub(super) struct Lease<'a> {
    link: &'a Link,
    kept: Kept,
    since: Instant,
    _permit: SemaphorePermit<'a>,
}

impl Link {
    /// Allows `most` concurrent statements.
    pub(super) fn new(pool: &Arc<Pool>, most: u32) -> Self {
        let permits = Semaphore::new(usize::try_from(most.max(1)).unwrap_or(1));
        Self {
            pool: Arc::clone(pool),
            purpose: Purpose::Work,
            metrics: None,
            permits,
            hold: watch::Sender::new(None),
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
    pub(super) fn and_show(mut self, metrics: UseMetrics) -> Self {
        self.metrics = Some(metrics);
        self
    }

    /// Refuses all statements for this reason, or stops refusing them with `None`.
    pub(super) fn hold(&self, reason: Option<String>) {
        self.hold.send_if_modified(|known| {
            let news = *known != reason;
            *known = reason;
            news
        });
    }

    /// Why all statements are refused.
    pub(super) fn hindrance(&self) -> Option<String> {
        self.hold.borrow().clone()
    }

    /// [`Self::hindrance`] as a fault.
    pub(super) fn held(&self) -> Option<Fault> {
        self.hindrance().map(Fault::Hindered)
    }

    /// Waits until all statements are refused, and returns why.
    pub(super) async fn is_held(&self) -> Fault {
        let mut hold = self.hold.subscribe();
        let reason = hold.wait_for(Option::is_some).await.ok().and_then(|reason| reason.clone());
        Fault::Hindered(reason.unwrap_or_default())
    }

    /// Why nothing can be sent at the moment, if that is known.
    pub(super) fn refusal(&self) -> Option<Fault> {
        self.held().or_else(|| self.pool.refusal())
    }

    /// Whether the server has answered for at least this long since it was last away.
    pub(super) fn is_back_for(&self, least: Duration) -> bool {
        self.pool.is_back_for(least)
    }

    /// Whether the server accepts writes, asked over an idle connection; `None` if all are in use.
    pub(super) async fn takes_writes_now(&self, deadline: Instant) -> Option<Result<bool, Fault>> {
        let permit = self.permits.try_acquire().ok()?;
        let lease = self.lease(permit, self.purpose, deadline).await;
        let asked = match lease {
            Ok(lease) => self.takes_writes_over(lease, deadline).await,
            Err(fault) => Err(fault),
        };
        match asked {
            // The connection was dead, which says nothing about the server.
            Err(Fault::Lost { .. }) if self.pool.now() < deadline => Some(self.takes_writes(deadline).await),
            other => Some(other),
        }
    }

    /// Whether the server accepts writes.
    pub(super) async fn takes_writes(&self, deadline: Instant) -> Result<bool, Fault> {
        let lease = self.acquire(deadline).await?;
        self.takes_writes_over(lease, deadline).await
    }

    async fn takes_writes_over(&self, mut lease: Lease<'_>, deadline: Instant) -> Result<bool, Fault> {
        let asked = sqlx::query_scalar(READ_ONLY).fetch_one(lease.connection());
        match within("asking whether it takes writes", deadline, asked).await {
            Ok(true) => {
                // The next connection may lead to another server, or have other settings.
                self.pool.purge();
                Ok(false)
            }
            other => lease.close(other).map(|read_only: bool| !read_only),
        }
    }

    /// Takes an idle connection, or makes one.
    pub(super) async fn acquire(&self, deadline: Instant) -> Result<Lease<'_>, Fault> {
        self.acquire_as(self.purpose, deadline).await
    }

    /// Like [`Self::acquire`], for writing new messages. Statements give up on tables that another session has locked.
    pub(super) async fn acquire_to_accept(&self, deadline: Instant) -> Result<Lease<'_>, Fault> {
        self.acquire_as(Purpose::Accept, deadline).await
    }

    async fn acquire_as(&self, purpose: Purpose, deadline: Instant) -> Result<Lease<'_>, Fault> {
        if let Some(held) = self.held() {
            return Err(held);
        }
        let permit = match self.permits.try_acquire() {
            Ok(permit) => permit,
            Err(_) => self.wait_for_permit(deadline).await?,
        };
        self.lease(permit, purpose, deadline).await
    }

    async fn wait_for_permit(&self, deadline: Instant) -> Result<SemaphorePermit<'_>, Fault> {
        let permit = tokio::select! {
            permit = tokio::time::timeout_at(deadline.into(), self.permits.acquire()) => permit,
            held = self.is_held() => return Err(held),
        };
        let busy = || Fault::Unreachable("all connections were busy until the deadline".to_owned());
        permit.map_err(|_| busy())?.map_err(|_| busy())
    }

    async fn lease<'a>(
        &'a self,
        permit: SemaphorePermit<'a>,
        purpose: Purpose,
        deadline: Instant,
    ) -> Result<Lease<'a>, Fault> {
        let kept = self.pool.get(purpose, deadline, self.metrics.as_ref()).await?;
        Ok(Lease { link: self, kept, since: self.pool.now(), _permit: permit })
    }

    /// Runs one statement that changes something, and returns its rows.
    pub(super) async fn write(
        &self,
        during: &'static str,
        deadline: Instant,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, Fault> {
        let mut lease = self.acquire(deadline).await?;
        let rows = within(during, deadline, query.fetch_all(lease.connection())).await;
        lease.close(rows)
    }

    /// Runs one statement that changes nothing, and returns its rows. Tries again if the connection was dead.
    pub(super) async fn read<'q>(
        &self,
        during: &'static str,
        deadline: Instant,
        query: impl Fn() -> Query<'q, Postgres, PgArguments> + Send,
    ) -> Result<Vec<PgRow>, Fault> {
        match self.write(during, deadline, query()).await {
            Err(Fault::Lost { .. }) if self.pool.now() < deadline => {
                self.write(during, deadline, query()).await
            }
            other => other,
        }
    }
}

impl Lease<'_> {
    pub(super) const fn connection(&mut self) -> &mut PgConnection {
        &mut self.kept.connection
    }

    fn record_use<T>(&self, result: &Result<T, Fault>) {
        if let Some(metrics) = &self.link.metrics {
            metrics.ended(self.link.pool.now().saturating_duration_since(self.since), result);
        }
    }

    /// Returns the connection after a statement. It is reused if the server answered, even with a refusal. For transactions, use
    /// [`Self::close_transaction`].
    pub(super) fn close<T>(self, result: Result<T, Fault>) -> Result<T, Fault> {
        self.record_use(&result);
        match &result {
            Ok(_) => self.link.pool.put(self.kept),
            Err(fault @ Fault::Refused { .. }) if !fault.is_read_only() => {
                self.link.pool.put(self.kept);
            }
            Err(Fault::Refused { .. } | Fault::Lost { .. }) => self.link.pool.lost(self.since),
            Err(Fault::Unreachable(_) | Fault::Hindered(_) | Fault::Corrupt(_)) => {}
        }
        result
    }

    /// Returns the connection after a transaction. It is reused only if everything succeeded.
    pub(super) fn close_transaction<T>(self, result: Result<T, Fault>) -> Result<T, Fault> {
        self.record_use(&result);
        match &result {
            Ok(_) => self.link.pool.put(self.kept),
            Err(Fault::Lost { .. }) => self.link.pool.lost(self.since),
            Err(fault) if fault.is_read_only() => self.link.pool.lost(self.since),
            Err(_) => {}
        }
        result
    }
}
