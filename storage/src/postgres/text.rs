//! Converts text to what PostgreSQL can store: everything except the character U+0000.

use std::borrow::Cow;

/// Escapes U+0000 and the backslash, so that different texts stay different. For text that is compared.
pub(super) fn escape(text: &str) -> Cow<'_, str> {
    if text.contains(['\0', '\\']) {
        Cow::Owned(text.replace('\\', "\\\\").replace('\0', "\\0"))
    } else {
        Cow::Borrowed(text)
    }
}

/// Replaces U+0000 with U+FFFD. For text that people read.
pub(super) fn sanitize(text: &str) -> Cow<'_, str> {
    if text.contains('\0') { Cow::Owned(text.replace('\0', "\u{fffd}")) } else { Cow::Borrowed(text) }
}

/// Which characters of a text that people read are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Charset {
    /// Those that a database in UTF8 can store.
    Unicode,
    /// Those that every database can store.
    Ascii,
}

impl Charset {
    /// Replaces the other characters.
    pub(super) fn sanitize(self, text: &str) -> Cow<'_, str> {
        match self {
            Self::Unicode => sanitize(text),
            Self::Ascii => text.chars().map(|c| if matches!(c, '\x01'..='\x7f') { c } else { '?' }).collect(),
        }
    }
}

/// Whether JSON text may contain something that `jsonb` rejects: an escape, or a number with an exponent or
/// with many digits.
pub(super) fn may_be_invalid_jsonb(json: &str) -> bool {
    let bytes = json.as_bytes();
    let escape = bytes.windows(2).any(|pair| pair == b"\\u");
    let exponent = bytes.windows(2).any(|pair| matches!(pair, [b'0'..=b'9', b'e' | b'E']));
    let long = json.split(|c: char| !c.is_ascii_digit()).any(|digits| digits.len() > 1_000);
    escape || exponent || long
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_texts_stay_different_when_they_are_encoded_for_the_database() {
        let texts = ["a\0", "a\\0", "a\\\\0", "a\0\\", "a"];
        let stored: Vec<_> = texts.iter().map(|text| escape(text)).collect();
        for (at, text) in stored.iter().enumerate() {
            assert!(!text.contains('\0'));
            assert!(!stored.iter().skip(at + 1).any(|other| other == text), "{texts:?} became {stored:?}");
        }
        assert_eq!(sanitize("a\0b"), "a\u{fffd}b");
        assert_eq!(Charset::Ascii.sanitize("a\0\tü日b"), "a?\t??b");
    }

    #[test]
    fn json_that_jsonb_may_refuse_is_detected() {
        for odd in [r#"{"a":"\u0000"}"#, r#"{"a":1e999999}"#, r#"{"a":2E5}"#] {
            assert!(may_be_invalid_jsonb(odd), "{odd}");
        }
        assert!(may_be_invalid_jsonb(&format!("[{}]", "1".repeat(2_000))));
        assert!(!may_be_invalid_jsonb(r#"{"a":"text","b":[1,2.5,true]}"#));
    }
}
