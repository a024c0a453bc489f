//! One round of the limiter: a sample of the calls that begin under one limit, and what they measure.

use std::time::Duration;

use super::LoadSignal;
use crate::time::Timestamp;

/// A round samples calls for at least this long, so that one pause of the scheduler does not decide it.
const MIN_SAMPLING_TIME: Duration = Duration::from_millis(50);
/// A round does not wait for the slowest one in this many calls.
const STRAGGLER_RATIO: u32 = 20;

/// What a round has measured. Times are in seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    /// The most calls that were in flight.
    pub(super) load: f64,
    /// The mean latency.
    pub(super) latency: f64,
    /// The standard error of that mean.
    pub(super) error: f64,
    /// The standard deviation of the latencies.
    pub(super) deviation: f64,
    /// Their number.
    pub(super) count: f64,
}

impl Measurement {
    /// Calls a second, by Little's law.
    pub(super) fn throughput(&self) -> f64 {
        self.load / self.latency
    }

    /// The true mean is probably above this.
    pub(super) fn lower_mean(&self) -> f64 {
        self.latency - 1.5 * self.error
    }

    /// The true mean is probably below this.
    pub(super) fn upper_mean(&self) -> f64 {
        self.latency + self.error
    }

    /// The latency of a slow call.
    pub(super) fn high_latency(&self) -> f64 {
        self.latency + 2.0 * self.deviation
    }

    /// Whether the load is clearly higher than in `previous`, and the throughput has nearly kept pace with
    /// it.
    pub(super) fn has_scaled_from(&self, previous: Self) -> bool {
        let growth = self.load / previous.load;
        growth >= 1.2 && self.lower_mean() < previous.latency * growth.min(2.0).powf(0.25)
    }
}

/// The calls of one round. The sample is chosen by when calls begin: those that end first would be the quick
/// ones.
#[derive(Clone, Debug, Default)]
pub(super) struct Round {
    pub(super) number: u64,
    /// The most calls in flight when a sampled call began.
    pub(super) load: u16,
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

    /// Whether more calls were rejected than stray errors explain.
    pub(super) const fn has_many_rejections(&self) -> bool {
        self.rejected >= 3 + self.started / 8
    }

    /// Whether most calls failed.
    pub(super) const fn has_many_failures(&self) -> bool {
        self.failed >= 3 + self.started / 2
    }

    /// Whether more calls timed out than a few bad messages explain.
    pub(super) const fn has_many_timeouts(&self) -> bool {
        self.timed_out >= 2 + self.sampled / 10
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
        let latency = (latencies.sum / count).max(1e-6);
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
