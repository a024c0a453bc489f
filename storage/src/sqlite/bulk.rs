//! Statements for many rows. There is one prepared statement for each number of rows up to [`MAX_ROWS`], so a
//! batch needs few round trips to the connection's thread, and nothing is compiled twice.

use std::sync::{Arc, OnceLock};

use hub_core::id::MessageId;
use sqlx::sqlite::{SqliteArguments, SqliteRow};
use sqlx::{AssertSqlSafe, Sqlite, SqliteConnection};

use super::column::blob;
use super::error::DbError;

/// Maximum number of rows in one statement.
const MAX_ROWS: usize = 64;

pub(super) type Query = sqlx::query::Query<'static, Sqlite, SqliteArguments>;

/// A statement whose middle part repeats once for each row.
pub(super) struct BulkStatement {
    /// Names the statement in errors.
    during: &'static str,
    head: String,
    row: String,
    tail: &'static str,
    texts: [OnceLock<Arc<str>>; MAX_ROWS],
}

impl BulkStatement {
    /// `{head}(?,?),(?,?),…{tail}`, with `width` parameters for each row.
    pub(super) fn values(during: &'static str, head: String, width: usize, tail: &'static str) -> Self {
        Self::new(during, head, format!("({})", vec!["?"; width].join(",")), tail)
    }

    /// `{insert_into} (a, b) VALUES (?,?),(?,?),…`
    pub(super) fn insert(during: &'static str, insert_into: &str, columns: &[&str]) -> Self {
        Self::values(during, format!("{insert_into} ({}) VALUES ", columns.join(", ")), columns.len(), "")
    }

    /// `{head} IN (?,?,…)`
    pub(super) fn in_list(during: &'static str, head: &str) -> Self {
        Self::new(during, format!("{head} IN ("), "?".to_owned(), ")")
    }

    fn new(during: &'static str, head: String, row: String, tail: &'static str) -> Self {
        Self { during, head, row, tail, texts: [const { OnceLock::new() }; MAX_ROWS] }
    }

    fn build(&self, rows: usize) -> Arc<str> {
        format!("{}{}{}", self.head, vec![self.row.as_str(); rows].join(","), self.tail).into()
    }

    fn query(&self, rows: usize) -> Query {
        let text = match self.texts.get(rows.saturating_sub(1)) {
            Some(cell) => Arc::clone(cell.get_or_init(|| self.build(rows))),
            None => self.build(rows),
        };
        sqlx::query(AssertSqlSafe(text))
    }

    /// Runs the statement for all `items`.
    pub(super) async fn execute<T: Sync>(
        &self,
        connection: &mut SqliteConnection,
        items: &[T],
        bind: impl Fn(Query, &T) -> Query + Send,
    ) -> Result<(), DbError> {
        for chunk in items.chunks(MAX_ROWS) {
            let query = chunk.iter().fold(self.query(chunk.len()), &bind);
            query.execute(&mut *connection).await.map_err(DbError::sql(self.during))?;
        }
        Ok(())
    }

    /// Runs the statement for all `items`; returns the resulting rows.
    pub(super) async fn fetch<T: Sync>(
        &self,
        connection: &mut SqliteConnection,
        items: &[T],
        bind: impl Fn(Query, &T) -> Query + Send,
    ) -> Result<Vec<SqliteRow>, DbError> {
        let mut rows = Vec::new();
        for chunk in items.chunks(MAX_ROWS) {
            let query = chunk.iter().fold(self.query(chunk.len()), &bind);
            rows.extend(query.fetch_all(&mut *connection).await.map_err(DbError::sql(self.during))?);
        }
        Ok(rows)
    }
}

/// Binds the rows of a statement that takes a list of ids.
pub(super) fn bind_id(query: Query, id: &MessageId) -> Query {
    query.bind(blob(*id))
}
