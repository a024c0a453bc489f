//! The one place that prints: data on standard output, everything else on standard error.

use std::fmt::Display;
use std::io::{BufRead as _, IsTerminal as _, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use comfy_table::{ContentArrangement, Table, presets};
use hub_core::error::{chain, code};
pub(crate) use hub_devtools::note;
use hub_types::problem::strip_errors_hint;
use hub_types::raw_json::compact;
use hub_types::shell::printable;
use message_hub_client::{Error, Problem};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use super::args::Format;
use super::{Exit, Failure};
use crate::commands::dev::discovery;
use crate::commands::login;

/// A column of a table, or a line of one item: its title, and its text as a function of the item.
pub(crate) type Column<T> = (&'static str, fn(&T) -> String);

/// Prints data in the format that was asked for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    format: Format,
}

#[derive(Deserialize)]
struct Page<T> {
    #[serde(alias = "messages")]
    items: Vec<T>,
    #[serde(default)]
    next_cursor: Option<String>,
}

/// Says how to get the next page, if there is one.
pub(crate) fn note_cursor(cursor: Option<&str>) {
    if let Some(cursor) = cursor {
        note(&format!("more: --cursor {cursor}"));
    }
}

impl Output {
    pub(crate) const fn new(format: Format) -> Self {
        Self { format }
    }

    /// Whether people read the output.
    pub(crate) fn is_table(self) -> bool {
        self.format == Format::Table
    }

    /// Whether people see the output at once. If not, a script may read it, even as a table: print the data
    /// there, too, and not only a note.
    pub(crate) fn is_on_screen(self) -> bool {
        self.is_table() && std::io::stdout().is_terminal()
    }

    /// Whether a program reads the output line by line.
    pub(crate) fn is_jsonl(self) -> bool {
        self.format == Format::Jsonl
    }

    /// A page of items as the hub sent it: `{items, next_cursor}`, or `{messages}`.
    pub(crate) fn page<T: DeserializeOwned>(
        self,
        body: &Bytes,
        columns: &[Column<T>],
    ) -> Result<(), Failure> {
        if !self.is_table() {
            return self.raw_page(body);
        }

        let page: Page<T> = deserialize(body)?;
        print_table(&page.items, columns)?;
        note_cursor(page.next_cursor.as_deref());
        Ok(())
    }

    /// A page as it came, or each of its items on a line for `jsonl`.
    pub(crate) fn raw_page(self, body: &Bytes) -> Result<(), Failure> {
        if !self.is_jsonl() {
            return self.raw(body);
        }

        let page: Page<&RawValue> = deserialize(body)?;
        for item in &page.items {
            print(json_line(item.get()).as_bytes())?;
        }
        note_cursor(page.next_cursor.as_deref());
        Ok(())
    }

    /// One item: a line for each column that has a value.
    pub(crate) fn item<T: DeserializeOwned>(
        self,
        body: &Bytes,
        columns: &[Column<T>],
    ) -> Result<(), Failure> {
        if !self.is_table() {
            return self.raw(body);
        }

        print_item(&deserialize(body)?, columns)
    }

    /// Rows built by the caller. `document` holds the same data for the JSON formats.
    pub(crate) fn rows(self, titles: &[&str], rows: &[Vec<String>], document: &Value) -> Result<(), Failure> {
        match (self.format, document) {
            (Format::Table, _) => print(table(titles.iter().copied(), rows.iter().cloned()).as_bytes()),
            (Format::Jsonl, Value::Array(items)) => {
                items.iter().try_for_each(|item| print(item.to_string().as_bytes()))
            }
            (Format::Jsonl, _) => print(document.to_string().as_bytes()),
            (Format::Json, _) => print(format!("{document:#}").as_bytes()),
        }
    }

    /// Like [`Self::rows`], with a row for each item.
    pub(crate) fn list<T>(self, items: &[T], columns: &[Column<T>], document: &Value) -> Result<(), Failure> {
        if self.is_table() { print_table(items, columns) } else { self.result(document) }
    }

    /// The result of a command that tells people in a note what it has done.
    pub(crate) fn result(self, document: &Value) -> Result<(), Failure> {
        if self.is_table() { Ok(()) } else { self.rows(&[], &[], document) }
    }

    /// One text: bare for people and shells, and as the field `name` in JSON.
    pub(crate) fn text(self, name: &str, text: &str) -> Result<(), Failure> {
        if self.is_table() { print(text.as_bytes()) } else { self.result(&json!({ name: text })) }
    }

    /// Ends a command that has succeeded, so that `json` always gives a document. With `jsonl`, no line
    /// stands for an empty list.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        if self.format != Format::Json || STDOUT_USED.load(Ordering::Relaxed) {
            return Ok(());
        }
        self.result(&json!({ "done": true }))
    }

    /// A document of the hub, as it came (one line for `jsonl`).
    pub(crate) fn raw(self, body: &Bytes) -> Result<(), Failure> {
        if body.is_empty() {
            return Ok(());
        }
        if self.format == Format::Jsonl {
            let text = std::str::from_utf8(body).map_err(Failure::failed)?;
            return print(json_line(text).as_bytes());
        }
        print(body)
    }
}

