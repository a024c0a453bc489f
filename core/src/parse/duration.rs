//! Spans of time.

use std::time::Duration;

use super::value;

/// A span such as `250ms`, `30s`, `2h 30m` or `7d`. Only 0 needs no unit.
///
/// # Errors
/// Says what the text must be.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = value(text);
    let length = duration_or_seconds(text)?;
    if is_bare(text) && !length.is_zero() {
        return Err(format!("{text} has no unit: write {text}s for seconds, or use ms, m, h or d"));
    }
    Ok(length)
}

/// The same, where a number without a unit is known to be in seconds.
///
/// # Errors
/// Says what the text must be.
pub fn duration_or_seconds(text: &str) -> Result<Duration, String> {
    let text = value(text);
    let plain = if is_bare(text) { format!("{text}s") } else { normalize_units(text) };
    let length = humantime::parse_duration(&plain)
        .map_err(|_| "must be a duration such as 250ms, 30s or 7d".to_owned())?;

    if units(text).any(|(_, unit)| unit == "M") {
        let [minutes, months] = ["m", "mo"].map(|unit| text.replace('M', unit));
        return Err(format!("{text} is ambiguous: write {minutes} for minutes, or {months} for months"));
    }
    Ok(length)
}

fn is_bare(text: &str) -> bool {
    text.chars().all(|c| c.is_ascii_digit() || c == '.')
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

/// The text with its units in lower case.
fn normalize_units(text: &str) -> String {
    units(text).fold(String::new(), |joined, (before, unit)| {
        let unit = match unit.to_lowercase().as_str() {
            "mo" | "mos" => "months".to_owned(),
            // The Greek letter and the micro sign look the same.
            "\u{3bc}s" | "\u{b5}s" => "us".to_owned(),
            small => small.to_owned(),
        };
        joined + before + &unit
    })
}
