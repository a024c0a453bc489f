//! One text for all ways to write the same JSON value. It serves to compare values, and is never sent.

use crate::json;

/// The same for any blanks, order of members, escapes, and notation of numbers. Text that is not JSON stays
/// as it is. Idempotency keys depend on the result, so it must not change.
#[must_use]
pub fn canonical(text: &str) -> String {
    rewrite(text, |string| string)
}

/// Like [`canonical`], and also the same for any line ends within strings, which editors change when they
/// save a file.
#[must_use]
pub fn canonical_with_unix_line_ends(text: &str) -> String {
    rewrite(text, |string| string.replace("\r\n", "\n").replace('\r', "\n"))
}

fn rewrite(text: &str, map_string: fn(String) -> String) -> String {
    // The hub refuses what is deeper than a message around its content. This also bounds the recursion.
    if json::scan_first(text, json::MAX_CONTENT_DEPTH + 1, 0).is_err() {
        return text.to_owned();
    }
    Rewriter { rest: text, map_string }.value().unwrap_or_default()
}

/// Reads well-formed JSON in one pass. `serde_json` would round the numbers.
struct Rewriter<'a> {
    rest: &'a str,
    map_string: fn(String) -> String,
}

impl<'a> Rewriter<'a> {
    /// The next value or name; `None` at the end of an array or an object.
    fn value(&mut self) -> Option<String> {
        let token = self.token()?;
        let rewritten = match token.as_bytes().first()? {
            b']' | b'}' => return None,
            b'[' => Some(self.array()),
            b'{' => Some(self.object()),
            b'"' => self.string(token),
            b'-' | b'0'..=b'9' => number(token),
            _ => None,
        };
        Some(rewritten.unwrap_or_else(|| token.to_owned()))
    }

    fn array(&mut self) -> String {
        let mut items = self.value().unwrap_or_default();
        while !items.is_empty()
            && let Some(item) = self.value()
        {
            items.extend([",", &item]);
        }
        format!("[{items}]")
    }

    fn object(&mut self) -> String {
        let mut members: Vec<_> =
            std::iter::from_fn(|| Some(format!("{}:{}", self.value()?, self.value()?))).collect();
        members.sort_unstable();
        format!("{{{}}}", members.join(","))
    }

    /// `None` if it has half a surrogate pair.
    fn string(&self, token: &str) -> Option<String> {
        serde_json::to_string(&(self.map_string)(serde_json::from_str(token).ok()?)).ok()
    }

    /// The next bracket or scalar.
    fn token(&mut self) -> Option<&'a str> {
        let text = self.rest.trim_start_matches([' ', '\t', '\r', '\n', ',', ':']);
        let length =
            if text.starts_with(['[', ']', '{', '}']) { 1 } else { json::scalar_length(text).ok()? };

        let (token, rest) = text.split_at_checked(length)?;
        self.rest = rest;
        Some(token)
    }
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
            assert_eq!(canonical_with_unix_line_ends(text), r#"{"a":[1e2,-5e-1,0],"b":"ä/\n"}"#);
        }
        for (one, other) in [
            ("12345678901234567890123", "12345678901234567890124"),
            ("1e400", "1e401"),
            ("[1,2]", "[2,1]"),
            ("[[],1]", "[[1]]"),
            (r#""\r\n""#, r#""\n""#),
            ("0", r#""0""#),
            (r#""\ud83d""#, r#""\ud83e""#),
        ] {
            assert_ne!(canonical(one), canonical(other));
        }
    }

    #[test]
    fn empty_containers_and_punctuation_within_strings_stay() {
        let text = r#"{"z": [[], {}, "", null], ", :]": {"b": true, "a": "\"}"}}"#;

        assert_eq!(canonical(text), r#"{", :]":{"a":"\"}","b":true},"z":[[],{},"",null]}"#);
    }
}
