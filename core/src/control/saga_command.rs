//! What can be proposed about sagas.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::formats::Formats;
use crate::id::{MessageId, SagaId};
use crate::saga::{Definition, Limits, Report, Resolution, Signal};
use crate::time::Timestamp;

/// A command about sagas. Replies with `Saga`, unless it says otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SagaCommand {
    /// Starts a saga. The same owner and idempotency key return the same saga as long as it is kept.
    Start {
        /// A new id.
        id: SagaId,
        definition: Arc<Definition>,
        /// Refused if the other sagas leave no room within these.
        limits: Limits,
    },
    /// The leader reports the end of a message. Replies with `Changed`.
    Advance {
        id: SagaId,
        /// No effect unless this is its current message.
        message: MessageId,
        /// How it has ended.
        report: Report,
    },
    /// See [`Saga::abort_under`](crate::saga::Saga::abort_under).
    Abort { id: SagaId },
    /// See [`Saga::retry`](crate::saga::Saga::retry).
    Retry {
        id: SagaId,
        /// The message at which it is stuck. The proposer has made sure that it cannot be delivered any more.
        message: MessageId,
    },
    /// See [`Saga::resolve`](crate::saga::Saga::resolve).
    Resolve {
        id: SagaId,
        /// As for `Retry`.
        message: MessageId,
        /// The operator's word.
        resolution: Resolution,
    },
    /// Forgets sagas that the archive has. Replies with `Changed`.
    Forget { ids: Vec<SagaId> },
    /// Makes all open sagas stuck, after a recovery. Replies with `Done`.
    MarkRestored,
    /// Erases a saga if it has ended, and is not forgotten yet. Replies with `Done`.
    Erase {
        id: SagaId,
        /// The time that it shows.
        at: Timestamp,
    },
    /// See [`Saga::signal`](crate::saga::Saga::signal). No limit applies.
    Signal { id: SagaId, signal: Signal },
    /// The leader ends the waits whose time is over. Replies with `Changed`.
    TimeOutWaits {
        /// The sagas. No effect on one that has gone on, or whose wait still has time.
        ids: Vec<SagaId>,
    },
    /// An operator ends a wait before its time.
    ExpireWait {
        id: SagaId,
        /// The index of the step at which it waits.
        step: usize,
    },
    /// The leader reports that a pivot cannot be withdrawn. Replies with `Changed`.
    RefuseAbort {
        id: SagaId,
        /// No effect unless this is its current message.
        message: MessageId,
    },
    /// See [`Saga::request_abort`](crate::saga::Saga::request_abort).
    RequestAbort { id: SagaId },
}

impl SagaCommand {
    /// The formats that the cluster must write before this is proposed.
    #[must_use]
    pub fn required_formats(&self) -> Formats {
        match self {
            Self::Start { definition, limits, .. } => {
                if definition.key.is_some() || definition.has_waits() || *limits != Limits::FIXED {
                    Formats::V0_6
                } else if definition.on_end.is_some() {
                    Formats::V0_5
                } else {
                    Formats::V0_3
                }
            }
            Self::Signal { .. }
            | Self::TimeOutWaits { .. }
            | Self::ExpireWait { .. }
            | Self::RefuseAbort { .. }
            | Self::RequestAbort { .. } => Formats::V0_6,
            Self::Erase { .. } => Formats::V0_4,
            Self::Advance { .. }
            | Self::Abort { .. }
            | Self::Retry { .. }
            | Self::Resolve { .. }
            | Self::Forget { .. }
            | Self::MarkRestored => Formats::V0_3,
        }
    }
}
