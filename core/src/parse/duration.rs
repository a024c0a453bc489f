//! Spans of time.

use std::time::Duration;

use super::value;

/// A span of time as people write it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParsedDuration {
    /// Its length.
    pub length: Duration,
    /// What else may have been meant, and how to write either.
    pub ambiguity: Option<String>,
}

/// A span such as `250ms`, `30s`, `2h 30m` or `7d`; a number without a unit is in seconds.
///
/// # Errors
/// Says what the text must be.
pub fn duration(text: &str) -> Result<ParsedDuration, String> {
    let text = value(text);
    let expected = || "must be a duration such as 250ms, 30s or 7d".to_owned();
    let is_bare = text.chars().all(|c| c.is_ascii_digit() || c == '.');
    let plain = if is_bare { format!("{text}s") } else { normalize_units(text) };
    let length = humantime::parse_duration(&plain).map_err(|_| expected())?;
    let ambiguity = units(text).any(|(_, unit)| unit == "M").then(|| {
        let [minutes, months] = ["m", "mo"].map(|unit| text.replace('M', unit));
        format!("{text} is in months: write {minutes} for minutes, or {months} for months")
    });
    Ok(ParsedDuration { length, ambiguity })
}

/// Splits the text at its units. Each item is what comes before a unit, and the unit itself.
fn units(text: &str) -> impl Iterator<Item = (&str, &str)> {
    let mut rest = text;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let start = rest.find(char::is_alphabetic).unwrap_or(rest.len());
        let (before, after) = rest.split_at(start);
        let end = after.find(|c: char| !c.is_alphabetic()).unwrap_or(after.len());
        let (unit, next) = after.split_at(end);
        rest = next;
        Some((before, unit))
    })
}

/// The text with its units in lower case, except for `M`, which has always meant months.
fn normalize_units(text: &str) -> String {
    units(text).fold(String::new(), |joined, (before, unit)| {
        let unit = match unit.to_lowercase().as_str() {
            "m" => unit.to_owned(),
            "mo" | "mos" => "months".to_owned(),
            // The Greek letter and the micro sign look the same.
            "\u{3bc}s" | "\u{b5}s" => "us".to_owned(),
            small => small.to_owned(),
        };
        joined + before + &unit
    })
}
