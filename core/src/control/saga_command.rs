//! What can be proposed about sagas.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{MessageId, SagaId};
use crate::saga::{Definition, Report, Resolution};
use crate::time::Timestamp;

/// A command about sagas. Needs [`Formats::V0_3`](super::Formats::V0_3). Replies with `Saga`, unless it says
/// otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SagaCommand {
    /// Starts a saga. The same owner and key return the same saga as long as it is kept.
    Start {
        /// A new id.
        id: SagaId,
        /// Its definition.
        definition: Arc<Definition>,
    },
    /// The leader reports the end of a message. Replies with `Changed`.
    Advance {
        /// The saga.
        id: SagaId,
        /// No effect unless this is its current message.
        message: MessageId,
        /// How it has ended.
        report: Report,
    },
    /// See [`Saga::abort`](crate::saga::Saga::abort).
    Abort {
        /// The saga.
        id: SagaId,
    },
    /// See [`Saga::retry`](crate::saga::Saga::retry).
    Retry {
        /// The saga.
        id: SagaId,
        /// The message at which it is stuck. The proposer has made sure that it cannot be delivered any more.
        message: MessageId,
    },
    /// See [`Saga::resolve`](crate::saga::Saga::resolve).
    Resolve {
        /// The saga.
        id: SagaId,
        /// As for `Retry`.
        message: MessageId,
        /// The operator's word.
        resolution: Resolution,
    },
    /// Forgets sagas that the archive has. Replies with `Changed`.
    Forget {
        /// The sagas.
        ids: Vec<SagaId>,
    },
    /// Makes all open sagas stuck, after a recovery. Replies with `Done`.
    MarkRestored,
    /// Erases a saga if it has ended, and is not forgotten yet. Needs
    /// [`Formats::V0_4`](super::Formats::V0_4). Replies with `Done`.
    Erase {
        /// The saga.
        id: SagaId,
        /// The time that it shows.
        at: Timestamp,
    },
}
