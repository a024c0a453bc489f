//! How times, numbers and sizes are written on pages.

use jiff::Timestamp;
use minijinja::{HtmlEscape, Value};

/// A moment: the browser shows it in its own time zone.
pub(crate) fn time(value: &Value) -> Value {
    time_element(value, "", |at| at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
}

/// How long ago a moment was, or how soon it will be. The browser keeps it up to date.
pub(crate) fn ago(value: &Value) -> Value {
    time_element(value, " data-ago", |at| relative_time(at.as_second() - Timestamp::now().as_second()))
}

/// When something is tried again. If that time has passed, the next message is the next try.
pub(crate) fn next_try(value: &Value) -> Value {
    time_element(value, " data-ago=\"next\"", |at| {
        let seconds = at.as_second() - Timestamp::now().as_second();
        if seconds < 0 { "with the next message".to_owned() } else { relative_time(seconds) }
    })
}

fn time_element(value: &Value, mark: &str, write: impl FnOnce(Timestamp) -> String) -> Value {
    let Some(text) = value.as_str() else { return Value::from("–") };
    match text.parse::<Timestamp>() {
        Ok(at) => {
            let full = HtmlEscape(text);
            let shown = write(at);
            Value::from_safe_string(format!("<time datetime=\"{full}\"{mark}>{shown}</time>"))
        }
        Err(_) => value.clone(),
    }
}

/// Seconds from now as people say it.
fn relative_time(seconds: i64) -> String {
    let size = seconds.unsigned_abs();
    let text = match size {
        0 => return "now".to_owned(),
        1..=99 => format!("{size} s"),
        100..=5_999 => format!("{} min", size / 60),
        6_000..=172_799 => format!("{} h", size / 3_600),
        _ => format!("{} days", size / 86_400),
    };
    if seconds < 0 { format!("{text} ago") } else { format!("in {text}") }
}

/// Milliseconds.
pub(crate) fn millis(value: &Value) -> String {
    f64::try_from(value.clone()).map_or_else(|_| "–".to_owned(), duration)
}

/// Milliseconds in the unit that suits them.
pub(crate) fn duration(ms: f64) -> String {
    let (size, unit) = match ms {
        ..1_000.0 => (1.0, "ms"),
        ..100_000.0 => (1_000.0, "s"),
        ..6_000_000.0 => (60_000.0, "min"),
        ..172_800_000.0 => (3_600_000.0, "h"),
        _ => (86_400_000.0, "days"),
    };
    format!("{} {unit}", figure(ms / size))
}

/// Milliseconds from one time to another, or until now.
pub(crate) fn elapsed(start: Option<&str>, end: Option<&str>) -> Option<i64> {
    let end = end.map_or_else(|| Ok(Timestamp::now()), str::parse).ok()?;
    Some((end.as_millisecond() - start?.parse::<Timestamp>().ok()?.as_millisecond()).max(0))
}

/// A measured number, with decimals only if it is small.
pub(crate) fn figure(number: f64) -> String {
    match number {
        ..0.5 => ((number * 100.0).round() / 100.0).to_string(),
        ..10.0 => ((number * 10.0).round() / 10.0).to_string(),
        _ => count(&Value::from(number.round() as i64)),
    }
}

/// The unit of all rates on a page: `min`, unless the fastest would have too many digits.
pub(crate) fn rate_unit(per_second: impl Iterator<Item = f64>) -> &'static str {
    if per_second.fold(0.0, f64::max) * 60.0 < 1_000.0 { "min" } else { "s" }
}

/// `count` events that came at this rate, in a [`rate_unit`]. A few are not projected beyond the time in
/// which they were counted.
pub(crate) fn per_unit(count: f64, per_second: f64, unit: &str) -> f64 {
    let rate = if unit == "min" { per_second * 60.0 } else { per_second };
    if count < 10.0 { rate.min(count) } else { rate }
}

/// The rate of the API's `traffic`, in a [`rate_unit`].
pub(crate) fn rate(traffic: &Value, unit: &str) -> String {
    let number = |name| traffic.get_attr(name).and_then(f64::try_from).unwrap_or_default();
    let rate = per_unit(number("accepted"), number("rate"), unit);

    if rate <= 0.0 {
        "idle".to_owned()
    } else if rate < 0.01 {
        format!("< 0.01/{unit}")
    } else {
        format!("{}/{unit}", figure(rate))
    }
}

