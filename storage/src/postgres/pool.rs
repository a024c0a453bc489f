//! The node's connections to the server, shared by all parts of the store. A connection is made when it is
//! needed, kept while it works and is used, and dropped as soon as it fails.
//!
//! While the server is unreachable, callers are refused at once, and one of them tries again every quarter of
//! a second. While the server is busy or allows no further connection, callers queue for the existing ones.
//! A caller that runs out of time loses its own connection, and affects no other caller.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hub_core::control::Marker;
use hub_core::port::Clock;
use parking_lot::Mutex;
use sqlx::{AssertSqlSafe, Executor, PgConnection};
use tokio::sync::Notify;

use super::connector::Connector;
use super::error::{NEEDS_PREPARED_STATEMENTS, PgError, execute_command, with_deadline};
use super::metrics::ConnectionMetrics;
use super::session::{self, Isolation, Purpose, ServerId, SessionKind, StatementHost};
use super::setup::{self, SetupError};

/// Logins at a time. Each takes a new process of the server, and a busy server would end none of many before
/// [`CONNECT_TIMEOUT`] is over.
const MAX_CONCURRENT_LOGINS: usize = 2;
/// Time limit for making a connection. A busy server may need seconds for it.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(8);
/// A server that answered this node so recently is busy, not away.
const RECENT_RESPONSE_WINDOW: Duration = Duration::from_secs(10);
/// If a caller's deadline leaves the server less time than this, a timeout says nothing about the server.
const MIN_SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// How long callers are refused after a connection could not be made.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(250);
/// Minimum interval between purges of the idle connections.
const MIN_PURGE_INTERVAL: Duration = Duration::from_secs(1);
/// An idle connection is closed after this time: the server has limited room, and other nodes may need it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Connections are closed at about this age, one by one, so that a node that starts while the server is full
/// gets its share.
const MAX_LIFETIME: Duration = Duration::from_secs(300);
/// A connection in use is checked for the newest marker this often, and at once after a failover or an
/// election.
const VERIFY_INTERVAL: Duration = Duration::from_secs(1);

/// See the module.
pub(super) struct Pool {
    connector: Connector,
    /// Maximum number of connections.
    max_connections: usize,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    counts: Arc<ConnectionCounts>,
    /// Held by the first in the queue, until there is a connection or it may make one.
    wait_queue: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Idle connections, the most recently used last.
    idle: Vec<PooledConnection>,
    /// When and why a connection could not be made, if none was made since.
    connect_failure: Option<ConnectFailure>,
    last_purge: Option<Instant>,
    /// When a connection was last returned.
    last_response: Option<Instant>,
    /// When a connection was last closed because of its age.
    last_retirement: Option<Instant>,
    /// The server was away when it was last needed.
    down: bool,
    /// When it first answered again.
    up_since: Option<Instant>,
}

impl State {
    /// Work that began at `since` has failed. The server is not away if it has answered others meanwhile.
    fn record_failure(&mut self, since: Instant) {
        self.down |= self.last_response.is_none_or(|at| at <= since);
    }

    fn record_response(&mut self, now: Instant) {
        self.last_response = Some(now);
        if std::mem::take(&mut self.down) {
            self.up_since = Some(now);
        }
    }
}

struct ConnectFailure {
    at: Instant,
    reason: String,
    /// The server still answers on the existing connections.
    server_full: bool,
}

/// Counts the existing connections.
#[derive(Default)]
struct ConnectionCounts {
    count: AtomicUsize,
    /// How many are being made.
    logins: AtomicUsize,
    /// Notified when a connection is returned or closed, and when a login ends.
    changed: Notify,
}

/// Counts one connection until it is dropped.
struct CountGuard(Arc<ConnectionCounts>);

impl CountGuard {
    fn new(connections: &Arc<ConnectionCounts>) -> Self {
        connections.count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(connections))
    }
}

impl Drop for CountGuard {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }
}

/// The right to make a connection. Counts one login until it is dropped.
struct LoginPermit(Arc<ConnectionCounts>);

impl LoginPermit {
    fn new(connections: &Arc<ConnectionCounts>) -> Self {
        connections.logins.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(connections))
    }
}

