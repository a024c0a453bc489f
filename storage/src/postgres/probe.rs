//! Examines a database without changing anything, for `message-hub doctor`.

use std::pin::pin;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use sqlx::{AssertSqlSafe, Connection as _, PgConnection, Row};

use super::connector::Connector;
use super::error::{PgError, execute_command};
use super::session::{self, Isolation, Purpose, SessionKind};
use super::setup::{self, SetupError};
use super::{migrations, write_blockers};
use crate::ServerUrl;

/// The first query.
const SERVER_INFO: &str = "SELECT current_setting('server_version') AS server, current_setting('server_version_num')::integer AS number, \
     has_schema_privilege(current_schema(), 'CREATE') IS TRUE AS may_create, \
     pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on' AS read_only, \
     (SELECT count(*) FROM pg_stat_replication) AS standbys, \
     current_setting('synchronous_standby_names') <> '' AS synchronous, current_setting('fsync') = 'on' AS fsync, \
     round(extract(epoch FROM clock_timestamp()) * 1000)::bigint AS clock";

/// Services that messages were sent to, the busiest first.
const TARGETS: &str =
    "SELECT target FROM backlog GROUP BY target ORDER BY sum(accepted_total) DESC LIMIT 1000";

const MAKE_TODAYS_PARTITIONS: &str = "SAVEPOINT probe; SELECT hub_make_partitions(hub_now(), hub_now())";

/// If a probe write takes longer, the server is asked what blocks it.
const SLOW_WRITE_THRESHOLD: Duration = Duration::from_millis(700);

/// The result of an examination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The server's version, for display.
    pub server: String,
    /// The server works, but a newer version is recommended.
    pub outdated: bool,
    /// Migrations that the next start, or `message-hub migrate`, would apply.
    pub pending_migrations: usize,
    /// The user may create tables in its schema.
    pub can_create_tables: bool,
    /// The partitions of coming days can be created.
    pub can_create_partitions: bool,
    /// The server accepts no writes.
    pub read_only: bool,
    /// Why messages are refused although the server accepts writes.
    pub write_problem: Option<String>,
    /// Number of standbys, if the user may see them.
    pub standbys: u64,
    /// Messages are acknowledged only once a standby has them.
    pub synchronous: bool,
    /// The server syncs its commits to disk.
    pub fsync: bool,
    /// The URL leads to a connection pooler.
    pub pooled: bool,
    /// The server's time.
    pub clock: Timestamp,
    /// Services that messages were sent to: up to a thousand, the busiest first.
    pub targets: Vec<ServiceName>,
}

/// Connects and examines the database, until `deadline`.
///
/// # Errors
/// The database cannot be used.
pub async fn probe(url: impl Into<ServerUrl>, deadline: Instant) -> Result<Report, SetupError> {
    let connector = Connector::new(url)?;
    let work = async |mut connection: PgConnection| {
        let session = setup::check_pooler(&connector, &mut connection).await?;

        let mut transaction =
            connection.begin_with(begin(Purpose::Read)).await.map_err(setup::setup_error)?;
        let mut report = inspect(&mut transaction, session).await?;
        transaction.rollback().await.map_err(setup::setup_error)?;

        if report.pending_migrations == 0 && !report.read_only {
            report.write_problem = write_problem(&connector, connection, deadline).await;
        }
        Ok(report)
    };
    setup::with_connection(&connector, deadline, work).await
}

fn begin(purpose: Purpose) -> AssertSqlSafe<String> {
    AssertSqlSafe(session::begin_with_settings(Isolation::ReadCommitted, purpose))
}

async fn inspect(connection: &mut PgConnection, session: SessionKind) -> Result<Report, SetupError> {
    let row = sqlx::query(SERVER_INFO).fetch_one(&mut *connection).await.map_err(setup::setup_error)?;
    let server: String = row.try_get("server").map_err(setup::setup_error)?;
    let number: i32 = row.try_get("number").map_err(setup::setup_error)?;
    if number < setup::MIN_VERSION {
        return Err(SetupError::TooOld { found: server });
    }
    setup::check_encoding(connection).await?;
    let pending_migrations = migrations::count_pending(connection).await?;
    let can_create_partitions: bool = sqlx::query_scalar(setup::CAN_CREATE_PARTITIONS)
        .fetch_one(&mut *connection)
        .await
        .map_err(setup::setup_error)?;

    // Other errors mean that the tables do not exist yet, or that this user may not read them. Its rights
    // show that. They abort the transaction, so these reads come last.
    if let Err(half @ SetupError::UnfinishedCopy) = setup::check_no_unfinished_copy(connection).await {
        return Err(half);
    }
    let targets: Vec<String> =
        sqlx::query_scalar(TARGETS).fetch_all(&mut *connection).await.unwrap_or_default();
    Ok(Report {
        server,
        outdated: number < setup::RECOMMENDED_VERSION,
        pending_migrations,
        targets: targets.iter().filter_map(|target| target.parse().ok()).collect(),
        can_create_tables: row.try_get("may_create").map_err(setup::setup_error)?,
        can_create_partitions,
        read_only: row.try_get("read_only").map_err(setup::setup_error)?,
        write_problem: None,
        standbys: row.try_get("standbys").map(i64::cast_unsigned).map_err(setup::setup_error)?,
        synchronous: row.try_get("synchronous").map_err(setup::setup_error)?,
        fsync: row.try_get("fsync").map_err(setup::setup_error)?,
        pooled: session == SessionKind::Shared,
        clock: Timestamp::from_millis(row.try_get("clock").map_err(setup::setup_error)?),
    })
}

/// Returns why the server refuses messages, if it does. Makes a probe write, unless sessions of the hub are
/// already blocked: it would only wait with them.
async fn write_problem(
    connector: &Connector,
    mut connection: PgConnection,
    deadline: Instant,
) -> Option<String> {
    match write_blockers::find_blocker(&mut connection, deadline).await {
        Ok(None) => {}
        found => return found.unwrap_or_else(|error| Some(error.to_string())),
    }

    // The write waits for a lock only briefly, and a busy server may take longer to open a connection.
    let observer = connector.connect().await.ok();

    let mut trial = pin!(commit_probe_write(&mut connection, deadline));
    tokio::select! {
        done = &mut trial => return done.err().map(|error| error.to_string()),
        () = tokio::time::sleep(SLOW_WRITE_THRESHOLD) => {}
    }
    let blocker = async { write_blockers::find_blocker(&mut observer?, deadline).await.ok()? };
    match blocker.await {
        None => trial.await.err().map(|error| error.to_string()),
        found => found,
    }
}

/// Writes with the settings of real messages, so the commit waits for the same standbys.
async fn commit_probe_write(connection: &mut PgConnection, deadline: Instant) -> Result<(), PgError> {
    let during = "trying to write";
    execute_command(connection, during, deadline, begin(Purpose::Accept)).await?;
    match write_blockers::probe_write(connection, true, deadline).await {
        // A node creates a missing partition by itself. This one is rolled back.
        Err(error) if error.is_missing_partition() => {
            execute_command(connection, during, deadline, "ROLLBACK").await?;
            execute_command(connection, during, deadline, begin(Purpose::Accept)).await?;
            execute_command(connection, during, deadline, MAKE_TODAYS_PARTITIONS).await?;
            write_blockers::probe_write(connection, true, deadline).await?;
            execute_command(connection, during, deadline, "ROLLBACK TO probe").await?;
        }
        written => written?,
    }
    execute_command(connection, during, deadline, "COMMIT").await
}
