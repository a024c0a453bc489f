//! Notes for the user on standard error, and their wording; data goes to standard output.

use std::io::Write as _;

use hub_core::shell::is_unprintable;

/// Writes a line to standard error. Ignores errors: if it is closed, nobody reads it.
pub fn note(text: &str) {
    let text = printable(text);
    let mut err = std::io::stderr().lock();
    drop(err.write_all(text.as_bytes()).and_then(|()| err.write_all(b"\n")));
}

/// A number of things: `1 node`, `3 nodes`.
#[must_use]
pub fn pluralize(count: usize, one: &str) -> String {
    format!("{count} {one}{}", if count == 1 { "" } else { "s" })
}

/// The text without what could control the terminal: control characters, except for line ends, and characters
/// that change the direction of text. Messages, their targets and proxies can bring these into the output.
#[must_use]
pub fn printable(text: &str) -> String {
    let shown = |char: char| match char {
        '\n' => Some('\n'),
        char if is_unprintable(char) => char.is_whitespace().then_some(' '),
        char => Some(char),
    };
    text.chars().filter_map(shown).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_no_plural() {
        assert_eq!([0, 1, 3].map(|count| pluralize(count, "node")), ["0 nodes", "1 node", "3 nodes"]);
    }

    #[test]
    fn a_terminal_has_nothing_to_obey() {
        assert_eq!(printable("a\u{1b}]0;title\u{7}\tb\u{9b}2Jc\u{202e}\r\nd"), "a]0;title b2Jc \nd");
    }
}
