//! Finds the migrations that a database lacks, and applies them while other nodes use it.
//!
//! Each migration is committed together with its record, so after a crash the next start goes on from there.
//! Each has a transaction of its own, because running nodes lock the tables in any order.

use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection as _, Executor as _, PgConnection, PgTransaction};

use super::{MIGRATIONS, adoption};
use crate::migration::{self, Migration};
use crate::postgres::error::PgError;
use crate::postgres::session;
use crate::postgres::setup::{SetupError, setup_error};

const CREATE_TABLE: &str = include_str!("create_table.sql");
/// A query, because a lookup by name alone could still see the tables as they were before the advisory lock.
const HAS_TABLE: &str =
    "SELECT EXISTS (SELECT FROM pg_class WHERE oid = to_regclass('message_hub_migrations'))";
/// The first migration creates this function. It tells the hub's tables from others of the same names.
const HAS_FIRST_FUNCTION: &str = "SELECT EXISTS (SELECT FROM pg_proc WHERE oid = to_regproc('hub_id_at'))";
const SELECT_RECORDS: &str =
    "SELECT number, name, min_version FROM message_hub_migrations ORDER BY number DESC";
const INSERT_RECORD: &str =
    "INSERT INTO message_hub_migrations (number, name, min_version) VALUES ($1, $2, $3)";

/// One node migrates at a time. The lock ends with the transaction, because a pooler may hand the session to
/// another client.
const LOCK: &str = "SELECT pg_advisory_xact_lock(4854, 1)";
/// While a migration waits for a table, all writers wait behind it. Autovacuum gives way after a second.
const SET_LOCK_TIMEOUT: &str = "SET LOCAL lock_timeout = '1200ms'";
const MAX_LOCK_RETRIES: u32 = 3;
const LOCK_BACKOFF: Duration = Duration::from_secs(1);

/// Makes new objects go into the schema of the hub's tables, and returns whether this user has the rights of
/// their owner. Returns no row before the first migration.
const USE_SCHEMA_OF_TABLES: &str = "SELECT pg_has_role(relowner, 'USAGE'), \
      set_config('search_path', relnamespace::regnamespace::text || ', ' || current_setting('search_path'), true) \
     FROM pg_class WHERE oid = to_regclass('messages') AND to_regproc('hub_id_at') IS NOT NULL";

/// The migrations that a database has no record of.
struct Unrecorded {
    migrations: Vec<&'static Migration>,
    /// How many of them it lacks. A version up to 0.5 has applied the others.
    pending: usize,
}

/// Returns how many migrations the database lacks, if this version can use it. Changes nothing.
pub(in crate::postgres) async fn count_pending(connection: &mut PgConnection) -> Result<usize, SetupError> {
    Ok(find_unrecorded(connection).await?.pending)
}

/// Applies the migrations that the database lacks, and returns how many. Records those that it already has.
pub(in crate::postgres) async fn apply_pending(connection: &mut PgConnection) -> Result<usize, SetupError> {
    let Unrecorded { migrations, pending } = find_unrecorded(connection).await?;

    let mut applied = 0;
    for migration in migrations {
        match apply(connection, migration).await.map_err(add_hint) {
            Ok(has_run) => applied += usize::from(has_run),
            // The schema is complete, so a read-only server or a user without the owner's rights can still
            // work with it.
            Err(error) if pending == 0 && !matches!(error, SetupError::Incompatible(_)) => {
                tracing::warn!(%error, "the tables are up to date, but their migrations could not be recorded");
                break;
            }
            Err(error) => return Err(error),
        }
    }
    Ok(applied)
}

/// Whether any version of the hub has begun to create its tables here.
pub(in crate::postgres) async fn is_hub_database(connection: &mut PgConnection) -> Result<bool, SetupError> {
    if adoption::has_sqlx_records(connection).await? {
        return Ok(true);
    }

    let has_function: bool =
        sqlx::query_scalar(HAS_FIRST_FUNCTION).fetch_one(&mut *connection).await.map_err(setup_error)?;
    Ok(has_function && read_records(connection).await?.is_some_and(|numbers| !numbers.is_empty()))
}

fn add_hint(error: SetupError) -> SetupError {
    match error {
        SetupError::Denied(reason) => {
            SetupError::Denied(format!("{reason}; run `message-hub migrate` as the owner of the tables"))
        }
        other => other,
    }
}

async fn find_unrecorded(connection: &mut PgConnection) -> Result<Unrecorded, SetupError> {
    check_search_path(connection).await?;

    // In this order: a node that migrates meanwhile commits its tables together with their record.
    let taken = taken_names(connection).await?;
    if !is_hub_database(connection).await? {
        if !taken.is_empty() {
            return Err(SetupError::ForeignTables(taken));
        }
        return Ok(Unrecorded { migrations: MIGRATIONS.iter().collect(), pending: MIGRATIONS.len() });
    }

    let recorded = read_records(connection).await?.unwrap_or_default();
    let migrations: Vec<_> = MIGRATIONS.iter().filter(|one| !recorded.contains(&one.number())).collect();
    let mut pending = 0;
    for migration in &migrations {
        pending += usize::from(!adoption::was_applied(connection, migration).await?);
    }
    Ok(Unrecorded { migrations, pending })
}

