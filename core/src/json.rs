//! A strict JSON scanner over raw text (RFC 8259): it finds out whether the text is well formed, how deeply
//! it is nested, and which members the outermost object has.
//!
//! It builds no tree and does not recurse, so hostile depth costs nothing, and the text stays exactly as
//! received. Every replica checks registrations with it and has to come to the same result, so it does not
//! depend on a library's version.

use std::ops::Range;

/// The type of the outermost value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RootKind {
    /// `{…}`
    Object,
    /// `[…]`
    Array,
    /// A string, a number, `true`, `false` or `null`.
    Scalar,
}

/// What a scan found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JsonShape {
    /// The outermost value.
    pub root: RootKind,
    /// Deepest nesting of arrays and objects; 0 for a scalar.
    pub depth: usize,
    /// Byte ranges of name (with quotes) and value of each member, if the outermost value is an object.
    pub members: Vec<(Range<usize>, Range<usize>)>,
}

/// Why text was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JsonError {
    /// Not JSON.
    #[error("is not JSON at byte {at}")]
    Malformed {
        /// The byte at which reading failed.
        at: usize,
    },
    /// Nested deeper than the limit.
    #[error("is nested deeper than {limit} levels")]
    TooDeep {
        /// The limit.
        limit: usize,
    },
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

/// Scans one JSON value. Nesting deeper than `limit` ends the scan with an error.
pub fn scan(text: &str, limit: usize) -> Result<JsonShape, JsonError> {
    scan_first(text, limit, usize::MAX)
}

/// Like [`scan`], but lists only the first `max_members` members.
pub fn scan_first(text: &str, limit: usize, max_members: usize) -> Result<JsonShape, JsonError> {
    let mut scanner = Scanner { bytes: text.as_bytes(), position: 0, open: Vec::new(), limit, max_depth: 0 };
    let mut members = Vec::new();
    let mut name = 0..0;
    let mut value_start = 0;
    scanner.skip_whitespace();
    let root = match scanner.peek() {
        Some(b'{') => RootKind::Object,
        Some(b'[') => RootKind::Array,
        _ => RootKind::Scalar,
    };
    let mut expect = Expect::Value;
    loop {
        scanner.skip_whitespace();
        let start = scanner.position;
        let at_top = scanner.open.as_slice() == b"{";
        match expect {
            Expect::Name | Expect::NameOrEnd => {
                if matches!(expect, Expect::NameOrEnd) && scanner.eat(b'}') {
                    scanner.open.pop();
                    expect = Expect::Next;
                    continue;
                }
                scanner.string()?;
                name = if at_top { start..scanner.position } else { name };
                scanner.skip_whitespace();
                scanner.expect(b':')?;
                scanner.skip_whitespace();
                value_start = if at_top { scanner.position } else { value_start };
                expect = Expect::Value;
            }
            Expect::ValueOrEnd if scanner.eat(b']') => {
                scanner.open.pop();
                expect = Expect::Next;
            }
            Expect::Value | Expect::ValueOrEnd => expect = scanner.value()?,
            Expect::Next => {
                if at_top && value_start > 0 && members.len() < max_members {
                    let end = trimmed_end(text, value_start..start);
                    members.push((name.clone(), value_start..end));
                    value_start = 0;
                }
                match scanner.next()? {
                    Some(next) => expect = next,
                    None => return Ok(JsonShape { root, depth: scanner.max_depth, members }),
                }
            }
        }
    }
}

/// The bytes of the string, number or literal with which the text begins.
pub(crate) fn scalar_length(text: &str) -> Result<usize, JsonError> {
    let mut scanner =
        Scanner { bytes: text.as_bytes(), position: 0, open: Vec::new(), limit: 0, max_depth: 0 };
    scanner.value()?;
    Ok(scanner.position)
}

fn trimmed_end(text: &str, range: Range<usize>) -> usize {
    text.get(range.clone()).map_or(range.end, |value| range.start + value.trim_end().len())
}

#[derive(Clone, Copy)]
enum Expect {
    Value,
    ValueOrEnd,
    Name,
    NameOrEnd,
    Next,
}

