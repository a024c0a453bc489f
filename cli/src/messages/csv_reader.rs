//! CSV as spreadsheets save it: a header names the fields of the messages, and each row is one message.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};
use std::rc::Rc;

use hub_core::parse;
use serde_json::value::{RawValue, to_raw_value};

use super::file::{Entry, MAX_MESSAGE_BYTES};
use crate::Failure;

/// The fields of a message, their short names in every kind of file, and how a column holds them.
const FIELDS: &[(&str, &str, CellKind)] = &[
    ("target_service", "target", CellKind::Text),
    ("message_type", "type", CellKind::Text),
    ("sender_service", "sender", CellKind::Text),
    ("content", "", CellKind::Json),
    ("metadata", "", CellKind::Json),
    ("priority", "", CellKind::Number),
    ("delay_seconds", "", CellKind::Number),
    ("deliver_at", "", CellKind::Text),
    ("ttl_seconds", "", CellKind::Number),
    ("expires_at", "", CellKind::Text),
    ("max_retries", "", CellKind::Number),
    ("idempotency_key", "", CellKind::Text),
    ("transaction_id", "", CellKind::Text),
    ("topic", "", CellKind::Text),
    ("ordering_key", "", CellKind::Text),
    ("keep_reply", "", CellKind::Boolean),
];

/// The field with this short name.
pub(super) fn field_for_alias(short: &str) -> Option<&'static str> {
    let found = FIELDS.iter().find(|(_, name, _)| !name.is_empty() && *name == short);
    found.map(|(field, ..)| *field)
}

/// How a cell is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CellKind {
    Text,
    Number,
    Boolean,
    Json,
}

/// The meaning of a column.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Column {
    Field(&'static str, CellKind),
    /// A text within `content` or `metadata`.
    Nested(&'static str, String),
    /// A column without a name, as spreadsheets leave them behind.
    Unnamed,
}

impl Column {
    fn parse(title: &str) -> Result<Self, String> {
        let title = title.trim();
        if title.is_empty() {
            return Ok(Self::Unnamed);
        }
        if let Some((head, part)) = title.split_once('.').filter(|(_, part)| !part.is_empty()) {
            let whole = ["content", "metadata"].into_iter().find(|whole| whole.eq_ignore_ascii_case(head));
            if let Some(whole) = whole {
                return Ok(Self::Nested(whole, part.to_owned()));
            }
        }
        let name = title.to_ascii_lowercase().replace([' ', '-'], "_");
        let field = FIELDS.iter().find(|(field, short, _)| *field == name || *short == name);
        field.map(|(field, _, kind)| Self::Field(field, *kind)).ok_or_else(|| {
            let names = |(field, short, _): &(&str, &str, CellKind)| match *short {
                "" => (*field).to_owned(),
                short => format!("{short} ({field})"),
            };
            let field_names: Vec<_> = FIELDS.iter().map(names).collect();
            format!(
                "the column {title:?} is not a field of a message; known: {}, and parts of the content such as content.{title}",
                field_names.join(", ")
            )
        })
    }

    /// The field that it fills.
    const fn field(&self) -> Option<&'static str> {
        match self {
            Self::Field(field, _) | Self::Nested(field, _) => Some(field),
            Self::Unnamed => None,
        }
    }
}

/// The rows of a table.
pub(super) struct CsvReader {
    rows: csv::Reader<LimitedReader<Box<dyn Read>>>,
    columns: Vec<Column>,
    budget: Rc<Cell<usize>>,
    first_line: u64,
}

impl CsvReader {
    /// Reads the header.
    pub(super) fn open(mut input: BufReader<Box<dyn Read>>, first_line: u64) -> Result<Self, Failure> {
        let mut header = Vec::new();
        input
            .by_ref()
            .take(MAX_MESSAGE_BYTES as u64)
            .read_until(b'\n', &mut header)
            .map_err(Failure::failed)?;
        let count = |separator: &u8| header.iter().filter(|byte| *byte == separator).count();
        let separator = [b'\t', b';', b','].into_iter().max_by_key(count).unwrap_or(b',');
        let budget = Rc::new(Cell::new(MAX_MESSAGE_BYTES));
        // The last row also ends in a line break, so that all lines are counted alike.
        let input: Box<dyn Read> = Box::new(io::Cursor::new(header).chain(input).chain(b"\n".as_slice()));
        let mut rows = csv::ReaderBuilder::new()
            .delimiter(separator)
            .flexible(true)
            .terminator(csv::Terminator::Any(b'\n'))
            .from_reader(LimitedReader { input, budget: Rc::clone(&budget) });
        let wrong = |text: String| Failure::Usage(format!("line {first_line}: {text}"));
        let header = rows.headers().map_err(|error| wrong(error.to_string()))?;
        let columns = header.iter().map(Column::parse).collect::<Result<Vec<_>, _>>().map_err(wrong)?;
        for (at, column) in columns.iter().enumerate() {
            let clashes = |other: &Column| {
                let same_field = column.field().is_some() && column.field() == other.field();
                let parts = matches!((column, other), (Column::Nested(..), Column::Nested(..)));
                same_field && (!parts || column == other)
            };
            if columns.iter().skip(at + 1).any(clashes) {
                let field = column.field().unwrap_or_default();
                return Err(wrong(format!("two columns fill {field}")));
            }
        }
        Ok(Self { rows, columns, budget, first_line })
    }

