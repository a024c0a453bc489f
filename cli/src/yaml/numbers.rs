//! Codes that YAML takes for numbers, such as `+15550100` and `1.10`. They matter in free-form values, where
//! no type says what is meant.

use std::ops::Range;

use serde_json::{Number, Value};

use super::Schema;

/// Whether an unquoted value may be a number that JSON spells differently.
pub(super) fn is_unusual(written: &str) -> bool {
    written.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first))
        && written.chars().all(|letter| letter.is_ascii_alphanumeric() || "+-._".contains(letter))
        && !written.parse::<Number>().is_ok_and(|number| number.to_string() == written)
}

/// The text with quotes around each of these values.
pub(super) fn in_quotes(text: &str, values: &[Range<usize>]) -> String {
    let mut quoted = String::with_capacity(text.len() + 2 * values.len());
    let mut copied = 0;
    for value in values {
        quoted.extend([&text[copied..value.start], "\"", &text[value.clone()], "\""]);
        copied = value.end;
    }
    quoted + &text[copied..]
}

/// Compares a document with the same one whose unusual numbers are in quotes.
pub(super) fn check(
    read: &Value,
    written: &Value,
    path: &mut Vec<String>,
    schema: Schema,
) -> Result<(), String> {
    let children: Vec<_> = match (read, written) {
        (Value::Object(read), Value::Object(written)) => read
            .iter()
            .zip(written.values())
            .map(|((key, read), written)| (key.clone(), read, written))
            .collect(),
        (Value::Array(read), Value::Array(written)) => {
            let items = read.iter().zip(written).enumerate();
            items.map(|(index, (read, written))| (index.to_string(), read, written)).collect()
        }
        (Value::Number(number), Value::String(written))
            if !is_clearly_number(written)
                && (schema.is_free_form)(&path.iter().map(String::as_str).collect::<Vec<_>>()) =>
        {
            return Err(format!(
                "{}: YAML reads {written} as the number {number}: write \"{written}\" for the text, or {number} for the number",
                path.join(".")
            ));
        }
        _ => return Ok(()),
    };

    for (key, read, written) in children {
        path.push(key);
        check(read, written, path, schema)?;
        path.pop();
    }
    Ok(())
}

/// `1_000_000` and `2.5e-7`. `12e34` may be a hash.
fn is_clearly_number(written: &str) -> bool {
    let unsigned = written.strip_prefix('-').unwrap_or(written);

    let is_grouped = unsigned.split_once('_').is_some_and(|(first, rest)| {
        first.len() <= 3 && is_digits(first) && rest.split('_').all(|group| group.len() == 3)
    });
    let is_scientific = unsigned.contains(['e', 'E']) && unsigned.contains(['.', '+', '-']);
    is_grouped || is_scientific
}

fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}