struct Scanner<'a> {
    bytes: &'a [u8],
    position: usize,
    open: Vec<u8>,
    limit: usize,
    max_depth: usize,
}

impl Scanner<'_> {
    fn peek(&self) -> Option<u8> {
        self.bytes.get(self.position).copied()
    }

    fn eat(&mut self, byte: u8) -> bool {
        let found = self.peek() == Some(byte);
        self.position += usize::from(found);
        found
    }

    fn expect(&mut self, byte: u8) -> Result<(), JsonError> {
        if self.eat(byte) { Ok(()) } else { Err(self.malformed()) }
    }

    const fn malformed(&self) -> JsonError {
        JsonError::Malformed { at: self.position }
    }

    fn skip_whitespace(&mut self) {
        while matches!(self.peek(), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.position += 1;
        }
    }

    /// Reads a scalar, or opens an array or object.
    fn value(&mut self) -> Result<Expect, JsonError> {
        match self.peek() {
            Some(open @ (b'{' | b'[')) => {
                self.position += 1;
                self.open.push(open);
                self.max_depth = self.max_depth.max(self.open.len());
                if self.open.len() > self.limit {
                    return Err(JsonError::TooDeep { limit: self.limit });
                }
                return Ok(if open == b'{' { Expect::NameOrEnd } else { Expect::ValueOrEnd });
            }
            Some(b'"') => self.string()?,
            Some(b't') => self.literal(b"true")?,
            Some(b'f') => self.literal(b"false")?,
            Some(b'n') => self.literal(b"null")?,
            _ => self.number()?,
        }
        Ok(Expect::Next)
    }

    /// After a value: a comma, the end of the open array or object, or the end of the text (`None`).
    fn next(&mut self) -> Result<Option<Expect>, JsonError> {
        let Some(open) = self.open.last().copied() else {
            return if self.position == self.bytes.len() { Ok(None) } else { Err(self.malformed()) };
        };
        let (close, more) = if open == b'{' { (b'}', Expect::Name) } else { (b']', Expect::Value) };
        if self.eat(b',') {
            return Ok(Some(more));
        }
        self.expect(close)?;
        self.open.pop();
        Ok(Some(Expect::Next))
    }

    fn literal(&mut self, word: &[u8]) -> Result<(), JsonError> {
        word.iter().try_for_each(|byte| self.expect(*byte))
    }

    fn string(&mut self) -> Result<(), JsonError> {
        self.expect(b'"')?;
        loop {
            let rest = self.bytes.get(self.position..).unwrap_or_default();
            let is_plain = |byte: &u8| *byte >= 0x20 && *byte != b'"' && *byte != b'\\';
            self.position += rest.iter().position(|byte| !is_plain(byte)).unwrap_or(rest.len());
            match self.peek() {
                Some(b'"') => {
                    self.position += 1;
                    return Ok(());
                }
                Some(b'\\') => {
                    self.position += 1;
                    self.escape()?;
                }
                _ => return Err(self.malformed()),
            }
        }
    }

    fn escape(&mut self) -> Result<(), JsonError> {
        match self.peek() {
            Some(b'"' | b'\\' | b'/' | b'b' | b'f' | b'n' | b'r' | b't') => {
                self.position += 1;
                Ok(())
            }
            Some(b'u') => {
                self.position += 1;
                for _ in 0..4 {
                    if !self.peek().is_some_and(|byte| byte.is_ascii_hexdigit()) {
                        return Err(self.malformed());
                    }
                    self.position += 1;
                }
                Ok(())
            }
            _ => Err(self.malformed()),
        }
    }

    fn digits(&mut self) -> Result<(), JsonError> {
        if !self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            return Err(self.malformed());
        }
        while self.peek().is_some_and(|byte| byte.is_ascii_digit()) {
            self.position += 1;
        }
        Ok(())
    }

    fn number(&mut self) -> Result<(), JsonError> {
        self.eat(b'-');
        if !self.eat(b'0') {
            self.digits()?;
        }
        if self.eat(b'.') {
            self.digits()?;
        }
        if self.eat(b'e') || self.eat(b'E') {
            let _ = self.eat(b'+') || self.eat(b'-');
            self.digits()?;
        }
        Ok(())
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