/// Returns the numbers of the recorded migrations; `None` without their table. Fails if one needs a newer
/// version.
async fn read_records(connection: &mut PgConnection) -> Result<Option<Vec<i64>>, SetupError> {
    if !sqlx::query_scalar(HAS_TABLE).fetch_one(&mut *connection).await.map_err(setup_error)? {
        return Ok(None);
    }

    let records: Vec<(i64, String, String)> =
        sqlx::query_as(SELECT_RECORDS).fetch_all(connection).await.map_err(setup_error)?;
    let mut numbers = Vec::new();
    for (number, name, min_version) in records {
        if !MIGRATIONS.iter().any(|known| known.number() == number) {
            migration::check_unknown(name, min_version)?;
        }
        numbers.push(number);
    }
    Ok(Some(numbers))
}

/// Applies and records one migration. Returns `false` if another node, of any version, has applied it.
async fn apply(connection: &mut PgConnection, migration: &Migration) -> Result<bool, SetupError> {
    for retry in 0..=MAX_LOCK_RETRIES {
        if retry > 0 {
            tokio::time::sleep(LOCK_BACKOFF).await;
        }

        let mut transaction = begin(connection).await.map_err(setup_error)?;
        let outcome = try_apply(&mut transaction, migration).await;

        // A dropped transaction would keep its locks until the connection is used again.
        let ended = match outcome {
            Ok(Outcome::Applied | Outcome::AlreadyApplied) => transaction.commit().await,
            Ok(Outcome::TableLocked) | Err(_) => transaction.rollback().await,
        };
        let outcome = outcome?;
        ended.map_err(setup_error)?;

        if outcome != Outcome::TableLocked {
            return Ok(outcome == Outcome::Applied);
        }
    }
    let name = migration.name;
    Err(SetupError::Failed(format!(
        "a long transaction holds a lock on a table that the migration {name} changes"
    )))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Applied,
    AlreadyApplied,
    TableLocked,
}

async fn begin(connection: &mut PgConnection) -> sqlx::Result<PgTransaction<'_>> {
    let mut transaction = connection.begin_with(AssertSqlSafe(session::begin_long())).await?;
    transaction.execute(LOCK).await?;
    transaction.execute(SET_LOCK_TIMEOUT).await?;
    Ok(transaction)
}

async fn try_apply(transaction: &mut PgConnection, migration: &Migration) -> Result<Outcome, SetupError> {
    let recorded = read_records(transaction).await?;
    if recorded.as_ref().is_some_and(|numbers| numbers.contains(&migration.number())) {
        return Ok(Outcome::AlreadyApplied);
    }

    // What another user creates, the owner of the tables could not change in a later migration.
    let is_owner = sqlx::query_scalar(USE_SCHEMA_OF_TABLES).fetch_optional(&mut *transaction).await;
    if is_owner.map_err(setup_error)? == Some(false) {
        return Err(SetupError::Denied("the user does not own the tables".to_owned()));
    }

    let was_applied = adoption::was_applied(transaction, migration).await?;
    if !was_applied {
        match transaction.execute(migration.sql).await {
            Err(error) if PgError::from_sqlx("migrating", &error).is_lock_timeout() => {
                return Ok(Outcome::TableLocked);
            }
            executed => executed.map_err(setup_error)?,
        };
        adoption::record_for_v0_6(transaction, migration).await.map_err(setup_error)?;
    }

    if recorded.is_none() {
        transaction.execute(CREATE_TABLE).await.map_err(setup_error)?;
    }
    let insert =
        sqlx::query(INSERT_RECORD).bind(migration.number()).bind(migration.name).bind(migration.min_version);
    insert.execute(transaction).await.map_err(setup_error)?;
    Ok(if was_applied { Outcome::AlreadyApplied } else { Outcome::Applied })
}

async fn check_search_path(connection: &mut PgConnection) -> Result<(), SetupError> {
    let unusable_path = "SELECT current_setting('search_path') WHERE current_schema() IS NULL";
    let found = sqlx::query_scalar(unusable_path).fetch_optional(connection).await.map_err(setup_error)?;
    found.map_or(Ok(()), |path| Err(SetupError::NoSchema(path)))
}

/// Returns which of the names that the hub needs are taken.
async fn taken_names(connection: &mut PgConnection) -> Result<Vec<String>, SetupError> {
    let existing = "SELECT c.relname::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE n.nspname = current_schema() AND c.relname = ANY ($1) ORDER BY 1";
    sqlx::query_scalar(existing).bind(relation_names()).fetch_all(connection).await.map_err(setup_error)
}

/// The tables, indexes, sequences and views of the hub. Within a schema, they all need different names.
fn relation_names() -> Vec<&'static str> {
    let name = |line: &'static str| {
        let words = line.strip_prefix("CREATE ")?.split(' ');
        words.skip_while(|word| !["TABLE", "INDEX", "SEQUENCE", "VIEW"].contains(word)).nth(1)
    };
    let scripts = MIGRATIONS.iter().map(|migration| migration.sql).chain([CREATE_TABLE]);
    scripts.flat_map(str::lines).filter_map(name).collect()
}
