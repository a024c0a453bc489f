//! Why a round fails.

use hub_daemon::is_token_refusal;
use hub_storage::outgoing;
use message_hub_client::Error;
use tokio::time::error::Elapsed;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RoundError {
    #[error(transparent)]
    Database(#[from] outgoing::Error),
    #[error("the database does not respond")]
    DatabaseTimeout(#[from] Elapsed),
    #[error(
        "row {0} is sent, but cannot be deleted: a transaction has locked it, or a trigger or a policy keeps it"
    )]
    Undeletable(i64),
    #[error(transparent)]
    Token(Error),
    #[error("the hub's response does not match the request")]
    Mismatch,
    #[error(transparent)]
    Hub(Error),
}

impl From<Error> for RoundError {
    fn from(error: Error) -> Self {
        if is_token_refusal(&error) { Self::Token(error) } else { Self::Hub(error) }
    }
}