/// Reads the body of a response as a view.
pub(crate) fn deserialize<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(body).map_err(|source| Error::Answer { source })
}

/// Prints a table with a row for each item.
pub(crate) fn print_table<T>(items: &[T], columns: &[Column<T>]) -> Result<(), Failure> {
    print(items_table(items, columns).as_bytes())
}

/// Prints a line for each column that has a text.
pub(crate) fn print_item<T>(item: &T, columns: &[Column<T>]) -> Result<(), Failure> {
    let lines = columns.iter().filter_map(|(title, text)| {
        let text = text(item);
        (!text.is_empty()).then(|| vec![(*title).to_owned(), text])
    });
    print(table([], lines).as_bytes())
}

/// Prints a table below an item, after an empty line; nothing if it has no rows.
pub(crate) fn print_list<T>(items: &[T], columns: &[Column<T>]) -> Result<(), Failure> {
    if items.is_empty() {
        return Ok(());
    }
    print(format!("\n{}", items_table(items, columns)).as_bytes())
}

fn items_table<T>(items: &[T], columns: &[Column<T>]) -> String {
    let rows = items.iter().map(|item| single_line(columns.iter().map(|(_, text)| text(item))));
    table(columns.iter().map(|(title, _)| *title), rows)
}

/// The cell of an optional value: empty without one.
pub(crate) fn optional(value: Option<impl Display>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// The cell of a list: its items, separated by commas.
pub(crate) fn joined(items: impl IntoIterator<Item: Display>) -> String {
    items.into_iter().map(|item| item.to_string()).collect::<Vec<_>>().join(", ")
}

/// The cell of a user's JSON: compact, and empty if it is absent or null.
pub(crate) fn json_cell(json: Option<&RawValue>) -> String {
    optional(json.map(RawValue::get).filter(|text| *text != "null").map(compact))
}

/// Puts a JSON text on one line. Its line breaks are all between tokens: in strings, they are escaped.
fn json_line(text: &str) -> String {
    text.trim().replace(['\n', '\r'], " ")
}

/// Formats a table. Control characters are removed from its cells, so that they cannot control the terminal.
fn table<'a>(
    titles: impl IntoIterator<Item = &'a str>,
    rows: impl IntoIterator<Item = Vec<String>>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    let titles: Vec<&str> = titles.into_iter().collect();
    if !titles.is_empty() {
        table.set_header(titles);
    }
    let plain = |row: Vec<String>| row.iter().map(|cell| printable(cell)).collect::<Vec<_>>();
    table.add_rows(rows.into_iter().map(plain));
    table.trim_fmt()
}

/// An item of a list on one line. A line break in a cell becomes a space: what follows it would look like
/// another item.
fn single_line(cells: impl Iterator<Item = String>) -> Vec<String> {
    cells.map(|text| text.replace('\n', " ")).collect()
}

/// Set once the reader of standard output has closed it.
static STDOUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Set once a command has taken standard output for its data.
static STDOUT_USED: AtomicBool = AtomicBool::new(false);

