//! Opens the database: connections, schema, and the checks that come before any use.

use std::path::Path;
use std::time::Duration;

use sqlx::sqlite::{SqliteAutoVacuum, SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions, Connection, SqliteConnection};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::DbError;

/// "MHUB": distinguishes our files from other SQLite databases.
const APPLICATION_ID: i64 = 0x4D48_5542;
/// All schema migrations, oldest first; `user_version` counts those that were applied.
const MIGRATIONS: [&str; 4] = [
    include_str!("../../../migrations/sqlite/0001_messages.sql"),
    include_str!("../../../migrations/sqlite/0002_audit.sql"),
    include_str!("../../../migrations/sqlite/0003_backlog_bytes.sql"),
    include_str!("../../../migrations/sqlite/0004_transactions.sql"),
];
/// Additions that `user_version` does not count. Each file says why.
const CREATE_RETRY_INDEX: &str = include_str!("../../../migrations/sqlite/retry_index.sql");
const CREATE_KEY_LOCKS: &str = include_str!("../../../migrations/sqlite/key_locks.sql");
const CREATE_COMPRESSED_CONTENTS: &str = include_str!("../../../migrations/sqlite/compressed_contents.sql");
const ADD_TWIN_COLUMN: &str = include_str!("../../../migrations/sqlite/idempotency_twin.sql");
const ADD_V0_3_SCHEMA: &str = include_str!("../../../migrations/sqlite/v0_3.sql");

/// The `user_version` of a database that may hold data of version 0.3, so that earlier versions refuse it instead of dropping
/// that data. No migration leads to it.
pub(super) const V0_3_VERSION: usize = 5;
/// The same for version 0.4, and the migration that leads to it.
const V0_4_VERSION: usize = 6;
const ADD_V0_4_SCHEMA: &str = include_str!("../../../migrations/sqlite/0006_retention.sql");
/// The same for compressed content. Such a database has the tables of version 0.4.
pub(super) const V0_5_VERSION: usize = 7;

/// Maximum size for a full check at start, which reads every page and compares every index with its table. Larger files are
/// checked while the node runs ([`super::Reader`]), so that a start does not take minutes.
const MAX_FULL_CHECK_BYTES: u64 = 32 << 20;

/// Size of a page, in bytes.
pub(super) const PAGE_SIZE: u64 = 4_096;

/// Options of every connection.
pub(super) fn options(path: &Path) -> SqliteConnectOptions {
    SqliteConnectOptions::new()
        .filename(path)
        .create_if_missing(false)
        .busy_timeout(Duration::from_secs(5))
        .foreign_keys(false)
        // On macOS, a plain fsync leaves the data in the cache of the disk. Other systems ignore this.
        .pragma("fullfsync", "on")
        .statement_cache_capacity(1_024)
        .row_buffer_size(256)
        .thread_name(|id| format!("sqlite-{id}"))
        .disable_statement_logging()
}

/// Options of connections that write.
pub(super) fn writer_options(path: &Path) -> SqliteConnectOptions {
    options(path)
        .page_size(PAGE_SIZE as u32)
        // Must be set before the first table is created. Free pages can then be returned without rewriting the file.
        .auto_vacuum(SqliteAutoVacuum::Incremental)
        // Long enough for an index to be rebuilt.
        .busy_timeout(Duration::from_secs(60))
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Normal)
        .pragma("cache_size", "-16384")
        // For the journals of single statements: as files, each would be created and deleted.
        .pragma("temp_store", "memory")
        // After a long read, a commit would copy the whole write-ahead log. `wal_checkpoint` does that in the background.
        .pragma("wal_autocheckpoint", "0")
        .pragma("journal_size_limit", (64 << 20).to_string())
}

/// Opens the only connection that writes. Creates the database if it does not exist.
pub(super) async fn open_writer(path: &Path) -> Result<SqliteConnection, DbError> {
    let mut connection = connect(path).await?;
    check(&mut connection, path).await?;
    enable_auto_vacuum(&mut connection).await?;
    Ok(connection)
}

/// Like [`open_writer`], but does not check the database.
pub(super) async fn connect(path: &Path) -> Result<SqliteConnection, DbError> {
    let options = writer_options(path).create_if_missing(true);
    let mut connection =
        SqliteConnection::connect_with(&options).await.map_err(DbError::sql("opening the database"))?;
    migrate(&mut connection).await?;
    Ok(connection)
}

/// A file of an earlier version cannot release pages until it has been rewritten once. This is done if it holds little data.
async fn enable_auto_vacuum(connection: &mut SqliteConnection) -> Result<(), DbError> {
    if pragma(connection, "PRAGMA auto_vacuum").await? != 0 {
        return Ok(());
    }
    let pages = pragma(connection, "PRAGMA page_count").await?;
    let used = pages - pragma(connection, "PRAGMA freelist_count").await?;
    if used.cast_unsigned() * PAGE_SIZE > MAX_FULL_CHECK_BYTES {
        return Ok(());
    }
    let rewritten = sqlx::raw_sql("PRAGMA auto_vacuum = INCREMENTAL; VACUUM").execute(connection).await;
    rewritten.map(drop).map_err(DbError::sql("rewriting the database"))
}

pub(super) async fn pragma(connection: &mut SqliteConnection, text: &'static str) -> Result<i64, DbError> {
    sqlx::query_scalar(text)
        .fetch_one(connection)
        .await
        .map_err(DbError::sql("reading the database's header"))
}

