//! How slow start raises the limit within a round of long, uneven calls.

use std::time::Duration;

use crate::time::Timestamp;

/// A round of calls that are quicker than this ends soon enough by itself.
const LONG_ROUND: Duration = Duration::from_secs(5);
/// A call that is quicker than this may have bypassed the queue in which the slow ones wait.
const QUICK_CALL: Duration = Duration::from_secs(1);
/// The limit rises to at most this many times the calls that the service was working on.
const MAX_GAIN: f64 = 3.0;
/// If the service can take no more, a slow call may then take up to this part of the timeout.
const PART_OF_TIMEOUT: f64 = 0.9;
/// Calls that begin together may arrive in any order, and would then seem to overtake each other. So a rise
/// is spread over this time.
const RISE_TIME: Duration = Duration::from_secs(2);

/// A linear rise of the limit.
#[derive(Clone, Copy, Debug)]
pub(super) struct LinearRamp {
    pub(super) from: f64,
    pub(super) to: f64,
    pub(super) since: Timestamp,
}

impl LinearRamp {
    /// How many calls the service may get for each that it was working on when one completed that `took` this
    /// long. `None` if that call is no reason for a rise. `peak` is the highest recent latency.
    pub(super) fn gain(took: Duration, peak: Duration, timeout: Duration) -> Option<f64> {
        if took < QUICK_CALL || peak < LONG_ROUND {
            return None;
        }

        // Each further call for a busy worker lengthens the wait by a typical call.
        let typical = (took + peak) / 2;
        let spare = timeout.mul_f64(PART_OF_TIMEOUT).saturating_sub(peak);
        Some((1.0 + spare.div_duration_f64(typical)).min(MAX_GAIN))
    }

    pub(super) fn limit_at(self, now: Timestamp) -> f64 {
        let part = now.since(self.since).div_duration_f64(RISE_TIME).min(1.0);
        self.from + (self.to - self.from) * part
    }

    pub(super) fn has_ended(self, now: Timestamp) -> bool {
        now.since(self.since) >= RISE_TIME
    }
}
