//! A stand-in for the published `base2histogram`, which openraft and its log use. The published crate keeps
//! the limits of all buckets for sixteen resolutions in memory: 27 MB in every process, of which one part in
//! four thousand is used. This crate computes the limits instead.
//!
//! Remove it, with its entry in `[patch.crates-io]`, once the published crate builds only the table that it
//! uses, or once no dependency needs it.

use std::fmt;
use std::marker::PhantomData;

/// Buckets for each power of two. With four, a value is known to within a quarter.
const STEPS: u64 = 4;

/// Counts values in buckets that grow with the value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Histogram<T = ()> {
    /// The count of each bucket, up to the highest in use.
    counts: Vec<u64>,
    total: u64,
    /// Only for compatibility: the published crate can attach data to periods.
    data: PhantomData<T>,
}

impl Histogram {
    /// An empty histogram.
    #[must_use]
    pub const fn new() -> Self {
        Self { counts: Vec::new(), total: 0, data: PhantomData }
    }

    /// Counts a value.
    pub fn record(&mut self, value: u64) {
        self.record_n(value, 1);
    }

    /// Counts a value several times.
    pub fn record_n(&mut self, value: u64, times: u64) {
        let bucket = bucket(value);
        if bucket >= self.counts.len() {
            self.counts.resize(bucket + 1, 0);
        }
        if let Some(count) = self.counts.get_mut(bucket) {
            *count += times;
        }
        self.total += times;
    }

    /// How many values were counted.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.total
    }

    /// The value below which this many thousandths of all values lie, rounded down to its bucket; 0 if there
    /// are none.
    fn quantile(&self, thousandths: u64) -> u64 {
        let rank = (self.total * thousandths).div_ceil(1000);
        let mut seen = 0;
        let reached = |count: &u64| {
            seen += count;
            seen >= rank
        };
        self.counts.iter().position(reached).map_or(0, start)
    }

    /// The usual percentiles.
    #[must_use]
    pub fn percentile_stats(&self) -> PercentileStats {
        PercentileStats {
            samples: self.total,
            p0_1: self.quantile(1),
            p1: self.quantile(10),
            p5: self.quantile(50),
            p10: self.quantile(100),
            p50: self.quantile(500),
            p90: self.quantile(900),
            p99: self.quantile(990),
            p99_9: self.quantile(999),
        }
    }
}

/// The bucket of a value. The first [`STEPS`] values have one each.
fn bucket(value: u64) -> usize {
    let group = value.max(1).ilog2().saturating_sub(STEPS.ilog2());
    let bucket = u64::from(group) * STEPS + (value >> group);
    usize::try_from(bucket).unwrap_or(usize::MAX)
}

/// The smallest value of a bucket.
fn start(bucket: usize) -> u64 {
    let bucket = u64::try_from(bucket).unwrap_or(u64::MAX);
    let group = (bucket / STEPS).saturating_sub(1);
    (bucket - group * STEPS) << group
}

/// Percentiles of the counted values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub struct PercentileStats {
    pub samples: u64,
    pub p0_1: u64,
    pub p1: u64,
    pub p5: u64,
    pub p10: u64,
    pub p50: u64,
    pub p90: u64,
    pub p99: u64,
    pub p99_9: u64,
}

impl fmt::Display for PercentileStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} values: p50 {}, p90 {}, p99 {}", self.samples, self.p50, self.p90, self.p99)
    }
}

/// A chart that openraft draws only with its feature `runtime-stats`, which is off.
#[derive(Clone, Copy, Debug, Default)]
pub struct AsciiChart;

impl AsciiChart {
    /// An empty chart.
    #[must_use]
    pub const fn new() -> Self {
        Self
    }

    /// Would add a histogram.
    #[must_use]
    pub fn add(self, _name: &str, _histogram: Histogram) -> Self {
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bucket_begins_within_a_quarter_of_each_value() {
        let powers = (0..64).map(|power| 1_u64 << power);
        for value in powers.flat_map(|power| [power - 1, power, power + power / 3]).chain([u64::MAX]) {
            let start = start(bucket(value));
            assert!(start <= value && value - start <= value / 4, "{value} is in the bucket from {start}");
        }
        assert!((1..=252).all(|number| bucket(start(number - 1)) == number - 1));
    }

    #[test]
    fn percentiles_are_those_of_the_values() {
        let mut histogram = Histogram::new();
        assert_eq!(histogram.percentile_stats().p50, 0);
        histogram.record_n(2, 90);
        histogram.record_n(1 << 40, 9);
        histogram.record(u64::MAX);
        let found = histogram.percentile_stats();
        assert_eq!((found.samples, found.p1, found.p90, found.p99), (100, 2, 2, 1 << 40));
        assert_eq!(found.p99_9, 7 << 61);
        assert_eq!(found.to_string(), "100 values: p50 2, p90 2, p99 1099511627776");
    }
}
