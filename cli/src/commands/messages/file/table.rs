//! CSV as spreadsheets save it: a header names the fields of the messages, and each row is one message.

use std::collections::{BTreeMap, BTreeSet};

use hub_core::parse;
use serde_json::value::{RawValue, to_raw_value};

use super::rows::{Row, read_row};
use super::text::TextReader;
use super::{Entry, NOT_UTF8, ReadError};
use crate::output::note;
use crate::yaml;

/// Most rows with text above the header.
const MAX_TITLE_ROWS: usize = 5;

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
    ("tenant", "", CellKind::Text),
    ("keep_reply", "", CellKind::Boolean),
];

/// The field with this short name.
pub(crate) fn field_for_alias(short: &str) -> Option<&'static str> {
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
        // The second is what pandas makes of the first.
        if title.is_empty() || title == "Unnamed: 0" {
            return Ok(Self::Unnamed);
        }
        if let Some((head, part)) = title.split_once('.').filter(|(_, part)| !part.is_empty()) {
            let whole = ["content", "metadata"].into_iter().find(|whole| whole.eq_ignore_ascii_case(head));
            if let Some(whole) = whole {
                let name = field_name(part.trim());
                let is_hubs_own =
                    whole == "metadata" && matches!(name.as_str(), "correlation_id" | "reply_to");
                return Ok(Self::Nested(whole, if is_hubs_own { name } else { part.trim().to_owned() }));
            }
        }
        let name = field_name(title);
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

fn field_name(title: &str) -> String {
    title.to_ascii_lowercase().replace([' ', '-'], "_")
}

fn parse_header(titles: &[String]) -> Result<Vec<Column>, String> {
    let columns = titles.iter().map(|title| Column::parse(title)).collect::<Result<Vec<_>, _>>()?;
    let mut parts = BTreeSet::new();
    let mut is_nested = BTreeMap::new();
    for column in &columns {
        let Some(field) = column.field() else { continue };
        let is_new_part = matches!(column, Column::Nested(_, part) if parts.insert((field, part)));
        if is_nested.insert(field, is_new_part).is_some_and(|were_parts| !(were_parts && is_new_part)) {
            return Err(format!("two columns fill {field}"));
        }
    }
    Ok(columns)
}

/// The most frequent separator of a line, or why the file is no CSV.
fn guess_separator(line: &[u8]) -> Result<u8, &'static str> {
    match line.trim_ascii_start() {
        [b'P', b'K', 3, 4, ..] | [0xd0, 0xcf, 0x11, 0xe0, ..] => {
            Err("this is a workbook or a ZIP archive: save it as CSV")
        }
        [0x1f, 0x8b, ..] => Err("the file is compressed: unpack it with gunzip"),
        [b'`', b'`', b'`', ..] | [b'~', b'~', b'~', ..] => {
            Err("this is a Markdown code fence: keep only what stands between the two fences")
        }
        _ if line.contains(&0) => Err(NOT_UTF8),
        _ => {
            let count = |separator: &u8| line.iter().filter(|byte| *byte == separator).count();
            Ok(b"\t;,".iter().copied().max_by_key(count).unwrap_or(b','))
        }
    }
}

fn filled_cells(cells: &[String]) -> usize {
    cells.iter().filter(|cell| !cell.trim().is_empty()).count()
}

/// The messages of a table, or of several that follow each other.
pub(super) struct TableReader {
    text: TextReader,
    separator: u8,
    /// Until the header or a line `sep=` has set the separator, it is guessed for each row.
    is_separator_known: bool,
    /// The header as it is written, and its meaning.
    titles: Vec<String>,
    columns: Vec<Column>,
    /// How many cells the first row has. Some programs end each row with a separator, but not the header.
    first_row_width: Option<usize>,
}

impl TableReader {
    /// Reads the header, and skips a title above it.
    pub(super) fn open(text: TextReader) -> Result<Self, ReadError> {
        let mut reader = Self {
            text,
            separator: b',',
            is_separator_known: false,
            titles: Vec::new(),
            columns: Vec::new(),
            first_row_width: None,
        };

        let is_yaml = yaml::is_first_line(&String::from_utf8_lossy(&reader.text.peek_line()?));
        let line = reader.text.line();
        match reader.find_header() {
            Ok(()) => Ok(reader),
            // A title such as `Report: March` looks the same, so this is known only now.
            Err(ReadError::Syntax { .. }) if is_yaml => Err(ReadError::syntax(
                line,
                "this looks like YAML: write the messages as JSON Lines, a JSON array, or CSV",
            )),
            Err(error) => Err(error),
        }
    }

