//! The dates on which a schedule fires, and which of them is due.

use std::sync::Arc;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::ZonedDateTime;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

use super::CatchUp;
use crate::error::FieldError;
use crate::time::Timestamp;

/// A run that is at most this late is on time, whatever [`CatchUp`] says.
pub const MISFIRE_THRESHOLD: Duration = Duration::from_secs(60);
/// The longest interval: a year.
pub const MAX_INTERVAL_S: u32 = 365 * 86_400;
const MAX_CRON_BYTES: usize = 512;
/// The fields of a cron expression, each with its first value and the number of its values.
const CRON_FIELDS: [(&str, u32, u32); 5] = [
    ("minute (0-59)", 0, 60),
    ("hour (0-23)", 0, 24),
    ("day of month (1-31)", 1, 31),
    ("month (1-12)", 1, 12),
    ("day of week (0-7)", 0, 7),
];

/// When a schedule fires, as its caller wrote it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Timing {
    /// At local times.
    Cron {
        /// Five fields, or a form such as `@daily`.
        expression: Arc<str>,
        /// The name of an IANA time zone.
        time_zone: Arc<str>,
    },
    /// At the multiples of an interval since the Unix epoch.
    Every {
        /// The interval.
        seconds: u32,
    },
}

impl Timing {
    /// A cron timing. A form such as `@DAILY` is kept in lower case, which all versions read.
    #[must_use]
    pub fn cron(expression: &str, time_zone: Arc<str>) -> Self {
        let expression = if expression.starts_with('@') {
            expression.to_ascii_lowercase().into()
        } else {
            expression.into()
        };
        Self::Cron { expression, time_zone }
    }

    /// Where it may not mean what its author expects from other implementations of cron.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let Self::Cron { expression, .. } = self else { return Vec::new() };
        let fields: Vec<&str> = expression.split_whitespace().collect();
        let [_, _, day, _, weekday] = fields[..] else { return Vec::new() };
        let mut warnings = Vec::new();

        let is_any = |field: &str| matches!(field.split(',').next(), Some("*" | "?"));
        let matches_either = !is_any(day) && !is_any(weekday) && !weekday.starts_with('+');
        if matches_either && (day.starts_with('*') || weekday.starts_with('*')) {
            warnings.push(format!(
                "it fires if either the day of month {day:?} or the day of week {weekday:?} matches, while some other crons \
                 need both here. To need both, write \"+{weekday}\""
            ));
        }

        let nearest_weekday_to = |part: &str| part.strip_suffix(['W', 'w'])?.parse::<u8>().ok();
        if let Some(day) = day.split(',').filter_map(nearest_weekday_to).find(|day| *day > 28) {
            warnings.push(format!(
                "\"{day}W\" does not fire in a month with fewer than {day} days. For the last weekday of each month, write \"LW\""
            ));
        }
        warnings
    }

    /// Parses it.
    ///
    /// # Errors
    /// The fields that are wrong. A zone may be unknown to this node alone.
    pub fn timetable(&self) -> Result<Timetable, Vec<FieldError>> {
        match self {
            Self::Every { seconds: seconds @ 1..=MAX_INTERVAL_S } => {
                Ok(Timetable(Rule::Every { millis: i64::from(*seconds) * 1_000 }))
            }
            Self::Every { .. } => {
                Err(vec![FieldError::invalid("/every_seconds", format!("must be 1 to {MAX_INTERVAL_S}"))])
            }
            Self::Cron { expression, time_zone } => match (parse_cron(expression), find_zone(time_zone)) {
                (Ok(cron), Ok(zone)) => Ok(Timetable(Rule::Cron(Box::new(cron), zone))),
                (cron, zone) => Err(cron.err().into_iter().chain(zone.err()).collect()),
            },
        }
    }

    /// A date in RFC 3339, in whole seconds, with the offset of the schedule's zone.
    #[must_use]
    pub fn format(&self, date: Timestamp) -> String {
        let zone = match self {
            Self::Cron { time_zone, .. } => find_zone(time_zone).ok(),
            Self::Every { .. } => None,
        };
        zoned(date, &zone.unwrap_or(TimeZone::UTC)).strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
    }
}

fn find_zone(name: &str) -> Result<TimeZone, FieldError> {
    let zone = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown());
    zone.ok_or_else(|| {
        FieldError::invalid(
            "/time_zone",
            "must be the name of an IANA time zone, such as Europe/Berlin or UTC",
        )
    })
}

