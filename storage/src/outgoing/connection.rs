//! The connection to either database, and the lock that lets one relay work at a time.

use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Instant;

use sqlx::postgres::PgRow;
use sqlx::sqlite::{SqliteConnectOptions, SqliteRow};
use sqlx::{
    AssertSqlSafe, Connection as _, Executor as _, FromRow, PgConnection, Row as _, SqliteConnection,
};

use super::Error;
use super::dialect::{Dialect, POSTGRES, SQLITE};
use crate::postgres::connector::Connector;
use crate::postgres::setup::with_connection;

/// Settings and lock end with the transaction, so a pooler may share the session. The size of the table changes faster than its
/// statistics, so only index scans are allowed. The idle timeout takes the lock from a relay that has frozen.
const BEGIN_AND_LOCK: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; \
     SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_hashjoin = off; \
     SET LOCAL enable_mergejoin = off; SET LOCAL jit = off; SET LOCAL lock_timeout = '5s'; \
     SET LOCAL statement_timeout = '30s'; SET LOCAL idle_in_transaction_session_timeout = '1min'; \
     SELECT pg_try_advisory_xact_lock(hashtext('hub_outgoing'), 'hub_outgoing'::regclass::oid::int4); \
     SAVEPOINT reads";

pub(super) enum Connection {
    Postgres(PgConnection),
    Sqlite(SqliteConnection, FileLock),
}

impl Connection {
    pub(super) async fn postgres(connector: &Connector, deadline: Instant) -> Result<Self, Error> {
        Ok(with_connection(connector, deadline, async |connection| Ok(Self::Postgres(connection))).await?)
    }

    pub(super) async fn sqlite(path: &Path) -> Result<Self, Error> {
        let lock = FileLock::open(path)?;
        // A checkpoint moves the application's commits, too, and on macOS a plain fsync would not keep them durable.
        let options = SqliteConnectOptions::new().filename(path).pragma("fullfsync", "on");
        let connection = SqliteConnection::connect_with(&options).await?;
        Ok(Self::Sqlite(connection, lock))
    }

    pub(super) const fn dialect(&self) -> &'static Dialect {
        match self {
            Self::Postgres(_) => &POSTGRES,
            Self::Sqlite(..) => &SQLITE,
        }
    }

    pub(super) async fn begin_round(&mut self) -> Result<bool, Error> {
        match self {
            Self::Postgres(connection) => Ok(connection.fetch_one(BEGIN_AND_LOCK).await?.try_get(0)?),
            Self::Sqlite(_, lock) => lock.try_lock(),
        }
    }

    pub(super) async fn end_reads(&mut self) -> Result<(), Error> {
        if let Self::Postgres(connection) = self {
            connection.execute("ROLLBACK TO SAVEPOINT reads; RELEASE SAVEPOINT reads").await?;
        }
        Ok(())
    }

    /// Commits the statements together, each with its parameter, and releases the lock.
    pub(super) async fn end_round(&mut self, writes: Vec<(String, String)>) -> Result<(), Error> {
        if let Self::Sqlite(connection, _) = self {
            // It takes no lock before its first write.
            connection.execute("BEGIN").await?;
        }
        for (sql, parameter) in writes {
            self.fetch::<()>(sql, Some(&parameter)).await?;
        }

        match self {
            Self::Postgres(connection) => {
                connection.execute("COMMIT").await?;
                Ok(())
            }
            Self::Sqlite(connection, lock) => {
                connection.execute("COMMIT").await?;
                lock.unlock()
            }
        }
    }

    pub(super) async fn fetch<T>(&mut self, sql: String, parameter: Option<&str>) -> sqlx::Result<Vec<T>>
    where
        T: for<'r> FromRow<'r, PgRow> + for<'r> FromRow<'r, SqliteRow> + Send + Unpin,
    {
        let sql = AssertSqlSafe(sql);
        match self {
            // An unnamed statement needs no support from a pooler.
            Self::Postgres(connection) => {
                sqlx::query_as(sql).bind(parameter).persistent(false).fetch_all(connection).await
            }
            Self::Sqlite(connection, _) => sqlx::query_as(sql).bind(parameter).fetch_all(connection).await,
        }
    }
}

/// A file beside the database. A lock in the database itself would stop the application's writes.
pub(super) struct FileLock {
    file: File,
    database: PathBuf,
    database_inode: u64,
}

impl FileLock {
    fn open(database: &Path) -> Result<Self, Error> {
        let database_inode = inode(database)?;
        let path = database.canonicalize().map_err(file_error(database))?.with_added_extension("relay-lock");
        let file = File::options().append(true).create(true).open(&path).map_err(file_error(&path))?;
        Ok(Self { file, database: database.to_owned(), database_inode })
    }

    fn try_lock(&self) -> Result<bool, Error> {
        // The connection would go on reading the old file.
        if inode(&self.database)? != self.database_inode {
            return Err(Error::File(self.database.clone(), io::Error::other("the file was replaced")));
        }

        match self.file.try_lock() {
            Ok(()) => Ok(true),
            Err(TryLockError::WouldBlock) => Ok(false),
            Err(TryLockError::Error(error)) => Err(Error::File(self.database.clone(), error)),
        }
    }

    fn unlock(&self) -> Result<(), Error> {
        self.file.unlock().map_err(file_error(&self.database))
    }
}

fn inode(path: &Path) -> Result<u64, Error> {
    Ok(fs::metadata(path).map_err(file_error(path))?.ino())
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |error| Error::File(std::path::absolute(path).unwrap_or_else(|_| path.to_owned()), error)
}
