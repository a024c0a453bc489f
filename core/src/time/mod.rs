//! Time: how the hub represents times, and how a leader keeps the cluster's time.

mod calendar;
mod leader_clock;
mod offset;

pub use calendar::with_dates;
pub use hub_types::time::Timestamp;
pub use leader_clock::{ClockSample, LeaderClock, SkewedClock};
pub use offset::{CalendarOffset, Moment};
