//! Files of messages, as people and programs save them: JSON Lines, a JSON array, or CSV. Only one message at a time is in
//! memory.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use super::csv_reader::CsvReader;
use super::json_array::JsonArrayReader;
use crate::Failure;

/// The most bytes of one message that are read. The hub takes no more in a request.
pub(super) const MAX_MESSAGE_BYTES: usize = 16 << 20;

/// One message of a file.
#[derive(Debug)]
pub(super) struct Entry {
    /// The line where it starts, counted from 1.
    pub(super) line: u64,
    /// Its JSON, or why there is none.
    pub(super) text: Result<String, String>,
}

impl Entry {
    pub(super) fn new(line: u64, bytes: &[u8]) -> Self {
        let text = std::str::from_utf8(bytes).map(|text| text.trim().to_owned());
        Self { line, text: text.map_err(|_| "is not UTF-8: save the file as UTF-8".to_owned()) }
    }
}

pub(super) fn too_long() -> String {
    format!("is longer than {} MiB", MAX_MESSAGE_BYTES >> 20)
}

type Input = BufReader<Box<dyn Read>>;

/// The messages of a file.
pub(super) enum MessageReader {
    JsonLines(JsonLinesReader<Input>),
    Array(JsonArrayReader<Input>),
    Csv(Box<CsvReader>),
}

impl MessageReader {
    /// Detects the format of the file.
    pub(super) fn open(input: impl Read + 'static) -> Result<Self, Failure> {
        let mut text = DecodeReaderBytesBuilder::new();
        let text = text.utf8_passthru(true).strip_bom(true).build(input);
        let mut input: Input = BufReader::new(Box::new(text));
        let mut line = 1;
        loop {
            match input.fill_buf().map_err(Failure::failed)?.first() {
                Some(b'[') => {
                    input.consume(1);
                    return Ok(Self::Array(JsonArrayReader::new(input, line)));
                }
                Some(b'{') | None => return Ok(Self::JsonLines(JsonLinesReader { input, line })),
                Some(byte) if byte.is_ascii_whitespace() => {
                    line += u64::from(*byte == b'\n');
                    input.consume(1);
                }
                Some(_) => return Ok(Self::Csv(Box::new(CsvReader::open(input, line)?))),
            }
        }
    }

    /// The next message.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        match self {
            Self::JsonLines(lines) => lines.next(),
            Self::Array(elements) => elements.next(),
            Self::Csv(rows) => rows.next(),
        }
    }
}

/// JSON Lines: one message a line, empty lines left out.
pub(super) struct JsonLinesReader<R> {
    input: R,
    line: u64,
}

impl<R: BufRead> JsonLinesReader<R> {
    fn next(&mut self) -> io::Result<Option<Entry>> {
        loop {
            let line = self.line;
            let mut bytes = Vec::new();
            let most = MAX_MESSAGE_BYTES as u64 + 1;
            if self.input.by_ref().take(most).read_until(b'\n', &mut bytes)? == 0 {
                return Ok(None);
            }
            self.line += 1;
            if bytes.len() > MAX_MESSAGE_BYTES && !bytes.ends_with(b"\n") {
                self.input.skip_until(b'\n')?;
                return Ok(Some(Entry { line, text: Err(too_long()) }));
            }
            if !bytes.trim_ascii().is_empty() {
                return Ok(Some(Entry::new(line, &bytes)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Vec<(u64, Result<String, String>)> {
        let mut reader = MessageReader::open(io::Cursor::new(bytes.to_vec())).unwrap();
        std::iter::from_fn(|| reader.next().unwrap()).map(|entry| (entry.line, entry.text)).collect()
    }

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let message = || Ok("{\"priority\":1}".to_owned());
        let wide = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>();
        assert_eq!(
            read("\u{feff}\r\n{\"priority\":1}\r\n\r\n {\"priority\":1}".as_bytes()),
            [(2, message()), (4, message())]
        );
        assert_eq!(read(b"\n[{\"priority\":1},\n]"), [(2, message())]);
        assert_eq!(read(&wide("\u{feff}Priority\t\r\n1\t\r\n")), [(2, message())]);
        assert!(read(b" \n").is_empty() && read(b"").is_empty());
    }

    #[test]
    fn a_line_that_is_too_long_or_garbled_does_not_hide_the_next() {
        let long =
            [b"{\"a\":\"".as_slice(), &vec![b'x'; MAX_MESSAGE_BYTES], b"\"}\n{\"b\":\"\xe9\"}\n{}"].concat();
        let found = read(&long);
        assert!(found[0].1.is_err() && found[1].1.is_err(), "{:?}", &found[1]);
        assert_eq!(found[2], (3, Ok("{}".to_owned())));
    }
}
