//! Lists as CSV files for spreadsheets.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use serde_json::Value as Json;

use crate::api::Problem;
use crate::filters::correlation_id;
use crate::page::problem_page;
use crate::pages::{api_query, audit, dead_letters, messages};
use crate::request::PageRequest;
use crate::state::Console;

/// Maximum number of rows in a file.
const MAX_ROWS: usize = 10_000;

const MESSAGE_COLUMNS: [&str; 12] = [
    "id",
    "status",
    "sender_service",
    "target_service",
    "message_type",
    "metadata.correlation_id",
    "created_at",
    "processed_at",
    "retry_count",
    "retry_at",
    "reason",
    "error_message",
];

/// The messages that the page shows, and those on its next pages.
pub(crate) async fn messages(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query =
        messages::since(request.query()).and_then(|since| api_query(&request, &messages::FILTER, &[since]));
    csv_response(&request, "messages", query, &MESSAGE_COLUMNS).await
}

/// Dead letters.
pub(crate) async fn dead_letters(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query = api_query(&request, &dead_letters::FILTER, &dead_letters::times(request.query()));
    let columns = [MESSAGE_COLUMNS.as_slice(), &["target_reason"]].concat();
    csv_response(&request, "dead-letters", query, &columns).await
}

/// The audit log.
pub(crate) async fn audit(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query = api_query(&request, &audit::FILTER, &[]);
    csv_response(&request, "audit", query, &["at", "actor", "action", "target", "reason"]).await
}

/// `name` is that of the file, and of the list in the API.
async fn csv_response(
    request: &PageRequest,
    name: &str,
    query: Result<String, Problem>,
    columns: &[&str],
) -> Response {
    let rows = async { fetch_rows(request, &format!("/api/v1/{name}?{}", query?), columns).await };
    match rows.await {
        Ok(rows) => {
            let disposition = format!("attachment; filename=\"{name}.csv\"");
            let headers =
                [(CONTENT_TYPE, "text/csv; charset=utf-8".to_owned()), (CONTENT_DISPOSITION, disposition)];
            (headers, to_csv(&rows, columns)).into_response()
        }
        Err(problem) => problem_page(request, &problem).await,
    }
}

/// Only the cells are kept: messages can be large.
async fn fetch_rows(
    request: &PageRequest,
    path: &str,
    columns: &[&str],
) -> Result<Vec<Vec<String>>, Problem> {
    let mut rows = Vec::new();
    let mut cursor = String::new();
    loop {
        let page = request.get(&format!("{path}&limit=500{cursor}")).await?;
        rows.extend(page["items"].as_array().into_iter().flatten().map(|row| cells(row, columns)));
        match page["next_cursor"].as_str() {
            Some(next) if rows.len() < MAX_ROWS => cursor = format!("&cursor={next}"),
            _ => break,
        }
    }
    rows.truncate(MAX_ROWS);
    Ok(rows)
}

fn cells(row: &Json, columns: &[&str]) -> Vec<String> {
    let cell = |column: &&str| match *column {
        "metadata.correlation_id" => escape_cell(&correlation_id(row["metadata"].as_str()).into()),
        column => escape_cell(&row[column]),
    };
    columns.iter().map(cell).collect()
}

fn to_csv(rows: &[Vec<String>], columns: &[&str]) -> Vec<u8> {
    // Without this mark, spreadsheets take the text for another encoding.
    let mut writer = csv::Writer::from_writer("\u{feff}".as_bytes().to_vec());
    // Writing to memory fails only for rows of different lengths.
    let written =
        writer.write_record(columns).and_then(|()| rows.iter().try_for_each(|row| writer.write_record(row)));
    debug_assert!(written.is_ok());
    writer.into_inner().unwrap_or_default()
}

/// A value as text that no spreadsheet takes for a formula.
fn escape_cell(value: &Json) -> String {
    let text = match value {
        Json::Null => return String::new(),
        Json::String(text) => text.clone(),
        Json::Number(number) => return number.to_string(),
        other => other.to_string(),
    };
    // A spreadsheet that expects another separator begins a cell after each of these, whatever the quotes.
    let guard = |part: &str| {
        let is_formula = part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
        if is_formula { format!("'{part}") } else { part.to_owned() }
    };
    text.split_inclusive([';', '\t', '\r', '\n']).map(guard).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_stays_text() {
        let columns = ["a", "b", "n"];
        let rows =
            [json!({"a": "=1+1", "b": "x,\"y\"\nz", "n": -5}), json!({"a": "-2", "b": "a;=1+1\t @b;c"})];
        let text = String::from_utf8(to_csv(&rows.map(|row| cells(&row, &columns)), &columns)).unwrap();
        assert_eq!(text, "\u{feff}a,b,n\n'=1+1,\"x,\"\"y\"\"\nz\",-5\n'-2,a;'=1+1\t' @b;c,\n");
    }
}
