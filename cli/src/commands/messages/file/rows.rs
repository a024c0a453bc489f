//! Splits CSV into rows and cells. The `csv` crate is not used, because it accepts any quoting: after a
//! missing quote, it would merge rows without an error. Nor does it tell which cells had quotes, and only
//! those keep the blanks around their text.

use super::text::{TextReader, is_line_end};
use super::{NOT_UTF8, ReadError, too_long};
use crate::arg_parsers::MAX_INPUT_BYTES;

pub(super) struct Row {
    /// The line where it starts.
    pub(super) line: u64,
    pub(super) cells: Result<Vec<String>, String>,
    /// Whether it has a line end. Without one, its last cell may be cut off.
    pub(super) is_terminated: bool,
}

#[derive(Clone, Copy)]
enum CellState {
    /// Only blanks so far.
    Start,
    Unquoted,
    /// With the line of the opening quote.
    Quoted(u64),
    Closed(u64),
}

impl CellState {
    /// The blanks around a cell count only within quotes.
    fn finish(self, cell: Vec<u8>) -> Vec<u8> {
        if matches!(self, Self::Closed(_)) { cell } else { cell.trim_ascii().to_vec() }
    }
}

/// Reads one row.
pub(super) fn read_row(text: &mut TextReader, separator: u8) -> Result<Row, ReadError> {
    let line = text.line();
    let unclosed = |line| ReadError::syntax(line, "a quote opens here and is not closed");
    let mut cells = Vec::new();
    let mut cell = Vec::new();
    let mut state = CellState::Start;
    let mut error = None;
    for _ in 0..MAX_INPUT_BYTES {
        match (state, text.next()?) {
            (CellState::Quoted(opened), None) => return Err(unclosed(opened)),
            (CellState::Quoted(_), Some(b'"')) if text.peek(0)? == Some(b'"') => cell.extend(text.next()?),
            (CellState::Quoted(opened), Some(b'"')) => state = CellState::Closed(opened),
            (CellState::Quoted(_), Some(byte)) => cell.push(byte),
            (_, end) if end.is_none_or(is_line_end) => {
                cells.push(state.finish(cell));
                let decode = || {
                    cells
                        .into_iter()
                        .map(|cell| String::from_utf8(cell).map_err(|_| NOT_UTF8.to_owned()))
                        .collect()
                };
                return Ok(Row { line, cells: error.map_or_else(decode, Err), is_terminated: end.is_some() });
            }
            (_, Some(byte)) if byte == separator => {
                cells.push(state.finish(std::mem::take(&mut cell)));
                state = CellState::Start;
            }
            (CellState::Start, Some(b'"')) => {
                cell.clear();
                state = CellState::Quoted(text.line());
            }
            (CellState::Start, Some(blank @ (b' ' | b'\t'))) => cell.push(blank),
            (CellState::Closed(_), Some(b' ' | b'\t')) => {}
            // What seemed to close the cell has opened one in a later row.
            (CellState::Closed(opened), _) if opened < text.line() => return Err(unclosed(opened)),
            (CellState::Closed(_), _) => {
                error.get_or_insert_with(|| {
                    format!(
                        "column {} goes on after its closing quote: write \"\" for a quote within quotes",
                        cells.len() + 1
                    )
                });
                state = CellState::Unquoted;
            }
            (CellState::Start | CellState::Unquoted, byte) => {
                cell.extend(byte);
                state = CellState::Unquoted;
            }
        }
    }
    Err(if let CellState::Quoted(opened) = state {
        unclosed(opened)
    } else {
        ReadError::syntax(line, too_long())
    })
}
