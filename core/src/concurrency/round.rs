//! One round of the limiter: a sample of the calls that begin under one limit, and what they measure.

use std::time::Duration;

use super::LoadSignal;
use crate::time::Timestamp;

/// A round samples calls for at least this long, so that one pause of the scheduler does not decide it.
const MIN_SAMPLING_TIME: Duration = Duration::from_millis(50);
/// A round does not wait for the slowest one in this many calls.
const STRAGGLER_RATIO: u32 = 20;
/// No mean latency counts as lower than this, in seconds, because throughputs are divided by it.
const MIN_LATENCY: f64 = 1e-6;

/// The true mean is probably less than this many standard errors below the measured one.
const LOWER_ERRORS: f64 = 1.5;
/// A slow call takes this many standard deviations longer than the mean.
pub(super) const SLOW_DEVIATIONS: f64 = 2.0;
/// A load that has grown by this factor is clearly higher.
const CLEAR_GROWTH: f64 = 1.2;
/// The throughput keeps pace while the latency grows by at most this power of the load's growth.
const LATENCY_EXPONENT: f64 = 0.25;
/// The calls of a round did not queue if the service was working on this part of them at once.
const CONCURRENT_PART: f64 = 0.8;

/// More calls of a round than these are not stray.
const STRAY_REJECTIONS: ErrorThreshold = ErrorThreshold { calls: 2, one_in: 8 };
const STRAY_FAILURES: ErrorThreshold = ErrorThreshold { calls: 2, one_in: 2 };
const STRAY_TIMEOUTS: ErrorThreshold = ErrorThreshold { calls: 1, one_in: 10 };

/// A few `calls`, and beyond them one in so many.
#[derive(Clone, Copy)]
struct ErrorThreshold {
    calls: u32,
    one_in: u32,
}

impl ErrorThreshold {
    const fn is_exceeded(self, count: u32, of: u32) -> bool {
        count > self.calls + of / self.one_in
    }
}

/// What a round has measured. Times are in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    /// The most calls that were in flight.
    pub(super) load: f64,
    pub(super) latency: f64,
    /// The standard error of that mean.
    pub(super) error: f64,
    /// The standard deviation of the latencies.
    pub(super) deviation: f64,
    pub(super) count: f64,
}

impl Measurement {
    /// Calls a second, by Little's law.
    pub(super) fn throughput(&self) -> f64 {
        self.load / self.latency
    }

    /// The true mean is probably above this.
    pub(super) fn lower_mean(&self) -> f64 {
        self.latency - LOWER_ERRORS * self.error
    }

    /// The true mean is probably below this.
    pub(super) fn upper_mean(&self) -> f64 {
        self.latency + self.error
    }

    /// The latency of a slow call.
    pub(super) fn high_latency(&self) -> f64 {
        self.latency + SLOW_DEVIATIONS * self.deviation
    }

    /// Whether the load is clearly higher than in `previous`, and the throughput has nearly kept pace with
    /// it.
    pub(super) fn has_scaled_from(&self, previous: Self) -> bool {
        let growth = self.load / previous.load;
        growth >= CLEAR_GROWTH
            && self.lower_mean() < previous.latency * growth.min(2.0).powf(LATENCY_EXPONENT)
    }

    /// Whether the latency is lower than in `other` by more than the error of both samples. `variation` is
    /// the coefficient of variation of the latencies.
    pub(super) fn is_clearly_below(&self, other: Self, variation: f64) -> bool {
        let relative_error = variation * (self.count.recip() + other.count.recip()).sqrt();
        self.latency < other.latency * (1.0 - relative_error)
    }
}

