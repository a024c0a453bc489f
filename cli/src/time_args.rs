//! Reads times and durations from arguments.

use std::time::Duration;

use hub_core::parse;
use hub_core::time::Timestamp;
use message_hub_client::source;

use super::output;

/// The longest duration: a thousand years. The clock cannot express every time after that.
const MAX_DURATION: Duration = Duration::from_secs(1_000 * 366 * 24 * 3_600);

/// A time (RFC 3339).
pub(super) fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    text.parse().map_err(|_| "is not an RFC 3339 time such as 2026-11-23T09:00:00Z".to_owned())
}

/// A duration: `90s`, `15m`, `2h 30m`, `7d`; a bare number is in seconds. Warns of values that may mean
/// something else.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    let parse::ParsedDuration { length, ambiguity } = parse::duration(text)?;
    if length > MAX_DURATION {
        return Err("must be at most a thousand years".to_owned());
    }
    if let Some(ambiguity) = ambiguity {
        output::note(&format!("warning: {ambiguity}"));
    }
    Ok(length)
}

/// The same in whole seconds.
pub(super) fn parse_seconds(text: &str) -> Result<u64, String> {
    let span = parse_duration(text)?;
    if span != Duration::from_secs(span.as_secs()) {
        return Err("must be whole seconds".to_owned());
    }
    Ok(span.as_secs())
}

/// A parser of whole seconds from `min` to `max`.
pub(super) fn seconds_between(min: u32, max: u32) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| {
        let seconds = u32::try_from(parse_seconds(text)?).ok();
        seconds
            .filter(|seconds| (min..=max).contains(seconds))
            .ok_or_else(|| format!("must be {min} to {max} seconds"))
    }
}

/// The time by this machine's clock.
pub(super) fn now() -> Timestamp {
    Timestamp::from_millis(i64::try_from(source::unix_seconds()).unwrap_or(0).saturating_mul(1_000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_people_write() {
        assert_eq!(parse_seconds("2h 30m"), Ok(9000));
        assert_eq!(parse_seconds("90"), Ok(90));
        assert!(parse_seconds("1500ms").is_err() && parse_duration("9999999999y").is_err());
        assert!(parse_timestamp("2026-11-23T09:00:00Z").is_ok());
        assert!(parse_timestamp("tomorrow").unwrap_err().contains("RFC 3339"));
    }
}
