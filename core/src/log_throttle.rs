//! Limits how often repeated events are reported, and counts those in between.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time between two log lines about events of one kind.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// Decides which events to report. A caller with many kinds should regularly ask which ones were
/// [suppressed](Self::take_suppressed): this also forgets them.
#[derive(Debug)]
pub struct LogThrottle<K>(Mutex<HashMap<K, LastLogged>>);

/// When an event was last reported, and how many of its kind were suppressed since.
#[derive(Debug)]
struct LastLogged {
    at: Instant,
    suppressed: u64,
}

impl<K> Default for LogThrottle<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> LogThrottle<K> {
    /// How many kinds it remembers.
    pub fn kinds(&self) -> usize {
        self.0.lock().len()
    }

    /// Whether to report an event of this kind now, and how many were suppressed since the last report.
    pub fn should_log(&self, kind: K, now: Instant) -> Option<u64> {
        let mut kinds = self.0.lock();
        match kinds.get_mut(&kind) {
            Some(last) if now.saturating_duration_since(last.at) < LOG_INTERVAL => {
                last.suppressed += 1;
                None
            }
            before => {
                let suppressed = before.map_or(0, |last| last.suppressed);
                kinds.insert(kind, LastLogged { at: now, suppressed: 0 });
                Some(suppressed)
            }
        }
    }
}

impl<K: Eq + Hash + Clone> LogThrottle<K> {
    /// The kinds that have not been reported for a while, and how many events of each were suppressed.
    /// Forgets them.
    pub fn take_suppressed(&self, now: Instant) -> Vec<(K, u64)> {
        let mut kinds = self.0.lock();
        let over = |last: &LastLogged| now.saturating_duration_since(last.at) >= LOG_INTERVAL;
        let left = kinds.iter().filter(|(_, last)| over(last) && last.suppressed > 0);
        let left: Vec<(K, u64)> = left.map(|(kind, last)| (kind.clone(), last.suppressed)).collect();
        kinds.retain(|_, last| !over(last));
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_is_logged_and_its_repeats_are_counted() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let throttle = LogThrottle::default();
        assert_eq!(throttle.should_log("away", at(0)), Some(0));
        assert_eq!(throttle.should_log("away", at(1)), None);
        assert_eq!(throttle.should_log("unknown", at(2)), Some(0), "another kind has its own line");
        assert_eq!(throttle.should_log("away", at(9)), None);
        assert_eq!(throttle.should_log("away", at(10)), Some(2));
        assert_eq!(throttle.should_log("away", at(11)), None);
        assert_eq!(throttle.take_suppressed(at(12)), []);
        assert_eq!(throttle.take_suppressed(at(20)), [("away", 1)]);
        assert_eq!(throttle.take_suppressed(at(40)), []);
        assert_eq!(throttle.should_log("away", at(60)), Some(0));
    }
}