impl Drop for LoginPermit {
    fn drop(&mut self) {
        self.0.logins.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }
}

/// What the first in the queue gets.
enum Checkout {
    Idle(PooledConnection),
    Login(LoginPermit),
}

/// When a connection was last found to lead to a server with the cluster's marker.
#[derive(Clone, Copy)]
struct Verification {
    server: ServerId,
    marker: Marker,
    at: Instant,
}

pub(super) struct PooledConnection {
    pub(super) connection: PgConnection,
    pub(super) in_transaction: bool,
    /// `None` if its session is dedicated.
    statement_host: Option<StatementHost>,
    purpose: Purpose,
    verified: Option<Verification>,
    created_at: Instant,
    last_used: Instant,
    _count_guard: CountGuard,
}

impl PooledConnection {
    /// Applies the settings for `purpose`. Begins a transaction if the caller or the settings need one.
    async fn prepare(
        mut self,
        purpose: Purpose,
        transaction: Option<Isolation>,
        deadline: Instant,
    ) -> Result<Self, PgError> {
        let during = "setting up a session";

        // The weaker commit of a projection must never outlive its transaction.
        let begin = if self.statement_host.is_some() || purpose == Purpose::Projection {
            Some(session::begin_with_settings(transaction.unwrap_or(Isolation::ReadCommitted), purpose))
        } else {
            if self.purpose.lock_timeout() != purpose.lock_timeout() {
                let set = format!("SET lock_timeout = '{}'", purpose.lock_timeout());
                execute_command(&mut self.connection, during, deadline, AssertSqlSafe(set)).await?;
            }
            transaction.map(|isolation| isolation.begin().to_owned())
        };

        self.purpose = purpose;
        let Some(begin) = begin else { return Ok(self) };

        self.in_transaction = true;
        let Some(expected) = self.statement_host else {
            execute_command(&mut self.connection, during, deadline, AssertSqlSafe(begin)).await?;
            return Ok(self);
        };

        // A connection that is closed within a transaction makes the pooler close that session, too, with the
        // stray statements.
        let (host, server) =
            with_deadline(during, deadline, session::begin_shared(&mut self.connection, &begin)).await?;
        if host != expected {
            return Err(PgError::Unreachable(NEEDS_PREPARED_STATEMENTS.to_owned()));
        }

        // A pooler can have sessions with an old primary and the new one at once.
        if self.verified.is_some_and(|verified| verified.server != server) {
            return Err(PgError::Unreachable("the pooler has switched to another server".to_owned()));
        }
        Ok(self)
    }
}

impl Pool {
    /// Allows `max_connections` connections. Makes none yet.
    pub(super) fn new(connector: Connector, max_connections: u32, clock: Arc<dyn Clock>) -> Self {
        let max_connections = usize::try_from(max_connections).unwrap_or(usize::MAX);
        Self {
            connector,
            max_connections,
            clock,
            state: Mutex::default(),
            counts: Arc::default(),
            wait_queue: tokio::sync::Mutex::default(),
        }
    }

    /// An empty pool that also takes a server that has lost writes.
    pub(super) fn accepting_loss(&self) -> Self {
        Self::new(self.connector.accepting_loss(), 1, Arc::clone(&self.clock))
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.instant()
    }

    fn has_connections(&self) -> bool {
        self.counts.count.load(Ordering::Relaxed) > 0
    }

    /// Why no connection is available, if one could not be made a moment ago.
    pub(super) fn fail_fast_error(&self) -> Option<PgError> {
        let now = self.now();
        let state = self.state.lock();
        let failure = state.connect_failure.as_ref()?;
        let fresh = now.saturating_duration_since(failure.at) < RECONNECT_BACKOFF && state.idle.is_empty();
        (fresh && !(failure.server_full && self.has_connections()))
            .then(|| PgError::Unreachable(failure.reason.clone()))
    }

    /// Whether the server refused a further connection a moment ago, but answers on the existing ones.
    fn is_server_full(&self) -> bool {
        let now = self.now();
        let state = self.state.lock();
        let full = state.connect_failure.as_ref().filter(|failure| failure.server_full);
        full.is_some_and(|failure| now.saturating_duration_since(failure.at) < RECONNECT_BACKOFF)
    }

