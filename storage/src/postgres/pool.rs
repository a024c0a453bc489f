//! The node's connections to the server, shared by all parts of the store. A connection is made when it is needed, kept while it
//! works and is used, and dropped as soon as it fails.
//!
//! While the server is unreachable, callers are refused at once, and one of them tries again every quarter of a second. While the
//! server is busy or allows no further connection, callers queue for the existing ones.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use hub_core::port::Clock;
use parking_lot::Mutex;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Executor, PgConnection};
use tokio::sync::Notify;

use super::certificates;
use super::fault::{Fault, command, within};
use super::metrics::UseMetrics;
use super::setup::{self, SetupError};

/// Logins at a time. Each takes a new process of the server, and a busy server would end none of many before [`CONNECT`] is over.
const LOGINS: usize = 2;
/// Time limit for making a connection. A busy server may need seconds for it.
const CONNECT: Duration = Duration::from_secs(8);
/// A server that answered this node so recently is busy, not away.
const BUSY: Duration = Duration::from_secs(10);
/// How long callers are refused after a connection could not be made.
const GIVEN_UP: Duration = Duration::from_millis(250);
/// Minimum interval between purges of the idle connections.
const PURGE: Duration = Duration::from_secs(1);
/// An idle connection is closed after this time: the server has limited room, and other nodes may need it.
const IDLE: Duration = Duration::from_secs(30);
/// Connections are closed at about this age, one by one, so that a node that starts while the server is full gets its share.
const LIFE: Duration = Duration::from_secs(300);

/// The settings of every session. Every statement is planned once and should use indexes. But the server would scan a table that
/// is still small, and keep that plan while the table grows, so such plans are disabled. Parallel plans are disabled, because
/// starting a process takes longer than any of these statements. Commits are durable whatever the server's default; a stricter
/// setting stays. The server ends a statement soon after the node has closed its connection, if it can detect that (14 and newer,
/// not on every system).
pub(super) const SESSION: &str = "SET enable_seqscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off; SET jit = off; \
     SET max_parallel_workers_per_gather = 0; SET plan_cache_mode = force_generic_plan; SET statement_timeout = '30s'; \
     SET idle_in_transaction_session_timeout = '30s'; SET client_min_messages = warning; SET timezone = 'UTC'; \
     SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'; \
     DO $$ BEGIN SET client_connection_check_interval = '1s'; EXCEPTION WHEN OTHERS THEN NULL; END $$";

/// For sessions that give up on a table that another session has locked. It is then certain that nothing was done.
pub(super) const GIVE_UP: &str = "SET lock_timeout = '1s'";
/// For sessions that wait for it.
const WAIT: &str = "SET lock_timeout = 0";

/// What a connection is used for. It keeps its purpose if it can, because the server plans a statement once for each connection,
/// which takes many times longer than running it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Writes new messages while their senders wait.
    Accept,
    Read,
    Work,
}

impl Purpose {
    /// Whether statements give up on tables that another session has locked.
    const fn gives_up(self) -> bool {
        !matches!(self, Self::Work)
    }
}

/// See the module.
pub(super) struct Pool {
    options: PgConnectOptions,
    /// Further settings of its sessions.
    session: Option<&'static str>,
    /// Maximum number of connections.
    most: usize,
    clock: Arc<dyn Clock>,
    state: Mutex<State>,
    connections: Arc<Connections>,
    /// Held by the first in the queue, until there is a connection or it may make one.
    turn: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    /// Idle connections, the most recently used last.
    idle: Vec<Kept>,
    /// When and why a connection could not be made, if none was made since.
    trouble: Option<Trouble>,
    purged: Option<Instant>,
    /// When a connection was last returned.
    answered: Option<Instant>,
    /// When a connection was last closed because of its age.
    retired: Option<Instant>,
    /// The server was away when it was last needed.
    away: bool,
    /// When it first answered again.
    back: Option<Instant>,
}

impl State {
    /// Work that began at `since` has failed. The server is not away if it has answered others meanwhile.
    fn failed(&mut self, since: Instant) {
        self.away |= self.answered.is_none_or(|at| at <= since);
    }

    fn answer(&mut self, now: Instant) {
        self.answered = Some(now);
        if std::mem::take(&mut self.away) {
            self.back = Some(now);
        }
    }
}

