//! The steps of a round in which PostgreSQL and SQLite differ.

use sqlx::FromRow;
use sqlx::postgres::PgRow;
use sqlx::sqlite::SqliteRow;

use super::Error;
use super::dialect::{Dialect, POSTGRES, SQLITE};
use super::postgres::PostgresSession;
use super::sqlite::SqliteFile;

/// How a flush has ended.
pub(super) enum Flush {
    Done,
    /// Nothing is flushed, because others have locked all of the rows.
    RowsLocked,
    /// Another relay has taken its turn.
    LostLock,
}

pub(super) enum Connection {
    Postgres(PostgresSession),
    Sqlite(SqliteFile),
}

impl Connection {
    pub(super) const fn dialect(&self) -> &'static Dialect {
        match self {
            Self::Postgres(_) => &POSTGRES,
            Self::Sqlite(_) => &SQLITE,
        }
    }

    /// Begins a transaction without the relays' lock. [`Self::commit`] must follow.
    pub(super) async fn begin(&mut self) -> Result<(), Error> {
        match self {
            Self::Postgres(session) => session.begin().await,
            Self::Sqlite(_) => Ok(()),
        }
    }

    /// Like [`Self::begin`], and returns whether this relay has got the lock.
    pub(super) async fn begin_and_lock(&mut self) -> Result<bool, Error> {
        match self {
            Self::Postgres(session) => session.begin_and_lock().await,
            Self::Sqlite(file) => file.try_lock(),
        }
    }

    /// Waits until the commits of these rows are durable.
    pub(super) async fn flush(&mut self, ids: &[i64]) -> Result<Flush, Error> {
        match self {
            Self::Postgres(session) => session.flush(ids).await,
            Self::Sqlite(file) => file.flush().await.map(|()| Flush::Done),
        }
    }

    /// Releases everything but the relays' lock.
    pub(super) async fn end_reads(&mut self) -> Result<(), Error> {
        match self {
            Self::Postgres(session) => session.end_reads().await,
            Self::Sqlite(file) => file.close().await,
        }
    }

    /// Commits the writes together, and releases the lock.
    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        match self {
            Self::Postgres(session) => session.commit().await,
            Self::Sqlite(file) => file.commit().await,
        }
    }

    /// Runs a statement that returns ids. If a constraint refuses it, the round can go on.
    pub(super) async fn try_write(&mut self, sql: String, parameter: &str) -> Result<Vec<(i64,)>, Error> {
        match self {
            Self::Postgres(session) => session.try_write(sql, parameter).await,
            Self::Sqlite(file) => file.try_write(sql, parameter).await,
        }
    }

    pub(super) async fn fetch<T>(&mut self, sql: String, parameter: Option<&str>) -> Result<Vec<T>, Error>
    where
        T: for<'r> FromRow<'r, PgRow> + for<'r> FromRow<'r, SqliteRow> + Send + Unpin,
    {
        match self {
            Self::Postgres(session) => session.fetch(sql, parameter).await,
            Self::Sqlite(file) => file.fetch(sql, parameter).await,
        }
    }
}
