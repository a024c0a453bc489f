//! Files of messages, as people and programs save them: JSON Lines, JSON arrays, or CSV. Only one message at
//! a time is in memory.

mod json;
mod rows;
mod table;
#[cfg(test)]
mod tests;
mod text;

use std::io::{self, Read};

use self::json::JsonReader;
use self::table::TableReader;
pub(super) use self::table::field_for_alias;
use self::text::TextReader;
use crate::Failure;
use crate::arg_parsers::MAX_INPUT_BYTES;

const NOT_UTF8: &str = "is not UTF-8: save the file as UTF-8";

/// One message of a file.
#[derive(Debug)]
pub(super) struct Entry {
    /// The line where it starts, counted from 1.
    pub(super) line: u64,
    /// Its JSON, or why there is none.
    pub(super) text: Result<String, String>,
}

/// Why the rest of a file cannot be read.
#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It is not clear where the next message begins.
    #[error("line {line}: {cause}")]
    Syntax { line: u64, cause: String },
}

impl ReadError {
    fn syntax(line: u64, cause: impl Into<String>) -> Self {
        Self::Syntax { line, cause: cause.into() }
    }
}

fn too_long() -> String {
    format!("is longer than {} MiB", MAX_INPUT_BYTES >> 20)
}

/// The messages of a file.
pub(super) struct MessageReader(Option<Format>);

enum Format {
    Json(JsonReader),
    Table(TableReader),
}

impl MessageReader {
    /// Detects the format of the file, and reads its header if it has one.
    pub(super) fn open(input: impl Read + 'static) -> Result<Self, Failure> {
        let mut text = TextReader::new(input);
        let format = match text.peek_past_comments().map_err(Failure::failed)? {
            None | Some(b'[' | b'{') => Format::Json(JsonReader::new(text)),
            Some(_) => {
                Format::Table(TableReader::open(text).map_err(|error| Failure::Usage(error.to_string()))?)
            }
        };
        Ok(Self(Some(format)))
    }

    /// The next message.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        let entry = match &mut self.0 {
            Some(Format::Json(reader)) => reader.next(),
            Some(Format::Table(reader)) => reader.next(),
            None => Ok(None),
        };
        entry.or_else(|error| match error {
            ReadError::Io(error) => Err(error),
            ReadError::Syntax { line, cause } => {
                self.0 = None;
                Ok(Some(Entry { line, text: Err(format!("{cause}; nothing from here on was sent")) }))
            }
        })
    }
}
