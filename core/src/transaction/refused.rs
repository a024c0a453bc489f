//! Why a transaction refused a command.

use serde::{Deserialize, Serialize};

use super::Status;
use crate::id::{BranchId, ServiceName};

/// Why a transaction refused a command. Nothing changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The transaction is not known: it was never begun, or has ended and was forgotten.
    #[error("no such transaction")]
    Missing,
    /// Nothing can join any more.
    #[error("the transaction is {status}: nothing can join any more")]
    NotActive { status: Status },
    /// Something joined in the meantime.
    #[error("the transaction is at version {current}")]
    Version { current: u64 },
    /// The branch already exists, with another participant.
    #[error("branch {branch} already exists")]
    BranchTaken { branch: BranchId },
    /// No such service is registered.
    #[error("no service {service} is registered")]
    NoParticipant { service: ServiceName },
    /// The transaction has no such branch.
    #[error("the transaction has no such branch")]
    NoBranch,
    /// Only a branch that was sent the decision, and has not finished with it, can be settled by hand.
    #[error("the branch is not waiting to be settled")]
    NotOpen,
    /// Too many are open or waiting to be archived.
    #[error("{open} transactions are open or waiting to be archived")]
    TooMany {
        /// How many.
        open: u64,
    },
    /// The metadata that open transactions hold for single participants takes up all the room for it.
    #[error("the metadata for single participants takes up all the room for it")]
    MetadataFull,
    /// The idempotency key was used for another transaction.
    #[error("the idempotency key was used for another transaction")]
    KeyReused,
    /// The service takes part in transactions that have not ended.
    #[error("the service has {open} open branches")]
    BranchesOpen {
        /// How many.
        open: u32,
    },
}
