//! What a node learns from its calls to one target: counts in ten buckets for the window, facts that reach
//! back further, and the verdict.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::Config;
use crate::delivery::{Evidence, RetryPolicy};
use crate::time::Timestamp;

const BUCKETS: usize = 10;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Bucket {
    calls: u32,
    failures: u32,
    /// Calls that failed in any way, or were throttled.
    unsuccessful: u32,
    slow: u32,
}

/// A ring of buckets. Its cost does not depend on traffic. A call counts for 90 to 100 % of the window's
/// length.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Window {
    buckets: [Bucket; BUCKETS],
    /// Number of the newest bucket since the epoch, and how long each is, in milliseconds.
    newest: i64,
    width: i64,
    consecutive: u32,
    streak_began: Option<Timestamp>,
    last_success: Option<Timestamp>,
    last_failure: Option<Timestamp>,
}

impl Window {
    /// Counts a call that ended at `now`. One that says nothing about the target is not counted.
    pub fn record(&mut self, call: &CallSample, config: &Config, now: Timestamp) {
        if call.evidence == Evidence::NotCounted {
            return;
        }
        self.rotate(config, now);
        let failed = call.evidence == Evidence::Failure;
        let slow = config.is_slow(call.took);
        if let Some(bucket) = self.bucket(self.newest) {
            bucket.calls = bucket.calls.saturating_add(1);
            bucket.failures = bucket.failures.saturating_add(u32::from(failed));
            bucket.unsuccessful =
                bucket.unsuccessful.saturating_add(u32::from(call.evidence != Evidence::Success));
            bucket.slow = bucket.slow.saturating_add(u32::from(slow));
        }
        match call.evidence {
            Evidence::Success => {
                self.consecutive = 0;
                self.streak_began = None;
                self.last_success = Some(now);
            }
            Evidence::Failure | Evidence::Ambiguous => {
                self.consecutive = self.consecutive.saturating_add(1);
                self.streak_began = self.streak_began.or(Some(now));
                self.last_failure = Some(now);
            }
            Evidence::Repeated | Evidence::Throttle | Evidence::NotCounted => self.last_failure = Some(now),
        }
    }

    /// What the node knows at `now`.
    #[must_use]
    pub fn snapshot(&self, config: &Config, now: Timestamp) -> WindowSnapshot {
        self.sum(config, now, |bucket| bucket.failures)
    }

    /// The same for display: its `failures` are all calls that did not succeed, whether or not they count
    /// towards a verdict.
    #[must_use]
    pub fn summary(&self, config: &Config, now: Timestamp) -> WindowSnapshot {
        self.sum(config, now, |bucket| bucket.unsuccessful)
    }

    fn sum(&self, config: &Config, now: Timestamp, failures: impl Fn(&Bucket) -> u32) -> WindowSnapshot {
        let mut turned = self.clone();
        turned.rotate(config, now);
        let mut counts = Counts { consecutive: turned.consecutive, ..Counts::default() };
        let mut bad_since = None;
        for age in (0..BUCKETS as i64).rev() {
            let number = turned.newest.saturating_sub(age);
            let began = Timestamp::from_millis(number.saturating_mul(turned.width));
            let Some(bucket) = turned.bucket(number) else { continue };
            counts.calls = counts.calls.saturating_add(bucket.calls);
            counts.failures = counts.failures.saturating_add(failures(bucket));
            counts.slow = counts.slow.saturating_add(bucket.slow);
            if failures(bucket) > 0 || bucket.slow > 0 {
                bad_since = bad_since.or(Some(began));
            }
        }
        WindowSnapshot {
            counts,
            streak_began: turned.streak_began,
            bad_since,
            last_success: turned.last_success,
            last_failure: turned.last_failure,
        }
    }

    /// Failures since the last success, without throttles and repeats.
    #[must_use]
    pub const fn consecutive(&self) -> u32 {
        self.consecutive
    }

    /// When the first of these failures was seen.
    #[must_use]
    pub const fn streak_began(&self) -> Option<Timestamp> {
        self.streak_began
    }

    /// The newest failure or throttle.
    #[must_use]
    pub const fn last_failure(&self) -> Option<Timestamp> {
        self.last_failure
    }

    fn bucket(&mut self, number: i64) -> Option<&mut Bucket> {
        usize::try_from(number.rem_euclid(BUCKETS as i64)).ok().and_then(|at| self.buckets.get_mut(at))
    }

