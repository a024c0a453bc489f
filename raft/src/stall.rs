//! Notices work on the disk that makes no progress. It only watches the real work, so it needs no write of
//! its own.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A sync, or the applying of a batch, that takes this long has stalled.
pub const STALL_THRESHOLD: Duration = Duration::from_secs(3);

/// Watches operations that run one at a time.
#[derive(Debug, Default)]
pub(crate) struct StallDetector(Mutex<Timing>);

#[derive(Debug, Default)]
struct Timing {
    running_since: Option<Instant>,
    /// When the previous operation ended, if it had stalled.
    stall_ended_at: Option<Instant>,
}

#[expect(clippy::disallowed_methods, reason = "measures how long the disk takes")]
impl StallDetector {
    pub(crate) fn begin(&self) {
        self.0.lock().running_since = Some(Instant::now());
    }

    pub(crate) fn end(&self) {
        self.0.lock().end(Instant::now());
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.0.lock().is_stalled(Instant::now())
    }
}

impl Timing {
    fn end(&mut self, now: Instant) {
        self.stall_ended_at =
            self.running_since.take().filter(|since| now >= *since + STALL_THRESHOLD).map(|_| now);
    }

    fn is_stalled(&self, now: Instant) -> bool {
        // A disk that ends one operation every few seconds has not recovered in between.
        let follows_stall = self.stall_ended_at.is_some_and(|at| now < at + STALL_THRESHOLD);
        self.running_since.is_some_and(|since| follows_stall || now >= since + STALL_THRESHOLD)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "any instant will do")]
    fn a_stall_lasts_until_an_operation_ends_in_time() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut timing = Timing { running_since: Some(at(0)), stall_ended_at: None };
        assert!(!timing.is_stalled(at(2)));
        assert!(timing.is_stalled(at(3)));

        timing.end(at(4));
        timing.running_since = Some(at(4));
        assert!(timing.is_stalled(at(5)));

        timing.end(at(5));
        assert!(!timing.is_stalled(at(60)), "nothing runs");
        timing.running_since = Some(at(5));
        assert!(!timing.is_stalled(at(6)));
    }
}
