//! How far the cluster's time is ahead of the calendar. The cluster's time never goes back, so an error from
//! a wrong clock at bootstrap remains. Durations are still correct, but other programs need the true date.

use std::time::Duration;

use super::Timestamp;

/// A moment, as the cluster counts it and as the calendar shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The cluster's time.
    pub time: Timestamp,
    /// The true date, as far as the nodes' clocks know it.
    pub date: Timestamp,
}

impl Moment {
    /// A moment of a clock that shows the true date.
    #[must_use]
    pub const fn without_offset(time: Timestamp) -> Self {
        Self { time, date: time }
    }

    /// The date of another moment of the cluster's time.
    #[must_use]
    pub fn date_of(self, time: Timestamp) -> Timestamp {
        let away = time.as_millis().saturating_sub(self.time.as_millis());
        Timestamp::from_millis(self.date.as_millis().saturating_add(away))
    }
}

/// What is known about how far the cluster's time is ahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CalendarOffset {
    millis: i64,
    /// How many rounds in a row found another value.
    mismatches: u8,
    /// Whether the cluster's time has been compared with clocks.
    measured: bool,
}

impl CalendarOffset {
    /// Differences below this are not worth a correction.
    const TOLERANCE_MS: i64 = 5_000;
    /// Rounds in a row that a new value needs, so that a clock that is briefly wrong changes nothing.
    const CONFIRM_ROUNDS: u8 = 3;

    /// The lead in milliseconds, rounded to seconds. Each node measures it a little differently. Rounding
    /// usually makes them show the same date for the same moment, but near half a second they can differ by
    /// one second.
    #[must_use]
    pub const fn millis(self) -> i64 {
        self.millis.saturating_add(500).div_euclid(1_000) * 1_000
    }

    /// Whether the cluster's time has been compared with clocks.
    #[must_use]
    pub const fn is_measured(self) -> bool {
        self.measured
    }

    /// Notes that the cluster's time turned out to be later by this much. Once it is known to be ahead, even
    /// small amounts count, because a start brings many of them.
    pub fn on_jump(&mut self, by: Duration) {
        let by = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        if by > Self::TOLERANCE_MS || self.millis != 0 {
            self.millis = self.millis.saturating_add(by);
        }
    }

    /// Takes a round of samples: the cluster's time, and the median of the clocks. The first round is
    /// believed, since nothing better is known; a value that contradicts an earlier one has to appear three
    /// times.
    pub fn observe(&mut self, time: Timestamp, median: Timestamp) {
        let found = time.as_millis().saturating_sub(median.as_millis());
        let is_first = !std::mem::replace(&mut self.measured, true);
        if found.saturating_sub(self.millis).saturating_abs() <= Self::TOLERANCE_MS {
            self.mismatches = 0;
            return;
        }
        self.mismatches += 1;
        if is_first || self.mismatches >= Self::CONFIRM_ROUNDS {
            self.millis = if found.saturating_abs() <= Self::TOLERANCE_MS { 0 } else { found };
            self.mismatches = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    #[test]
    fn a_correction_takes_three_rounds_in_a_row() {
        let mut ahead = CalendarOffset::default();
        ahead.observe(at(DAY), at(DAY));
        ahead.observe(at(DAY), at(0));
        ahead.observe(at(DAY), at(0));
        ahead.observe(at(DAY), at(DAY));
        assert_eq!(ahead.millis(), 0, "only for a moment");
        (0..3).for_each(|_| ahead.observe(at(DAY), at(0)));
        assert_eq!(ahead.millis(), DAY);
        (0..9).for_each(|_| ahead.observe(at(DAY), at(4_000)));
        assert_eq!(ahead.millis(), DAY, "close enough");
        (0..3).for_each(|_| ahead.observe(at(DAY), at(DAY - 1_000)));
        assert_eq!(ahead.millis(), 0);
    }

    #[test]
    fn the_first_measurement_sets_the_offset_at_once() {
        let mut ahead = CalendarOffset::default();
        assert!(!ahead.is_measured());
        ahead.observe(at(DAY), at(0));
        assert!(ahead.is_measured());
        assert_eq!(ahead.millis(), DAY);
        ahead.observe(at(DAY), at(DAY));
        assert_eq!(ahead.millis(), DAY, "only for a moment");
    }

    #[test]
    fn a_node_that_learns_the_clusters_time_knows_the_date_at_once() {
        let mut ahead = CalendarOffset::default();
        ahead.on_jump(Duration::from_secs(2));
        assert_eq!(ahead.millis(), 0);
        ahead.on_jump(Duration::from_secs(86_400));
        assert_eq!(ahead.millis(), DAY);
        ahead.on_jump(Duration::from_secs(2));
        assert_eq!(ahead.millis(), DAY + 2_000);
    }

    #[test]
    fn nodes_that_measure_a_little_differently_show_the_same_date() {
        for found in [DAY - 7, DAY, DAY + 12] {
            let mut ahead = CalendarOffset::default();
            ahead.observe(at(found), at(0));
            assert_eq!(ahead.millis(), DAY);
            (0..3).for_each(|_| ahead.observe(at(0), at(found)));
            assert_eq!(ahead.millis(), -DAY);
        }
    }

    #[test]
    fn any_cluster_time_converts_to_a_date_with_the_current_offset() {
        let now = Moment { time: at(DAY + 500), date: at(500) };
        assert_eq!(now.date_of(at(DAY + 60_500)), at(60_500));
        assert_eq!(now.date_of(at(DAY)), at(0));
    }
}
