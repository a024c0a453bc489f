//! A leader's clock. It starts at the median of the voters' clocks, and then follows the leader's own
//! boot-time clock, slewed gently towards the median. It never goes back and never jumps.

use std::time::Duration;

use super::{Moment, Timestamp};
use crate::id::NodeId;

/// A voter's wall clock, as estimated for the moment of sampling (half the round trip added).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockSample {
    pub node: NodeId,
    /// Its time.
    pub wall: Timestamp,
    /// Its hub time and date, if it is another node whose clock has settled. Nodes before 0.5 do not report
    /// them.
    pub moment: Option<Moment>,
}

impl ClockSample {
    /// A sample of the wall clock alone.
    #[must_use]
    pub const fn new(node: NodeId, wall: Timestamp) -> Self {
        Self { node, wall, moment: None }
    }

    /// The estimate for a moment that is `elapsed` later.
    #[must_use]
    pub fn plus(self, elapsed: Duration) -> Self {
        let later =
            |moment: Moment| Moment { time: moment.time.plus(elapsed), date: moment.date.plus(elapsed) };
        Self { node: self.node, wall: self.wall.plus(elapsed), moment: self.moment.map(later) }
    }
}

/// A voter whose wall clock is too far from the median to be counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SkewedClock {
    pub node: NodeId,
    /// How far it is off, in milliseconds; positive if it is ahead.
    pub millis: i64,
}

/// The clock from which a leader stamps entries. Pure: the caller passes in how long the machine has been up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderClock {
    /// Hub time at `anchor_boot`, in microseconds, so that rounding never adds up.
    anchor: i64,
    anchor_boot: Duration,
    /// The correction that is still to be applied since the anchor, in microseconds.
    offset: i64,
}

impl LeaderClock {
    /// The median of the clocks that are not too far off the others.
    #[must_use]
    pub fn median(&self, samples: &[ClockSample], since_boot: Duration) -> Option<Timestamp> {
        split_outliers(samples, self.now(since_boot)).0
    }

    /// Whether at least two clocks agree, and are more than half of all.
    #[must_use]
    pub fn has_majority(samples: &[ClockSample]) -> bool {
        let (_, off) = split_outliers(samples, Timestamp::EPOCH);
        samples.len() >= 2 && 2 * off.len() < samples.len()
    }

    /// A clock further than this off the median raises an alarm and is not counted.
    pub const TOLERANCE: Duration = Duration::from_secs(5);
    /// How often to sample the voters.
    pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);
    /// The clock is slewed by at most one part in this many.
    const SLEW_DIVISOR: i64 = 10;

    /// Starts a term at the median of the samples, but not before `floor`, the newest time in the state.
    /// Without samples it starts at the floor.
    #[must_use]
    pub fn start(samples: &[ClockSample], floor: Timestamp, since_boot: Duration) -> Self {
        // A running node knows the time. Without one, the cluster may have been down for any time, but a
        // clock that is behind the state is probably slow.
        let running = samples.iter().filter_map(|sample| sample.moment).map(|moment| moment.time).min();
        let walls = samples.iter().map(|sample| sample.wall);
        let slowest_plausible = walls.filter(|wall| floor.since(*wall) <= Self::TOLERANCE).min();
        let expected = running.or(slowest_plausible).unwrap_or(floor);

        let start = split_outliers(samples, expected).0.map_or(floor, |median| median.max(floor));
        let mut clock =
            Self { anchor: start.as_millis().saturating_mul(1_000), anchor_boot: since_boot, offset: 0 };
        clock.adjust(samples, since_boot);
        clock
    }

    /// The time to stamp now.
    #[must_use]
    pub fn now(&self, since_boot: Duration) -> Timestamp {
        Timestamp::from_millis(self.micros(since_boot).div_euclid(1_000))
    }

    /// Takes a new round of samples: from now on the clock is slewed towards their median. Returns the voters
    /// that are too far off. A lone node's wall clock is no authority over its own boot-time clock, so one
    /// sample changes nothing.
    pub fn adjust(&mut self, samples: &[ClockSample], since_boot: Duration) -> Vec<SkewedClock> {
        if samples.len() < 2 {
            return Vec::new();
        }
        let (median, off) = split_outliers(samples, self.now(since_boot));
        if let Some(median) = median {
            self.anchor = self.micros(since_boot);
            self.anchor_boot = self.anchor_boot.max(since_boot);
            let offset = median.as_millis().saturating_mul(1_000).saturating_sub(self.anchor);
            // If it is far ahead of the true time after a clock was wrong, it goes on at normal speed, so
            // that durations are correct.
            let far = i64::try_from(Self::TOLERANCE.as_micros()).unwrap_or(i64::MAX);
            self.offset = if offset < -far { 0 } else { offset };
        }
        off
    }

    /// Moves the clock forward to `time`, which others have already reached, if it is behind.
    #[must_use]
    pub fn advanced_to(self, time: Timestamp, since_boot: Duration) -> Self {
        if self.now(since_boot) >= time {
            return self;
        }
        Self { anchor: time.as_millis().saturating_mul(1_000), anchor_boot: since_boot, offset: 0 }
    }

    fn micros(&self, since_boot: Duration) -> i64 {
        let elapsed = since_boot.saturating_sub(self.anchor_boot).as_micros();
        let elapsed = i64::try_from(elapsed).unwrap_or(i64::MAX);
        let slew = elapsed / Self::SLEW_DIVISOR;
        self.anchor.saturating_add(elapsed).saturating_add(self.offset.clamp(-slew, slew))
    }
}

