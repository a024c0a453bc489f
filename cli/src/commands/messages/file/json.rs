//! Finds the messages in JSON text: one on each line, the elements of arrays, or indented objects as `jq`
//! prints them. Files of these kinds may follow each other.
//!
//! `serde_json::StreamDeserializer` does not serve: it holds a whole array in memory, knows no comments, and
//! ends at the first malformed message, whereas the others must still be sent.

use super::text::{TextReader, is_line_end};
use super::{Entry, NOT_UTF8, ReadError, too_long};
use crate::arg_parsers::MAX_INPUT_BYTES;

const UNCLOSED: &str = "a bracket is never closed, or the file is cut off";

pub(super) struct JsonReader {
    text: TextReader,
    is_in_array: bool,
}

/// Where in a message the reader is.
#[derive(Default)]
struct ScanState {
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl ScanState {
    fn advance(&mut self, byte: u8) {
        match byte {
            _ if self.in_string => {
                self.in_string = self.escaped || byte != b'"';
                self.escaped = !self.escaped && byte == b'\\';
            }
            b'"' => self.in_string = true,
            b'[' | b'{' => self.depth += 1,
            b']' | b'}' => self.depth = self.depth.saturating_sub(1),
            _ => {}
        }
    }

    const fn is_at_top(&self) -> bool {
        self.depth == 0 && !self.in_string
    }
}

impl JsonReader {
    pub(super) const fn new(text: TextReader) -> Self {
        Self { text, is_in_array: false }
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>, ReadError> {
        loop {
            let first = self.text.peek_past_comments()?;
            match (first, self.is_in_array) {
                (None, false) => return Ok(None),
                (None, true) => return Err(ReadError::syntax(self.text.line(), UNCLOSED)),
                (Some(b'['), false) | (Some(b']'), true) => self.is_in_array = !self.is_in_array,
                (Some(b','), true) => {}
                (Some(_), _) => return self.read_message().map(Some),
            }
            while self.text.next()? != first {}
        }
    }

    fn read_message(&mut self) -> Result<Entry, ReadError> {
        let line = self.text.line();
        let mut bytes = Vec::new();
        let mut state = ScanState::default();
        let mut is_multiline = self.is_in_array;
        while let Some(byte) = self.text.next()? {
            if self.is_in_array && state.is_at_top() && matches!(byte, b',' | b']') {
                self.is_in_array = byte == b',';
                break;
            }
            if is_line_end(byte) {
                is_multiline = is_multiline || bytes.trim_ascii() == b"{";
                if !is_multiline || (!self.is_in_array && state.is_at_top()) {
                    break;
                }
                if state.in_string {
                    return Err(ReadError::syntax(
                        line,
                        format!("a quote in line {} is not closed", self.text.line() - 1),
                    ));
                }
            }
            state.advance(byte);
            if bytes.len() <= MAX_INPUT_BYTES {
                bytes.push(byte);
            }
        }
        if is_multiline && !state.is_at_top() {
            return Err(ReadError::syntax(line, UNCLOSED));
        }
        let text = match str::from_utf8(&bytes) {
            _ if bytes.len() > MAX_INPUT_BYTES => Err(too_long()),
            Ok(text) if !text.contains('\0') => Ok(text.trim().to_owned()),
            _ => Err(NOT_UTF8.to_owned()),
        };
        Ok(Entry { line, text })
    }
}
