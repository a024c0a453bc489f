//! Notes for the user on standard error, and their wording; data goes to standard output.

use std::io::Write as _;

use hub_core::shell::printable;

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_is_no_plural() {
        assert_eq!([0, 1, 3].map(|count| pluralize(count, "node")), ["0 nodes", "1 node", "3 nodes"]);
    }
}