    /// Empties the buckets whose time has passed. If the clock was set back, calls still count in the newest
    /// bucket. If the window's length has changed, all counted calls are treated as if they had ended now.
    fn rotate(&mut self, config: &Config, now: Timestamp) {
        let width = i64::from(config.window_s.max(1)) * 100;
        let number = now.as_millis().div_euclid(width);
        if width != self.width {
            let sum = self.buckets.iter().fold(Bucket::default(), |sum, bucket| Bucket {
                calls: sum.calls.saturating_add(bucket.calls),
                failures: sum.failures.saturating_add(bucket.failures),
                unsuccessful: sum.unsuccessful.saturating_add(bucket.unsuccessful),
                slow: sum.slow.saturating_add(bucket.slow),
            });
            (self.buckets, self.newest, self.width) = ([Bucket::default(); BUCKETS], number, width);
            if let Some(bucket) = self.bucket(number) {
                *bucket = sum;
            }
            return;
        }
        let passed = number.saturating_sub(self.newest).clamp(0, BUCKETS as i64);
        for back in 0..passed {
            if let Some(bucket) = self.bucket(number.saturating_sub(back)) {
                *bucket = Bucket::default();
            }
        }
        self.newest = self.newest.max(number);
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct CallSample {
    /// What its answer says about the target.
    pub evidence: Evidence,
    /// How long it took.
    pub took: Duration,
    /// How long the target asked callers to wait.
    pub retry_after: Option<Duration>,
}

impl CallSample {
    /// A call whose answer asked for a pause of `asked`. The pause counts only if the target throttles, and
    /// only up to [`RetryPolicy::max_retry_after`].
    #[must_use]
    pub fn new(
        evidence: Evidence,
        took: Duration,
        retry_after: Option<Duration>,
        policy: &RetryPolicy,
    ) -> Self {
        let retry_after = retry_after.filter(|_| evidence == Evidence::Throttle);
        Self { evidence, took, retry_after: retry_after.map(|wait| wait.min(policy.max_retry_after())) }
    }
}

/// Counts of the calls in one window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Counts {
    /// Calls that say something about the target.
    pub calls: u32,
    /// Those that failed in a way that no message can cause.
    pub failures: u32,
    /// Those that took too long, whatever their outcome.
    pub slow: u32,
    /// Failures since the last success, without throttles and repeats. Not limited to the window.
    pub consecutive: u32,
}

/// What a node knows about a target at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct WindowSnapshot {
    pub counts: Counts,
    /// First failure since the last success.
    pub streak_began: Option<Timestamp>,
    /// Earliest time in the window at which a call may have been bad (failed or slow).
    pub bad_since: Option<Timestamp>,
    /// Newest success.
    pub last_success: Option<Timestamp>,
    /// Newest failure or throttle.
    pub last_failure: Option<Timestamp>,
}

/// Why a verdict is unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// Too many consecutive failures.
    Consecutive,
    /// Too large a share of failed calls.
    FailureRate,
    /// Too large a share of slow calls.
    SlowRate,
}

impl Cause {
    /// The verdict on the counts: `None` means healthy.
    #[must_use]
    pub const fn from_counts(counts: &Counts, config: &Config) -> Option<Self> {
        if counts.consecutive >= config.failure_threshold {
            return Some(Self::Consecutive);
        }
        if counts.calls < config.min_calls || counts.calls == 0 {
            return None;
        }
        if reaches_rate(counts.failures, counts.calls, config.failure_permille) {
            return Some(Self::FailureRate);
        }
        if config.slow_ms.is_some() && reaches_rate(counts.slow, counts.calls, config.slow_permille) {
            return Some(Self::SlowRate);
        }
        None
    }

    /// Whether a verdict of this cause rests on ambiguous failures alone, so that bad messages can explain
    /// it.
    #[must_use]
    pub fn is_ambiguous(self, counts: &Counts) -> bool {
        self == Self::Consecutive && counts.failures == 0
    }

    /// Whether counts with a fresh success contradict a verdict of this cause. One success ends a streak, but
    /// says nothing about a rate: that takes a third of `min_calls`, with both rates below their limits.
    #[must_use]
    pub fn is_contradicted(self, counts: &Counts, config: &Config) -> bool {
        if Self::from_counts(counts, config).is_some() {
            return false;
        }
        if self == Self::Consecutive {
            return true;
        }
        let enough = counts.calls.saturating_mul(3) >= config.min_calls && counts.calls > 0;
        let slow = config.slow_ms.is_some() && reaches_rate(counts.slow, counts.calls, config.slow_permille);
        enough && !slow && !reaches_rate(counts.failures, counts.calls, config.failure_permille)
    }
}

const fn reaches_rate(part: u32, whole: u32, permille: u16) -> bool {
    part as u64 * 1_000 >= whole as u64 * permille as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_target_that_throttles_gets_a_pause_and_never_more_than_the_policy_allows() {
        let hour = Some(Duration::from_secs(3_600));
        let policy = RetryPolicy::default();
        let pause = |evidence| CallSample::new(evidence, Duration::ZERO, hour, &policy).retry_after;
        assert_eq!(pause(Evidence::Throttle), Some(policy.max_retry_after()));
        for evidence in [Evidence::Success, Evidence::Failure, Evidence::NotCounted] {
            assert_eq!(pause(evidence), None, "{evidence:?}");
        }
    }
}
