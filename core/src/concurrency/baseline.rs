//! The latency of a service without a queue, and what a round's latency says about the queue. Times are in
//! seconds.

use super::Bounds;
use super::round::{Measurement, SLOW_DEVIATIONS};

/// Delays up to this are as likely to come from the node or the network as from the service, so they are
/// always allowed.
pub(super) const NOISE: f64 = 0.05;
/// A delay of this many baselines is excessive.
const EXCESSIVE_RATIO: f64 = 3.0;
/// The parts of a slow call's spare time that a delay may take, and at which it is excessive.
const ALLOWED_SPARE_PART: f64 = 1.0 / 3.0;
const EXCESSIVE_SPARE_PART: f64 = 2.0 / 3.0;
/// However little time is spare, these parts of the baseline are allowed, and not excessive.
const MIN_ALLOWED_RATIO: f64 = 0.05;
const MIN_EXCESSIVE_RATIO: f64 = 0.75;
/// A round lowers the baseline only by what exceeds this many standard errors.
const CHANCE_ERRORS: f64 = 2.0;
/// Beside a new round, the baseline weighs as much as this many calls at most.
const MAX_WEIGHT: f64 = 32.0;

/// How long calls wait at the service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Queue {
    /// Hardly at all.
    Empty,
    /// For less than the allowed delay.
    Short,
    /// For the allowed delay or longer, so more calls would bring no more throughput.
    Full,
    /// For several baselines, or for most of the time until their timeout.
    Excessive,
}

/// The mean latency of calls that do not wait. It rises only by a measurement at a low load, or it would
/// follow the queue.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Baseline {
    latency: Option<f64>,
    /// How many calls it was measured from.
    count: f64,
    /// What the last drain measured.
    last_drained: Option<f64>,
}

impl Baseline {
    /// Takes a round whose load was too low for a queue.
    pub(super) fn replace(&mut self, measured: Measurement) {
        self.latency = Some(measured.upper_mean());
        self.count = measured.count;
    }

    /// Takes a round that had no queue, but is too small to stand alone.
    pub(super) fn add(&mut self, measured: Measurement) {
        let weight = self.count.min(MAX_WEIGHT);
        let sum = self.latency.unwrap_or_default() * weight + measured.latency * measured.count;

        self.count = weight + measured.count;
        self.latency = Some(sum / self.count);
    }

    /// Takes any round, if it was quicker than chance explains. `variation` is the coefficient of variation
    /// of the latencies.
    pub(super) fn lower(&mut self, measured: Measurement, variation: f64) {
        let upper_bound = measured.latency * (1.0 + CHANCE_ERRORS * variation / measured.count.sqrt());
        let lowered = match self.latency {
            None => measured.latency,
            Some(latency) if upper_bound < latency => upper_bound,
            Some(_) => return,
        };

        self.latency = Some(lowered);
        self.count = measured.count;
    }

    /// Takes the result of a drain. Other nodes may take part in only every second periodic one, so the lower
    /// of two counts.
    pub(super) fn record_drain(&mut self, drained: f64, count: f64, is_periodic: bool) {
        let previous = self.last_drained.replace(drained).filter(|_| is_periodic);
        self.latency = Some(previous.map_or(drained, |previous| previous.min(drained)));
        self.count = count;
    }

    pub(super) fn queue(&self, measured: Measurement, bounds: Bounds) -> Queue {
        let baseline = self.latency.unwrap_or(measured.latency);
        let allowed = allowed_delay(baseline, measured, bounds);
        let excessive = (EXCESSIVE_RATIO * baseline.max(NOISE))
            .min(spare_time(baseline, measured, bounds) * EXCESSIVE_SPARE_PART);

        // Chance alone must not hold a service back.
        let delay = measured.lower_mean() - baseline;
        if delay > excessive.max(MIN_EXCESSIVE_RATIO * baseline) {
            Queue::Excessive
        } else if delay > allowed {
            Queue::Full
        } else if measured.latency - baseline > allowed / 2.0 {
            Queue::Short
        } else {
            Queue::Empty
        }
    }

    /// The latency with half of the allowed delay.
    pub(super) fn target_latency(&self, measured: Measurement, bounds: Bounds) -> f64 {
        let baseline = self.latency.unwrap_or(measured.latency);
        baseline + allowed_delay(baseline, measured, bounds) / 2.0
    }
}

/// How long calls may wait at the service. Without a short queue, its workers would wait for the hub.
fn allowed_delay(baseline: f64, measured: Measurement, bounds: Bounds) -> f64 {
    let wanted = (baseline * bounds.queue_ratio()).max(NOISE);
    wanted.min(spare_time(baseline, measured, bounds) * ALLOWED_SPARE_PART).max(baseline * MIN_ALLOWED_RATIO)
}

/// How long a slow call could wait before it times out.
fn spare_time(baseline: f64, measured: Measurement, bounds: Bounds) -> f64 {
    bounds.timeout.as_secs_f64() - baseline - SLOW_DEVIATIONS * measured.deviation
}
