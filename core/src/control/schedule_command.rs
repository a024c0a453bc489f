//! What can be proposed about schedules.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{MessageId, ScheduleName, ServiceName};
use crate::schedule::{Definition, Skip};
use crate::time::Timestamp;

/// A command about a schedule. Needs [`Formats::V0_3`](crate::formats::Formats::V0_3).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleCommand {
    /// A caller's change.
    Change {
        name: ScheduleName,
        /// If set, the change is refused for a schedule with another sender.
        only_sender: Option<ServiceName>,
        /// The true date on the proposing node.
        date: Timestamp,
        change: ScheduleChange,
    },
    /// The leader records a run that is due. Replies with `Changed`.
    Fire {
        name: ScheduleName,
        /// No effect if the schedule is at another revision.
        revision: u64,
        /// No effect unless this is later than the schedule's cursor.
        date: Timestamp,
    },
    /// Like `Fire`, for a run that is left out.
    Skip {
        name: ScheduleName,
        /// As for `Fire`.
        revision: u64,
        skip: Skip,
    },
    /// The store has the message of a firing. Replies with `Changed`.
    Sent { message: MessageId },
}

/// What a caller can do with a schedule. All but `Run` leave it without owners, unlike a
/// [`ScheduleUpdate`](super::ScheduleUpdate).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScheduleChange {
    /// Creates or replaces it. Replies with `Schedule`.
    Put {
        definition: Arc<Definition>,
        /// See [`Schedule::put`](crate::schedule::Schedule::put).
        enabled: Option<bool>,
    },
    /// Enables or disables it. Replies with `Schedule`.
    SetEnabled {
        /// Whether it fires from now on.
        enabled: bool,
    },
    /// Fires it now, whatever its policies say. Replies with `Fired`.
    Run,
    /// Deletes it. Replies with `Done`.
    Delete,
}