fn parse_cron(expression: &str) -> Result<Cron, FieldError> {
    let invalid = |detail: &str| FieldError::invalid("/cron", detail);
    if expression.len() > MAX_CRON_BYTES {
        return Err(invalid(&format!("must be at most {MAX_CRON_BYTES} bytes")));
    }
    let mut fields: Vec<&str> = expression.split_whitespace().collect();
    if let Some(zone) = zone_among(&fields) {
        return Err(invalid(&format!(
            "has the time zone {zone}: remove it there, and give it as time_zone (--time-zone in the command line)"
        )));
    }
    let rule = match fields.as_slice() {
        // A fixed hour that daylight saving skips or doubles fires once.
        [_, hour, _, _, _] if !hour.contains(['*', '/']) => FixedTimeRule::All,
        [_, _, _, _, _]
        | ["@hourly" | "@daily" | "@midnight" | "@weekly" | "@monthly" | "@yearly" | "@annually"] => {
            FixedTimeRule::SingleValue
        }
        _ => {
            return Err(invalid(
                "must have five fields (minute, hour, day of month, month, day of week), or be @hourly, @daily, @weekly, \
                 @monthly or @yearly; for seconds, use every_seconds",
            ));
        }
    };
    let parser = CronParser::builder().sloppy_ranges(true).fixed_time_rule(rule).build();
    if fields.len() == CRON_FIELDS.len() {
        check_fields(&parser, &fields).map_err(|detail| invalid(&detail))?;
    }

    let weekdays;
    if let [_, _, _, _, field] = fields.as_mut_slice() {
        weekdays = field.split(',').map(step_until_sunday).collect::<Vec<_>>().join(",");
        *field = &weekdays;
    }
    let cron = parser.parse(&fields.join(" ")).map_err(|error| invalid(&format!("is invalid: {error}")))?;
    // The calendar repeats, so the last years that the library searches stand for all. This keeps a refusal
    // quick.
    let late_start = jiff::civil::date(4950, 1, 1).at(0, 0, 0, 0);
    match cron.find_next_occurrence(&late_start, true) {
        Ok(_) => Ok(cron),
        Err(_) => Err(invalid("never fires: the calendar has no such day")),
    }
}

/// The zone that other crons take as `CRON_TZ=ZONE` before an expression, or as a field after it.
fn zone_among<'a>(fields: &[&'a str]) -> Option<&'a str> {
    let assigned = fields.first()?.split_once('=').filter(|(name, _)| matches!(*name, "CRON_TZ" | "TZ"));
    let last = fields.last().filter(|last| fields.len() != CRON_FIELDS.len() && find_zone(last).is_ok());
    assigned.map(|(_, zone)| zone).or_else(|| last.copied())
}

/// Whether a day of week has a form such as `1-5L`. The parser reads that as five days of each month, and a
/// leader of version 0.5 would never fire it.
fn is_last_of_several_days(part: &str) -> bool {
    part.ends_with(['L', 'l']) && !part.contains('#') && part.contains(['-', '/', '*'])
}

/// Writes a day of week such as `1/2` as `1-7/2`. Stored schedules rely on the run on Sunday, but the parser
/// ends such a step on Saturday.
fn step_until_sunday(part: &str) -> String {
    match part.split_once('/') {
        Some((first, step)) if first.ends_with(char::is_alphanumeric) && !first.contains('-') => {
            format!("{first}-7/{step}")
        }
        _ => part.to_owned(),
    }
}

/// Names the field that is wrong, which the parser does not. Also refuses what the parser would misread: a
/// step such as `*/90`, which would fire every hour, and a day of week such as `1-5L`.
fn check_fields(parser: &CronParser, fields: &[&str]) -> Result<(), String> {
    for (index, (field, (name, first, values))) in fields.iter().zip(CRON_FIELDS).enumerate() {
        let mut steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse::<u32>().ok());
        if steps.any(|step| step > values) {
            return Err(format!(
                "has a step that is too large for the {name}: for such an interval, use every_seconds"
            ));
        }

        let is_valid = |field: &str| {
            let alone: Vec<&str> =
                (0..fields.len()).map(|other| if other == index { field } else { "*" }).collect();
            parser.parse(&alone.join(" ")).is_ok()
        };
        if is_valid(field) {
            continue;
        }

        let mut ranges = field.split(',').filter_map(|part| part.split('/').next()?.split_once('-'));
        let backwards =
            ranges.find(|(from, to)| !is_valid(&format!("{from}-{to}")) && is_valid(&format!("{to}-{from}")));
        return Err(match backwards {
            Some((from, to)) => format!(
                "has the range {from}-{to} as the {name}, but a range cannot wrap around: split it, as in {from}-{last},{first}-{to}",
                last = first + values - 1,
            ),
            None => format!("has {field:?} in the place of the {name}"),
        });
    }

    if let [.., weekdays] = fields
        && let Some(part) = weekdays.split(',').find(|part| is_last_of_several_days(part))
    {
        return Err(format!(
            "has {part:?} as the day of week, but L must follow a single day, as in FRIL. For the last weekday of a \
             month, write LW as the day of month"
        ));
    }
    Ok(())
}

