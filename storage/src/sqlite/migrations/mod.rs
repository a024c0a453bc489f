//! The list of SQLite's schema changes, and their record in the database. `migrations/README.md` explains how
//! to add one.

mod adoption;
#[cfg(test)]
mod tests;

use sqlx::{Connection as _, SqliteConnection};

pub(super) use self::adoption::{has_v0_4_schema, user_version};
use super::error::DbError;
use super::{column, database};
use crate::migration::{self, Migration, migration};

/// In order, each with the oldest version that can run on it.
const MIGRATIONS: &[(Applied, Migration)] = &[
    (Applied::AtOpen, migration!("sqlite", "0001_messages", "0.1.0")),
    (Applied::AtOpen, migration!("sqlite", "0002_audit", "0.1.0")),
    (Applied::AtOpen, migration!("sqlite", "0003_backlog_bytes", "0.1.0")),
    (Applied::AtOpen, migration!("sqlite", "0004_transactions", "0.1.0")),
    (Applied::ByLog, ORDERING_MARK),
    (Applied::ByLog, RETENTION),
    (Applied::ByLog, COMPRESSION_MARK),
    (Applied::AtOpen, migration!("sqlite", "0008_retry_index", "0.1.0")),
    (Applied::AtOpen, migration!("sqlite", "0009_idempotency_twin", "0.1.0")),
    (Applied::AtOpen, migration!("sqlite", "0010_ordering", "0.2.0")),
    (Applied::AtOpen, migration!("sqlite", "0011_key_locks", "0.3.0")),
    (Applied::AtOpen, migration!("sqlite", "0012_compressed_contents", "0.4.0")),
    (Applied::AtOpen, migration!("sqlite", "0013_flows", "0.5.0")),
];

pub(super) const ORDERING_MARK: Migration = migration!("sqlite", "0005_ordering_mark", "0.3.0");
pub(super) const RETENTION: Migration = migration!("sqlite", "0006_retention", "0.4.0");
pub(super) const COMPRESSION_MARK: Migration = migration!("sqlite", "0007_compression_mark", "0.5.0");

/// When a migration is applied.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Applied {
    /// When a node opens the database, or installs a snapshot.
    AtOpen,
    /// By the first log entry that needs it, so at the same point on every replica.
    ByLog,
}

const DURING: &str = "bringing the schema up to date";

const CREATE_TABLE: &str = "CREATE TABLE IF NOT EXISTS message_hub_migrations \
     (number INTEGER PRIMARY KEY, name TEXT NOT NULL, min_version TEXT NOT NULL) STRICT";
const HAS_TABLE: &str = "SELECT count(*) FROM sqlite_schema WHERE name = 'message_hub_migrations'";
const SELECT_RECORDS: &str =
    "SELECT number, name, min_version FROM message_hub_migrations ORDER BY number DESC";
const INSERT_RECORD: &str = "INSERT INTO message_hub_migrations (number, name, min_version) VALUES (?, ?, ?)";

/// Applies the migrations that are due when a database is opened, and records those that it already has. All
/// of that is one transaction, which writes nothing to a database that is up to date.
pub(super) async fn apply_pending(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let mut transaction = connection.begin().await.map_err(DbError::sql(DURING))?;
    let recorded = read_records(&mut transaction).await?;

    for (applied, migration) in MIGRATIONS.iter().filter(|(_, one)| !recorded.contains(&one.number())) {
        if *applied == Applied::AtOpen || adoption::was_applied(&mut transaction, migration).await? {
            apply(&mut transaction, migration).await?;
        }
    }
    transaction.commit().await.map_err(DbError::sql(DURING))
}

/// Applies a migration for a log entry, in the caller's transaction, unless the database has it.
pub(super) async fn ensure(connection: &mut SqliteConnection, migration: &Migration) -> Result<(), DbError> {
    if read_records(connection).await?.contains(&migration.number()) {
        return Ok(());
    }
    apply(connection, migration).await
}

/// Fails if the file is not ours, or if this version cannot run on its schema.
pub(super) async fn check_compatible(connection: &mut SqliteConnection) -> Result<(), DbError> {
    read_records(connection).await.map(drop)
}

/// Returns the numbers of the recorded migrations. Fails as [`check_compatible`] does.
async fn read_records(connection: &mut SqliteConnection) -> Result<Vec<i64>, DbError> {
    if user_version(connection).await? == 0 || database::pragma(connection, HAS_TABLE).await? == 0 {
        return Ok(Vec::new());
    }

    let rows = sqlx::query(SELECT_RECORDS).fetch_all(connection).await;
    let mut numbers = Vec::new();
    for row in &rows.map_err(DbError::sql("reading the applied migrations"))? {
        let number = column::get(row, "number")?;
        if !MIGRATIONS.iter().any(|(_, known)| known.number() == number) {
            migration::check_unknown(column::get(row, "name")?, column::get(row, "min_version")?)
                .map_err(|error| DbError::Corrupt(format!("{error}; upgrade this node")))?;
        }
        numbers.push(number);
    }
    Ok(numbers)
}

/// Records a migration that has no record, and runs it unless an earlier version has.
async fn apply(transaction: &mut SqliteConnection, migration: &Migration) -> Result<(), DbError> {
    if !adoption::was_applied(transaction, migration).await? {
        sqlx::raw_sql(migration.sql).execute(&mut *transaction).await.map_err(DbError::sql(DURING))?;
        adoption::record_in_header(transaction, migration).await.map_err(DbError::sql(DURING))?;
    }

    sqlx::raw_sql(CREATE_TABLE).execute(&mut *transaction).await.map_err(DbError::sql(DURING))?;
    let insert =
        sqlx::query(INSERT_RECORD).bind(migration.number()).bind(migration.name).bind(migration.min_version);
    insert.execute(transaction).await.map(drop).map_err(DbError::sql(DURING))
}