/// The calls of one round. The sample is chosen by when calls begin: those that end first would be the quick
/// ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    pub(super) number: u64,
    /// The most calls in flight when a sampled call began.
    pub(super) load: u16,
    /// The most calls that the service has been seen to work on at once.
    pub(super) concurrent: u16,
    /// Rejected calls, sampled or not.
    pub(super) rejected: u32,
    /// Failed calls, sampled or not.
    pub(super) failed: u32,
    started: u32,
    sample_size: u32,
    first_call_at: Option<Timestamp>,
    sampled: u32,
    /// Sampled calls that have not ended.
    pending: u32,
    /// Sampled calls that timed out.
    timed_out: u32,
    latencies: Latencies,
}

impl Round {
    pub(super) fn new(number: u64, sample_size: u32) -> Self {
        Self { number, sample_size, ..Self::default() }
    }

    /// Counts a call that begins, and returns whether it is sampled.
    pub(super) fn begin(&mut self, load: u16, now: Timestamp) -> bool {
        self.started = self.started.saturating_add(1);
        self.first_call_at.get_or_insert(now);

        // Only the end of a sampled call ends the round, so there must always be one.
        if !self.is_sampling(now) && self.pending > 0 {
            return false;
        }

        self.sampled += 1;
        self.pending += 1;
        self.load = self.load.max(load);
        true
    }

    /// Counts the end of a sampled call.
    pub(super) fn finish(&mut self, signal: LoadSignal) {
        self.pending = self.pending.saturating_sub(1);
        match signal {
            LoadSignal::Completed(took) => self.latencies.add(took.as_secs_f64(), 1),
            LoadSignal::TimedOut => self.timed_out += 1,
            LoadSignal::Failed | LoadSignal::Rejected | LoadSignal::Throttled | LoadSignal::Unknown => {}
        }
    }

    fn is_sampling(&self, now: Timestamp) -> bool {
        self.sampled < self.sample_size
            || self.first_call_at.is_none_or(|first| now.since(first) < MIN_SAMPLING_TIME)
    }

    pub(super) fn is_complete(&self, now: Timestamp) -> bool {
        !self.is_sampling(now) && self.pending <= self.sampled / STRAGGLER_RATIO
    }

    /// Whether the service was working on nearly all calls at once.
    pub(super) fn ran_concurrently(&self) -> bool {
        f64::from(self.concurrent) >= CONCURRENT_PART * f64::from(self.load)
    }

    /// Whether more calls were rejected than stray errors explain.
    pub(super) const fn has_many_rejections(&self) -> bool {
        STRAY_REJECTIONS.is_exceeded(self.rejected, self.started)
    }

    /// Whether most calls failed.
    pub(super) const fn has_many_failures(&self) -> bool {
        STRAY_FAILURES.is_exceeded(self.failed, self.started)
    }

    /// Whether more calls timed out than a few bad messages explain.
    pub(super) const fn has_many_timeouts(&self) -> bool {
        STRAY_TIMEOUTS.is_exceeded(self.timed_out, self.sampled)
    }

    /// `None` if no sampled call has completed.
    pub(super) fn measurement(&self) -> Option<Measurement> {
        if self.latencies.count == 0 {
            return None;
        }

        // The calls that the round has not waited for count like the slowest of the others.
        let mut latencies = self.latencies;
        latencies.add(latencies.max, self.pending);

        let count = f64::from(latencies.count);
        let latency = (latencies.sum / count).max(MIN_LATENCY);
        let deviation = (latencies.sum_of_squares / count - latency * latency).max(0.0).sqrt();
        Some(Measurement {
            load: self.load.into(),
            latency,
            error: deviation / count.sqrt(),
            deviation,
            count,
        })
    }
}

/// A summary of latencies, in seconds.
#[derive(Clone, Copy, Debug, Default)]
struct Latencies {
    count: u32,
    sum: f64,
    sum_of_squares: f64,
    max: f64,
}

impl Latencies {
    fn add(&mut self, latency: f64, times: u32) {
        self.count += times;
        self.sum += latency * f64::from(times);
        self.sum_of_squares += latency * latency * f64::from(times);
        self.max = self.max.max(latency);
    }
}
