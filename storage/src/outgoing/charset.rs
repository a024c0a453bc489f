//! Which characters a database can store. One that it cannot would fail the writes of a whole round.

/// What the relay relies on in a database's encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Charset {
    /// All characters.
    Unicode,
    /// The printable ones of ISO 8859-1.
    Latin1,
    /// Only those that every encoding has.
    Ascii,
}

impl Charset {
    pub(super) fn of_encoding(name: &str) -> Self {
        match name {
            "UTF8" | "SQL_ASCII" => Self::Unicode,
            "LATIN1" | "WIN1252" => Self::Latin1,
            _ => Self::Ascii,
        }
    }

    /// Writes each character that cannot be stored as an escape sequence.
    #[must_use]
    pub fn escape(self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        for char in text.chars() {
            match (self, char) {
                (Self::Unicode, _) | (Self::Latin1, '\u{a0}'..='\u{ff}') | (_, ..='\u{7f}') => {
                    escaped.push(char)
                }
                _ => escaped.extend(char.escape_unicode()),
            }
        }
        escaped
    }
}
