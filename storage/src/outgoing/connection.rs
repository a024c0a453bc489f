//! The steps of a round in which PostgreSQL and SQLite differ.

use serde::Serialize;
use serde_json::json;
use sqlx::postgres::PgRow;
use sqlx::query::QueryAs;
use sqlx::sqlite::SqliteRow;
use sqlx::{Database, Encode, FromRow, Type};

use super::dialect::{Dialect, POSTGRES, SQLITE};
use super::postgres::PostgresSession;
use super::sqlite::SqliteFile;
use super::{Error, Row};

/// The value of a statement's parameter.
pub(super) enum Argument {
    Text(String),
    Integer(i64),
    Boolean(bool),
}

impl Argument {
    pub(super) fn count(count: usize) -> Self {
        Self::Integer(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// A JSON array.
    pub(super) fn list(items: &[impl Serialize]) -> Self {
        Self::Text(json!(items).to_string())
    }
}

/// Binds the arguments in order, for either database.
pub(super) fn bind_all<'q, D: Database, T>(
    query: QueryAs<'q, D, T, D::Arguments>,
    arguments: &'q [Argument],
) -> QueryAs<'q, D, T, D::Arguments>
where
    &'q str: Encode<'q, D> + Type<D>,
    i64: Encode<'q, D> + Type<D>,
    bool: Encode<'q, D> + Type<D>,
{
    arguments.iter().fold(query, |query, argument| match argument {
        Argument::Text(text) => query.bind(text.as_str()),
        Argument::Integer(number) => query.bind(*number),
        Argument::Boolean(flag) => query.bind(*flag),
    })
}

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

    /// Those of the rows that have this status, in any order.
    pub(super) async fn read_rows(
        &mut self,
        ids: &[i64],
        status: &str,
        message_bytes: usize,
    ) -> Result<Vec<Row>, Error> {
        match self {
            Self::Postgres(session) => session.read_rows(ids, status, message_bytes).await,
            Self::Sqlite(file) => {
                let arguments =
                    [Argument::list(ids), Argument::Text(status.to_owned()), Argument::count(message_bytes)];
                file.fetch(SQLITE.read_rows, &arguments).await
            }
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
    pub(super) async fn try_write(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<(i64,)>, Error> {
        match self {
            Self::Postgres(session) => session.try_write(sql, arguments).await,
            Self::Sqlite(file) => file.try_write(sql, arguments).await,
        }
    }

    pub(super) async fn execute(&mut self, sql: &'static str, arguments: &[Argument]) -> Result<(), Error> {
        self.fetch::<()>(sql, arguments).await.map(drop)
    }

    pub(super) async fn fetch<T>(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<T>, Error>
    where
        T: for<'r> FromRow<'r, PgRow> + for<'r> FromRow<'r, SqliteRow> + Send + Unpin,
    {
        match self {
            Self::Postgres(session) => session.fetch(sql, arguments).await,
            Self::Sqlite(file) => file.fetch(sql, arguments).await,
        }
    }
}