    /// Whether the server has answered for at least this long since it was last away.
    pub(super) fn has_been_up_for(&self, min_uptime: Duration) -> bool {
        let now = self.now();
        let state = self.state.lock();
        !state.down && state.up_since.is_none_or(|at| now.saturating_duration_since(at) >= min_uptime)
    }

    fn may_log_in(&self) -> bool {
        self.counts.logins.load(Ordering::Relaxed) < MAX_CONCURRENT_LOGINS
    }

    /// Whether this caller may try to make a connection. While the server is full, one caller may every
    /// quarter of a second.
    fn may_connect(&self) -> bool {
        if !self.may_log_in() {
            return false;
        }
        let now = self.now();
        let has_connections = self.has_connections();
        let mut state = self.state.lock();
        let Some(failure) = state.connect_failure.as_mut().filter(|failure| failure.server_full) else {
            return true;
        };
        let may = now.saturating_duration_since(failure.at) >= RECONNECT_BACKOFF;
        if may && has_connections {
            failure.at = now;
        }
        may
    }

    /// Returns an idle connection with this purpose, a new one, or the next that is returned. First come,
    /// first served.
    pub(super) async fn get(
        &self,
        purpose: Purpose,
        transaction: Option<Isolation>,
        deadline: Instant,
        metrics: Option<&ConnectionMetrics>,
    ) -> Result<PooledConnection, PgError> {
        loop {
            let (pooled, was_idle) = match self.checkout(purpose, deadline).await? {
                Checkout::Idle(pooled) => (Some(pooled), true),
                Checkout::Login(login) => (self.connect(login, deadline, metrics).await?, false),
            };
            let Some(pooled) = pooled else { continue };

            let started = self.now();
            let ready =
                async { self.verify(pooled, deadline).await?.prepare(purpose, transaction, deadline).await };
            match ready.await {
                Ok(pooled) => return Ok(pooled),
                Err(error) => {
                    self.report_lost(started, deadline);
                    if !was_idle || self.now() >= deadline {
                        // No statement was sent, so nothing can have been done.
                        return Err(match error {
                            PgError::Unreachable(_) => error,
                            other => PgError::Unreachable(other.to_string()),
                        });
                    }
                }
            }
        }
    }

    /// The cluster may have moved to another server since the connection was made, and this one may still
    /// take writes.
    async fn verify(
        &self,
        mut pooled: PooledConnection,
        deadline: Instant,
    ) -> Result<PooledConnection, PgError> {
        let Some(marker) = self.connector.marker() else { return Ok(pooled) };
        let now = self.now();
        let is_verified = pooled.verified.is_some_and(|last| {
            // A pooler may lead to a standby, which needs the marker only once it is promoted.
            let is_unchanged = last.marker == marker && pooled.statement_host.is_none();
            is_unchanged || (last.marker.writer == marker.writer && now < last.at + VERIFY_INTERVAL)
        });

        if !is_verified {
            let verifying = Box::pin(self.connector.verify(&mut pooled.connection, marker));
            let server = with_deadline("looking for the newest marker", deadline, verifying).await?;
            pooled.verified = Some(Verification { server, marker, at: now });
        }
        Ok(pooled)
    }

    /// Queues for an idle connection, or for the right to make one.
    async fn checkout(&self, purpose: Purpose, deadline: Instant) -> Result<Checkout, PgError> {
        let busy = || {
            let all = if self.has_connections() { "all connections were busy" } else { "no login ended" };
            PgError::Unreachable(format!("{all} until the deadline"))
        };
        let _turn =
            tokio::time::timeout_at(deadline.into(), self.wait_queue.lock()).await.map_err(|_| busy())?;
        loop {
            // Otherwise, the statement would be cut off at once, and cost a connection.
            let now = self.now();
            if now >= deadline {
                return Err(busy());
            }

            // From here on, no notification is missed.
            let changed = self.counts.changed.notified();
            if let Some(pooled) = self.take_idle(purpose) {
                return Ok(Checkout::Idle(pooled));
            }
            if self.may_connect() {
                return Ok(Checkout::Login(LoginPermit::new(&self.counts)));
            }
            if let Some(refusal) = self.fail_fast_error() {
                return Err(refusal);
            }
            // Look again, whether notified or not.
            drop(tokio::time::timeout_at(deadline.min(now + RECONNECT_BACKOFF).into(), changed).await);
        }
    }