/// Standard output, for data that is not text.
pub(crate) fn stdout() -> std::io::StdoutLock<'static> {
    STDOUT_USED.store(true, Ordering::Relaxed);
    std::io::stdout().lock()
}

/// Whether nobody reads the output any more. A command that only shows changes can then end.
pub(crate) fn is_stdout_closed() -> bool {
    STDOUT_CLOSED.load(Ordering::Relaxed)
}

/// Prints data: one document or text, with a line end. It is no failure if the reader stops early (`| head`):
/// the command finishes its work, and its exit code says how that went.
pub(crate) fn print(data: &[u8]) -> Result<(), Failure> {
    if is_stdout_closed() {
        return Ok(());
    }
    let mut out = stdout();
    let mut written = out.write_all(data);
    if !data.ends_with(b"\n") {
        written = written.and_then(|()| out.write_all(b"\n"));
    }
    match written.and_then(|()| out.flush()) {
        Err(error) if error.kind() == std::io::ErrorKind::BrokenPipe => {
            STDOUT_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        result => result.map_err(Failure::failed),
    }
}

/// Whether a person is watching, so that progress can be drawn.
pub(crate) fn is_stderr_terminal() -> bool {
    std::io::stderr().is_terminal()
}

/// Whether a person can be asked.
pub(crate) fn can_prompt() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Asks a question on the terminal. Only yes means yes.
pub(crate) fn confirm(question: &str) -> Result<bool, Failure> {
    let mut terminal = std::io::stderr().lock();
    write!(terminal, "{question} [y/N] ").and_then(|()| terminal.flush()).map_err(Failure::failed)?;
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).map_err(Failure::failed)?;
    Ok(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Says that a command ends because it was not confirmed. What remains is the exit code.
pub(crate) fn report_declined() -> Failure {
    note("nothing was changed");
    Failure::Reported(Exit::Refused)
}

/// Prints why a command failed, and what helps.
pub(crate) fn print_failure(failure: &Failure) {
    print_with_remedy(failure, None);
}

/// Prints why a command failed, with a remedy that suits this case. What remains is the exit code.
pub(crate) fn report_with_remedy(failure: &Failure, remedy: &str) -> Failure {
    print_with_remedy(failure, Some(remedy));
    Failure::Reported(failure.exit())
}

fn print_with_remedy(failure: &Failure, given: Option<&str>) {
    match failure {
        Failure::Reported(_) => {}
        Failure::Client(error) | Failure::Idempotent(error) | Failure::DefaultNode(error) => {
            let message = strip_errors_hint(&chain(error));
            note(&format!("error: {message}"));
            if let (Failure::Idempotent(_), Error::Unknown { key, .. }) = (failure, error) {
                note(&format!("cure: repeat the command with --idempotency-key {key}: it takes effect once"));
            } else if let Some(remedy) = discovery::stale_file_remedy().filter(|_| lacks_hub_or_token(error))
            {
                note(&format!("cure: {remedy}"));
            } else if let Some(remedy) =
                login::remedy().filter(|_| error.problem().is_some_and(|problem| problem.status == 401))
            {
                note(&format!("cure: {remedy}"));
            } else if let Some(remedy) = given.or_else(|| remedy(failure, error, &message)) {
                note(&format!("cure: {remedy}"));
            }
            if let Some(unused) = discovery::unused_dev_note().filter(|_| lacks_hub_or_token(error)) {
                note(&format!("note: {unused}"));
            }
            if let Some(code) = error.problem().map(|problem| &problem.code).filter(|code| !code.is_empty()) {
                note(&format!("see: message-hub explain {code}"));
            }
        }
        Failure::Node(error) => note(&error.render()),
        Failure::Usage(text) => note(&format!("error: {text}")),
        Failure::Failed(error) => note(&format!("error: {error:#}")),
    }
}

/// What to change on the command line.
fn remedy(failure: &Failure, error: &Error, message: &str) -> Option<&'static str> {
    // The first three texts are the TLS library's: for a private authority, for another one of the same name,
    // and for an answer without TLS.
    if message.contains("UnknownIssuer") || message.contains("BadSignature") {
        Some("name the authority of the node's certificate with --ca-file, or in MESSAGE_HUB_CA_FILE")
    } else if message.contains("InvalidContentType") {
        Some("begin the URL with http://, since this port does not speak HTTPS")
    } else if error.problem().is_some_and(|problem| problem.code == code::NO_TOKEN.to_string()) {
        Some(
            "use --token, or set MESSAGE_HUB_TOKEN, which --context ignores; `message-hub token` makes one. With single sign-on, run `message-hub login`",
        )
    } else if error.problem().is_some_and(|problem| problem.code == code::NO_SERVICE.to_string()) {
        Some("correct the name; `message-hub services list` shows all")
    } else if is_foreign_response(error) {
        Some("check the URL: another program may listen there")
    } else if matches!(error, Error::Unreachable { .. }) && discovery::found_nothing() {
        Some(
            "start a hub, for example with `message-hub dev`, or name its nodes with --url or MESSAGE_HUB_URL",
        )
    } else if let (Failure::DefaultNode(_), Error::Unreachable { .. }) = (failure, error) {
        Some("give the node's id, which `message-hub cluster status` shows: then another node can answer")
    } else if matches!(error, Error::Unreachable { tried: 1, .. }) {
        Some("name other nodes, too: --url and MESSAGE_HUB_URL take several addresses, separated by commas")
    } else {
        None
    }
}

/// Whether no hub has responded, or one that needs a token.
fn lacks_hub_or_token(error: &Error) -> bool {
    matches!(error, Error::Unreachable { .. })
        || is_foreign_response(error)
        || error.problem().is_some_and(|problem| problem.status == 401)
}

/// Whether the URL seems to lead to another program. Refusals of another kind can also come from a proxy in
/// front of the hub.
fn is_foreign_response(error: &Error) -> bool {
    let is_foreign =
        |problem: &Problem| problem.code.is_empty() && matches!(problem.status, 300..=399 | 404 | 405);
    matches!(error, Error::Answer { .. }) || error.problem().is_some_and(is_foreign)
}

/// Prints the output of the argument parser: help and version are data, errors are not.
pub(crate) fn print_clap_error(error: &clap::Error) {
    drop(error.print());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_plain() {
        assert_eq!(optional(None::<&str>), "");
        assert_eq!(optional(Some(false)), "false");
        assert_eq!(joined(["a", "b"]), "a, b");

        let shown = |json: &str| json_cell(Some(serde_json::from_str(json).unwrap()));
        assert_eq!(shown("{ \"a\": 1.0 }"), "{\"a\":1.0}");
        assert_eq!(shown("null"), "");
    }

    #[test]
    fn text_from_elsewhere_stays_in_its_cell() {
        let errors = ["no\nforged  \u{1b}[2J\u{9b}31mrow".to_owned()];
        let shown = items_table(&errors, &[("ERROR", String::clone)]);
        let lines: Vec<&str> = shown.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
        assert_eq!(lines, ["ERROR", "no forged  [2J31mrow"]);
    }

    /// The remedy for a node that did not answer.
    fn remedy_for(failure: fn(Error) -> Failure, last: &str) -> &'static str {
        let error = || Error::Unreachable { last: last.to_owned(), tried: 1 };
        remedy(&failure(error()), &error(), last).unwrap()
    }

    #[test]
    fn whoever_trusts_the_wrong_authority_is_told_how_to_name_another() {
        for flaw in ["UnknownIssuer", "BadSignature"] {
            let last = format!("https://hub-1:8200/: invalid peer certificate: {flaw}");
            assert!(remedy_for(Failure::Client, &last).contains("--ca-file"), "{flaw}");
        }
    }

    #[test]
    fn other_addresses_do_not_help_a_command_that_means_the_first() {
        assert!(remedy_for(Failure::Client, "refused").contains("name other nodes"));
        assert!(remedy_for(Failure::DefaultNode, "refused").contains("give the node's id"));
    }

    #[test]
    fn a_document_fits_a_line() {
        assert_eq!(json_line("{\n \"a\":1\r\n}\n"), "{  \"a\":1  }");
    }
}
