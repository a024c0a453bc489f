//! One text for all ways to write the same JSON value. It serves to compare values, and is never sent.

use hub_core::json::{self, RootKind};
use hub_core::message::Limits;
use serde_json::value::RawValue;

/// The same for any blanks, order of members, escapes, line ends within strings, and notation of numbers. Idempotency keys depend
/// on it, so it must not change.
pub(crate) fn canonical(text: &str) -> String {
    // The hub refuses what is deeper than a message around its content.
    let Ok(shape) = json::scan(text, Limits::default().max_depth + 1) else { return text.to_owned() };
    match shape.root {
        RootKind::Object => {
            let mut members: Vec<String> = shape
                .members
                .into_iter()
                .map(|(name, value)| format!("{}:{}", scalar(&text[name]), canonical(&text[value])))
                .collect();
            members.sort_unstable();
            format!("{{{}}}", members.join(","))
        }
        RootKind::Array => match serde_json::from_str::<Vec<&RawValue>>(text) {
            Ok(items) => {
                format!("[{}]", items.iter().map(|item| canonical(item.get())).collect::<Vec<_>>().join(","))
            }
            Err(_) => text.to_owned(),
        },
        RootKind::Scalar => scalar(text.trim()),
    }
}

fn scalar(text: &str) -> String {
    let normal = match text.as_bytes().first() {
        Some(b'"') => string(text),
        Some(b'-' | b'0'..=b'9') => number(text),
        _ => None,
    };
    normal.unwrap_or_else(|| text.to_owned())
}

/// `None` if it has half a surrogate pair.
fn string(text: &str) -> Option<String> {
    let value: String = serde_json::from_str(text).ok()?;
    serde_json::to_string(&value.replace("\r\n", "\n").replace('\r', "\n")).ok()
}

/// The significant digits and an exponent. No digit is lost, as it would be in a float.
fn number(text: &str) -> Option<String> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all_digits = format!("{whole}{fraction}");
    let digits = all_digits.trim_start_matches(['-', '0']);
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some("0".to_owned());
    }
    let exponent = exponent
        .parse::<isize>()
        .ok()?
        .checked_add_unsigned(digits.len() - significant.len())?
        .checked_sub_unsigned(fraction.len())?;
    Some(format!("{}{significant}e{exponent}", if text.starts_with('-') { "-" } else { "" }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notation_does_not_count_but_every_digit_does() {
        for text in
            [r#"{"a":[100,-0.5,0],"b":"ä/\n"}"#, r#" {"b": "\u00e4\/\r\n", "a": [1.0E+2, -5e-1, 0.0]} "#]
        {
            assert_eq!(canonical(text), r#"{"a":[1e2,-5e-1,0],"b":"ä/\n"}"#);
        }
        for (one, other) in [
            ("12345678901234567890123", "12345678901234567890124"),
            ("1e400", "1e401"),
            ("[1,2]", "[2,1]"),
            ("0", r#""0""#),
            (r#""\ud83d""#, r#""\ud83e""#),
        ] {
            assert_ne!(canonical(one), canonical(other));
        }
    }
}