    /// The next row that has any text.
    pub(super) fn next(&mut self) -> io::Result<Option<Entry>> {
        let mut row = csv::ByteRecord::new();
        loop {
            self.budget.set(MAX_MESSAGE_BYTES);
            if !self.rows.read_byte_record(&mut row)? {
                return Ok(None);
            }
            if row.iter().any(|cell| !cell.trim_ascii().is_empty()) {
                let breaks = row.as_slice().iter().filter(|byte| **byte == b'\n').count() as u64;
                let line = (self.rows.position().line() + self.first_line).saturating_sub(2 + breaks);
                return Ok(Some(Entry { line, text: row_to_json(&self.columns, &row) }));
            }
        }
    }
}

/// A row as JSON. Empty cells are left out.
fn row_to_json(columns: &[Column], row: &csv::ByteRecord) -> Result<String, String> {
    let mut fields: BTreeMap<&str, Box<RawValue>> = BTreeMap::new();
    let mut parts: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    for (at, cell) in row.iter().enumerate() {
        let cell = std::str::from_utf8(cell).map_err(|_| "is not UTF-8: save the file as UTF-8")?;
        let cell = cell.strip_suffix('\r').unwrap_or(cell);
        if cell.trim().is_empty() {
            continue;
        }
        match columns.get(at) {
            Some(Column::Field(field, kind)) => {
                let value = parse_cell(cell, *kind).map_err(|error| format!("{field}: {error}"))?;
                fields.insert(field, value);
            }
            Some(Column::Nested(whole, part)) => {
                parts.entry(whole).or_default().insert(part, cell);
            }
            Some(Column::Unnamed) | None => {
                return Err(format!("column {} has a value but no name in the header", at + 1));
            }
        }
    }
    for (whole, parts) in parts {
        fields.insert(whole, to_raw_value(&parts).map_err(|error| error.to_string())?);
    }
    serde_json::to_string(&fields).map_err(|error| error.to_string())
}

fn parse_cell(cell: &str, kind: CellKind) -> Result<Box<RawValue>, String> {
    let text = match kind {
        CellKind::Text => return to_raw_value(cell.trim()).map_err(|error| error.to_string()),
        CellKind::Number if cell.trim().parse::<u64>().is_err() => {
            return Err(format!("{cell:?} is not a whole number"));
        }
        // Spreadsheets write it in capitals.
        CellKind::Boolean => match cell.trim().to_ascii_lowercase().as_str() {
            "true" => "true",
            "false" => "false",
            _ => return Err(format!("{cell:?} is neither true nor false")),
        },
        CellKind::Number | CellKind::Json => cell,
    };
    parse::json(text).map_err(|error| format!("is not JSON: {error}"))
}

/// Stops at a row that is too long, such as one with a quote that is never closed, before it fills the memory.
struct LimitedReader<R> {
    input: R,
    budget: Rc<Cell<usize>>,
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.input.read(buffer)?;
        let left = self.budget.get().checked_sub(read);
        let left = left.ok_or_else(|| {
            io::Error::other(format!(
                "a row is longer than {} MiB: is a quote missing?",
                MAX_MESSAGE_BYTES >> 20
            ))
        })?;
        self.budget.set(left);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(text: &str) -> Result<CsvReader, Failure> {
        CsvReader::open(BufReader::new(Box::new(io::Cursor::new(text.to_owned()))), 1)
    }

    fn read(text: &str) -> Vec<(u64, Result<String, String>)> {
        let mut reader = open(text).unwrap();
        std::iter::from_fn(|| reader.next().unwrap()).map(|entry| (entry.line, entry.text)).collect()
    }

    #[test]
    fn a_row_is_a_message_as_spreadsheets_save_it() {
        let text = "Target;type;content.name;content.zip;priority;;\r\nshop;a;\"Ada\nL.\";007;9;;\r\n;;;;;;\r\nshop;b;;;;;\r\n";
        let ada = r#"{"content":{"name":"Ada\nL.","zip":"007"},"message_type":"a","priority":9,"target_service":"shop"}"#;
        let wanted = [(2, ada), (5, r#"{"message_type":"b","target_service":"shop"}"#)];
        assert_eq!(read(text), wanted.map(|(line, text)| (line, Ok(text.to_owned()))));
    }

    #[test]
    fn json_in_a_cell_stays_as_it_is() {
        let found = read("content,metadata\n\"{\"\"b\"\":1.0, \"\"a\"\":2}\",\nhello,\n1,,x\n");
        assert_eq!(found[0].1.as_deref(), Ok(r#"{"content":{"b":1.0, "a":2}}"#));
        assert!(found[1].1.as_ref().unwrap_err().contains("content: is not JSON"), "{found:?}");
        assert!(found[2].1.as_ref().unwrap_err().contains("column 3"), "{found:?}");
    }

    #[test]
    fn a_wrong_header_sends_nothing() {
        for (header, expected) in [("target,nmae", "content.nmae"), ("target,target_service", "two columns")]
        {
            assert!(open(header).err().unwrap().to_string().contains(expected), "{header}");
        }
        let unknown = open("traget").err().unwrap().to_string();
        assert!(unknown.contains("known: target (target_service), type (message_type)"), "{unknown}");
        assert!(open("content,content.a").is_err() && open("content.a,content.b").is_ok());
    }

    #[test]
    fn a_quote_that_is_not_closed_does_not_fill_the_memory() {
        let endless = io::Cursor::new("content\n\"").chain(io::repeat(b'x'));
        let mut reader = CsvReader::open(BufReader::new(Box::new(endless)), 1).unwrap();
        assert!(reader.next().unwrap_err().to_string().contains("quote"));
    }
}
