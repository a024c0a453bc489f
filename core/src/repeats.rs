//! Limits how often repeated events are reported, and counts those in between.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Time between two log lines about events of one kind.
const REST: Duration = Duration::from_secs(10);

/// Decides which events to report. A caller with many kinds should regularly ask which ones were [left out](Self::left_out):
/// this also forgets them.
#[derive(Debug)]
pub struct Repeats<K>(Mutex<HashMap<K, Told>>);

/// When an event was last reported, and how many of its kind were left out since.
#[derive(Debug)]
struct Told {
    at: Instant,
    unsaid: u64,
}

impl<K> Default for Repeats<K> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<K: Eq + Hash> Repeats<K> {
    /// Whether to report an event of this kind now, and how many were left out since the last report.
    pub fn may_tell(&self, kind: K, now: Instant) -> Option<u64> {
        let mut kinds = self.0.lock();
        match kinds.get_mut(&kind) {
            Some(told) if now.saturating_duration_since(told.at) < REST => {
                told.unsaid += 1;
                None
            }
            before => {
                let unsaid = before.map_or(0, |told| told.unsaid);
                kinds.insert(kind, Told { at: now, unsaid: 0 });
                Some(unsaid)
            }
        }
    }
}

impl<K: Eq + Hash + Clone> Repeats<K> {
    /// The kinds that have not been reported for a while, and how many events of each were left out. Forgets them.
    pub fn left_out(&self, now: Instant) -> Vec<(K, u64)> {
        let mut kinds = self.0.lock();
        let over = |told: &Told| now.saturating_duration_since(told.at) >= REST;
        let left = kinds.iter().filter(|(_, told)| over(told) && told.unsaid > 0);
        let left: Vec<(K, u64)> = left.map(|(kind, told)| (kind.clone(), told.unsaid)).collect();
        kinds.retain(|_, told| !over(told));
        left
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_told_and_those_like_it_are_counted() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let repeats = Repeats::default();
        assert_eq!(repeats.may_tell("away", at(0)), Some(0));
        assert_eq!(repeats.may_tell("away", at(1)), None);
        assert_eq!(repeats.may_tell("unknown", at(2)), Some(0), "another kind has its own line");
        assert_eq!(repeats.may_tell("away", at(9)), None);
        assert_eq!(repeats.may_tell("away", at(10)), Some(2));
        assert_eq!(repeats.may_tell("away", at(11)), None);
        assert_eq!(repeats.left_out(at(12)), []);
        assert_eq!(repeats.left_out(at(20)), [("away", 1)]);
        assert_eq!(repeats.left_out(at(40)), []);
        assert_eq!(repeats.may_tell("away", at(60)), Some(0));
    }
}
