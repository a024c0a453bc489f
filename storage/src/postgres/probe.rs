//! Examines a database without changing anything, for `message-hub doctor`.

use std::pin::pin;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use secrecy::SecretString;
use sqlx::postgres::PgConnectOptions;
use sqlx::{Executor, PgConnection, Row};

use super::pool::GIVE_UP;
use super::setup::{self, SetupError};
use super::{certificates, hindrance};

/// The first query.
const LOOK: &str = "SELECT current_setting('server_version') AS server, current_setting('server_version_num')::integer AS number, \
     has_schema_privilege(current_schema(), 'CREATE') AS may_create, \
     pg_is_in_recovery() OR current_setting('transaction_read_only') = 'on' AS read_only, \
     (SELECT count(*) FROM pg_stat_replication) AS standbys, \
     current_setting('synchronous_standby_names') <> '' AND current_setting('synchronous_commit') <> 'local' AS synchronous, \
     round(extract(epoch FROM clock_timestamp()) * 1000)::bigint AS clock";

/// Services that messages were sent to, the busiest first.
const TARGETS: &str =
    "SELECT target FROM backlog GROUP BY target ORDER BY sum(accepted_total) DESC LIMIT 1000";

/// If a trial write takes longer, the server is asked what blocks it.
const SLOW: Duration = Duration::from_millis(700);

/// The result of an examination.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The server's version, for display.
    pub server: String,
    /// The server works, but a newer version is recommended.
    pub aged: bool,
    /// Migrations that the next start, or `message-hub migrate`, would apply.
    pub missing: usize,
    /// The user may create tables in its schema.
    pub may_create: bool,
    /// The partitions of coming days can be created.
    pub may_make: bool,
    /// The server accepts no writes.
    pub read_only: bool,
    /// Why messages are refused although the server accepts writes.
    pub trouble: Option<String>,
    /// Number of standbys, if the user may see them.
    pub standbys: u64,
    /// Messages are acknowledged only once a standby has them.
    pub synchronous: bool,
    /// The server's time.
    pub clock: Timestamp,
    /// Services that messages were sent to: up to a thousand, the busiest first.
    pub targets: Vec<ServiceName>,
}

/// Connects and examines the database, until `deadline`.
///
/// # Errors
/// The database cannot be used.
pub async fn probe(url: &SecretString, deadline: Instant) -> Result<Report, SetupError> {
    let options = setup::parse(url)?;
    let work = async |mut connection: PgConnection| {
        connection.execute(GIVE_UP).await.map_err(setup::failed)?;
        let mut report = look(&mut connection).await?;
        if report.missing == 0 && !report.read_only {
            report.trouble = trouble(&options, connection, deadline).await;
        }
        Ok(report)
    };
    setup::visit(&options, deadline, work).await
}

async fn look(connection: &mut PgConnection) -> Result<Report, SetupError> {
    let row = sqlx::query(LOOK).fetch_one(&mut *connection).await.map_err(setup::failed)?;
    let server: String = row.try_get("server").map_err(setup::failed)?;
    let number: i32 = row.try_get("number").map_err(setup::failed)?;
    if number < setup::OLDEST {
        return Err(SetupError::TooOld { found: server });
    }
    setup::holds_all_characters(connection).await?;
    let missing = setup::missing(connection).await?;
    // Other errors mean that the tables do not exist yet, or that this user may not read them. Its rights show that.
    if let Err(half @ SetupError::HalfCopied) = setup::no_half_copy(connection).await {
        return Err(half);
    }
    let may_make: bool =
        sqlx::query_scalar(setup::MAY_MAKE).fetch_one(&mut *connection).await.map_err(setup::failed)?;
    let targets: Vec<String> =
        sqlx::query_scalar(TARGETS).fetch_all(&mut *connection).await.unwrap_or_default();
    Ok(Report {
        server,
        aged: number < setup::GOOD,
        missing,
        targets: targets.iter().filter_map(|target| target.parse().ok()).collect(),
        may_create: row.try_get("may_create").map_err(setup::failed)?,
        may_make,
        read_only: row.try_get("read_only").map_err(setup::failed)?,
        trouble: None,
        standbys: row.try_get("standbys").map(i64::cast_unsigned).map_err(setup::failed)?,
        synchronous: row.try_get("synchronous").map_err(setup::failed)?,
        clock: Timestamp::from_millis(row.try_get("clock").map_err(setup::failed)?),
    })
}

/// Returns why the server refuses messages, if it does. Makes a trial write, unless sessions of the hub are already blocked: it
/// would only wait with them.
async fn trouble(
    options: &PgConnectOptions,
    mut connection: PgConnection,
    deadline: Instant,
) -> Option<String> {
    match hindrance::ask(&mut connection, deadline).await {
        Ok(None) => {}
        found => return found.unwrap_or_else(|fault| Some(fault.to_string())),
    }
    let mut trial = pin!(hindrance::trial(&mut connection, true, deadline));
    tokio::select! {
        done = &mut trial => return done.err().map(|fault| fault.to_string()),
        () = tokio::time::sleep(SLOW) => {}
    }
    let asked = async {
        let mut other = certificates::connect(options).await.ok()?;
        hindrance::ask(&mut other, deadline).await.ok()?
    };
    match asked.await {
        None => trial.await.err().map(|fault| fault.to_string()),
        found => found,
    }
}
