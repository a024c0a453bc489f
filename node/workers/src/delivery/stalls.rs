//! Tracks how long the attempts at one target have been running, to tell messages that hang from a target
//! that does. Pure: the caller passes the time.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The attempts in progress at one target. One that has run for longer than a threshold is *stalled*.
#[derive(Debug, Default)]
pub(super) struct StallTracker {
    /// When each began, oldest first.
    started: VecDeque<Instant>,
    /// The latest start of an attempt that has delivered its message.
    last_delivered: Option<Instant>,
}

impl StallTracker {
    pub(super) fn start(&mut self, started: Instant) {
        let position = self.started.partition_point(|other| *other <= started);
        self.started.insert(position, started);
    }

    /// Records the end of the attempt that began at `started`.
    pub(super) fn end(&mut self, started: Instant, is_delivered: bool) {
        self.remove(started);
        if is_delivered {
            self.last_delivered = self.last_delivered.max(Some(started));
        }
    }

    /// The same for a caller that does not ask what is [overtaken](Self::overtaken).
    pub(super) fn remove(&mut self, started: Instant) {
        if let Ok(position) = self.started.binary_search(&started) {
            self.started.remove(position);
        }
    }

    /// The number of stalled attempts.
    pub(super) fn stalled(&self, threshold: Duration, now: Instant) -> u32 {
        self.count(|started| now.saturating_duration_since(started) >= threshold)
    }

    /// The number of stalled attempts that a later one has overtaken. They say nothing about the target's
    /// load.
    pub(super) fn overtaken(&self, threshold: Duration, now: Instant) -> u32 {
        self.count(|started| Some(started) < self.last_delivered).min(self.stalled(threshold, now))
    }

    /// Whether another attempt that began no later than the one at `started` is still running, and has not
    /// stalled.
    pub(super) fn has_earlier(&self, started: Instant, threshold: Duration, now: Instant) -> bool {
        self.count(|other| other <= started) > self.stalled(threshold, now) + 1
    }

    /// The number of attempts in progress.
    pub(super) fn in_flight(&self) -> u32 {
        u32::try_from(self.started.len()).unwrap_or(u32::MAX)
    }

    /// The number of attempts, from the oldest on, whose start passes the test.
    fn count(&self, is_early: impl Fn(Instant) -> bool) -> u32 {
        u32::try_from(self.started.partition_point(|started| is_early(*started))).unwrap_or(u32::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn stalled_attempts_are_overtaken_only_by_a_later_delivery() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |millis| begin + Duration::from_millis(millis);
        let mut stalls = StallTracker::default();
        for millis in [0, 10, 10, 20, 30] {
            stalls.start(at(millis));
        }
        stalls.end(at(0), true);
        stalls.end(at(30), false);
        assert_eq!(stalls.stalled(SECOND, at(1_009)), 0);
        assert_eq!(stalls.stalled(SECOND, at(1_010)), 2);
        assert_eq!(stalls.overtaken(SECOND, at(5_000)), 0, "an earlier delivery and a later failure");
        stalls.start(at(40));
        stalls.end(at(40), true);
        assert_eq!(stalls.overtaken(SECOND, at(50)), 0, "they may still be answered");
        assert_eq!(stalls.overtaken(SECOND, at(1_020)), 3);
        stalls.end(at(10), false);
        assert_eq!(stalls.overtaken(SECOND, at(1_020)), 2);
    }
}
