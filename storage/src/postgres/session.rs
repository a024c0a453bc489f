//! The settings under which the hub's statements run, whatever the server's defaults are.
//!
//! A pooler hands a server session from client to client, so a setting would be lost to the hub, and leak to
//! others. There, each statement runs in a transaction that brings its own settings. A session that ends with
//! its connection is set up once, which saves two round trips for each statement.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _};

/// Every statement is planned once and should use indexes. But the server would scan a table that is still
/// small, and keep that plan while the table grows, so such plans are disabled. Parallel plans are disabled,
/// because starting a process takes longer than any of these statements.
const SETTINGS: [&str; 9] = [
    "enable_seqscan = off",
    "enable_hashjoin = off",
    "enable_mergejoin = off",
    "jit = off",
    "max_parallel_workers_per_gather = 0",
    "plan_cache_mode = force_generic_plan",
    "statement_timeout = '30s'",
    "client_min_messages = warning",
    "timezone = 'UTC'",
];

/// The value of `synchronous_commit`: a commit waits for the disks of the server and its synchronous
/// standbys. The one stricter value stays.
const DURABLE_COMMIT: &str =
    "CASE current_setting('synchronous_commit') WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END";

/// The driver sends these parameters when it logs in. A pooler logs in by itself, and passes them on with
/// `SET`, if at all.
const IS_DEDICATED: &str = "SELECT count(*) = 3 AND current_setting('application_name') LIKE 'message-hub%' FROM pg_settings \
     WHERE name IN ('application_name', 'DateStyle', 'TimeZone') AND source = 'client'";

/// The session's process id if it has statements under the driver's names, otherwise null.
const STATEMENT_HOST: &str = "CASE WHEN EXISTS (SELECT FROM pg_prepared_statements WHERE starts_with(name, 'sqlx_s_')) \
     THEN pg_backend_pid() END AS statement_host";

/// The column that holds a [`ServerId`].
pub(super) const SERVER_ID: &str =
    "(extract(epoch FROM pg_postmaster_start_time()) * 1e6)::int8 AS server_id";

/// Whose server session a connection leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SessionKind {
    /// The server started it for this connection.
    Dedicated,
    /// A pooler's. It may be another one after each transaction.
    Shared,
}

impl SessionKind {
    /// Asks a new connection, before it has changed a setting.
    pub(super) async fn detect(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let is_dedicated: bool = connection.fetch_one(IS_DEDICATED).await?.try_get(0)?;
        Ok(if is_dedicated { Self::Dedicated } else { Self::Shared })
    }
}

/// Where the prepared statements of a connection to a pooler are: in one server session, or with a pooler
/// that renames them (`None`).
///
/// The driver uses the same names on each connection. So if this changes, as when an operator turns the
/// renaming off, a name may stand for another connection's statement. Each transaction therefore compares it
/// before it runs anything.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StatementHost(Option<i32>);

impl StatementHost {
    /// Asks a new connection, with its first prepared statement.
    pub(super) async fn detect(connection: &mut PgConnection) -> sqlx::Result<Self> {
        let select = AssertSqlSafe(format!("SELECT {STATEMENT_HOST}"));
        sqlx::query_scalar(select).fetch_one(connection).await.map(Self)
    }
}

/// A server's start time, in microseconds. It differs between servers, and after a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ServerId(pub(super) i64);

/// Runs the statements of [`begin_with_settings`], and asks in the same round trip where a pooler has put the
/// transaction.
pub(super) async fn begin_shared(
    connection: &mut PgConnection,
    begin: &str,
) -> sqlx::Result<(StatementHost, ServerId)> {
    let rows =
        connection.fetch_all(AssertSqlSafe(format!("{begin}; SELECT {STATEMENT_HOST}, {SERVER_ID}"))).await?;
    let row = rows.last().ok_or(sqlx::Error::RowNotFound)?;
    Ok((StatementHost(row.try_get("statement_host")?), ServerId(row.try_get("server_id")?)))
}

/// What a connection is used for. It keeps its purpose if it can, because the server plans a statement once
/// for each connection, which takes many times longer than running it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Writes new messages while their senders wait.
    Accept,
    Read,
    Work,
    /// Copies the control state. A lost write is repeated later, so it does not wait for standbys.
    Projection,
}

impl Purpose {
    /// When statements give up on a table that another session has locked. It is then certain that nothing
    /// was done.
    pub(super) const fn lock_timeout(self) -> &'static str {
        match self {
            Self::Work => "0",
            Self::Accept | Self::Read | Self::Projection => "1s",
        }
    }
}

/// What the statements of a transaction see.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Isolation {
    ReadCommitted,
    ReadOnlySnapshot,
}

impl Isolation {
    pub(super) const fn begin(self) -> &'static str {
        match self {
            Self::ReadCommitted => "BEGIN ISOLATION LEVEL READ COMMITTED",
            Self::ReadOnlySnapshot => "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY",
        }
    }
}

/// Sets up a dedicated session for [`Purpose::Work`]. The server ends a statement soon after the node has
/// closed its connection, if it can detect that (14 and newer, not on every system).
pub(super) fn dedicated_settings() -> String {
    let settings = SETTINGS.join("; SET ");
    format!(
        "SET {settings}; SET lock_timeout = 0; SET idle_in_transaction_session_timeout = '30s'; \
         SET default_transaction_isolation = 'read committed'; SELECT set_config('synchronous_commit', {DURABLE_COMMIT}, false); \
         DO $$ BEGIN SET client_connection_check_interval = '1s'; EXCEPTION WHEN OTHERS THEN NULL; END $$"
    )
}

/// Begins a transaction whose settings end with it. A node that freezes before its commit holds the locks of
/// idempotency keys, which its senders repeat at other nodes, so the transaction may not idle for long.
pub(super) fn begin_with_settings(isolation: Isolation, purpose: Purpose) -> String {
    let begin = isolation.begin();
    let settings = SETTINGS.join("; SET LOCAL ");
    let lock_timeout = purpose.lock_timeout();
    let commit = if purpose == Purpose::Projection { "'local'" } else { DURABLE_COMMIT };

    format!(
        "{begin}; SET LOCAL {settings}; SET LOCAL lock_timeout = '{lock_timeout}'; \
         SET LOCAL idle_in_transaction_session_timeout = '5s'; SELECT set_config('synchronous_commit', {commit}, true)"
    )
}

/// Begins a transaction that may take long: a migration, or a part of a copy.
pub(super) fn begin_long() -> String {
    let begin = Isolation::ReadCommitted.begin();
    format!(
        "{begin}; SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = 0; SET LOCAL idle_in_transaction_session_timeout = '5min'; \
         SET LOCAL client_min_messages = warning; SET LOCAL timezone = 'UTC'; \
         SELECT set_config('synchronous_commit', {DURABLE_COMMIT}, true)"
    )
}