/// Returns the schema version. Fails if the file is not ours, or from a newer version.
async fn schema_version(connection: &mut SqliteConnection) -> Result<usize, DbError> {
    let version = pragma(connection, "PRAGMA user_version").await?;
    let application = pragma(connection, "PRAGMA application_id").await?;
    let tables = pragma(connection, "SELECT count(*) FROM sqlite_schema").await?;
    if (version, application, tables) == (0, 0, 0) {
        return Ok(0);
    }
    if application != APPLICATION_ID {
        return Err(DbError::Corrupt("the file is not a message store of message-hub".to_owned()));
    }
    match usize::try_from(version) {
        Ok(version) if (1..=V0_5_VERSION).contains(&version) => Ok(version),
        _ => Err(DbError::Corrupt(format!(
            "its schema is version {version}, this message-hub knows up to {V0_5_VERSION}; upgrade this node"
        ))),
    }
}

async fn migrate(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let during = "bringing the schema up to date";
    let done = schema_version(connection).await?;
    for (step, text) in MIGRATIONS.iter().enumerate().skip(done) {
        let mut transaction = connection.begin().await.map_err(DbError::sql(during))?;
        sqlx::raw_sql(*text).execute(&mut *transaction).await.map_err(DbError::sql(during))?;
        let mark = format!("PRAGMA application_id = {APPLICATION_ID}; PRAGMA user_version = {}", step + 1);
        sqlx::raw_sql(sqlx::AssertSqlSafe(mark))
            .execute(&mut *transaction)
            .await
            .map_err(DbError::sql(during))?;
        transaction.commit().await.map_err(DbError::sql(during))?;
    }

    // These are no migrations, because an earlier version, which refuses a newer schema, must still be able to open the file.
    for addition in [CREATE_RETRY_INDEX, CREATE_KEY_LOCKS, CREATE_COMPRESSED_CONTENTS] {
        sqlx::raw_sql(addition).execute(&mut *connection).await.map_err(DbError::sql(during))?;
    }

    let twins =
        pragma(connection, "SELECT count(*) FROM pragma_table_info('idempotency') WHERE name = 'twin'");
    if twins.await? == 0 {
        sqlx::raw_sql(ADD_TWIN_COLUMN).execute(&mut *connection).await.map_err(DbError::sql(during))?;
    }

    if pragma(connection, "SELECT count(*) FROM pragma_table_info('messages') WHERE name = 'extras'").await?
        == 0
    {
        let mut transaction = connection.begin().await.map_err(DbError::sql(during))?;
        sqlx::raw_sql(ADD_V0_3_SCHEMA).execute(&mut *transaction).await.map_err(DbError::sql(during))?;
        transaction.commit().await.map_err(DbError::sql(during))?;
    }
    Ok(())
}

/// Raises the `user_version` in the caller's transaction, so that programs which do not know that version refuse the database.
pub(super) async fn raise_version(connection: &mut SqliteConnection, version: usize) -> Result<(), DbError> {
    if schema_version(connection).await? >= version {
        return Ok(());
    }

    let marked = sqlx::raw_sql(sqlx::AssertSqlSafe(format!("PRAGMA user_version = {version}")))
        .execute(connection)
        .await;
    marked.map(drop).map_err(DbError::sql("marking the version of the database"))
}

/// Adds the tables of version 0.4, in the caller's transaction. Earlier versions then refuse the database.
pub(super) async fn add_v0_4_schema(connection: &mut SqliteConnection) -> Result<(), DbError> {
    let added = sqlx::raw_sql(ADD_V0_4_SCHEMA).execute(connection).await;
    added.map(drop).map_err(DbError::sql("bringing the schema up to date"))
}

pub(super) async fn has_v0_4_schema(connection: &mut SqliteConnection) -> Result<bool, DbError> {
    Ok(schema_version(connection).await? >= V0_4_VERSION)
}

/// Interrupts the statements of the connection once the result is dropped. Otherwise, they would run to their end.
pub(super) async fn interrupt_on_drop(connection: &mut SqliteConnection) -> Result<DropGuard, DbError> {
    const INSTRUCTIONS_PER_CHECK: i32 = 1_000;

    let token = CancellationToken::new();
    let guard = token.clone().drop_guard();
    let mut handle = connection.lock_handle().await.map_err(DbError::sql("preparing a long statement"))?;
    handle.set_progress_handler(INSTRUCTIONS_PER_CHECK, move || !token.is_cancelled());
    Ok(guard)
}

/// Whether the database is too large for a full check at start.
pub(super) fn is_large(path: &Path) -> Result<bool, DbError> {
    let bytes = std::fs::metadata(path).map_err(DbError::file("looking at the database"))?.len();
    Ok(bytes > MAX_FULL_CHECK_BYTES)
}

/// Checks the database for damage before it is used.
pub(super) async fn check(connection: &mut SqliteConnection, path: &Path) -> Result<(), DbError> {
    if schema_version(connection).await? == 0 {
        return Err(DbError::Corrupt("the file holds no tables".to_owned()));
    }
    if is_large(path)? {
        return Ok(());
    }
    run_integrity_check(connection, "PRAGMA integrity_check(3)", "checking the database").await
}

/// Runs one of SQLite's own checks; anything it finds is damage.
pub(super) async fn run_integrity_check(
    connection: &mut SqliteConnection,
    check: &'static str,
    during: &'static str,
) -> Result<(), DbError> {
    let found: Vec<String> =
        sqlx::query_scalar(check).fetch_all(connection).await.map_err(DbError::sql(during))?;
    if found.iter().all(|line| line == "ok") { Ok(()) } else { Err(DbError::Corrupt(found.join("; "))) }
}