struct Trouble {
    at: Instant,
    reason: String,
    /// The server still answers on the existing connections.
    full: bool,
}

/// Counts the existing connections.
#[derive(Default)]
struct Connections {
    count: AtomicUsize,
    /// How many are being made.
    logins: AtomicUsize,
    /// Notified when a connection is returned or closed, and when a login ends.
    changed: Notify,
}

/// Counts one connection until it is dropped.
struct Counted(Arc<Connections>);

impl Counted {
    fn new(connections: &Arc<Connections>) -> Self {
        connections.count.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(connections))
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }
}

/// The right to make a connection. Counts one login until it is dropped.
struct Login(Arc<Connections>);

impl Login {
    fn new(connections: &Arc<Connections>) -> Self {
        connections.logins.fetch_add(1, Ordering::Relaxed);
        Self(Arc::clone(connections))
    }
}

impl Drop for Login {
    fn drop(&mut self) {
        self.0.logins.fetch_sub(1, Ordering::Relaxed);
        self.0.changed.notify_waiters();
    }
}

/// What the first in the queue gets.
enum Turn {
    Idle(Kept),
    Login(Login),
}

/// A connection.
pub(super) struct Kept {
    pub(super) connection: PgConnection,
    purpose: Purpose,
    made: Instant,
    used: Instant,
    _counted: Counted,
}

impl Kept {
    async fn set(mut self, purpose: Purpose, deadline: Instant) -> Result<Self, Fault> {
        if self.purpose.gives_up() != purpose.gives_up() {
            let how = if purpose.gives_up() { GIVE_UP } else { WAIT };
            command(&mut self.connection, "setting up a session", deadline, how).await?;
        }
        self.purpose = purpose;
        Ok(self)
    }
}

impl Pool {
    /// Allows `most` connections. Makes none yet.
    pub(super) fn new(options: PgConnectOptions, most: u32, clock: Arc<dyn Clock>) -> Self {
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        Self {
            options,
            session: None,
            most,
            clock,
            state: Mutex::default(),
            connections: Arc::default(),
            turn: tokio::sync::Mutex::default(),
        }
    }

    /// Adds a statement that each session runs after [`SESSION`].
    #[must_use]
    pub(super) const fn and_set(mut self, session: &'static str) -> Self {
        self.session = Some(session);
        self
    }

    pub(super) fn now(&self) -> Instant {
        self.clock.instant()
    }

    fn has_some(&self) -> bool {
        self.connections.count.load(Ordering::Relaxed) > 0
    }

    /// Why no connection is available, if one could not be made a moment ago.
    pub(super) fn refusal(&self) -> Option<Fault> {
        let now = self.now();
        let state = self.state.lock();
        let trouble = state.trouble.as_ref()?;
        let fresh = now.saturating_duration_since(trouble.at) < GIVEN_UP && state.idle.is_empty();
        (fresh && !(trouble.full && self.has_some())).then(|| Fault::Unreachable(trouble.reason.clone()))
    }

    /// Whether the server refused a further connection a moment ago, but answers on the existing ones.
    fn is_full(&self) -> bool {
        let now = self.now();
        let state = self.state.lock();
        let full = state.trouble.as_ref().filter(|trouble| trouble.full);
        full.is_some_and(|trouble| now.saturating_duration_since(trouble.at) < GIVEN_UP)
    }

    /// Whether the server has answered for at least this long since it was last away.
    pub(super) fn is_back_for(&self, least: Duration) -> bool {
        let now = self.now();
        let state = self.state.lock();
        !state.away && state.back.is_none_or(|at| now.saturating_duration_since(at) >= least)
    }

    fn may_log_in(&self) -> bool {
        self.connections.logins.load(Ordering::Relaxed) < LOGINS
    }

    /// Whether this caller may try to make a connection. While the server is full, one caller may every quarter of a second.
    fn may_connect(&self) -> bool {
        if !self.may_log_in() {
            return false;
        }
        let now = self.now();
        let has_some = self.has_some();
        let mut state = self.state.lock();
        let Some(trouble) = state.trouble.as_mut().filter(|trouble| trouble.full) else { return true };
        let may = now.saturating_duration_since(trouble.at) >= GIVEN_UP;
        if may && has_some {
            trouble.at = now;
        }
        may
    }