/// Returns the median of the clocks that are within tolerance of the overall median, and the other clocks. A
/// clock that cannot be right counts only if no other one can be.
fn split_outliers(samples: &[ClockSample], hub_time: Timestamp) -> (Option<Timestamp>, Vec<SkewedClock>) {
    let expected = expected_wall(samples, hub_time);
    let walls = || samples.iter().map(|sample| sample.wall);
    let possible = walls().filter(|wall| *wall >= Timestamp::EARLIEST_NOW);
    let Some(middle) = median(possible, expected).or_else(|| median(walls(), expected)) else {
        return (None, Vec::new());
    };

    let millis = |sample: &ClockSample| sample.wall.as_millis().saturating_sub(middle.as_millis());
    let off = samples.iter().filter(|sample| !agree(sample.wall, middle));
    let off = off.map(|sample| SkewedClock { node: sample.node, millis: millis(sample) }).collect();
    (median(walls().filter(|wall| agree(*wall, middle)), expected), off)
}

/// What a correct clock shows. If hub time is ahead of all clocks, it says nothing about them, but the date
/// of another node does.
fn expected_wall(samples: &[ClockSample], hub_time: Timestamp) -> Timestamp {
    let is_ahead = samples.iter().all(|sample| hub_time.since(sample.wall) > LeaderClock::TOLERANCE);
    let date = samples.iter().filter_map(|sample| sample.moment).map(|moment| moment.date).min();
    date.filter(|_| is_ahead).unwrap_or(hub_time)
}

/// Of two middle clocks, the lower one counts, because hub time can never be set back. The upper one counts
/// if only it agrees with `expected`.
fn median(walls: impl Iterator<Item = Timestamp>, expected: Timestamp) -> Option<Timestamp> {
    let mut walls: Vec<Timestamp> = walls.collect();
    walls.sort_unstable();

    let lower = *walls.get(walls.len().checked_sub(1)? / 2)?;
    let upper = *walls.get(walls.len() / 2)?;
    Some(if agree(upper, expected) && !agree(lower, expected) { upper } else { lower })
}

fn agree(one: Timestamp, other: Timestamp) -> bool {
    one.since(other).max(other.since(one)) <= LeaderClock::TOLERANCE
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_two_nodes_the_one_in_1970_does_not_count() {
        let now = Timestamp::from_millis(1_800_000_000_000);
        let samples =
            [(1, Timestamp::EPOCH), (2, now)].map(|(node, wall)| ClockSample::new(NodeId(node), wall));
        let mut clock = LeaderClock::start(&samples, Timestamp::EPOCH, Duration::ZERO);
        assert_eq!(clock.now(Duration::ZERO), now);
        let off = clock.adjust(&samples, Duration::ZERO);
        assert_eq!(off, [SkewedClock { node: NodeId(1), millis: -now.as_millis() }]);
        assert_eq!(clock.median(&samples[..1], Duration::ZERO), Some(Timestamp::EPOCH), "there is no other");
    }

    #[test]
    fn a_wrong_clock_at_a_start_loses_against_one_running_node() {
        let hour = |hours: i64| Timestamp::from_millis(1_800_000_000_000 + hours * 3_600_000);
        let start = |own, time, floor| {
            let running =
                ClockSample { node: NodeId(1), wall: hour(0), moment: Some(Moment { time, date: hour(0) }) };
            let samples = [running, ClockSample::new(NodeId(2), own)];
            let clock = LeaderClock::start(&samples, floor, Duration::ZERO);
            assert_eq!(
                clock.median(&samples, Duration::ZERO),
                Some(hour(0)),
                "the date, with a clock at {own}"
            );
            clock.now(Duration::ZERO)
        };

        assert_eq!(start(hour(720), hour(24), hour(24)), hour(24), "fast, and hub time is ahead of the date");
        assert_eq!(
            start(hour(-720), hour(24), hour(24)),
            hour(24),
            "slow, and hub time is ahead of the date"
        );
        assert_eq!(start(hour(-1), hour(0), hour(-2)), hour(0), "slow, but not behind the log");
    }

    #[test]
    fn of_two_clocks_the_one_that_left_hub_time_is_blamed() {
        let now = 1_800_000_000_000;
        let sample = |node, millis| ClockSample::new(NodeId(node), Timestamp::from_millis(millis));

        for step in [-3_600_000, 3_600_000] {
            let mut clock = LeaderClock::start(&[sample(1, now)], Timestamp::EPOCH, Duration::ZERO);
            let samples = [sample(1, now), sample(2, now + step)];

            assert_eq!(
                clock.adjust(&samples, Duration::ZERO),
                [SkewedClock { node: NodeId(2), millis: step }]
            );
            assert_eq!(clock.median(&samples, Duration::ZERO), Some(Timestamp::from_millis(now)));
        }
    }
}
