//! The machine's clocks.

use std::time::{Duration, Instant, SystemTime};

use hub_core::time::Timestamp;

/// The clocks that a node reads. Tests supply their own.
pub trait TimeSource: Send + Sync + 'static {
    /// The wall clock. It may jump.
    fn wall(&self) -> Timestamp;
    /// Time since the machine booted, suspended time included.
    fn since_boot(&self) -> Duration;
    /// A monotonic clock.
    fn instant(&self) -> Instant;
}

/// Why this wall clock cannot be right, if it is plainly wrong: a machine without a battery starts in 1970,
/// and learns the date a little later.
#[must_use]
pub fn implausible_clock(wall: Timestamp) -> Option<String> {
    (wall < Timestamp::EARLIEST_NOW).then(|| {
        let shown = wall.to_string();
        let date = shown.split('T').next().unwrap_or_default();
        format!(
            "this machine's clock shows {date}, when this program did not exist yet; correct the clock (NTP)"
        )
    })
}

/// This machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct SystemTimeSource;

impl TimeSource for SystemTimeSource {
    #[expect(clippy::disallowed_methods, reason = "this is the adapter of the Clock port")]
    fn wall(&self) -> Timestamp {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Timestamp::from_millis(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }

    fn since_boot(&self) -> Duration {
        hub_platform::since_boot()
    }

    #[expect(clippy::disallowed_methods, reason = "this is the adapter of the Clock port")]
    fn instant(&self) -> Instant {
        Instant::now()
    }
}
