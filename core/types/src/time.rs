//! Points in time as the hub keeps them: whole milliseconds since the Unix epoch. Also the calendar offset,
//! by which a node turns its cluster's time into dates.

use std::cell::Cell;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Milliseconds since 1970-01-01T00:00:00Z. RFC 3339 in text formats, an integer in binary ones.
///
/// Inside [`with_calendar_offset`], and only there, the text is shifted by that offset: in `Display`,
/// `FromStr` and text formats. Binary formats, comparisons and [`Self::as_millis`] never are. Clients set no
/// offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(i64);

impl Timestamp {
    /// The latest time: as close to the end of year 9999 as RFC 3339 can write it with any offset.
    pub const MAX: Self = Self(253_402_207_200_000);
    /// The Unix epoch.
    pub const EPOCH: Self = Self(0);
    /// 2025-01-01. The program is younger than that, so no correct clock shows an earlier date. A machine
    /// without a battery starts in 1970.
    pub const EARLIEST_NOW: Self = Self(1_735_689_600_000);

    /// From milliseconds since the epoch, clamped to the years that RFC 3339 can write.
    #[must_use]
    pub fn from_millis(millis: i64) -> Self {
        Self(millis.clamp(-62_135_596_800_000, Self::MAX.0))
    }

    /// Milliseconds since the epoch.
    #[must_use]
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// This time plus `duration`, at most [`Self::MAX`].
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self::from_millis(self.0.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }

    /// This time minus `duration`.
    #[must_use]
    pub fn minus(self, duration: Duration) -> Self {
        Self::from_millis(self.0.saturating_sub(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }

    /// How long after `earlier` this is; zero if it is not later.
    #[must_use]
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// The date to write for this time.
    fn to_date(self) -> Self {
        Self::from_millis(self.0.saturating_sub(CALENDAR_OFFSET_MS.get()))
    }

    /// The time that a date stands for.
    fn from_date(date: Self) -> Self {
        Self::from_millis(date.0.saturating_add(CALENDAR_OFFSET_MS.get()))
    }
}

thread_local! {
    /// How far times are ahead of the dates in text that this thread writes or reads. It is no argument,
    /// because serde and `Display` pass none, and a time can be in any body or error message.
    static CALENDAR_OFFSET_MS: Cell<i64> = const { Cell::new(0) };
}

/// Restores the previous value, even if the work panics.
struct OffsetGuard(i64);

impl Drop for OffsetGuard {
    fn drop(&mut self) {
        CALENDAR_OFFSET_MS.set(self.0);
    }
}

/// While `work` runs, a time is `ahead_ms` later than the date that stands for it in text. Only nodes need
/// this: a cluster's time can be ahead of the calendar.
///
/// The offset belongs to the thread. For a future, call this around each poll; a task that `work` spawns does
/// not inherit it.
pub fn with_calendar_offset<T>(ahead_ms: i64, work: impl FnOnce() -> T) -> T {
    let _before = OffsetGuard(CALENDAR_OFFSET_MS.replace(ahead_ms));
    work()
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match jiff::Timestamp::from_millisecond(self.to_date().0) {
            Ok(time) => write!(f, "{time:.3}"),
            Err(_) => write!(f, "{}ms", self.0),
        }
    }
}

/// Why a text is not a time. It reads as the end of a sentence that begins with the field.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TimeError {
    /// A date or a local time, which is another moment in each zone.
    #[error("has no time zone: write it as 2026-11-23T08:55:00Z for UTC, or with an offset such as +01:00")]
    NoZone,
    /// Anything else.
    #[error("must be a time such as 2026-11-23T08:55:00Z")]
    Malformed,
}

impl FromStr for Timestamp {
    type Err = TimeError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let date =
            text.parse::<jiff::Timestamp>().map_err(|_| match text.parse::<jiff::civil::DateTime>() {
                Ok(_) => TimeError::NoZone,
                Err(_) => TimeError::Malformed,
            })?;
        Ok(Self::from_date(Self::from_millis(date.as_millisecond())))
    }
}

impl Serialize for Timestamp {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            serializer.collect_str(self)
        } else {
            serializer.serialize_i64(self.0)
        }
    }
}

impl<'de> Deserialize<'de> for Timestamp {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        if deserializer.is_human_readable() {
            let text = <std::borrow::Cow<'de, str>>::deserialize(deserializer)?;
            text.parse().map_err(serde::de::Error::custom)
        } else {
            i64::deserialize(deserializer).map(Self::from_millis)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_and_reads_rfc_3339() {
        let time = Timestamp::from_millis(1_795_424_100_123);
        assert_eq!(time.to_string(), "2026-11-23T08:55:00.123Z");
        assert_eq!(time.to_string().parse::<Timestamp>().unwrap(), time);
        assert_eq!(Timestamp::MAX.to_string().parse::<Timestamp>().unwrap(), Timestamp::MAX);
    }

    #[test]
    fn a_time_without_a_zone_is_told_apart_from_other_text() {
        for text in ["2026-11-23T08:55:00", "2026-11-23 08:55", "2026-11-23"] {
            assert_eq!(text.parse::<Timestamp>(), Err(TimeError::NoZone), "{text}");
        }
        for text in ["tomorrow", "23.11.2026", "2026-13-01T08:55:00Z"] {
            assert_eq!(text.parse::<Timestamp>(), Err(TimeError::Malformed), "{text}");
        }
    }
}
