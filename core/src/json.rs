//! Finds out whether a text is well-formed JSON (RFC 8259), how deeply it is nested, and which members the
//! outermost object has. No tree is built and nothing recurses, so depth costs no stack, and half a surrogate
//! pair or a number beyond `f64` is as good as any other value.
//!
//! `serde_json` checks the syntax. The depth and the members are found here: it does not tell the depth of a
//! value that it skips, and its `RawValue` refuses objects with a name that it has reserved. Every replica
//! checks registrations with this module and has to come to the same result, so the tests pin the results
//! against a new version of the library.

use std::io::Read as _;
use std::ops::Range;

use serde::Deserialize as _;
use serde::de::IgnoredAny;
use serde_json::Deserializer;
use serde_json::value::RawValue;

/// The deepest nesting that the content of a message may have.
pub(crate) const MAX_CONTENT_DEPTH: usize = 128;

/// The type of the outermost value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootKind {
    Object,
    Array,
    /// A string, a number, `true`, `false` or `null`.
    Scalar,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonShape {
    pub root: RootKind,
    /// Deepest nesting of arrays and objects; 0 for a scalar.
    pub depth: usize,
    /// Byte ranges of name (with quotes) and value of each member, if the outermost value is an object.
    pub members: Vec<(Range<usize>, Range<usize>)>,
}

/// Why text was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    #[error("is not JSON at byte {at}")]
    Malformed {
        /// The byte at which reading failed.
        at: usize,
    },
    #[error("is nested deeper than {limit} levels")]
    TooDeep { limit: usize },
}

/// The JSON pointer (RFC 6901) of a member of the outermost object.
#[must_use]
pub fn pointer(name: &str) -> String {
    format!("/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Reads a JSON number as a whole number. `9.0` counts as one, too, because it is the same number in JSON.
#[must_use]
pub fn parse_integer(text: &str) -> Option<i128> {
    /// Above this a float stands for several whole numbers.
    const MAX_EXACT_FLOAT: f64 = 9_007_199_254_740_992.0;
    let written = || serde_json::from_str::<f64>(text).ok();
    let float = || written().filter(|number| number.fract() == 0.0 && number.abs() < MAX_EXACT_FLOAT);
    text.parse().ok().or_else(|| float().map(|number| number as i128))
}

/// Line and column, both from 1, of a byte of the text.
#[must_use]
pub fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let before = text.as_bytes().get(..at).unwrap_or(text.as_bytes());
    let line = before.iter().filter(|byte| **byte == b'\n').count();
    let column = before.iter().rev().take_while(|byte| **byte != b'\n').count();
    (line + 1, column + 1)
}

/// Scans one JSON value. Of a syntax error and nesting deeper than `limit`, the earlier one is reported.
pub fn scan(text: &str, limit: usize) -> Result<JsonShape, JsonError> {
    scan_first(text, limit, usize::MAX)
}

/// Like [`scan`], but lists only the first `max_members` members.
pub fn scan_first(text: &str, limit: usize, max_members: usize) -> Result<JsonShape, JsonError> {
    if serde_json::from_str::<IgnoredAny>(text).is_ok() {
        return shape(text.as_bytes(), limit, max_members);
    }
    let at = error_offset(text);
    shape(text.as_bytes().get(..at).unwrap_or_default(), limit, 0)?;
    Err(JsonError::Malformed { at })
}

/// The bytes of the string, number or literal with which the text begins.
pub(crate) fn scalar_length(text: &str) -> serde_json::Result<usize> {
    <&RawValue>::deserialize(&mut Deserializer::from_str(text)).map(|value| value.get().len())
}

/// The last byte that `serde_json` reads of a malformed text, or the text's length if it ends too early. The
/// column in its errors does not serve: for some errors, it is that of the byte before the wrong one.
fn error_offset(text: &str) -> usize {
    let mut input = text.as_bytes().chain(b" ".as_slice());
    let _malformed = serde_json::from_reader::<_, IgnoredAny>(&mut input);
    let (unread, unread_padding) = input.into_inner();
    text.len().saturating_sub(unread.len() + unread_padding.len())
}

/// Follows the brackets of a text that `serde_json` has read.
fn shape(text: &[u8], limit: usize, max_members: usize) -> Result<JsonShape, JsonError> {
    let root = match text.trim_ascii_start().first() {
        Some(b'{') => RootKind::Object,
        Some(b'[') => RootKind::Array,
        _ => RootKind::Scalar,
    };
    let mut shape = JsonShape { root, depth: 0, members: Vec::new() };
    let mut open = 0_usize;
    let mut last_string = 0..0;
    // The name of the member that is being read, and the offset after its colon.
    let mut member = None;

    let mut at = 0;
    while let Some(byte) = text.get(at) {
        if open == 1
            && matches!(byte, b',' | b'}')
            && let Some((name, value_start)) = member.take()
        {
            shape.members.push((name, trim(text, value_start..at)));
        }
        match byte {
            b'"' => {
                last_string = at..string_end(text, at + 1)?;
                at = last_string.end;
                continue;
            }
            b':' if open == 1 && shape.members.len() < max_members => {
                member = Some((last_string.clone(), at + 1));
            }
            b'[' | b'{' if open == limit => return Err(JsonError::TooDeep { limit }),
            b'[' | b'{' => {
                open += 1;
                shape.depth = shape.depth.max(open);
            }
            b']' | b'}' => open = open.saturating_sub(1),
            _ => {}
        }
        at += 1;
    }
    Ok(shape)
}

fn trim(text: &[u8], range: Range<usize>) -> Range<usize> {
    let padded = text.get(range.clone()).unwrap_or_default();
    range.end - padded.trim_ascii_start().len()..range.start + padded.trim_ascii_end().len()
}

/// The offset after the closing quote of the string whose content begins at `at`.
fn string_end(text: &[u8], mut at: usize) -> Result<usize, JsonError> {
    loop {
        let rest = text.get(at..).unwrap_or_default();
        at += memchr::memchr2(b'"', b'\\', rest).unwrap_or(rest.len());
        match text.get(at..) {
            // `serde_json` reads all four digits before it notices a wrong one.
            Some([b'\\', b'u', digits @ ..]) => {
                if let Some(wrong) = digits.iter().take(4).position(|digit| !digit.is_ascii_hexdigit()) {
                    return Err(JsonError::Malformed { at: at + 2 + wrong });
                }
            }
            Some([b'\\', ..]) => {}
            _ => return Ok(at + 1),
        }
        at += 2;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_numbers_have_many_forms() {
        for (text, number) in [
            ("9", Some(9)),
            ("9.0", Some(9)),
            ("9e0", Some(9)),
            ("9.5", None),
            ("-9.0", Some(-9)),
            ("\"9\"", None),
        ] {
            assert_eq!(parse_integer(text), number, "{text}");
        }
    }
}
