//! Opens the database: its connections, and the checks that come before any use.

use std::path::Path;
use std::time::Duration;

use sqlx::sqlite::{SqliteAutoVacuum, SqliteConnectOptions, SqliteJournalMode, SqliteSynchronous};
use sqlx::{ConnectOptions, Connection, SqliteConnection};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::error::DbError;
use super::migrations;

/// Maximum size for a full check at start, which reads every page and compares every index with its table.
/// Larger files are checked while the node runs ([`super::Reader`]), so that a start does not take minutes.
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
        // Must be set before the first table is created. Free pages can then be returned without rewriting
        // the file.
        .auto_vacuum(SqliteAutoVacuum::Incremental)
        // Long enough for an index to be rebuilt.
        .busy_timeout(Duration::from_secs(60))
        .journal_mode(SqliteJournalMode::Wal)
        .synchronous(SqliteSynchronous::Normal)
        .pragma("cache_size", "-16384")
        // For the journals of single statements: as files, each would be created and deleted.
        .pragma("temp_store", "memory")
        // After a long read, a commit would copy the whole write-ahead log. `wal_checkpoint` does that in the
        // background.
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
    migrations::apply_pending(&mut connection).await?;
    Ok(connection)
}

/// A file of an earlier version cannot release pages until it has been rewritten once. This is done if it
/// holds little data.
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

/// Interrupts the statements of the connection once the result is dropped. Otherwise, they would run to their
/// end.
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
    if migrations::user_version(connection).await? == 0 {
        return Err(DbError::Corrupt("the file holds no tables".to_owned()));
    }
    migrations::check_compatible(connection).await?;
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
