//! Dates in text while the cluster's time is ahead of the calendar (see [`Moment`]). Stored and compared
//! times stay in the cluster's time. Only text that people and other programs read or write is converted,
//! wherever a date appears in it.

use hub_types::time::with_calendar_offset;

use super::Moment;

/// While `work` runs, times are written as true dates, and dates that are read are converted to the cluster's
/// time.
pub fn with_dates<T>(now: Moment, work: impl FnOnce() -> T) -> T {
    let ahead = now.time.as_millis().saturating_sub(now.date.as_millis());
    with_calendar_offset(ahead, work)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::time::Timestamp;

    #[test]
    fn texts_hold_true_dates_only_while_the_work_runs() {
        let date: Timestamp = "2026-12-20T08:00:00.000Z".parse().unwrap();
        let time = date.plus(Duration::from_secs(86_400));
        let now = Moment { time, date };
        assert_eq!(time.to_string(), "2026-12-21T08:00:00.000Z");
        with_dates(now, || {
            assert_eq!(time.to_string(), "2026-12-20T08:00:00.000Z");
            assert_eq!("2026-12-20T08:00:00Z".parse::<Timestamp>().unwrap(), time);
        });
        let panicked = std::panic::catch_unwind(|| with_dates(now, || panic!("in the middle")));
        assert!(panicked.is_err());
        assert_eq!(time.to_string(), "2026-12-21T08:00:00.000Z");
    }
}
