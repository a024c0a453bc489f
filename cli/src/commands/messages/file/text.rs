//! Reads a file as UTF-8 bytes, and counts its lines. They end in LF, CRLF or CR. It never waits for more
//! input than it was asked for, so a line on a pipe is complete at once.

use std::collections::VecDeque;
use std::io::{self, BufReader, Bytes, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::arg_parsers::{MAX_INPUT_BYTES, is_comment};

/// Files that were joined have one at each joint.
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(super) const fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\n' | b'\r')
}

pub(super) struct TextReader {
    input: std::iter::Fuse<Bytes<BufReader<Box<dyn Read>>>>,
    lookahead: VecDeque<u8>,
    line: u64,
    is_after_cr: bool,
}

impl TextReader {
    pub(super) fn new(input: impl Read + 'static) -> Self {
        let decoded: Box<dyn Read> =
            Box::new(DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input));
        Self {
            input: BufReader::new(decoded).bytes().fuse(),
            lookahead: VecDeque::new(),
            line: 1,
            is_after_cr: false,
        }
    }

    /// The line of the next byte.
    pub(super) const fn line(&self) -> u64 {
        self.line
    }

    pub(super) fn next(&mut self) -> io::Result<Option<u8>> {
        let byte = match self.lookahead.pop_front() {
            None => self.input.next().transpose()?,
            byte => byte,
        };
        self.line += u64::from(byte == Some(b'\r') || (byte == Some(b'\n') && !self.is_after_cr));
        self.is_after_cr = byte == Some(b'\r');
        Ok(byte)
    }

    /// The byte that comes after `offset` others.
    pub(super) fn peek(&mut self, offset: usize) -> io::Result<Option<u8>> {
        while self.lookahead.len() <= offset
            && let Some(byte) = self.input.next().transpose()?
        {
            self.lookahead.push_back(byte);
        }
        Ok(self.lookahead.get(offset).copied())
    }

    /// The rest of the line, without its end.
    pub(super) fn peek_line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        while line.len() < MAX_INPUT_BYTES
            && let Some(byte) = self.peek(line.len())?.filter(|byte| !is_line_end(*byte))
        {
            line.push(byte);
        }
        Ok(line)
    }

    /// Skips blank lines and byte-order marks, and returns the first byte that is no blank. The blanks before
    /// it on its line stay: they may be empty cells.
    pub(super) fn peek_past_blanks(&mut self) -> io::Result<Option<u8>> {
        let mut blanks = 0;
        loop {
            if self.starts_with(BYTE_ORDER_MARK)? {
                self.skip(BYTE_ORDER_MARK.len())?;
                continue;
            }
            match self.peek(blanks)? {
                Some(byte) if is_line_end(byte) => self.skip(std::mem::take(&mut blanks) + 1)?,
                Some(b' ' | b'\t') if blanks < MAX_INPUT_BYTES => blanks += 1,
                other => return Ok(other),
            }
        }
    }

    /// The same, and also skips lines that are comments.
    pub(super) fn peek_past_comments(&mut self) -> io::Result<Option<u8>> {
        loop {
            let first = self.peek_past_blanks()?;
            if !matches!(first, Some(b'#' | b'/')) {
                return Ok(first);
            }

            let line = self.peek_line()?;
            if !is_comment(&String::from_utf8_lossy(&line)) {
                return Ok(first);
            }
            self.skip(line.len())?;
        }
    }

    pub(super) fn starts_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        for (offset, byte) in prefix.iter().enumerate() {
            if self.peek(offset)? != Some(*byte) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    pub(super) fn skip(&mut self, count: usize) -> io::Result<()> {
        (0..count).try_for_each(|_| self.next().map(drop))
    }
}