    /// Takes an idle connection: one with this purpose while another may be made, otherwise any.
    fn take_idle(&self, purpose: Purpose) -> Option<PooledConnection> {
        let has_capacity = self.counts.count.load(Ordering::Relaxed) < self.max_connections;
        let may_make = has_capacity && self.may_log_in() && !self.is_server_full();
        let mut state = self.state.lock();
        match state.idle.iter().rposition(|pooled| pooled.purpose == purpose) {
            Some(at) => Some(state.idle.remove(at)),
            None if may_make => None,
            None => state.idle.pop(),
        }
    }

    /// Makes a connection; `None` if the server allows no further one but answers on the existing ones.
    async fn connect(
        &self,
        _login: LoginPermit,
        deadline: Instant,
        metrics: Option<&ConnectionMetrics>,
    ) -> Result<Option<PooledConnection>, PgError> {
        if let Some(error) = self.fail_fast_error() {
            return Err(error);
        }
        let started = self.now();
        let until = deadline.min(started + CONNECT_TIMEOUT);
        let marker = self.connector.marker();
        let made = with_deadline("connecting", until, async {
            // Boxed: connections are rarely made, but each caller's future would have room for this.
            let mut connection = Box::pin(self.connector.connect()).await?;
            let statement_host = match SessionKind::detect(&mut connection).await? {
                SessionKind::Shared => Some(StatementHost::detect(&mut connection).await?),
                SessionKind::Dedicated => {
                    connection.execute(AssertSqlSafe(session::dedicated_settings())).await?;
                    None
                }
            };
            let mut verified = None;
            if let Some(marker) = marker {
                let server = Box::pin(self.connector.verify(&mut connection, marker)).await?;
                verified = Some(Verification { server, marker, at: self.now() });
            }
            let half = setup::has_unfinished_copy(&mut connection).await?;
            Ok((connection, statement_host, verified, half))
        });
        let made = match made.await {
            // Checked here, too, because the hub may have started while the database was unreachable.
            Ok((.., true)) => Err(PgError::Unreachable(SetupError::UnfinishedCopy.to_string())),
            Ok((connection, statement_host, verified, false)) => Ok((connection, statement_host, verified)),
            Err(error) => Err(error),
        };
        let now = self.now();
        let mut state = self.state.lock();
        match made {
            Ok((connection, statement_host, verified)) => {
                state.connect_failure = None;
                let count_guard = CountGuard::new(&self.counts);
                Ok(Some(PooledConnection {
                    connection,
                    in_transaction: false,
                    statement_host,
                    purpose: Purpose::Work,
                    verified,
                    created_at: now,
                    last_used: now,
                    _count_guard: count_guard,
                }))
            }
            Err(error) => {
                metrics.into_iter().for_each(ConnectionMetrics::record_unreachable);
                let busy = state
                    .last_response
                    .is_some_and(|at| now.saturating_duration_since(at) < RECENT_RESPONSE_WINDOW);

                // A caller with more time may still get a connection.
                let cut_off = || PgError::Unreachable("the login did not end before the deadline".to_owned());
                if is_callers_timeout(started, deadline, now) {
                    return Err(cut_off());
                }
                if busy && now >= deadline {
                    state.record_failure(started);
                    return Err(cut_off());
                }

                let server_full =
                    error.is_too_many_connections() || (busy && !matches!(error, PgError::Unreachable(_)));
                let reason = match error {
                    PgError::Indeterminate { reason, .. } | PgError::Rejected { reason, .. } => reason,
                    other => other.to_string(),
                };
                state.connect_failure = Some(ConnectFailure { at: now, reason: reason.clone(), server_full });
                if server_full && self.has_connections() {
                    return Ok(None);
                }
                state.record_failure(started);
                Err(PgError::Unreachable(reason))
            }
        }
    }

