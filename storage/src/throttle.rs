//! Slows a poll of the database down when it is expensive. While a session holds an old snapshot, every read
//! scans dead rows again.

use std::time::{Duration, Instant};

const MAX_DELAY: Duration = Duration::from_secs(10);

/// The delay after work that has just ended, so that the work takes about a twentieth of the time.
pub(crate) fn throttle_delay(started: Instant, now: Instant) -> Duration {
    (now.saturating_duration_since(started) * 20).min(MAX_DELAY)
}
