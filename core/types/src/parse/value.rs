//! Removes quotes and invisible characters around a value, and reads keys, lists, tokens and paths.

/// The shortest key that is safe, in bytes.
pub const MIN_KEY_BYTES: usize = 32;

/// Pairs that people, `--env-file` and word processors put around a value.
const QUOTES: [(char, char); 6] = [
    ('"', '"'),
    ('\'', '\''),
    ('`', '`'),
    ('\u{201c}', '\u{201d}'),
    ('\u{2018}', '\u{2019}'),
    ('\u{201e}', '\u{201c}'),
];

/// Invisible characters around a value: blanks, line ends, byte-order marks, and marks for the direction of
/// text.
#[must_use]
pub fn is_invisible(character: char) -> bool {
    character.is_whitespace()
        || matches!(character, '\0' | '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}' | '\u{feff}')
}

/// The value that was meant: without blanks, line ends, marks and one pair of quotes around it.
#[must_use]
pub fn value(text: &str) -> &str {
    let bare = text.trim_matches(is_invisible);
    let inner = QUOTES.iter().find_map(|(open, close)| {
        let inner = bare.strip_prefix(*open)?.strip_suffix(*close)?;
        (!inner.contains([*open, *close])).then_some(inner)
    });
    inner.map_or(bare, |inner| inner.trim_matches(is_invisible))
}

/// The accepted forms of a key, the clean one first. The other is the unchanged text: earlier versions used
/// it as the key, and signed tokens with it. Forms shorter than [`MIN_KEY_BYTES`] are left out.
#[must_use]
pub fn keys(text: &str) -> Vec<&str> {
    let mut forms = vec![value(text), text];
    forms.dedup();
    forms.retain(|form| form.len() >= MIN_KEY_BYTES);
    forms
}

/// The values of a list: separated by commas or line ends, or written as a JSON array.
#[must_use]
pub fn list(text: &str) -> Vec<&str> {
    let text = value(text);
    // `[::1]` is not an array.
    let array = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let items = array.filter(|inner| inner.trim_start().starts_with(['"', '\''])).unwrap_or(text);
    items.split([',', '\n']).map(value).filter(|item| !item.is_empty()).collect()
}

/// The access token, even from a copied `Authorization` header.
///
/// # Errors
/// Says what is wrong with it, as the end of a sentence that begins with "the access token".
pub fn token(text: &str) -> Result<&str, String> {
    let text = value(text);
    let header = text.get(..14).filter(|name| name.eq_ignore_ascii_case("authorization:"));
    let text = header.and_then(|_| text.get(14..)).unwrap_or(text).trim_start();
    let scheme = text.get(..7).filter(|scheme| scheme.eq_ignore_ascii_case("bearer "));
    let token = value(scheme.and_then(|_| text.get(7..)).unwrap_or(text));
    if token.bytes().all(|byte| byte.is_ascii_graphic()) {
        Ok(token)
    } else {
        Err("has a blank, a line break or a character that no token has: copy it again, in one piece"
            .to_owned())
    }
}

/// A path, with the home folder in place of `~` or `$HOME`, which only a shell replaces.
///
/// # Errors
/// There is no home folder.
pub fn path(text: &str, home: Option<&str>) -> Result<String, String> {
    let path = value(text);
    let within = ["~", "$HOME", "${HOME}"].iter().find_map(|name| path.strip_prefix(name));
    let Some(rest) = within.filter(|rest| rest.is_empty() || rest.starts_with('/')) else {
        return Ok(path.to_owned());
    };
    match home.filter(|home| !home.is_empty()) {
        Some(home) => Ok(format!("{}{rest}", home.trim_end_matches('/'))),
        None => Err("is in a home folder, and HOME is not set: write the whole path".to_owned()),
    }
}
