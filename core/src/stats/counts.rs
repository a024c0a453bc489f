//! What is counted for each pair of a sender and a target.

use std::ops::AddAssign;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The upper bounds of the histogram of attempts, in milliseconds. The last is the longest lease. Nodes
/// exchange histograms, so all versions must have the same bounds.
const DURATION_BOUNDS_MS: [u32; 18] = [
    1, 2, 5, 10, 20, 50, 100, 200, 500, 1_000, 2_000, 5_000, 10_000, 30_000, 60_000, 300_000, 3_600_000,
    43_200_000,
];

/// Messages and attempts within a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// New messages.
    pub accepted: u64,
    /// Attempts that succeeded.
    pub delivered: u64,
    /// All other attempts.
    pub failed: u64,
    durations: [u32; DURATION_BOUNDS_MS.len()],
    /// The longest attempt, rounded up. Nodes of version 0.3 leave it out.
    #[serde(default)]
    longest_ms: u32,
}

impl Counts {
    pub(super) fn one_message() -> Self {
        Self { accepted: 1, ..Self::default() }
    }

    pub(super) fn one_attempt(is_delivered: bool, took: Option<Duration>) -> Self {
        let mut counts =
            Self { delivered: is_delivered.into(), failed: (!is_delivered).into(), ..Self::default() };
        if let Some(took) = took {
            let bucket =
                DURATION_BOUNDS_MS.partition_point(|bound| Duration::from_millis((*bound).into()) < took);
            if let Some(count) = counts.durations.get_mut(bucket.min(DURATION_BOUNDS_MS.len() - 1)) {
                *count = 1;
            }
            counts.longest_ms = u32::try_from(took.as_nanos().div_ceil(1_000_000)).unwrap_or(u32::MAX);
        }
        counts
    }

    /// The share of the attempts that failed; `None` without attempts.
    #[must_use]
    pub fn error_ratio(&self) -> Option<f64> {
        let attempts = self.delivered + self.failed;
        (attempts > 0).then(|| self.failed as f64 / attempts as f64)
    }

    /// The 95th percentile of the attempts' durations, interpolated within its bucket, and never above the
    /// longest; `None` without attempts.
    #[must_use]
    pub fn p95_ms(&self) -> Option<f64> {
        let counts = self.durations.map(f64::from);
        let longest = f64::from(self.longest_ms);
        let mut rank = 0.95 * counts.iter().sum::<f64>();
        let mut lower = 0.0;

        for (count, upper) in counts.into_iter().zip(DURATION_BOUNDS_MS.map(f64::from)) {
            if count > 0.0 && rank <= count {
                // Buckets are wide: one reaches from one minute to five.
                let upper = if longest > lower { upper.min(longest) } else { upper };
                return Some(lower + (upper - lower) * rank / count);
            }
            rank -= count;
            lower = upper;
        }
        None
    }
}

impl AddAssign<&Self> for Counts {
    fn add_assign(&mut self, other: &Self) {
        self.accepted += other.accepted;
        self.delivered += other.delivered;
        self.failed += other.failed;
        self.longest_ms = self.longest_ms.max(other.longest_ms);
        for (own, other) in self.durations.iter_mut().zip(other.durations) {
            *own = own.saturating_add(other);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_and_the_error_ratio_come_from_all_attempts() {
        let mut counts = Counts::one_message();
        assert_eq!((counts.p95_ms(), counts.error_ratio()), (None, None));
        for millis in 1..=100 {
            counts += &Counts::one_attempt(millis > 25, Some(Duration::from_millis(millis)));
        }
        assert_eq!((counts.p95_ms(), counts.error_ratio()), (Some(95.0), Some(0.25)));
        assert!(Counts::one_attempt(true, Some(Duration::MAX)).p95_ms() > Some(3_600_000.0));
    }

    #[test]
    fn the_percentile_is_never_above_the_longest_attempt() {
        let mut counts = Counts::default();
        for seconds in [2, 5, 20, 40, 65, 70] {
            counts += &Counts::one_attempt(true, Some(Duration::from_secs(seconds)));
        }

        let p95 = counts.p95_ms().unwrap();
        assert!((65_000.0..=70_000.0).contains(&p95), "{p95}");
    }

    #[test]
    fn counts_without_their_longest_attempt_keep_the_whole_bucket() {
        let mut sent =
            serde_json::to_value(Counts::one_attempt(true, Some(Duration::from_secs(70)))).unwrap();
        sent.as_object_mut().unwrap().remove("longest_ms").unwrap();

        let counts: Counts = serde_json::from_value(sent).unwrap();
        assert!(counts.p95_ms() > Some(70_000.0));
    }
}
