//! Brings a database up to date, or says why it cannot be used.

use std::time::{Duration, Instant};

use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection};
use uuid::Uuid;

use super::connector::Connector;
use super::error::PREPARED_STATEMENT_CODES;
use super::migrations;
use super::session::{self, SessionKind};
use crate::copy::Origin;
use crate::{IncompatibleMigration, ServerUrl};

/// The oldest version that works, and the oldest one without a warning.
pub(super) const MIN_VERSION: i32 = 130_000;
pub(super) const RECOMMENDED_VERSION: i32 = 150_000;

/// Partitions are created for this many days ahead.
pub(crate) const PARTITION_DAYS_AHEAD: i32 = 7;

/// Creates the partitions of today and the coming days.
pub(crate) const MAKE_UPCOMING_PARTITIONS: &str =
    "SELECT hub_make_partitions(hub_now(), hub_now() + $1 * interval '1 day')";

/// Whether the partitions of coming days can be created: by a function that runs with its owner's rights, or
/// because the user has them.
pub(super) const CAN_CREATE_PARTITIONS: &str = "SELECT coalesce((SELECT p.prosecdef AND has_function_privilege(p.oid, 'EXECUTE') FROM pg_proc p \
      WHERE p.oid = to_regprocedure('hub_make_partitions(timestamptz, timestamptz)')), false) \
     OR has_schema_privilege(current_schema(), 'CREATE') \
      AND coalesce((SELECT pg_has_role(relowner, 'USAGE') FROM pg_class WHERE oid = to_regclass('messages')), true)";
/// What to do if they cannot.
pub(super) const PARTITION_RIGHTS_HINT: &str = "the user may not create upcoming partitions: it needs EXECUTE on hub_make_partitions, which must be SECURITY DEFINER";

pub(super) const ADVANCE_SEQUENCES: &str = include_str!("sql/advance_sequences.sql");

const LOCATE: &str = "SELECT md5(concat_ws(' ', oid, datname, current_schema()))::uuid, to_regclass('database_id') IS NOT NULL, \
     to_regclass('store_copy') IS NOT NULL FROM pg_database WHERE datname = current_database()";

/// Why a database cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The URL is invalid. It may hold a password, so the error does not repeat it.
    #[error("DATABASE_URL: {0}")]
    Url(String),
    /// The server does not answer. It may do so later.
    #[error("PostgreSQL at {address} does not answer: {reason}")]
    Unreachable {
        /// Host and port.
        address: String,
        reason: String,
    },
    /// The user, password or database name is wrong.
    #[error("PostgreSQL at {address} refuses the login: {reason}")]
    Login {
        /// Host and port.
        address: String,
        /// The server's message.
        reason: String,
    },
    /// The server is older than 13.
    #[error("PostgreSQL {found} is too old: 13 or newer is needed")]
    TooOld {
        /// Its version.
        found: String,
    },
    /// The database cannot hold every character.
    #[error("the database has the encoding {found}: it must be UTF8")]
    Encoding {
        /// Its encoding.
        found: String,
    },
    /// The table `_sqlx_migrations` has a migration that this version does not know.
    #[error(
        "the database was migrated by a newer version: it has migration {found}, this version knows up to {latest}"
    )]
    SchemaTooNew {
        /// The unknown migration.
        found: i64,
        /// The last known migration.
        latest: i64,
    },
    /// A newer version of the hub changed the schema in a way that this one cannot work with.
    #[error("the database was migrated by a newer version: {0}")]
    Incompatible(#[from] IncompatibleMigration),
    /// The tables differ from what their migrations say.
    #[error("the database's tables are not those of this version: {0}")]
    MigrationMismatch(String),
    /// Another program has created tables with names that the hub needs.
    #[error("the database already has tables of another program: {}. Nothing was changed", .0.join(", "))]
    ForeignTables(Vec<String>),
    /// There is nowhere to create tables.
    #[error(
        "no schema of the search_path ({0}) exists and may be used by this user: create one, or grant USAGE on it"
    )]
    NoSchema(String),
    /// The copy of an embedded store into this database is not finished.
    #[error("a copy of an embedded store into the database is not finished")]
    UnfinishedCopy,
    /// A pooler in transaction mode does not keep the prepared statements of its clients apart.
    #[error("the connection pooler does not support prepared statements: {0}")]
    PreparedStatements(String),
    /// The user lacks a right.
    #[error("a database privilege is missing: {0}")]
    Denied(String),
    /// Any other failure. It may pass.
    #[error("the database could not be brought up to date: {0}")]
    Failed(String),
}

impl SetupError {
    /// Whether a retry is pointless until the configuration or the database is changed.
    #[must_use]
    pub const fn is_permanent(&self) -> bool {
        !matches!(self, Self::Unreachable { .. } | Self::Failed(_))
    }
}

