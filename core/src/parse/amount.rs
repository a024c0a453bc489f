//! Numbers, sizes, and yes or no.

use super::value;

const SIZE_HINT: &str = "must be a number of bytes such as 1048576, 64KiB, 1MiB or 2GiB";

/// Yes or no, in any common spelling.
#[must_use]
pub fn boolean(text: &str) -> Option<bool> {
    match value(text).to_ascii_lowercase().as_str() {
        "true" | "1" | "yes" | "on" | "y" | "t" => Some(true),
        "false" | "0" | "no" | "off" | "n" | "f" => Some(false),
        _ => None,
    }
}

/// A whole number.
///
/// # Errors
/// Says what the text must be.
pub fn number(text: &str) -> Result<u64, String> {
    let text = value(text);
    let expected = "must be a whole number, 0 or more";
    text.replace('_', "").parse().map_err(|_| {
        let is_grouped = text.starts_with(|c: char| c.is_ascii_digit())
            && text.chars().all(|c| c.is_ascii_digit() || is_separator(c));
        if is_grouped { format!("{expected}, in digits only, such as 5000") } else { expected.to_owned() }
    })
}

/// What people and spreadsheets put between digits.
fn is_separator(character: char) -> bool {
    character.is_whitespace() || matches!(character, ',' | '.' | '\'' | '\u{2019}')
}

/// A number of bytes: `1MiB`, `1.5 GiB`, `512Ki`, `1048576`.
///
/// # Errors
/// Says what the text must be.
pub fn size(text: &str) -> Result<u64, String> {
    let text = value(text).replace('_', "");
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let (amount, unit) = text.split_at(end);
    let scale: u64 = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" | "byte" | "bytes" => 1,
        "kb" => 1_000,
        "k" | "ki" | "kib" => 1 << 10,
        "mb" => 1_000_000,
        "m" | "mi" | "mib" => 1 << 20,
        "gb" => 1_000_000_000,
        "g" | "gi" | "gib" => 1 << 30,
        "tb" => 1_000_000_000_000,
        "t" | "ti" | "tib" => 1 << 40,
        _ => return Err(SIZE_HINT.to_owned()),
    };
    let (whole, part) = amount.split_once('.').unwrap_or((amount, "0"));
    // 1.000 is a thousand to some, and one to others.
    if scale == 1 && amount.contains('.') {
        return Err(format!("{SIZE_HINT}: {text} is not a whole number of bytes"));
    }
    let whole: u64 = whole.parse().map_err(|_| SIZE_HINT.to_owned())?;
    let places = u32::try_from(part.len()).ok().and_then(|places| 10_u128.checked_pow(places));
    let (Ok(part), Some(places)) = (part.parse::<u64>(), places) else { return Err(SIZE_HINT.to_owned()) };
    let part = u64::try_from(u128::from(part) * u128::from(scale) / places).unwrap_or(u64::MAX);
    whole
        .checked_mul(scale)
        .and_then(|bytes| bytes.checked_add(part))
        .ok_or_else(|| "is too large".to_owned())
}
