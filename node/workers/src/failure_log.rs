//! Logs the failures of steps that a worker tries again. Every election causes a few, so only those that last
//! are warnings.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// A step that has not failed for this long counts as recovered.
const RECOVERED_AFTER: Duration = Duration::from_secs(30);
/// How long a step must keep failing before the first warning.
const WARN_AFTER: Duration = Duration::from_secs(30);
/// Time between two warnings about one step.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Logs a failure like `tracing::debug!`. If this call site keeps failing, it logs a warning instead, once in
/// [`WARN_INTERVAL`].
macro_rules! log_failure {
    ($($event:tt)+) => {{
        static FAILURES: $crate::failure_log::Failures = $crate::failure_log::Failures::new();
        match FAILURES.record() {
            Some(duration) => tracing::warn!(failing_for_s = duration.as_secs(), $($event)+),
            None => tracing::debug!($($event)+),
        }
    }};
}
pub(super) use log_failure;

/// The recent failures of one step.
pub(super) struct Failures(Mutex<Option<Streak>>);

/// Failures without a recovery between them.
#[derive(Clone, Copy)]
struct Streak {
    first: Instant,
    last: Instant,
    next_warning: Instant,
}

impl Failures {
    pub(super) const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Records a failure. If a warning is due, returns for how long the step has been failing.
    pub(super) fn record(&self) -> Option<Duration> {
        #[expect(clippy::disallowed_methods, reason = "only the level of a log line depends on it")]
        let now = Instant::now();
        self.record_at(now)
    }

    fn record_at(&self, now: Instant) -> Option<Duration> {
        let mut current = self.0.lock();
        current.take_if(|streak| now.duration_since(streak.last) >= RECOVERED_AFTER);
        let streak = current.get_or_insert(Streak { first: now, last: now, next_warning: now + WARN_AFTER });
        streak.last = now;
        if now < streak.next_warning {
            return None;
        }

        streak.next_warning = now + WARN_INTERVAL;
        Some(now.duration_since(streak.first))
    }
}

#[cfg(test)]
mod tests {
    use hub_core::port::Clock as _;

    use super::*;
    use crate::clock::HubClock;

    /// The warnings for failures at these seconds: when each is logged, and for how long the step had failed.
    fn warnings(seconds: impl Iterator<Item = u64>) -> Vec<(u64, u64)> {
        let start = HubClock::default().instant();
        let failures = Failures::new();
        let fail = |second| failures.record_at(start + Duration::from_secs(second));
        seconds.filter_map(|second| Some((second, fail(second)?.as_secs()))).collect()
    }

    #[test]
    fn a_step_that_keeps_failing_warns_once_a_minute() {
        assert_eq!(warnings(0..200), [(30, 30), (90, 90), (150, 150)]);
    }

    #[test]
    fn short_outages_cause_no_warning_and_do_not_add_up() {
        assert_eq!(warnings((0..20).chain(50..70).chain(100..140)), [(130, 30)]);
    }
}
