//! Lists as CSV files for spreadsheets.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use hub_types::audit::{AuditPage, AuditView};
use hub_types::message::{MessagePage, MessageView};
use serde::de::DeserializeOwned;

use crate::api::Problem;
use crate::list::api_query;
use crate::pages::problem::problem_page;
use crate::pages::{audit, dead_letters, messages};
use crate::request::PageRequest;
use crate::state::Console;
use crate::text::correlation_id;

/// Maximum number of rows in a file.
const MAX_ROWS: usize = 10_000;

/// The heading of a column, and how it gets its cells.
type Column<T> = (&'static str, fn(&T) -> Option<String>);

const MESSAGE_COLUMNS: [Column<MessageView<'static>>; 12] = [
    ("id", |message| Some(message.id.to_string())),
    ("status", |message| Some(message.status.to_string())),
    ("sender_service", |message| Some(message.sender_service.to_string())),
    ("target_service", |message| Some(message.target_service.to_string())),
    ("message_type", |message| Some(message.message_type.to_string())),
    ("metadata.correlation_id", |message| correlation_id(&message.metadata)),
    ("created_at", |message| Some(message.created_at.to_string())),
    ("processed_at", |message| message.processed_at.map(|at| at.to_string())),
    ("retry_count", |message| Some(message.retry_count.to_string())),
    ("retry_at", |message| message.retry_at.map(|at| at.to_string())),
    ("reason", |message| message.reason.as_deref().map(str::to_owned)),
    ("error_message", |message| message.error_message.as_deref().map(str::to_owned)),
];

const TARGET_REASON: Column<MessageView<'static>> =
    ("target_reason", |message| message.target_reason.clone());

const AUDIT_COLUMNS: [Column<AuditView>; 5] = [
    ("at", |entry| Some(entry.at.to_string())),
    ("actor", |entry| Some(entry.actor.clone())),
    ("action", |entry| Some(entry.action.clone())),
    ("target", |entry| Some(entry.target.clone())),
    ("reason", |entry| entry.reason.clone()),
];

/// An item of a list that the API gives in pages.
trait Item: Sized {
    type Page: DeserializeOwned;

    /// The items of a page, and the cursor of the next one.
    fn split(page: Self::Page) -> (Vec<Self>, Option<String>);
}

impl<'a> Item for MessageView<'a> {
    type Page = MessagePage<'a>;

    fn split(page: Self::Page) -> (Vec<Self>, Option<String>) {
        (page.items, page.next_cursor)
    }
}

impl Item for AuditView {
    type Page = AuditPage;

    fn split(page: Self::Page) -> (Vec<Self>, Option<String>) {
        (page.items, page.next_cursor)
    }
}

/// The messages that the page shows, and those on its next pages.
pub(crate) async fn messages(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query =
        messages::since(request.query()).and_then(|since| api_query(&request, &messages::FILTER, &[since]));
    csv_response(&request, "messages", query, &MESSAGE_COLUMNS).await
}

pub(crate) async fn dead_letters(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query = api_query(&request, &dead_letters::FILTER, &dead_letters::times(request.query()));
    let columns = [MESSAGE_COLUMNS.as_slice(), &[TARGET_REASON]].concat();
    csv_response(&request, "dead-letters", query, &columns).await
}

pub(crate) async fn audit(State(console): State<Arc<Console>>, parts: Parts) -> Response {
    let request = PageRequest::new(&console, &parts);
    let query = api_query(&request, &audit::FILTER, &[]);
    csv_response(&request, "audit", query, &AUDIT_COLUMNS).await
}

/// `name` is that of the file, and of the list in the API.
async fn csv_response<T: Item>(
    request: &PageRequest,
    name: &str,
    query: Result<String, Problem>,
    columns: &[Column<T>],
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
async fn fetch_rows<T: Item>(
    request: &PageRequest,
    path: &str,
    columns: &[Column<T>],
) -> Result<Vec<Vec<String>>, Problem> {
    let mut rows = Vec::new();
    let mut cursor = String::new();
    loop {
        let (items, next) = T::split(request.get(&format!("{path}&limit=500{cursor}")).await?);
        rows.extend(items.iter().map(|item| cells(item, columns)));
        match next {
            Some(next) if rows.len() < MAX_ROWS => cursor = format!("&cursor={next}"),
            _ => break,
        }
    }
    rows.truncate(MAX_ROWS);
    Ok(rows)
}

fn cells<T>(item: &T, columns: &[Column<T>]) -> Vec<String> {
    columns.iter().map(|(_, cell)| escape_cell(&cell(item).unwrap_or_default())).collect()
}

fn to_csv<T>(rows: &[Vec<String>], columns: &[Column<T>]) -> Vec<u8> {
    // Without this mark, spreadsheets take the text for another encoding.
    let mut writer = csv::Writer::from_writer("\u{feff}".as_bytes().to_vec());
    // Writing to memory fails only for rows of different lengths.
    let written = writer
        .write_record(columns.iter().map(|(heading, _)| heading))
        .and_then(|()| rows.iter().try_for_each(|row| writer.write_record(row)));
    debug_assert!(written.is_ok());
    writer.into_inner().unwrap_or_default()
}

/// A text that no spreadsheet takes for a formula.
fn escape_cell(text: &str) -> String {
    // A spreadsheet that expects another separator begins a cell after each of these, whatever the quotes.
    let guard = |part: &str| {
        let is_formula = part.trim_start_matches([' ', '"']).starts_with(['=', '+', '-', '@']);
        if is_formula { format!("'{part}") } else { part.to_owned() }
    };
    text.split_inclusive([';', '\t', '\r', '\n']).map(guard).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_text() {
        let columns: [Column<(&str, &str, Option<u32>)>; 3] = [
            ("a", |row| Some(row.0.to_owned())),
            ("b", |row| Some(row.1.to_owned())),
            ("n", |row| row.2.map(|number| number.to_string())),
        ];
        let rows = [("=1+1", "x,\"y\"\nz", Some(5)), ("-2", "a;=1+1\t @b;c", None)];
        let text = String::from_utf8(to_csv(&rows.map(|row| cells(&row, &columns)), &columns)).unwrap();
        assert_eq!(text, "\u{feff}a,b,n\n'=1+1,\"x,\"\"y\"\"\nz\",5\n'-2,a;'=1+1\t' @b;c,\n");
    }
}
