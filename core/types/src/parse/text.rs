//! Turns the bytes of files and environment variables into text.
//!
//! `encoding_rs`'s `decode` does not serve here: it replaces a wrong byte, and a refusal must name its line.

use std::borrow::Cow;

const UTF8_BOM: &[u8] = b"\xef\xbb\xbf";

/// Why bytes cannot be read as text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EncodingError {
    /// Another encoding, such as Windows-1252.
    #[error("byte 0x{byte:02X} in line {line} is not UTF-8: save the text as UTF-8")]
    Unsupported {
        /// Counted from 1.
        line: usize,
        /// The first byte that does not fit.
        byte: u8,
    },
    /// Begins like UTF-16, and goes on as something else.
    #[error("line {line} is not UTF-16 like the beginning: save the text as UTF-8")]
    Mixed {
        /// Counted from 1.
        line: usize,
    },
}

/// The text of a file: UTF-8, or UTF-16 as Windows saves it, without a byte-order mark.
///
/// # Errors
/// It is in another encoding.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => Cow::Owned(utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(utf16(rest, u16::from_be_bytes)?),
        _ if is_bomless_utf16(bytes, 1) => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        _ if is_bomless_utf16(bytes, 0) => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(utf8(bytes.strip_prefix(UTF8_BOM).unwrap_or(bytes))?),
    };
    // Old Macs end lines with a carriage return only: the text would otherwise be a single line.
    Ok(if text.contains('\r') && !text.contains('\n') { Cow::Owned(text.replace('\r', "\n")) } else { text })
}

/// The content of a file that holds one secret: without the line end, but otherwise unchanged.
/// [`value`](super::value()) cleans it, and [`keys`](super::keys) needs both forms.
///
/// # Errors
/// It is in another encoding.
pub fn secret(bytes: &[u8]) -> Result<String, EncodingError> {
    let text = match std::str::from_utf8(bytes) {
        Ok(plain) if !plain.contains('\0') => Cow::Borrowed(plain),
        _ => text(bytes)?,
    };
    Ok(text.trim_end_matches(['\n', '\r']).to_owned())
}

/// ASCII in UTF-16 without a mark: of each two bytes, the one at `place` is zero and the other is not.
fn is_bomless_utf16(bytes: &[u8], place: usize) -> bool {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let is_zero = |pair: &[u8; 2], at: usize| pair.get(at) == Some(&0);
    !pairs.is_empty()
        && rest.is_empty()
        && pairs.iter().all(|pair| is_zero(pair, place) && !is_zero(pair, 1 - place))
}

/// The text of an environment variable.
///
/// # Errors
/// It is in another encoding.
pub fn utf8(bytes: &[u8]) -> Result<&str, EncodingError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let (good, rest) = bytes.split_at(error.valid_up_to());
        let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
        EncodingError::Unsupported { line, byte: rest.first().copied().unwrap_or_default() }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, EncodingError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    let mixed = |text: &str| EncodingError::Mixed { line: text.matches('\n').count() + 1 };
    for letter in char::decode_utf16(pairs.iter().copied().map(unit)) {
        text.push(letter.map_err(|_| mixed(&text))?);
    }
    if rest.is_empty() { Ok(text) } else { Err(mixed(&text)) }
}