    /// Returns a connection for others to use.
    pub(super) fn release(&self, pooled: PooledConnection) {
        let now = self.now();
        let since = |then: Instant| now.saturating_duration_since(then);
        let mut state = self.state.lock();
        state.record_response(now);
        state.idle.retain(|pooled| since(pooled.last_used) < IDLE_TIMEOUT);
        let retirement_interval = MAX_LIFETIME / u32::try_from(self.max_connections).unwrap_or(u32::MAX);
        if since(pooled.created_at) >= MAX_LIFETIME
            && state.last_retirement.is_none_or(|at| since(at) >= retirement_interval)
        {
            state.last_retirement = Some(now);
            return;
        }
        state.idle.push(PooledConnection { last_used: now, ..pooled });
        drop(state);
        self.counts.changed.notify_waiters();
    }

    /// A connection in use since then was lost or has timed out, or leads to a server that became read-only.
    pub(super) fn report_lost(&self, since: Instant, deadline: Instant) {
        if is_callers_timeout(since, deadline, self.now()) {
            return;
        }
        self.state.lock().record_failure(since);
        self.purge();
    }

    /// Drops the idle connections, because the server went away or became read-only. New ones may lead to
    /// another server.
    pub(super) fn purge(&self) {
        let now = self.now();
        let mut state = self.state.lock();
        if state.last_purge.is_none_or(|at| now.saturating_duration_since(at) >= MIN_PURGE_INTERVAL) {
            state.last_purge = Some(now);
            state.idle.clear();
        }
    }
}

/// Whether work that began at `since` has failed only because its caller had too little time left.
fn is_callers_timeout(since: Instant, deadline: Instant, now: Instant) -> bool {
    now >= deadline && deadline.saturating_duration_since(since) < MIN_SERVER_TIMEOUT
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use secrecy::SecretString;
    use tokio::net::TcpListener;

    use super::*;
    use crate::suite::RealClock;

    #[test]
    fn one_slow_statement_does_not_mark_a_server_as_down_while_it_answers_others() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut state = State::default();
        state.record_response(at(2));
        state.record_failure(at(1));
        assert!(!state.down, "one statement was slow");
        state.record_failure(at(3));
        assert!(state.down);
        state.record_response(at(4));
        assert_eq!((state.down, state.up_since), (false, Some(at(4))));
    }

    #[tokio::test]
    async fn a_login_that_its_callers_deadline_cuts_off_refuses_no_other_caller() {
        let silent = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("postgres://hub@{}/hub?sslmode=disable", silent.local_addr().unwrap());
        let pool = Pool::new(Connector::new(SecretString::from(url)).unwrap(), 20, Arc::new(RealClock));
        let get_within = async |time| pool.get(Purpose::Work, None, pool.now() + time, None).await;

        assert!(get_within(Duration::from_millis(50)).await.is_err());
        assert!(pool.fail_fast_error().is_none() && pool.has_been_up_for(Duration::ZERO));

        assert!(get_within(MIN_SERVER_TIMEOUT * 2).await.is_err());
        assert!(!pool.has_been_up_for(Duration::ZERO), "a server that stays silent is away");
    }

    /// A busy server would end none of many before the time limit, and so again and again.
    #[tokio::test]
    async fn few_connections_are_made_at_a_time() {
        let silent = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("postgres://hub@{}/hub?sslmode=disable", silent.local_addr().unwrap());
        let pool = Pool::new(Connector::new(SecretString::from(url)).unwrap(), 20, Arc::new(RealClock));
        let deadline = pool.now() + Duration::from_millis(300);
        let callers = (0..20).map(|_| pool.get(Purpose::Work, None, deadline, None));
        for got in futures::future::join_all(callers).await {
            assert!(matches!(got, Err(PgError::Unreachable(_))));
        }
        let mut logins = 0;
        while silent.accept().now_or_never().is_some() {
            logins += 1;
        }
        assert_eq!(logins, MAX_CONCURRENT_LOGINS);
    }
}
