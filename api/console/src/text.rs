//! How numbers, durations and words are written on pages. A missing value is a dash.

use std::fmt::Display;
use std::ops::Deref;

use hub_types::raw_json::compact;
use hub_types::target_reason;
use hub_types::time::Timestamp;
use serde_json::value::RawValue;

pub(crate) const MISSING: &str = "–";

/// A number of a view, which may be missing.
pub(crate) trait Number {
    fn value(&self) -> Option<f64>;
}

macro_rules! numbers {
    ($($type:ty),+) => {$(
        impl Number for $type {
            fn value(&self) -> Option<f64> {
                Some(*self as f64)
            }
        }
    )+};
}

numbers!(u16, u32, u64, usize, f64);

impl<T: Number> Number for Option<T> {
    fn value(&self) -> Option<f64> {
        self.as_ref()?.value()
    }
}

impl<T: Number> Number for &T {
    fn value(&self) -> Option<f64> {
        T::value(self)
    }
}

fn or_missing(number: impl Number, write: impl FnOnce(f64) -> String) -> String {
    number.value().map_or_else(|| MISSING.to_owned(), write)
}

/// A whole number with commas between the thousands.
pub(crate) fn count(number: impl Number) -> String {
    or_missing(number, |number| {
        let digits = number.abs().round().to_string();
        let mut text = if number < 0.0 { "-".to_owned() } else { String::new() };
        for (place, digit) in digits.chars().enumerate() {
            if place > 0 && (digits.len() - place).is_multiple_of(3) {
                text.push(',');
            }
            text.push(digit);
        }
        text
    })
}

/// The words that go with this number.
pub(crate) fn plural<'a>(number: impl Number, one: &'a str, many: &'a str) -> &'a str {
    if number.value() == Some(1.0) { one } else { many }
}

/// A measured number, with decimals only if it is small.
pub(crate) fn figure(number: impl Number) -> String {
    or_missing(number, |number| match number {
        ..0.5 => ((number * 100.0).round() / 100.0).to_string(),
        ..10.0 => ((number * 10.0).round() / 10.0).to_string(),
        _ => count(number),
    })
}

/// A ratio from 0 to 1.
pub(crate) fn percent(ratio: impl Number) -> String {
    or_missing(ratio, |ratio| format!("{} %", figure(ratio * 100.0)))
}

pub(crate) fn bytes(size: impl Number) -> String {
    or_missing(size, |size| hub_types::size::format_bytes(size as u64))
}

/// Milliseconds in the unit that suits them.
pub(crate) fn millis(ms: impl Number) -> String {
    or_missing(ms, |ms| {
        let (size, unit) = match ms {
            ..1_000.0 => (1.0, "ms"),
            ..100_000.0 => (1_000.0, "s"),
            ..6_000_000.0 => (60_000.0, "min"),
            ..172_800_000.0 => (3_600_000.0, "h"),
            _ => (86_400_000.0, "days"),
        };
        format!("{} {unit}", figure(ms / size))
    })
}

/// Seconds in the unit that suits them.
pub(crate) fn seconds(seconds: impl Number) -> String {
    millis(seconds.value().map(|seconds| seconds * 1_000.0))
}

/// The time from `start` to `end`.
pub(crate) fn elapsed(start: &Timestamp, end: &Timestamp) -> String {
    millis(end.since(*start).as_millis() as f64)
}

/// The name of a state in words: `dead_letter` is "dead letter".
pub(crate) fn words(name: impl Display) -> String {
    name.to_string().replace('_', " ")
}

/// A text with a capital first letter, unless it begins with a URL or a subject.
pub(crate) fn sentence(text: impl Display) -> String {
    let text = text.to_string();
    let is_verbatim = text.split(' ').next().is_some_and(|word| word.contains(['/', '#']));
    let mut chars = text.chars();
    match chars.next() {
        Some(first) if !is_verbatim => first.to_uppercase().chain(chars).collect(),
        _ => text,
    }
}

/// A [`sentence`] that may begin with the name of a service, which keeps its case.
pub(crate) fn sentence_about(text: &str, name: &str) -> String {
    if text.starts_with(name) { text.to_owned() } else { sentence(text) }
}

/// The start of a text that may be long.
pub(crate) fn shorten(text: &str, max_chars: usize) -> String {
    text.char_indices()
        .nth(max_chars)
        .map_or_else(|| text.to_owned(), |(end, _)| format!("{}…", &text[..end]))
}

/// Ids begin with their time, so their ends tell them apart.
pub(crate) fn short_id(id: impl Display) -> String {
    let id = id.to_string();
    format!("…{}", &id[id.floor_char_boundary(id.len().saturating_sub(8))..])
}

/// The items with commas between them.
pub(crate) fn list(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// A [`list`], or `empty` if it has no items.
pub(crate) fn list_or(items: &[impl Display], empty: &str) -> String {
    if items.is_empty() { empty.to_owned() } else { list(items) }
}

/// The text, unless it is missing or empty.
pub(crate) fn filled(text: &Option<impl Deref<Target = str>>) -> Option<&str> {
    text.as_deref().filter(|text| !text.is_empty())
}

/// Users' JSON on one line, as they wrote it; `None` if it is missing or null.
pub(crate) fn json(json: &Option<impl Deref<Target = RawValue>>) -> Option<String> {
    json.as_deref().map(|json| compact(json.get())).filter(|text| text != "null")
}

/// The correlation id in a message's metadata.
pub(crate) fn correlation_id(metadata: &Option<impl Deref<Target = RawValue>>) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Metadata {
        correlation_id: Option<String>,
    }
    let metadata: Metadata = serde_json::from_str(metadata.as_deref()?.get()).ok()?;
    metadata.correlation_id.filter(|id| !id.is_empty())
}

/// The reason that a target gives in its response, or else the whole response.
pub(crate) fn target_reason(response: &str) -> String {
    target_reason::from_response(response)
        .map_or_else(|| response.to_owned(), |reason| target_reason::shortened(&reason))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_readable() {
        for (number, text) in [(0.0, "0"), (999.0, "999"), (1_000.0, "1,000"), (-1_234_567.0, "-1,234,567")] {
            assert_eq!(count(number), text);
        }
        for (size, text) in [(5_u64, "5 B"), (1_536, "1.5 KiB"), (1 << 30, "1.0 GiB")] {
            assert_eq!(bytes(size), text);
        }
        assert_eq!(millis(41_u32), "41 ms");
        assert_eq!(millis(1_240_u32), "1.2 s");
        assert_eq!(count(None::<u64>), "–");
    }

    #[test]
    fn names_keep_their_case() {
        assert_eq!(sentence_about("the hub gave up", "orders"), "The hub gave up");
        assert_eq!(sentence_about("orders is not registered", "orders"), "orders is not registered");
        assert_eq!(sentence(""), "");
    }
}