/// The state of a database that is ready for use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreparedDatabase {
    /// Identifies the database.
    pub id: u128,
    /// The server's version, for display.
    pub server: String,
    /// The server works, but a newer version is recommended.
    pub outdated: bool,
    /// Number of migrations just applied.
    pub applied_migrations: usize,
    /// The embedded store that was copied into it by `store copy`, if any.
    pub copy: Option<Origin>,
}

/// What tells a database from others. It is known before the database has the hub's tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DatabaseIdentity {
    /// Made with its tables, so an empty database has none. A restored copy has the same id.
    pub id: Option<Uuid>,
    /// A hash of its name, its OID and the schema for the tables.
    pub location: Uuid,
    /// The embedded store that was copied into it by `store copy`, if any.
    pub copy: Option<Origin>,
}

/// Finds out which database this is. Changes nothing.
///
/// # Errors
/// Those of [`prepare`] that need no write.
pub async fn identify(url: impl Into<ServerUrl>, deadline: Instant) -> Result<DatabaseIdentity, SetupError> {
    let connector = Connector::new(url)?;
    let work = async |mut connection: PgConnection| {
        check_pooler(&connector, &mut connection).await?;
        // Refuses the tables of another program, which may have the names that are read below.
        migrations::count_pending(&mut connection).await?;
        check_no_unfinished_copy(&mut connection).await?;

        let found = sqlx::query_as(LOCATE).fetch_one(&mut connection).await;
        let (location, has_id, has_copies): (Uuid, bool, bool) = found.map_err(setup_error)?;

        let mut identity = DatabaseIdentity { id: None, location, copy: None };
        if has_id {
            // The table has no row while `pg_restore` is at work.
            let id = sqlx::query_scalar("SELECT id FROM database_id").fetch_optional(&mut connection);
            identity.id = id.await.map_err(setup_error)?;
        }
        if has_copies {
            identity.copy = copy_origin(&mut connection).await?;
        }
        Ok(identity)
    };
    with_connection(&connector, deadline, work).await
}

/// Connects, checks the server, applies missing migrations (one hub at a time, under an advisory lock) and
/// creates the partitions of the coming days. Writes nothing to a database that is up to date, so this also
/// works while the server is read-only.
///
/// # Errors
/// See [`SetupError`]. Unless the error [is final](SetupError::is_permanent), the call may be repeated.
pub async fn prepare(url: impl Into<ServerUrl>, deadline: Instant) -> Result<PreparedDatabase, SetupError> {
    let connector = Connector::new(url)?;
    let work = async |mut connection: PgConnection| {
        check_pooler(&connector, &mut connection).await?;
        let prepared = prepare_connection(&mut connection).await?;
        check_no_unfinished_copy(&mut connection).await?;
        let copy = copy_origin(&mut connection).await?;
        Ok(PreparedDatabase { copy, ..prepared })
    };
    with_connection(&connector, deadline, work).await
}

/// Connects, and hands the connection to `work`. Both must end before `deadline`.
pub(crate) async fn with_connection<T>(
    connector: &Connector,
    deadline: Instant,
    work: impl AsyncFnOnce(PgConnection) -> Result<T, SetupError>,
) -> Result<T, SetupError> {
    let address = connector.addresses();
    let visited = async {
        let connected = connector.connect().await;
        work(connected.map_err(|error| connect_error(&address, &error))?).await
    };
    let done = tokio::time::timeout_at(deadline.into(), visited).await;
    done.unwrap_or_else(|_| Err(SetupError::Unreachable { address, reason: "no answer in time".to_owned() }))
}

/// Refuses a pooler that does not support prepared statements. `connection` must be new.
pub(super) async fn check_pooler(
    connector: &Connector,
    connection: &mut PgConnection,
) -> Result<SessionKind, SetupError> {
    let session = SessionKind::detect(connection).await.map_err(setup_error)?;
    if session == SessionKind::Shared {
        // Both connections give their first statement the same name. Such a pooler either uses one server
        // session, where the names collide, or changes between several, where a statement is missing.
        let mut other = connector.connect().await.map_err(setup_error)?;
        for connection in [connection, &mut other] {
            sqlx::query("SELECT 1").execute(connection).await.map_err(setup_error)?;
        }
    }
    Ok(session)
}