/// Cron has no fractions of a second, so they are cut off.
fn zoned(date: Timestamp, zone: &TimeZone) -> ZonedDateTime {
    // Every `Timestamp` is in the library's range.
    let time = jiff::Timestamp::from_second(date.as_millis().div_euclid(1_000)).unwrap_or_default();
    ZonedDateTime::new(time, zone.clone())
}

fn date_of(time: &ZonedDateTime) -> Timestamp {
    Timestamp::from_millis(time.timestamp().as_millisecond())
}

/// A parsed [`Timing`].
#[derive(Debug)]
pub struct Timetable(Rule);

#[derive(Debug)]
enum Rule {
    Cron(Box<Cron>, TimeZone),
    Every { millis: i64 },
}

/// What a schedule does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Due {
    /// Nothing before this date.
    Later(Timestamp),
    /// It fires for this date.
    Now(Timestamp),
    /// It leaves out all runs up to this date.
    Missed(Timestamp),
}

impl Timetable {
    /// The dates of the runs after `date`, in order.
    pub fn runs_after(&self, date: Timestamp) -> impl Iterator<Item = Timestamp> {
        std::iter::successors(self.next_after(date), |date| self.next_after(*date))
    }

    /// What to do `now`, if all runs up to `cursor` are dealt with.
    #[must_use]
    pub fn due(&self, cursor: Timestamp, now: Timestamp, catch_up: CatchUp) -> Due {
        let next = self.next_after(cursor).unwrap_or(Timestamp::MAX);
        if next > now {
            return Due::Later(next);
        }
        if now.since(next) <= MISFIRE_THRESHOLD {
            return Due::Now(next);
        }
        let too_late = now.minus(MISFIRE_THRESHOLD + Duration::from_millis(1));
        let newest = self.last_until(too_late).map_or(next, |last| last.max(next));
        match catch_up {
            CatchUp::Last => Due::Now(newest),
            CatchUp::None => Due::Missed(newest),
        }
    }

    fn next_after(&self, date: Timestamp) -> Option<Timestamp> {
        match &self.0 {
            Rule::Cron(cron, zone) => {
                cron.find_next_occurrence(&zoned(date, zone), false).ok().as_ref().map(date_of)
            }
            Rule::Every { millis } => {
                Some(Timestamp::from_millis((date.as_millis().div_euclid(*millis) + 1) * millis))
            }
        }
    }

