//! Reads times and durations from arguments.

use std::time::Duration;

use hub_core::parse;
use hub_core::time::Timestamp;
use message_hub_client::source;

/// The longest duration: a thousand years. The clock cannot express every time after that.
const MAX_DURATION: Duration = Duration::from_secs(1_000 * 366 * 24 * 3_600);
const MAX_WAIT_SECONDS: u32 = 60;

/// A time (RFC 3339).
pub(super) fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    text.parse::<Timestamp>().map_err(|error| error.to_string())
}

/// A duration with its unit: `90s`, `15m`, `2h 30m`, `7d`.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    bounded(parse::duration(text)?)
}

/// The same in whole seconds.
pub(super) fn parse_seconds(text: &str) -> Result<u64, String> {
    whole_seconds(parse_duration(text)?)
}

/// A parser of whole seconds from `min` to `max`.
pub(super) fn seconds_between(min: u32, max: u32) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| within(parse_seconds(text)?, min, max)
}

/// How long the command waits for a node. As in curl, a bare number is in seconds.
pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    bounded(parse::duration_or_seconds(text)?)
}

/// A parser of `--wait`, from `min` seconds on. As in the API's `?wait=`, a bare number is in seconds.
pub(super) fn wait_seconds(min: u32) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| within(whole_seconds(parse_timeout(text)?)?, min, MAX_WAIT_SECONDS)
}

fn bounded(span: Duration) -> Result<Duration, String> {
    if span > MAX_DURATION { Err("must be at most a thousand years".to_owned()) } else { Ok(span) }
}

fn whole_seconds(span: Duration) -> Result<u64, String> {
    if span.subsec_nanos() == 0 { Ok(span.as_secs()) } else { Err("must be whole seconds".to_owned()) }
}

fn within(seconds: u64, min: u32, max: u32) -> Result<u32, String> {
    let seconds = u32::try_from(seconds).ok().filter(|seconds| (min..=max).contains(seconds));
    seconds.ok_or_else(|| format!("must be {min} to {max} seconds"))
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
        assert!(parse_seconds("1500ms").is_err() && parse_duration("9999999999y").is_err());
        assert!(parse_timestamp("2026-11-23T09:00:00Z").is_ok());
        assert!(parse_timestamp("tomorrow").unwrap_err().contains("must be a time such as"));
    }

    #[test]
    fn only_a_wait_takes_a_number_without_a_unit() {
        assert!(parse_seconds("7").unwrap_err().starts_with("7 has no unit"));
        assert_eq!(parse_seconds("0"), Ok(0));
        assert_eq!(parse_timeout("90"), Ok(Duration::from_secs(90)));
        assert_eq!(wait_seconds(1)("30"), Ok(30));
        assert!(wait_seconds(1)("61").is_err());
    }
}