/// Does what [`prepare`] does, on an existing connection.
pub(super) async fn prepare_connection(
    connection: &mut PgConnection,
) -> Result<PreparedDatabase, SetupError> {
    let number: String = sqlx::query_scalar("SELECT current_setting('server_version_num')")
        .fetch_one(&mut *connection)
        .await
        .map_err(setup_error)?;
    let server: String = sqlx::query_scalar("SELECT current_setting('server_version')")
        .fetch_one(&mut *connection)
        .await
        .map_err(setup_error)?;
    let number: i32 = number.parse().unwrap_or(0);
    if number < MIN_VERSION {
        return Err(SetupError::TooOld { found: server });
    }
    match check_encoding(connection).await {
        // An earlier version accepted this database, and it holds messages.
        Err(error @ SetupError::Encoding { .. }) if migrations::is_hub_database(connection).await? => {
            tracing::warn!(%error, "messages that the database cannot encode are refused; move to a UTF8 database");
        }
        checked => checked?,
    }
    let applied = migrations::apply_pending(connection).await?;

    let id: Uuid = sqlx::query_scalar("SELECT id FROM database_id")
        .fetch_one(&mut *connection)
        .await
        .map_err(setup_error)?;
    if !sqlx::query_scalar(CAN_CREATE_PARTITIONS).fetch_one(&mut *connection).await.map_err(setup_error)? {
        tracing::warn!("{PARTITION_RIGHTS_HINT}; otherwise messages are refused after a week");
    }
    // Without a partition for today, no message is accepted. If the server is read-only now, the partition is
    // created with the next write.
    match make_upcoming_partitions(connection).await.map_err(setup_error) {
        Ok(()) => {}
        Err(error @ SetupError::Denied(_)) => return Err(error),
        Err(error) => tracing::warn!(%error, "partitions could not be created"),
    }
    connection.execute(ADVANCE_SEQUENCES).await.map_err(setup_error)?;

    let outdated = number < RECOMMENDED_VERSION;
    if outdated {
        tracing::warn!(%server, "PostgreSQL 15 or newer is recommended");
    }
    Ok(PreparedDatabase { id: id.as_u128(), server, outdated, applied_migrations: applied, copy: None })
}

async fn make_upcoming_partitions(connection: &mut PgConnection) -> sqlx::Result<()> {
    let mut transaction = connection.begin_with(AssertSqlSafe(session::begin_long())).await?;
    sqlx::query(MAKE_UPCOMING_PARTITIONS).bind(PARTITION_DAYS_AHEAD).execute(&mut *transaction).await?;
    transaction.commit().await
}

/// Refuses a database that cannot store every character.
pub(super) async fn check_encoding(connection: &mut PgConnection) -> Result<(), SetupError> {
    let encoding = "SELECT current_setting('server_encoding')";
    let found: String = sqlx::query_scalar(encoding).fetch_one(connection).await.map_err(setup_error)?;
    if found == "UTF8" { Ok(()) } else { Err(SetupError::Encoding { found }) }
}

/// Refuses a database with an unfinished copy. A hub must not use it, because the rest of the copy may still
/// come.
pub(super) async fn check_no_unfinished_copy(connection: &mut PgConnection) -> Result<(), SetupError> {
    if has_unfinished_copy(connection).await.map_err(setup_error)? {
        Err(SetupError::UnfinishedCopy)
    } else {
        Ok(())
    }
}

/// Whether the database holds an unfinished copy. One without tables does not.
pub(super) async fn has_unfinished_copy(connection: &mut PgConnection) -> sqlx::Result<bool> {
    let half = "SELECT EXISTS (SELECT 1 FROM store_copy WHERE finished_at IS NULL)";
    match sqlx::query_scalar(half).fetch_one(connection).await {
        Err(error)
            if error.as_database_error().and_then(|error| error.code()).as_deref() == Some("42P01") =>
        {
            Ok(false)
        }
        found => found,
    }
}

/// Returns the origin of a finished copy.
async fn copy_origin(connection: &mut PgConnection) -> Result<Option<Origin>, SetupError> {
    let copy = "SELECT cluster, node, entry FROM store_copy WHERE finished_at IS NOT NULL";
    let copy: Option<(String, i64, i64)> =
        sqlx::query_as(copy).fetch_optional(connection).await.map_err(setup_error)?;
    copy.map(|(cluster, node, entry)| {
        let cluster = u128::from_str_radix(&cluster, 16)
            .map_err(|_| SetupError::MigrationMismatch(format!("store_copy.cluster is {cluster:?}")))?;
        Ok(Origin { cluster, node: node.cast_unsigned(), entry: entry.cast_unsigned() })
    })
    .transpose()
}

fn connect_error(address: &str, error: &sqlx::Error) -> SetupError {
    let address = address.to_owned();
    let code = error.as_database_error().and_then(|error| error.code()).unwrap_or_default().into_owned();
    let reason = error.to_string();
    if code.starts_with("28") || code.starts_with("3D") {
        return SetupError::Login { address, reason };
    }
    SetupError::Unreachable { address, reason }
}

pub(super) fn setup_error(error: sqlx::Error) -> SetupError {
    let code = error.as_database_error().and_then(|error| error.code()).unwrap_or_default().into_owned();
    match code.as_str() {
        // A table, function or type of this name exists.
        "42P07" | "42723" | "42710" => SetupError::MigrationMismatch(error.to_string()),
        "42501" => SetupError::Denied(error.to_string()),
        code if PREPARED_STATEMENT_CODES.contains(&code) => SetupError::PreparedStatements(error.to_string()),
        _ => SetupError::Failed(error.to_string()),
    }
}

/// The deadline for work that has none of its own.
pub(super) fn default_deadline(now: Instant) -> Instant {
    now + Duration::from_secs(10)
}
