//! Schedules: messages that the hub sends at fixed times.
//!
//! The leader first records a [`Firing`] with a derived message id, and then sends it. So a firing has one
//! message id, whichever leader sends it. The state machine never computes a time, because nodes may have
//! different zone rules.
//!
//! A `date` in this module is the [true date](crate::time::Moment), not the cluster's time.

mod record;
mod timetable;
mod values;

pub use record::{
    CatchUp, Definition, Firing, MAX_MESSAGE_BYTES, MAX_SCHEDULES, Overlap, Refused, Run, Schedule, Skip,
    SkipReason,
};
pub use timetable::{Due, MAX_INTERVAL_S, MISFIRE_THRESHOLD, Timetable, Timing};
pub use values::{ScheduleField, ScheduleValues, ScheduledMessage};
