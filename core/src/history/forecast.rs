//! Estimates when a growing database reaches a size.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Timestamp;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(60);
/// One hour.
const MAX_SAMPLES: usize = 61;

/// The sizes of the last hour.
#[derive(Debug, Default)]
pub struct GrowthForecast {
    samples: VecDeque<(Timestamp, u64)>,
}

impl GrowthForecast {
    /// Records the size, at most once a minute.
    pub fn record(&mut self, now: Timestamp, bytes: u64) {
        if self.samples.back().is_some_and(|(at, _)| now.since(*at) < SAMPLE_INTERVAL) {
            return;
        }

        if self.samples.len() == MAX_SAMPLES {
            self.samples.pop_front();
        }
        self.samples.push_back((now, bytes));
    }

    /// How long it takes to grow by `bytes`; `None` if nothing grows, or in the first minute.
    #[must_use]
    pub fn time_to_grow(&self, bytes: u64) -> Option<Duration> {
        let (start, first) = self.samples.front()?;
        let (end, last) = self.samples.back()?;

        let growth = last.saturating_sub(*first);
        bytes.saturating_mul(end.since(*start).as_secs()).checked_div(growth).map(Duration::from_secs)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_forecast_follows_the_growth_of_the_last_hour() {
        let at = |second| Timestamp::EPOCH.plus(Duration::from_secs(second));
        let mut forecast = GrowthForecast::default();

        (0..60).for_each(|second| forecast.record(at(second), second * 10));
        assert_eq!(forecast.time_to_grow(5_000), None);

        (60..=600).for_each(|second| forecast.record(at(second), second * 10));
        assert_eq!(forecast.time_to_grow(5_000), Some(Duration::from_secs(500)));

        (601..=4_200).for_each(|second| forecast.record(at(second), 6_000));
        assert_eq!(forecast.time_to_grow(5_000), None);
    }
}
