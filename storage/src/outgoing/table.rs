//! A connection to the table, and what the relay does with it outside a round.

use std::time::Instant;

use super::connection::Connection;
use super::{Charset, Error};

/// What waits in the table.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The same for all relays of the table.
    pub table_id: String,
    /// Tells a PostgreSQL server from its copies, and changes with each restart.
    pub server_id: Option<String>,
    /// All rows, up to 10,000.
    pub rows: u32,
    /// The refused ones, likewise.
    pub refused_rows: u32,
    /// The refused ones that get no retry, likewise.
    pub unretried_rows: u32,
    pub first_id: Option<i64>,
    /// The age of the first row; 0 without rows.
    pub oldest_seconds: f64,
    /// Whether there may be rows that the relay cannot see.
    pub may_hide_rows: bool,
    /// Whether the database has the table `hub_saga_step`.
    pub has_step_records: bool,
}

/// A connection to the table. [`super::ReadPhase::begin`] begins a round on it.
pub struct Table {
    pub(super) connection: Connection,
    /// The last blocked key that was examined, in hexadecimal.
    pub(super) key_cursor: String,
}

impl Table {
    pub(super) const fn new(connection: Connection) -> Self {
        Self { connection, key_cursor: String::new() }
    }

    /// Checks that the relay can work with the table, and counts its rows. Call it before the first round.
    pub async fn summarize(&mut self) -> Result<Summary, Error> {
        let dialect = self.connection.dialect();

        self.connection.begin().await?;
        let table = match &mut self.connection {
            Connection::Postgres(session) => session.inspect().await?,
            Connection::Sqlite(file) => Summary { table_id: file.inspect().await?, ..Summary::default() },
        };
        let (first_id, age, rows, refused_rows, unretried_rows): (Option<i64>, Option<f64>, i32, i32, i32) =
            self.connection.fetch(dialect.count_rows, &[]).await?.pop().unwrap_or_default();
        let (has_step_records,): (bool,) =
            self.connection.fetch(dialect.has_step_records, &[]).await?.pop().unwrap_or_default();
        self.connection.commit().await?;

        Ok(Summary {
            rows: rows.unsigned_abs(),
            refused_rows: refused_rows.unsigned_abs(),
            unretried_rows: unretried_rows.unsigned_abs(),
            has_step_records,
            first_id,
            oldest_seconds: age.unwrap_or_default().max(0.0),
            ..table
        })
    }

    /// Makes the rows pending again that a relay of version 0.5 has refused without knowing their saga's key.
    /// Each has a backoff of its own, so they would lose their order. A message that only mentions a key is
    /// retried early, which does no harm.
    pub async fn requeue_unordered_saga_rows(&mut self) -> Result<(), Error> {
        self.connection.begin().await?;
        self.connection.execute(self.connection.dialect().requeue_saga_rows, &[]).await?;
        self.connection.commit().await
    }

    /// What the relay may write into the table.
    pub const fn charset(&self) -> Charset {
        match &self.connection {
            Connection::Postgres(session) => session.charset,
            Connection::Sqlite(_) => Charset::Unicode,
        }
    }

    /// Whether it is known without a query that nobody has written to the database of late.
    pub fn is_unchanged(&mut self, now: Instant) -> Result<bool, Error> {
        match &mut self.connection {
            Connection::Postgres(_) => Ok(false),
            Connection::Sqlite(file) => file.is_unchanged(now),
        }
    }
}