    fn find_header(&mut self) -> Result<(), ReadError> {
        let mut above: Vec<(u64, Vec<String>)> = Vec::new();
        while above.len() <= MAX_TITLE_ROWS
            && let Some(Row { line, cells, .. }) = self.next_row()?
        {
            let cells = cells.map_err(|cause| ReadError::syntax(line, cause))?;
            if !cells.iter().any(|cell| Column::parse(cell).is_ok_and(|column| column != Column::Unnamed)) {
                above.push((line, cells));
                continue;
            }

            // A row as wide as the header may be a message, which must not be skipped.
            if above.iter().any(|(_, row)| filled_cells(row) >= filled_cells(&cells).max(2)) {
                break;
            }
            for (line, _) in above {
                note(&format!("line {line} is a title above the header, so it is not sent"));
            }
            return self.set_header(line, cells);
        }

        // The first row was meant as the header, so its error says what is wrong.
        above.into_iter().next().map_or(Ok(()), |(line, cells)| self.set_header(line, cells))
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>, ReadError> {
        while let Some(Row { line, cells, is_terminated }) = self.next_row()? {
            match cells {
                Ok(cells) if self.is_header(&cells) => {
                    note(&format!("line {line} is another header, so it is not sent"));
                    self.set_header(line, cells)?;
                }
                cells => {
                    let text = cells.and_then(|cells| {
                        self.check_width(&cells).and_then(|()| row_to_json(&self.columns, &cells))
                    });
                    if text.is_ok() && !is_terminated {
                        note(&format!(
                            "warning: line {line} has no line end; check that the file is not cut off"
                        ));
                    }
                    return Ok(Some(Entry { line, text }));
                }
            }
        }
        Ok(None)
    }

    /// The next row that has any text.
    fn next_row(&mut self) -> Result<Option<Row>, ReadError> {
        while self.text.peek_past_blanks()?.is_some() {
            // Excel reads the separator from such a line.
            if self.text.starts_with(b"sep=")?
                && let [_, _, _, _, separator @ (b',' | b';' | b'\t' | b'|')] = self.text.peek_line()?[..]
            {
                self.separator = separator;
                self.is_separator_known = true;
                self.text.skip("sep=;".len())?;
                continue;
            }
            if !self.is_separator_known {
                self.separator = guess_separator(&self.text.peek_line()?)
                    .map_err(|cause| ReadError::syntax(self.text.line(), cause))?;
            }

            let row = read_row(&mut self.text, self.separator)?;
            if !row.cells.as_ref().is_ok_and(|cells| filled_cells(cells) == 0) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn set_header(&mut self, line: u64, titles: Vec<String>) -> Result<(), ReadError> {
        self.columns = parse_header(&titles).map_err(|cause| ReadError::syntax(line, cause))?;
        self.titles = titles;
        self.is_separator_known = true;
        self.first_row_width = None;
        if self.columns.first() == Some(&Column::Unnamed) {
            note(&format!("line {line}: the first column has no name, so its row numbers are not sent"));
        }
        Ok(())
    }

    /// Whether a row begins another table. A word such as `target` may also be a value, so the row must name
    /// all the same columns, or only columns, one of which is known as `content.name` is.
    fn is_header(&self, cells: &[String]) -> bool {
        let Ok(columns) = parse_header(cells) else { return false };
        let is_repeated = |column: &Column| *column == Column::Unnamed || columns.contains(column);
        self.columns.iter().all(is_repeated)
            || columns
                .iter()
                .any(|column| matches!(column, Column::Nested(..)) && self.columns.contains(column))
    }

    fn check_width(&mut self, cells: &[String]) -> Result<(), String> {
        let named =
            self.columns.iter().rposition(|column| *column != Column::Unnamed).map_or(0, |last| last + 1);
        let width = cells.len();
        if width < named {
            return Err(format!("has only {width} of {named} columns: is it cut short?"));
        }
        if width > self.columns.len().max(*self.first_row_width.get_or_insert(width)) {
            return Err(format!(
                "has {width} columns instead of {named}: put quotes around a value with {:?}",
                char::from(self.separator)
            ));
        }
        // With more columns, such a row is too wide.
        if let ([cell], [title], [Column::Nested(..)]) = (cells, &self.titles[..], &self.columns[..])
            && cell.ends_with(title)
        {
            return Err("ends with the header of another file: add a line end before that".to_owned());
        }
        Ok(())
    }
}

/// A row as JSON. Empty cells are left out.
fn row_to_json(columns: &[Column], cells: &[String]) -> Result<String, String> {
    let mut fields: BTreeMap<&str, Box<RawValue>> = BTreeMap::new();
    let mut parts: BTreeMap<&str, BTreeMap<&str, &str>> = BTreeMap::new();
    for (at, cell) in cells.iter().enumerate() {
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
            // The index of a data frame.
            Some(Column::Unnamed) if at == 0 && cell.trim().parse::<u64>().is_ok() => {}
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
        CellKind::Number => {
            &whole_number(cell).ok_or_else(|| format!("{cell:?} is not a whole number"))?.to_string()
        }
        // Spreadsheets write it in capitals.
        CellKind::Boolean => match cell.trim().to_ascii_lowercase().as_str() {
            "true" => "true",
            "false" => "false",
            _ => return Err(format!("{cell:?} is neither true nor false")),
        },
        CellKind::Json => cell,
    };
    parse::json(text).map_err(|error| format!("is not JSON: {error}"))
}

/// Reads `5`, `05`, `5.0` and `5,00`. `5.000` may mean five thousand.
fn whole_number(cell: &str) -> Option<u64> {
    let cell = cell.trim();
    match cell.split_once(['.', ',']) {
        Some((whole, "0" | "00")) => whole.parse().ok(),
        _ => cell.parse().ok(),
    }
}
