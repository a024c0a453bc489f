//! The outbox table `hub_outgoing` in an application's own database, for `message-hub relay`.

mod connection;
mod database;
mod dialect;
mod table;

use std::io;
use std::path::PathBuf;

pub use database::Database;
pub use table::{BlockedRow, ReadLimit, RefusedRow, Row, RowChanges, RowId, Table};

use crate::postgres::SetupError;

/// Why the table cannot be used. The connection must be dropped afterwards.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no connection to PostgreSQL.
    #[error(transparent)]
    Connect(#[from] SetupError),
    /// The SQLite database or its lock file cannot be used.
    #[error("{}: {}", .0.display(), .1)]
    File(PathBuf, io::Error),
    /// The application has not created the table yet.
    #[error(
        "the table hub_outgoing does not exist: run your migrations, or the SQL of `relay --print-schema`"
    )]
    NoTable,
    /// A statement failed.
    #[error("hub_outgoing: {0}")]
    Statement(String),
}

/// PostgreSQL's `undefined_table`.
const UNDEFINED_TABLE: &str = "42P01";

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        let Some(refusal) = error.as_database_error() else { return Self::Statement(error.to_string()) };
        if refusal.code().as_deref() == Some(UNDEFINED_TABLE)
            || refusal.message().starts_with("no such table")
        {
            return Self::NoTable;
        }
        Self::Statement(refusal.message().to_owned())
    }
}