    fn last_until(&self, date: Timestamp) -> Option<Timestamp> {
        match &self.0 {
            Rule::Cron(cron, zone) => {
                cron.find_previous_occurrence(&zoned(date, zone), true).ok().as_ref().map(date_of)
            }
            Rule::Every { millis } => {
                Some(Timestamp::from_millis(date.as_millis().div_euclid(*millis) * millis))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cron(expression: &str, zone: &str) -> Timing {
        Timing::cron(expression, zone.into())
    }

    fn date(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    /// The runs from `start` on, for a clock that moves in steps of `step` seconds.
    fn runs(timing: &Timing, start: &str, step: u64, count: usize) -> Vec<String> {
        let timetable = timing.timetable().unwrap();
        let (mut cursor, mut now) = (date(start), date(start));
        let mut runs = Vec::new();
        while runs.len() < count {
            if let Due::Now(date) = timetable.due(cursor, now, CatchUp::Last) {
                runs.push(timing.format(date));
                cursor = date;
            } else {
                now = now.plus(Duration::from_secs(step));
            }
        }
        runs
    }

    /// The dates are in the past, because countries change their rules.
    #[test]
    fn a_fixed_hour_that_daylight_saving_skips_or_doubles_fires_once() {
        for (zone, expression, expected) in [
            (
                "Europe/Berlin",
                "30 2 * * *",
                ["2021-03-27T02:30:00+01:00", "2021-03-28T03:00:00+02:00", "2021-03-29T02:30:00+02:00"],
            ),
            (
                "Europe/Berlin",
                "30 2 * * *",
                ["2021-10-30T02:30:00+02:00", "2021-10-31T02:30:00+02:00", "2021-11-01T02:30:00+01:00"],
            ),
            (
                "America/New_York",
                "30 2,14 * * *",
                ["2021-03-13T14:30:00-05:00", "2021-03-14T03:00:00-04:00", "2021-03-14T14:30:00-04:00"],
            ),
            (
                "America/New_York",
                "30 1,13 * * *",
                ["2021-11-06T13:30:00-04:00", "2021-11-07T01:30:00-04:00", "2021-11-07T13:30:00-05:00"],
            ),
            // These clocks change by half an hour.
            (
                "Australia/Lord_Howe",
                "15 2 * * *",
                ["2021-10-02T02:15:00+10:30", "2021-10-03T02:30:00+11:00", "2021-10-04T02:15:00+11:00"],
            ),
            (
                "Australia/Lord_Howe",
                "45 1 * * *",
                ["2021-04-03T01:45:00+11:00", "2021-04-04T01:45:00+11:00", "2021-04-05T01:45:00+10:30"],
            ),
            // These change at midnight.
            (
                "America/Havana",
                "@daily",
                ["2021-03-13T00:00:00-05:00", "2021-03-14T01:00:00-04:00", "2021-03-15T00:00:00-04:00"],
            ),
        ] {
            // On time, and catching up.
            for step in [59, 1_700, 9_000] {
                assert_eq!(
                    runs(&cron(expression, zone), expected[0], step, 2),
                    expected[1..],
                    "{zone}, steps of {step} s"
                );
            }
            let after_outage = date(expected[1]).plus(Duration::from_secs(2 * 3_600));
            let due = cron(expression, zone).timetable().unwrap().due(
                Timestamp::EPOCH,
                after_outage,
                CatchUp::Last,
            );
            assert_eq!(due, Due::Now(date(expected[1])), "{zone}");
        }
    }

    #[test]
    fn an_hourly_schedule_fires_in_every_real_hour_while_the_clocks_change() {
        for expression in ["@hourly", "0 * * * *"] {
            let timing = cron(expression, "Europe/Berlin");
            assert_eq!(
                runs(&timing, "2021-10-31T01:00:00+02:00", 59, 2),
                ["2021-10-31T02:00:00+02:00", "2021-10-31T02:00:00+01:00"]
            );
            assert_eq!(
                runs(&timing, "2021-03-28T01:00:00+01:00", 59, 2),
                ["2021-03-28T03:00:00+02:00", "2021-03-28T04:00:00+02:00"]
            );
        }
    }

    #[test]
    fn a_run_up_to_a_minute_late_fires_and_older_ones_follow_the_policy() {
        for timing in [Timing::Every { seconds: 600 }, cron("*/10 * * * *", "UTC")] {
            let timetable = timing.timetable().unwrap();
            let at = |time: &str| date(&format!("2021-01-01T{time}Z"));
            let due = |now, policy| timetable.due(at("00:03:00.500"), at(now), policy);
            assert_eq!(due("00:09:59.999", CatchUp::Last), Due::Later(at("00:10:00")));
            assert_eq!(due("00:11:00", CatchUp::None), Due::Now(at("00:10:00")));
            assert_eq!(due("00:11:00.001", CatchUp::None), Due::Missed(at("00:10:00")));
            assert_eq!(due("05:05:00", CatchUp::Last), Due::Now(at("05:00:00")));
            assert_eq!(
                due("05:01:00", CatchUp::None),
                Due::Missed(at("04:50:00")),
                "the run of 05:00 is still to come"
            );
        }
    }

    #[test]
    fn expressions_work_as_people_write_them() {
        for (expression, first) in [
            (" 30\t2  * *\u{a0}*\n", "2021-01-01T02:30"),
            ("0 9 * * mon-thu", "2021-01-04T09:00"),
            ("0 9 ? * 7", "2021-01-03T09:00"),
            ("0/20 * * * *", "2021-01-01T00:20"),
            ("*/60 */24 * * *", "2021-01-02T00:00"),
            ("0 0 29 FEB *", "2024-02-29T00:00"),
            ("0 0 L * *", "2021-01-31T00:00"),
            ("@DAILY", "2021-01-02T00:00"),
            ("0 9 */1 * MON", "2021-01-01T09:00"),
            ("0 9 */2 * +MON", "2021-01-11T09:00"),
            ("0 9 * * FRI-6,0-MON", "2021-01-01T09:00"),
            ("0 0 16W * *", "2021-01-15T00:00"),
            ("0 0 1W MAY *", "2021-05-03T00:00"),
            ("0 0 31W 2,3 *", "2021-03-31T00:00"),
            ("0 0 LW * *", "2021-01-29T00:00"),
            ("0 0 * * MON#2", "2021-01-11T00:00"),
            ("0 0 * * fril", "2021-01-29T00:00"),
            ("0 0 * * 1-5#L", "2021-01-25T00:00"),
            ("0 0 * * 1-3,5L", "2021-01-04T00:00"),
            ("0 0 13 * 2", "2021-01-05T00:00"),
            ("0 0 * * 1/2", "2021-01-03T00:00"),
            ("0 0 * * TUE,FRI/2", "2021-01-03T00:00"),
        ] {
            let timetable = cron(expression, "utc").timetable().unwrap();
            assert_eq!(
                timetable.runs_after(date("2021-01-01T00:00Z")).next(),
                Some(date(&format!("{first}Z"))),
                "{expression}"
            );
        }
    }

    #[test]
    fn only_days_that_other_crons_read_differently_get_a_warning() {
        for (expression, cure) in
            [("0 9 */1 * MON", "+MON"), ("0 9 1-7 * */2", "+*/2"), ("0 9 31w * *", "LW")]
        {
            assert!(cron(expression, "UTC").warnings().concat().contains(cure), "{expression}");
        }
        for expression in
            ["@daily", "0 9 */2 * *", "0 9 * * */2", "0 9 13 * FRI", "0 9 */2 * +MON", "0 9 15W * ?"]
        {
            assert!(cron(expression, "UTC").warnings().is_empty(), "{expression}");
        }
    }

    #[test]
    fn a_timing_that_cannot_work_is_refused_with_its_field() {
        for (timing, pointer, cause) in [
            (cron("0 0 30 2 *", "UTC"), "/cron", "never fires"),
            (cron("0 0 0 * * *", "UTC"), "/cron", "five fields"),
            (cron("CRON_TZ=Europe/Berlin 0 2 * * *", "UTC"), "/cron", "Europe/Berlin: remove it there, and"),
            (cron("TZ=Asia/Tokyo\n@daily", "UTC"), "/cron", "the time zone Asia/Tokyo"),
            (cron("0 0 * * * UTC", "UTC"), "/cron", "give it as time_zone"),
            (cron("@daily Europe/Berlin", "UTC"), "/cron", "give it as time_zone"),
            (cron("0 0 0 * * MON", "UTC"), "/cron", "for seconds"),
            (cron("@reboot", "UTC"), "/cron", "five fields"),
            (cron("0 24 * * *", "UTC"), "/cron", r#""24" in the place of the hour (0-23)"#),
            (cron("0 22-2 * * *", "UTC"), "/cron", "cannot wrap around: split it, as in 22-23,0-2"),
            (cron("0 9 * * WED,FRI-MON", "UTC"), "/cron", "as in FRI-6,0-MON"),
            (cron("0 9 * NOV-FEB *", "UTC"), "/cron", "as in NOV-12,1-FEB"),
            (cron("0 25-2 * * *", "UTC"), "/cron", "in the place of the hour"),
            (cron("0 9 * * MON-FRIL", "UTC"), "/cron", "write LW as the day of month"),
            (cron("0 9 * * 6,1/2l", "UTC"), "/cron", r#""1/2l" as the day of week"#),
            (cron("*/90 * * * *", "UTC"), "/cron", "too large for the minute"),
            (cron("*/0 * * * ü", "UTC"), "/cron", "minute (0-59)"),
            (cron("@daily", "Europe/Bonn"), "/time_zone", "IANA"),
            (cron("@daily", "Etc/Unknown"), "/time_zone", "IANA"),
            (Timing::Every { seconds: 0 }, "/every_seconds", "must be 1"),
        ] {
            let errors = timing.timetable().unwrap_err();
            assert!(
                errors[0].pointer == pointer && errors[0].detail.contains(cause),
                "{timing:?}: {errors:?}"
            );
        }
    }
}
