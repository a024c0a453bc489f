//! Errors below the store, and their meaning for the ports above.

use std::io;

use hub_core::port::{StateMachineError, StoreError};

/// A failure of the database or its files.
#[derive(Debug, thiserror::Error)]
pub enum DbError {
    /// The database refused or failed.
    #[error("database failed during {during}")]
    Sql {
        /// The operation that failed.
        during: &'static str,
        /// Why it failed.
        #[source]
        source: sqlx::Error,
    },
    /// A file could not be read or written.
    #[error("file operation failed during {during}")]
    File {
        /// The operation that failed.
        during: &'static str,
        /// Why it failed.
        #[source]
        source: io::Error,
    },
    /// The stored data contradicts itself or its checksum.
    #[error("stored data is damaged: {0}")]
    Corrupt(String),
}

impl DbError {
    pub(crate) fn sql(during: &'static str) -> impl FnOnce(sqlx::Error) -> Self {
        move |source| {
            let primary = match &source {
                sqlx::Error::Database(error) => {
                    // Reduce extended codes to the primary one.
                    error.code().and_then(|code| code.parse::<u32>().ok()).map(|code| code & 0xff)
                }
                _ => None,
            };
            match primary {
                // SQLITE_FULL.
                Some(13) => Self::File { during, source: io::Error::new(io::ErrorKind::StorageFull, source) },
                // SQLITE_CORRUPT and SQLITE_NOTADB.
                Some(11 | 26) => Self::Corrupt(format!("{source} (during {during})")),
                _ => Self::Sql { during, source },
            }
        }
    }

    pub(crate) fn file(during: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::File { during, source }
    }

    /// The same failure, for another caller that it affects.
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Sql { during, source } => {
                Self::File { during, source: io::Error::other(source.to_string()) }
            }
            Self::File { during, source } => {
                Self::File { during, source: io::Error::new(source.kind(), source.to_string()) }
            }
            Self::Corrupt(reason) => Self::Corrupt(reason.clone()),
        }
    }

    pub(crate) fn column(name: &'static str) -> impl FnOnce(sqlx::Error) -> Self {
        move |source| match source {
            // A mistake in the query says nothing about the data.
            sqlx::Error::ColumnNotFound(_) => Self::Sql { during: "reading a column", source },
            _ => Self::Corrupt(format!("column {name}: {source}")),
        }
    }
}

impl From<DbError> for StateMachineError {
    fn from(error: DbError) -> Self {
        match error {
            DbError::Sql { during, source } => Self::Io { during, source: Box::new(source) },
            DbError::File { during, source } => Self::Io { during, source: Box::new(source) },
            DbError::Corrupt(reason) => Self::Corrupt(reason),
        }
    }
}

impl From<DbError> for StoreError {
    fn from(error: DbError) -> Self {
        match error {
            DbError::Corrupt(reason) => Self::Corrupt(reason),
            DbError::Sql { during, source } => {
                Self::Unavailable { reason: format!("{during}: {source}"), retryable: true }
            }
            DbError::File { during, source } => {
                Self::Unavailable { reason: format!("{during}: {source}"), retryable: true }
            }
        }
    }
}