    /// Returns an idle connection with this purpose, a new one, or the next that is returned. First come, first served.
    pub(super) async fn get(
        &self,
        purpose: Purpose,
        deadline: Instant,
        metrics: Option<&UseMetrics>,
    ) -> Result<Kept, Fault> {
        loop {
            let made = match self.next(purpose, deadline).await? {
                Turn::Idle(kept) => match kept.set(purpose, deadline).await {
                    Ok(kept) => return Ok(kept),
                    Err(_) => continue,
                },
                Turn::Login(login) => self.connect(login, deadline, metrics).await?,
            };
            if let Some(made) = made {
                // Only a setting was sent, so nothing can have been done.
                let set = made.set(purpose, deadline).await;
                return set.map_err(|fault| Fault::Unreachable(fault.to_string()));
            }
        }
    }

    /// Queues for an idle connection, or for the right to make one.
    async fn next(&self, purpose: Purpose, deadline: Instant) -> Result<Turn, Fault> {
        let busy = || {
            let all = if self.has_some() { "all connections were busy" } else { "no login ended" };
            Fault::Unreachable(format!("{all} until the deadline"))
        };
        let _turn = tokio::time::timeout_at(deadline.into(), self.turn.lock()).await.map_err(|_| busy())?;
        loop {
            // From here on, no notification is missed.
            let changed = self.connections.changed.notified();
            if let Some(kept) = self.take(purpose) {
                return Ok(Turn::Idle(kept));
            }
            if self.may_connect() {
                return Ok(Turn::Login(Login::new(&self.connections)));
            }
            if let Some(refusal) = self.refusal() {
                return Err(refusal);
            }
            let now = self.now();
            if now >= deadline {
                return Err(busy());
            }
            // Look again, whether notified or not.
            drop(tokio::time::timeout_at(deadline.min(now + GIVEN_UP).into(), changed).await);
        }
    }

    /// Takes an idle connection: one with this purpose while another may be made, otherwise any.
    fn take(&self, purpose: Purpose) -> Option<Kept> {
        let has_room = self.connections.count.load(Ordering::Relaxed) < self.most;
        let may_make = has_room && self.may_log_in() && !self.is_full();
        let mut state = self.state.lock();
        match state.idle.iter().rposition(|kept| kept.purpose == purpose) {
            Some(at) => Some(state.idle.remove(at)),
            None if may_make => None,
            None => state.idle.pop(),
        }
    }

    /// Makes a connection; `None` if the server allows no further one but answers on the existing ones.
    async fn connect(
        &self,
        _login: Login,
        deadline: Instant,
        metrics: Option<&UseMetrics>,
    ) -> Result<Option<Kept>, Fault> {
        if let Some(fault) = self.refusal() {
            return Err(fault);
        }
        let begun = self.now();
        let until = deadline.min(begun + CONNECT);
        let made = within("connecting", until, async {
            // Boxed: connections are rarely made, but each caller's future would have room for this.
            let mut connection = Box::pin(certificates::connect(&self.options)).await?;
            connection.execute(SESSION).await?;
            if let Some(more) = self.session {
                connection.execute(more).await?;
            }
            let half = setup::is_half_copied(&mut connection).await?;
            Ok((connection, half))
        });
        let made = match made.await {
            // Checked here, too, because the hub may have started while the database was unreachable.
            Ok((_, true)) => Err(Fault::Unreachable(SetupError::HalfCopied.to_string())),
            Ok((connection, false)) => Ok(connection),
            Err(fault) => Err(fault),
        };
        let now = self.now();
        let mut state = self.state.lock();
        match made {
            Ok(connection) => {
                state.trouble = None;
                let counted = Counted::new(&self.connections);
                Ok(Some(Kept { connection, purpose: Purpose::Work, made: now, used: now, _counted: counted }))
            }
            Err(fault) => {
                metrics.into_iter().for_each(UseMetrics::unreachable);
                let busy = state.answered.is_some_and(|at| now.saturating_duration_since(at) < BUSY);
                let full = fault.is_no_room() || (busy && !matches!(fault, Fault::Unreachable(_)));
                let reason = match fault {
                    Fault::Lost { reason, .. } | Fault::Refused { reason, .. } => reason,
                    other => other.to_string(),
                };
                state.trouble = Some(Trouble { at: now, reason: reason.clone(), full });
                if full && self.has_some() {
                    return Ok(None);
                }
                state.failed(begun);
                Err(Fault::Unreachable(reason))
            }
        }
    }