/// A ratio from 0 to 1.
pub(crate) fn percent(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "–".to_owned(), |ratio| format!("{} %", figure(ratio * 100.0)))
}

/// The start of a text that may be long.
pub(crate) fn shorten(text: &str, max_chars: usize) -> String {
    text.char_indices()
        .nth(max_chars)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// The correlation id in the JSON text of a message's metadata.
pub(crate) fn correlation_id(metadata: Option<&str>) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        correlation_id: Option<String>,
    }
    serde_json::from_str::<Metadata>(metadata?).ok()?.correlation_id
}

/// A number with commas between the thousands.
pub(crate) fn count(value: &Value) -> String {
    let Some(number) = value.as_i64() else { return "–".to_owned() };
    let digits = number.unsigned_abs().to_string();
    let mut text = if number < 0 { "-".to_owned() } else { String::new() };
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// A size in bytes.
pub(crate) fn bytes(value: &Value) -> String {
    u64::try_from(value.clone()).map_or_else(|_| "–".to_owned(), hub_types::size::format_bytes)
}

/// The name of a state in words: `dead_letter` is "dead letter".
pub(crate) fn words(value: &Value) -> String {
    value.as_str().unwrap_or("–").replace('_', " ")
}

/// A text with a capital first letter, unless it begins with `name`, the name of a service, or with a URL or
/// a subject.
pub(crate) fn sentence(text: &str, name: Option<&str>) -> String {
    let is_verbatim = text.split(' ').next().is_some_and(|word| word.contains(['/', '#']));
    let mut chars = text.chars();
    match chars.next() {
        Some(first) if !is_verbatim && !name.is_some_and(|name| text.starts_with(name)) => {
            first.to_uppercase().chain(chars).collect()
        }
        _ => text.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        for (number, text) in [(0, "0"), (999, "999"), (1_000, "1,000"), (-1_234_567, "-1,234,567")] {
            assert_eq!(count(&Value::from(number)), text);
        }
        for (size, text) in [(5, "5 B"), (1_536, "1.5 KiB"), (1 << 30, "1.0 GiB")] {
            assert_eq!(bytes(&Value::from(size)), text);
        }
        assert_eq!(millis(&Value::from(41)), "41 ms");
        assert_eq!(millis(&Value::from(1_240)), "1.2 s");
        assert_eq!(count(&Value::UNDEFINED), "–");
    }

    #[test]
    fn rates_share_a_unit_and_one_message_is_never_more_than_one() {
        let text = |accepted: u32, seconds: f64, unit| {
            rate(&minijinja::context! { accepted, rate => f64::from(accepted) / seconds }, unit)
        };

        assert_eq!(rate_unit([0.002, 3.0].into_iter()), "min");
        assert_eq!(rate_unit([0.002, 20.0].into_iter()), "s");
        assert_eq!(text(1, 545.0, "min"), "0.11/min");
        assert_eq!(text(1, 10.0, "min"), "1/min");
        assert_eq!(text(30, 10.0, "min"), "180/min");
        assert_eq!(text(1, 545.0, "s"), "< 0.01/s");
        assert_eq!(text(0, 545.0, "s"), "idle");
    }

    #[test]
    fn names_keep_their_case() {
        assert_eq!(sentence("the hub gave up", Some("orders")), "The hub gave up");
        assert_eq!(sentence("orders is not registered", Some("orders")), "orders is not registered");
        assert_eq!(sentence("", None), "");
    }

    #[test]
    fn times_are_marked_up_and_other_text_is_not() {
        let at = time(&Value::from("2026-12-20T19:43:48.397Z"));
        let element = "<time datetime=\"2026-12-20T19:43:48.397Z\">2026-12-20 19:43:48 UTC</time>";
        assert!(at.is_safe() && at.as_str() == Some(element), "{at}");
        assert!(!time(&Value::from("<b>")).is_safe());
        let past = next_try(&Value::from("2020-01-01T00:00:00Z")).to_string();
        assert!(past.ends_with(">with the next message</time>"), "{past}");
        for (seconds, text) in
            [(0, "now"), (-12, "12 s ago"), (120, "in 2 min"), (-7_200, "2 h ago"), (-864_000, "10 days ago")]
        {
            assert_eq!(relative_time(seconds), text);
        }
    }
}
