//! The outbox table `hub_outgoing` in an application's own database, for `message-hub relay`.

mod charset;
mod connection;
mod database;
mod dialect;
mod postgres;
mod round;
mod row;
mod sqlite;
mod table;

use std::io;
use std::path::PathBuf;

pub use charset::Charset;
pub use database::Database;
pub use round::{Candidates, ReadLimit, ReadPhase, WritePhase};
pub use row::{BlockedRow, RefusedRow, Row, RowChanges, RowId};
use sqlx::error::ErrorKind;
pub use table::{Summary, Table};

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
    /// The role cannot record its results.
    #[error("permission denied: the relay's role needs SELECT, UPDATE and DELETE on hub_outgoing")]
    Privileges,
    /// The role may not see or change all rows.
    #[error(
        "row-level security can keep rows of hub_outgoing from the relay: give its role BYPASSRLS, or a policy with USING (true) and no restrictive one"
    )]
    RowSecurity,
    /// The SQLite database is not in UTF-8.
    #[error("the database is in UTF-16, and the relay needs UTF-8")]
    Utf16,
    /// A text has bytes that mean nothing in the database's encoding.
    #[error("hub_outgoing: {0}")]
    Untranslatable(String),
    /// A constraint or a trigger has refused a statement.
    #[error("hub_outgoing: {0}")]
    Constraint(String),
    #[error("hub_outgoing: {0}")]
    Statement(String),
}

const UNDEFINED_TABLE: &str = "42P01";
const UNTRANSLATABLE_CHARACTER: &str = "22P05";
/// PostgreSQL's `raise_exception` and `restrict_violation`, and `SQLITE_CONSTRAINT_TRIGGER`.
const TRIGGER_REFUSALS: [&str; 3] = ["P0001", "23001", "1811"];

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        let Some(refusal) = error.as_database_error() else { return Self::Statement(error.to_string()) };
        if refusal.code().as_deref() == Some(UNDEFINED_TABLE)
            || refusal.message().starts_with("no such table")
        {
            return Self::NoTable;
        }
        if refusal.code().as_deref() == Some(UNTRANSLATABLE_CHARACTER) {
            return Self::Untranslatable(refusal.message().to_owned());
        }
        if refusal.kind() != ErrorKind::Other
            || refusal.code().is_some_and(|code| TRIGGER_REFUSALS.contains(&&*code))
        {
            return Self::Constraint(refusal.message().to_owned());
        }
        Self::Statement(refusal.message().to_owned())
    }
}
