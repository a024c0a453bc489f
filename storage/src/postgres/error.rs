//! Failures of the connection and the server, grouped by what is certain afterwards.

use std::time::Instant;

use hub_core::port::StoreError;
use sqlx::{Executor, PgConnection, SqlSafeStr};

#[derive(Debug, thiserror::Error)]
pub(super) enum PgError {
    /// No connection could be made. Nothing was sent.
    #[error("no connection to PostgreSQL: {0}")]
    Unreachable(String),
    /// Nothing was sent, because it would hang.
    #[error("PostgreSQL cannot write: {0}")]
    Blocked(String),
    /// The server refused, so nothing was done.
    #[error("PostgreSQL refused {during}: {reason} ({code})")]
    Rejected {
        /// What the hub was doing.
        during: &'static str,
        /// SQLSTATE.
        code: String,
        /// The server's message.
        reason: String,
    },
    /// The connection broke or time ran out after the statement was sent. It may or may not have been
    /// executed.
    #[error("the connection was lost during {during}: {reason}")]
    Indeterminate {
        /// What the hub was doing.
        during: &'static str,
        reason: String,
    },
    /// The answer cannot be understood.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
}

/// The server is shutting down, or was told to end this session. Work that had begun may still have been
/// committed. The same goes for connection failures (class 08): poolers report their own failures that way,
/// even after a commit.
const SESSION_ENDED_CODES: [&str; 5] = ["08", "40003", "57P01", "57P02", "57P05"];
/// Refusals that last until an operator changes something.
const PERMANENT_CODES: [&str; 4] = ["42", "28", "3D", "26000"];
/// A prepared statement exists already, or is missing: a pooler does not keep those of its clients apart.
pub(super) const PREPARED_STATEMENT_CODES: [&str; 2] = ["42P05", "26000"];
pub(super) const NEEDS_PREPARED_STATEMENTS: &str =
    "a connection pooler must support prepared statements (`max_prepared_statements`)";
/// The write went to a standby, or to a server that was made read-only.
const READ_ONLY_CODE: &str = "25006";

impl PgError {
    /// Translates an error of the driver.
    pub(super) fn from_sqlx(during: &'static str, error: &sqlx::Error) -> Self {
        match error {
            sqlx::Error::Database(refusal) => {
                let code = refusal.code().unwrap_or_default().into_owned();
                if SESSION_ENDED_CODES.iter().any(|ending| code.starts_with(ending)) {
                    return Self::Indeterminate { during, reason: refusal.message().to_owned() };
                }

                let mut reason = refusal.message().to_owned();
                if PREPARED_STATEMENT_CODES.contains(&code.as_str()) {
                    reason = format!("{reason}; {NEEDS_PREPARED_STATEMENTS}");
                }
                Self::Rejected { during, code, reason }
            }
            sqlx::Error::ColumnDecode { .. }
            | sqlx::Error::Decode(_)
            | sqlx::Error::ColumnNotFound(_)
            | sqlx::Error::ColumnIndexOutOfBounds { .. } => {
                Self::Corrupt(format!("{error} (during {during})"))
            }
            _ => Self::Indeterminate { during, reason: error.to_string() },
        }
    }

    /// The server's SQLSTATE, if it refused.
    pub(super) fn code(&self) -> Option<&str> {
        match self {
            Self::Rejected { code, .. } => Some(code),
            _ => None,
        }
    }

    /// The statement collided with another one (deadlock or serialization failure) and can simply be
    /// repeated.
    pub(super) fn is_transaction_conflict(&self) -> bool {
        matches!(self.code(), Some("40001" | "40P01"))
    }

    /// The server, or the limit for this user, allows no further connection.
    pub(super) fn is_too_many_connections(&self) -> bool {
        self.code() == Some("53300")
    }

    /// A lock was not available in time.
    pub(super) fn is_lock_timeout(&self) -> bool {
        self.code() == Some("55P03")
    }

    /// The statement ran for too long, or was cancelled.
    pub(super) fn is_statement_timeout(&self) -> bool {
        self.code() == Some("57014")
    }

    /// The next write will be refused, too.
    pub(super) fn affects_all_writes(&self) -> bool {
        let passes =
            self.is_transaction_conflict() || self.is_data_exception() || self.is_missing_partition();
        // Whether the server is read-only is checked every second.
        self.code().is_some() && !passes && !self.is_read_only()
    }

    /// The server accepts no writes: it became a standby or was made read-only.
    pub(super) fn is_read_only(&self) -> bool {
        self.code() == Some(READ_ONLY_CODE)
    }

    /// The server cannot store a value. Only the rows of this statement are affected.
    pub(super) fn is_data_exception(&self) -> bool {
        self.code().is_some_and(|code| code.starts_with("22") || code.starts_with("54"))
    }

    /// The server refuses a row: one of its values, a constraint or a trigger. It may take the statement
    /// without that row.
    pub(super) fn is_row_rejection(&self) -> bool {
        self.is_data_exception()
            || self.code().is_some_and(|code| code.starts_with("23") || code.starts_with("P0"))
    }

    /// The partition for the row's day is missing.
    pub(super) fn is_missing_partition(&self) -> bool {
        matches!(self, Self::Rejected { code, reason, .. } if code == "23514" && reason.contains("partition"))
    }

    /// For a failed read, which cannot have changed anything.
    pub(super) fn into_read_error(self) -> StoreError {
        match self {
            Self::Indeterminate { .. } => {
                StoreError::Unavailable { reason: self.to_string(), retryable: true }
            }
            other => other.into(),
        }
    }
}

impl From<PgError> for StoreError {
    fn from(error: PgError) -> Self {
        let reason = error.to_string();
        match error {
            PgError::Unreachable(_) | PgError::Blocked(_) => Self::Unavailable { reason, retryable: true },
            PgError::Rejected { code, .. } => {
                let lasting = PERMANENT_CODES.iter().any(|class| code.starts_with(class));
                Self::Unavailable { reason, retryable: !lasting }
            }
            PgError::Indeterminate { .. } => Self::Unknown(reason),
            PgError::Corrupt(reason) => Self::Corrupt(reason),
        }
    }
}

/// Waits for an answer of the server until `deadline`.
pub(super) async fn with_deadline<T>(
    during: &'static str,
    deadline: Instant,
    work: impl Future<Output = Result<T, sqlx::Error>>,
) -> Result<T, PgError> {
    match tokio::time::timeout_at(deadline.into(), work).await {
        Ok(done) => done.map_err(|error| PgError::from_sqlx(during, &error)),
        Err(_) => Err(PgError::Indeterminate { during, reason: "no answer in time".to_owned() }),
    }
}

/// Runs a command without arguments or rows, such as `BEGIN`.
pub(super) async fn execute_command(
    connection: &mut PgConnection,
    during: &'static str,
    deadline: Instant,
    text: impl SqlSafeStr,
) -> Result<(), PgError> {
    with_deadline(during, deadline, connection.execute(text.into_sql_str())).await.map(drop)
}
