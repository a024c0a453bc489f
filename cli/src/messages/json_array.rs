//! Reads a JSON array one element at a time, so that it can be larger than the memory.

use std::io::{self, BufRead};

use super::file::{Entry, MAX_MESSAGE_BYTES, too_long};

/// The elements of an array, after its opening bracket.
pub(super) struct JsonArrayReader<R> {
    input: R,
    line: u64,
    ended: bool,
}

/// Where in an element the reader is.
#[derive(Default)]
struct ScanState {
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl ScanState {
    /// Moves past a byte. Returns whether that byte ends the element.
    fn advance(&mut self, byte: u8) -> bool {
        if self.in_string {
            self.in_string = self.escaped || byte != b'"';
            self.escaped = !self.escaped && byte == b'\\';
            return false;
        }
        match byte {
            b'"' => self.in_string = true,
            b'[' | b'{' => self.depth += 1,
            b',' | b']' if self.depth == 0 => return true,
            b']' | b'}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
        false
    }
}

impl<R: BufRead> JsonArrayReader<R> {
    pub(super) const fn new(input: R, line: u64) -> Self {
        Self { input, line, ended: false }
    }

    fn read_byte(&mut self) -> io::Result<Option<u8>> {
        let byte = self.input.fill_buf()?.first().copied();
        self.input.consume(usize::from(byte.is_some()));
        self.line += u64::from(byte == Some(b'\n'));
        Ok(byte)
    }

    /// The next element, without the commas and the whitespace around it.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        let mut element = Vec::new();
        let mut state = ScanState::default();
        let mut long = false;
        let mut line = self.line;
        while !self.ended {
            let Some(byte) = self.read_byte()? else {
                self.ended = true;
                let text = Err("the array does not end: is the file complete?".to_owned());
                return Ok(Some(Entry { line, text }));
            };
            if state.advance(byte) {
                self.ended = byte == b']';
                if long {
                    return Ok(Some(Entry { line, text: Err(too_long()) }));
                }
                if !element.is_empty() {
                    return Ok(Some(Entry::new(line, &element)));
                }
            } else if element.is_empty() && byte.is_ascii_whitespace() {
                line = self.line;
            } else if element.len() < MAX_MESSAGE_BYTES {
                element.push(byte);
            } else {
                long = true;
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Vec<(u64, Result<String, String>)> {
        let mut elements = JsonArrayReader::new(text.as_bytes(), 1);
        std::iter::from_fn(|| elements.next().unwrap()).map(|entry| (entry.line, entry.text)).collect()
    }

    #[test]
    fn elements_are_found_whatever_they_hold() {
        let found = read("\r\n {\"a\": [1, \"],}\\\\\\\"\"]},\n\n{\n\"b\": 2}, 3,\n]\n");
        let wanted = [(2, "{\"a\": [1, \"],}\\\\\\\"\"]}"), (4, "{\n\"b\": 2}"), (5, "3")];
        assert_eq!(found, wanted.map(|(line, text)| (line, Ok(text.to_owned()))));
        assert!(read("]").is_empty());
    }

    #[test]
    fn an_array_that_was_cut_is_noticed() {
        let found = read("{\"a\":1},\n{\"a\"");
        assert!(found[0].1.is_ok() && found[1].0 == 2 && found[1].1.is_err(), "{found:?}");
    }
}
