//! What commands and the start share about the message database: its URL, and the codes of its errors.

mod monitor;

use hub_core::error::{Code, code};
use hub_storage::ServerUrl;
use hub_storage::postgres::SetupError;
pub(crate) use monitor::Database;

use crate::config::Secret;
use crate::error::CodedError;

/// The URL in the type that the store expects.
#[must_use]
pub fn url_of(url: &Secret) -> ServerUrl {
    ServerUrl::new(url.expose().into(), url.file.clone())
}

/// Converts a refusal into an error with its code.
#[must_use]
pub fn coded_error(error: SetupError) -> CodedError {
    CodedError::new(code_of(&error), error.to_string())
}

/// The code of a refusal.
#[must_use]
pub const fn code_of(error: &SetupError) -> Code {
    match error {
        SetupError::Url(_) => code::CONFIG,
        SetupError::Unreachable { .. } | SetupError::Failed(_) => code::DATABASE_SILENT,
        SetupError::Login { .. } => code::DATABASE_LOGIN,
        SetupError::TooOld { .. } => code::DATABASE_OLD,
        SetupError::Encoding { .. } => code::DATABASE_ENCODING,
        SetupError::SchemaTooNew { .. } | SetupError::Incompatible(_) => code::DATABASE_NEWER,
        SetupError::MigrationMismatch(_) | SetupError::ForeignTables(_) => code::DATABASE_FOREIGN,
        SetupError::UnfinishedCopy => code::COPY_UNFINISHED,
        SetupError::PreparedStatements(_) => code::DATABASE_POOLER,
        SetupError::Denied(_) | SetupError::NoSchema(_) => code::DATABASE_RIGHTS,
    }
}
