//! A relay's session with PostgreSQL. Settings and locks end with each transaction, so a pooler may share the
//! session.

use std::collections::HashSet;
use std::time::Instant;

use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Executor as _, FromRow, PgConnection, Postgres, Row as _};

use super::connection::{Argument, Flush, bind_all};
use super::dialect::POSTGRES;
use super::{Charset, Error, Row, Summary};
use crate::postgres::connector::Connector;
use crate::postgres::setup::with_connection;

/// The size of the table changes faster than its statistics, so only index scans are allowed. The idle
/// timeout takes the lock from a relay that has frozen. A deferred constraint would fail the commit, which
/// names no row.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET CONSTRAINTS ALL IMMEDIATE; \
     SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; SET LOCAL enable_hashjoin = off; \
     SET LOCAL enable_mergejoin = off; SET LOCAL jit = off; SET LOCAL lock_timeout = '5s'; \
     SET LOCAL statement_timeout = '30s'; SET LOCAL idle_in_transaction_session_timeout = '1min'";
const LOCK: &str = "SELECT pg_try_advisory_xact_lock(hashtext('hub_outgoing'), 'hub_outgoing'::regclass::oid::int4); SAVEPOINT reads";

const LOCK_ROWS: &str = "SELECT id::bigint FROM hub_outgoing \
     WHERE id IN (SELECT value::bigint FROM jsonb_array_elements($1::jsonb)) FOR UPDATE SKIP LOCKED";
const LOCK_ONE_ROW: &str = "SELECT id::bigint FROM hub_outgoing \
     WHERE id IN (SELECT value::bigint FROM jsonb_array_elements($1::jsonb)) LIMIT 1 FOR UPDATE SKIP LOCKED";
const COMMIT_DURABLY: &str = "SELECT set_config('synchronous_commit', 'on', true) WHERE current_setting('synchronous_commit') = 'off'; COMMIT";

pub(super) struct PostgresSession {
    connection: PgConnection,
    pub(super) charset: Charset,
}

impl PostgresSession {
    pub(super) async fn connect(connector: &Connector, deadline: Instant) -> Result<Self, Error> {
        let connection = with_connection(connector, deadline, async |connection| Ok(connection)).await?;
        Ok(Self { connection, charset: Charset::Unicode })
    }

    pub(super) async fn begin(&mut self) -> Result<(), Error> {
        self.execute(BEGIN).await
    }

    pub(super) async fn begin_and_lock(&mut self) -> Result<bool, Error> {
        Ok(self.connection.fetch_one(AssertSqlSafe(format!("{BEGIN}; {LOCK}"))).await?.try_get(0)?)
    }

    /// Returns a summary without its counts.
    ///
    /// Refuses a role that could send a row but not delete it: once the hub has forgotten its key, it would
    /// arrive again.
    pub(super) async fn inspect(&mut self) -> Result<Summary, Error> {
        let row = self.connection.fetch_one(include_str!("inspect.sql")).await?;
        self.charset = Charset::of_encoding(row.try_get("encoding")?);

        if !row.try_get::<bool, _>("has_privileges")? {
            return Err(Error::Privileges);
        }
        if !row.try_get::<bool, _>("has_policies")? {
            return Err(Error::RowSecurity);
        }
        Ok(Summary {
            table_id: row.try_get("id")?,
            server_id: row.try_get("server_id")?,
            may_hide_rows: row.try_get("may_hide_rows")?,
            ..Summary::default()
        })
    }

    /// With `synchronous_commit = off`, a commit is visible before it is durable. A later synchronous commit
    /// flushes it, but only if that transaction has written to the WAL, as a row lock does.
    pub(super) async fn flush(&mut self, ids: &[i64]) -> Result<Flush, Error> {
        let locked: Vec<()> = self.fetch(LOCK_ONE_ROW, &[Argument::list(ids)]).await?;
        self.execute(COMMIT_DURABLY).await?;

        Ok(match self.begin_and_lock().await? {
            false => Flush::LostLock,
            true if locked.is_empty() => Flush::RowsLocked,
            true => Flush::Done,
        })
    }

    /// Returns those that nobody else has locked.
    pub(super) async fn lock_rows(&mut self, ids: &[i64]) -> Result<HashSet<i64>, Error> {
        let locked: Vec<(i64,)> = self.fetch(LOCK_ROWS, &[Argument::list(ids)]).await?;
        Ok(locked.into_iter().map(|(id,)| id).collect())
    }

    /// One byte without a meaning in the database's encoding fails the whole statement. Halving finds its
    /// row, which is then read as it is stored.
    pub(super) async fn read_rows(
        &mut self,
        ids: &[i64],
        status: &str,
        message_bytes: usize,
    ) -> Result<Vec<Row>, Error> {
        let arguments = |ids: &[i64], as_utf8| {
            [
                Argument::list(ids),
                Argument::Text(status.to_owned()),
                Argument::count(message_bytes),
                Argument::Boolean(as_utf8),
            ]
        };

        let mut rows = Vec::new();
        let mut parts = vec![ids];
        while let Some(part) = parts.pop() {
            match self.fetch(POSTGRES.read_rows, &arguments(part, true)).await {
                Err(Error::Untranslatable(_)) => {
                    self.execute("ROLLBACK TO SAVEPOINT reads").await?;
                    if part.len() > 1 {
                        parts.extend(part.chunks(part.len().div_ceil(2)));
                    } else {
                        rows.append(&mut self.fetch(POSTGRES.read_rows, &arguments(part, false)).await?);
                    }
                }
                found => rows.append(&mut found?),
            }
        }
        Ok(rows)
    }

    pub(super) async fn end_reads(&mut self) -> Result<(), Error> {
        self.execute("ROLLBACK TO SAVEPOINT reads; RELEASE SAVEPOINT reads").await
    }

    pub(super) async fn commit(&mut self) -> Result<(), Error> {
        self.execute("COMMIT").await
    }

    pub(super) async fn try_write(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<(i64,)>, Error> {
        self.execute("SAVEPOINT write").await?;
        let result = self.fetch(sql, arguments).await;

        if matches!(result, Err(Error::Constraint(_))) {
            self.execute("ROLLBACK TO SAVEPOINT write; RELEASE SAVEPOINT write").await?;
        }
        result
    }

    pub(super) async fn fetch<T>(
        &mut self,
        sql: &'static str,
        arguments: &[Argument],
    ) -> Result<Vec<T>, Error>
    where
        T: for<'r> FromRow<'r, PgRow> + Send + Unpin,
    {
        // An unnamed statement needs no support from a pooler.
        let query = bind_all::<Postgres, T>(sqlx::query_as(sql), arguments).persistent(false);
        Ok(query.fetch_all(&mut self.connection).await?)
    }

    async fn execute(&mut self, script: &'static str) -> Result<(), Error> {
        self.connection.execute(script).await?;
        Ok(())
    }
}
