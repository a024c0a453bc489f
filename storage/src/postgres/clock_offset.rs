//! The offset between the cluster's time and the database's clock. The hub passes and gets all times in the
//! cluster's time. But the database decides by its own clock when a message is due and when it ends, and
//! notes what happens by that clock, too. Those times are converted when they are written or read.

use hub_core::time::{Moment, Timestamp};

/// A smaller difference between the database's clock and the true date does not count, in milliseconds.
/// Otherwise, times would change a little with the speed of each answer. `insert.sql` and `expire_claims.sql`
/// contain the same limit.
const MIN_OFFSET_MS: i64 = 1_000;

/// How far the cluster's time is ahead of the true date, in milliseconds: see [`Moment`].
pub(super) const fn cluster_lead(now: Moment) -> i64 {
    now.time.as_millis().saturating_sub(now.date.as_millis())
}

/// How far the database's clock is ahead of the cluster's time, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ClockOffset(i64);

impl ClockOffset {
    /// `before` and `after` are this node's clock around a statement that read `there` from the database's
    /// clock. The statement may have waited before or after that, so only what neither of them explains is a
    /// difference between the clocks.
    pub(super) const fn measure(before: Moment, database_time: Timestamp, after: Moment) -> Self {
        let max_offset = database_time.as_millis().saturating_sub(before.date.as_millis());
        let min_offset = database_time.as_millis().saturating_sub(after.date.as_millis());
        let ahead = if min_offset >= MIN_OFFSET_MS {
            min_offset
        } else if max_offset <= -MIN_OFFSET_MS {
            max_offset
        } else {
            0
        };
        Self(ahead.saturating_sub(cluster_lead(after)))
    }

    /// The offset, for a statement.
    pub(super) const fn millis(self) -> i64 {
        self.0
    }

    /// The cluster's time when the database's clock shows `there`.
    pub(super) fn to_cluster_time(self, database_time: Timestamp) -> Timestamp {
        Timestamp::from_millis(database_time.as_millis().saturating_sub(self.0))
    }

    /// What the database's clock shows at this time of the cluster, in milliseconds.
    pub(super) const fn to_database_millis(self, time: Timestamp) -> i64 {
        time.as_millis().saturating_add(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: i64 = 86_400_000;

    fn at(millis: i64) -> Timestamp {
        Timestamp::from_millis(millis)
    }

    fn plain(millis: i64) -> Moment {
        Moment::without_offset(at(millis))
    }

    #[test]
    fn a_slow_answer_does_not_count_as_a_clock_offset() {
        for database_time in [1_000, 5_000, 9_000, 9_999, 1] {
            assert_eq!(
                ClockOffset::measure(plain(1_000), at(database_time), plain(9_000)),
                ClockOffset(0),
                "{database_time}"
            );
        }
        assert_eq!(ClockOffset::measure(plain(1_000), at(69_000), plain(9_000)), ClockOffset(60_000));
        assert_eq!(ClockOffset::measure(plain(61_000), at(1_000), plain(69_000)), ClockOffset(-60_000));
    }

    #[test]
    fn a_cluster_whose_time_is_ahead_has_an_offset_to_a_correct_database_clock() {
        let now = |millis| Moment { time: at(DAY + millis), date: at(millis) };
        let offset = ClockOffset::measure(now(5_000), at(5_010), now(5_020));
        assert_eq!((offset.millis(), offset.to_cluster_time(at(5_000))), (-DAY, at(DAY + 5_000)));
        assert_eq!(offset.to_database_millis(at(DAY + 5_000)), 5_000);
        assert_eq!(ClockOffset::measure(now(5_000), at(65_000), now(5_000)).millis(), 60_000 - DAY);
    }
}