    /// Returns a connection for others to use.
    pub(super) fn put(&self, kept: Kept) {
        let now = self.now();
        let since = |then: Instant| now.saturating_duration_since(then);
        let mut state = self.state.lock();
        state.answer(now);
        state.idle.retain(|kept| since(kept.used) < IDLE);
        let turn = LIFE / u32::try_from(self.most).unwrap_or(u32::MAX);
        if since(kept.made) >= LIFE && state.retired.is_none_or(|at| since(at) >= turn) {
            state.retired = Some(now);
            return;
        }
        state.idle.push(Kept { used: now, ..kept });
        drop(state);
        self.connections.changed.notify_waiters();
    }

    /// A connection in use since then was lost, or leads to a server that became read-only.
    pub(super) fn lost(&self, since: Instant) {
        self.state.lock().failed(since);
        self.purge();
    }

    /// Drops the idle connections, because the server went away or became read-only. New ones may lead to another server.
    pub(super) fn purge(&self) {
        let now = self.now();
        let mut state = self.state.lock();
        if state.purged.is_none_or(|at| now.saturating_duration_since(at) >= PURGE) {
            state.purged = Some(now);
            state.idle.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use hub_test_servers::{Kind, Place};
    use secrecy::SecretString;
    use tokio::net::TcpListener;

    use super::*;
    use crate::suite::RealClock;

    #[test]
    fn a_server_that_answers_others_is_not_away() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let mut state = State::default();
        state.answer(at(2));
        state.failed(at(1));
        assert!(!state.away, "one statement was slow");
        state.failed(at(3));
        assert!(state.away);
        state.answer(at(4));
        assert_eq!((state.away, state.back), (false, Some(at(4))));
    }

    /// A busy server would end none of many before the time limit, and so again and again.
    #[tokio::test]
    async fn few_connections_are_made_at_a_time() {
        let silent = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let url = format!("postgres://hub@{}/hub?sslmode=disable", silent.local_addr().unwrap());
        let pool = Pool::new(setup::parse(&SecretString::from(url)).unwrap(), 20, Arc::new(RealClock));
        let deadline = pool.now() + Duration::from_millis(300);
        let callers = (0..20).map(|_| pool.get(Purpose::Work, deadline, None));
        for got in futures::future::join_all(callers).await {
            assert!(matches!(got, Err(Fault::Unreachable(_))));
        }
        let mut logins = 0;
        while silent.accept().now_or_never().is_some() {
            logins += 1;
        }
        assert_eq!(logins, LOGINS);
    }

    #[tokio::test]
    async fn reads_leave_the_connection_for_new_messages_alone() {
        let place = Place::on_shared(Kind::Postgres).await.unwrap();
        let url = SecretString::from(place.url().to_owned());
        let pool = Pool::new(setup::parse(&url).unwrap(), 3, Arc::new(RealClock));
        let deadline = pool.now() + Duration::from_secs(60);
        setup::prepare(&url, deadline).await.unwrap();
        let used_for = async |purpose| {
            let kept = pool.get(purpose, deadline, None).await.unwrap();
            let made = kept.made;
            pool.put(kept);
            made
        };
        let first = used_for(Purpose::Accept).await;
        assert_ne!(used_for(Purpose::Read).await, first);
        assert_eq!(used_for(Purpose::Accept).await, first);
    }

    /// `PgBouncer` loses them, so operators set them for the user.
    #[test]
    fn the_manual_names_every_setting_of_a_session() {
        let manual =
            std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/stores.md")).unwrap();
        let plain = SESSION.split("; ").filter_map(|command| command.strip_prefix("SET ")?.split_once(" = "));
        let names: Vec<&str> = plain.map(|(name, _)| name).chain(["synchronous_commit"]).collect();
        assert_eq!(names.len(), 11, "{names:?}");
        for name in names {
            assert!(manual.contains(&format!("ALTER ROLE hub SET {name} = ")), "{name}");
        }
    }
}
