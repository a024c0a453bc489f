//! Time: how the hub represents times, and how a leader keeps the cluster's time.

mod calendar;
mod leader_clock;
mod offset;
mod timestamp;

pub use calendar::with_dates;
pub use leader_clock::{ClockSample, LeaderClock, SkewedClock};
pub use offset::{CalendarOffset, Moment};
pub use timestamp::Timestamp;
