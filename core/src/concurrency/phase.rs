//! The phases of the limiter, and the size of a round's sample in each.

use super::round::Measurement;

/// A round samples at least this many calls, unless it is part of a recovery.
const MIN_SAMPLE: f64 = 4.0;
/// A round samples at most this many times the limit.
const MAX_SAMPLE_RATIO: f64 = 4.0;
/// A round should know its mean latency within this part.
const PRECISION: f64 = 0.1;

/// What the limiter is doing.
#[derive(Clone, Copy, Debug)]
pub(super) enum Phase {
    /// The limit doubles in each round, for as long as the throughput follows.
    SlowStart,
    /// The limit falls in each round, until the latency stops falling. This measures the baseline.
    Drain(Drain),
    /// The limit grows in increasing steps, until the queue has its allowed length.
    Steady,
    /// After timeouts, the limit is at its floor until a round has measured the service anew.
    Restart(Restart),
    /// Slow start after timeouts. Up to `target`, it doubles the limit even close to the timeout.
    Recovery { target: f64 },
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Drain {
    /// The last round before it.
    pub(super) before: Measurement,
    /// The highest throughput since then.
    pub(super) throughput: f64,
    pub(super) trigger: DrainTrigger,
}

/// What has begun a drain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DrainTrigger {
    EndOfSlowStart,
    SharpRise,
    Clock,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Restart {
    /// The target of the recovery that follows.
    pub(super) target: f64,
    /// The limit with which that recovery begins, if the service seems only to have frozen.
    pub(super) resume_at: Option<f64>,
    /// Whether the service may still be working on calls that have timed out.
    pub(super) has_abandoned_calls: bool,
}

impl Phase {
    pub(super) const fn is_slow_start(self) -> bool {
        matches!(self, Self::SlowStart | Self::Recovery { .. })
    }

    /// Whether twice this limit is known to have worked before the service failed.
    pub(super) fn is_below_target(self, limit: f64) -> bool {
        match self {
            Self::Restart(Restart { target, .. }) | Self::Recovery { target } => 2.0 * limit <= target,
            Self::SlowStart | Self::Drain(_) | Self::Steady => false,
        }
    }

    /// How many calls a round samples. `variation` is the coefficient of variation of the latencies, if any
    /// round has measured it.
    pub(super) fn sample_size(self, limit: f64, variation: Option<f64>) -> u32 {
        let precise = variation.map_or(limit, |variation| (variation / PRECISION).powi(2));
        let most = MAX_SAMPLE_RATIO * limit;

        let size = match self {
            Self::Drain(_) => precise.clamp(2.0 * limit, most),
            Self::Steady => precise.clamp(limit / 2.0, most).max(MIN_SAMPLE),
            _ if self.is_below_target(limit) => limit,
            Self::SlowStart | Self::Restart(_) | Self::Recovery { .. } => {
                precise.clamp(limit / 2.0, limit).max(MIN_SAMPLE)
            }
        };
        size as u32
    }
}
