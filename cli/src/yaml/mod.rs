//! Reads YAML as its author wrote it. Where YAML would silently make something else of a value, the file is
//! refused.

mod lines;
mod numbers;
mod scan;
#[cfg(test)]
mod tests;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use serde_saphyr::{Error, UserMessageFormatter};

pub(crate) use self::lines::line_of;

/// The hub takes content of 128 levels, and a file has its own around that.
const MAX_DEPTH: usize = 140;
/// How many values aliases may add to those that a file spells out.
const MAX_ALIASED_VALUES: usize = 10_000_000;

/// What a file holds.
#[derive(Debug)]
pub(crate) struct Parsed<T> {
    pub(crate) value: T,
    /// Where it may not mean what its author thinks.
    pub(crate) warnings: Vec<String>,
}

/// What a kind of file has under the keys that lead to a value.
#[derive(Clone, Copy)]
pub(crate) struct Schema {
    /// Whether the tags `!env` and `!file` are understood there.
    pub(crate) is_secret: fn(&[&str]) -> bool,
    /// Whether any value may stand there, so that no later check would notice one that YAML has changed.
    pub(crate) is_free_form: fn(&[&str]) -> bool,
}

impl Schema {
    /// Without secrets, and with free-form values anywhere.
    pub(crate) const ANY: Self = Self { is_secret: |_| false, is_free_form: |_| true };
}

/// The documents that are not empty.
pub(crate) fn parse<T: DeserializeOwned + Serialize>(
    text: &str,
    schema: Schema,
) -> Result<Parsed<Vec<T>>, String> {
    let scan::ScanResult { unusual_numbers, warnings } = scan::scan(text, schema)?;
    let documents: Vec<T> = deserialize(text)?;

    // Only the parser knows which of these end up as numbers, and where their aliases go. So it reads them
    // again, in quotes.
    if !unusual_numbers.is_empty() {
        let as_written: Vec<T> = deserialize(&numbers::in_quotes(text, &unusual_numbers))?;
        for (read, written) in documents.iter().zip(&as_written) {
            numbers::check(&json!(read), &json!(written), &mut Vec::new(), schema)?;
        }
    }
    Ok(Parsed { value: documents, warnings })
}

/// Whether a file with this first line is YAML, as opposed to JSON or CSV.
pub(crate) fn is_first_line(line: &str) -> bool {
    let word = line.split_whitespace().next().unwrap_or_default();
    let is_name = |name: &str| name.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter));

    matches!(word, "---" | "-") || word.strip_suffix(':').is_some_and(is_name)
}

fn deserialize<T: DeserializeOwned>(text: &str) -> Result<Vec<T>, String> {
    // The size of the file is limited already. These limits only stop aliases that multiply each other.
    let max_values = 2 * text.len() + MAX_ALIASED_VALUES;
    let budget = serde_saphyr::budget! {
        max_events: max_values,
        max_nodes: max_values,
        max_aliases: max_values,
        max_anchors: max_values,
        max_merge_keys: max_values,
        max_documents: max_values,
        max_recorded_anchor_events: max_values,
        max_total_scalar_bytes: text.len() + (1 << 30),
        max_depth: MAX_DEPTH,
        enforce_alias_anchor_ratio: false,
    };

    // `no` and `007` stay text. An error quotes no line, because a line may hold a secret.
    let options = serde_saphyr::options! {
        strict_booleans: true,
        leading_zero_numbers_as_strings: true,
        with_snippet: false,
        budget: budget,
        alias_limits: serde_saphyr::alias_limits! { max_total_replayed_events: MAX_ALIASED_VALUES },
    };
    serde_saphyr::from_str_multiple_with_options(text, options).map_err(|error| describe(&error, text))
}

/// The parser's error in plain words, with the causes that it does not show.
fn describe(error: &Error, text: &str) -> String {
    let message = error
        .render_with_formatter(&UserMessageFormatter)
        .replace("mapping start", "entries such as `name: value`")
        .replace("sequence start", "a list such as `[a, b]`");

    if let Some(advice) = advise_quotes(error, &message, text) {
        return advice;
    }
    if let Some(index) = text.lines().position(|line| line.contains('\u{a0}')) {
        return format!("{message}; line {} has a non-breaking space", index + 1);
    }
    if message.contains("expected a string key") {
        return format!("{message}; put keys such as 1 and true, and values that begin with {{{{, in quotes");
    }
    if message.contains("number out of range") || message.contains("128, expected") {
        return format!("{message}; the number is too long: put it in quotes");
    }
    message
}

/// Explains an error at a value that begins with a sign of YAML, as patterns and cron expressions do.
fn advise_quotes(error: &Error, message: &str, text: &str) -> Option<String> {
    let location = error.location()?;
    let (line, column) = (location.line(), location.column());
    let index = |number: u64| usize::try_from(number).ok()?.checked_sub(1);
    let sign = text.lines().nth(index(line)?)?.chars().nth(index(column)?)?;

    let cause = match sign {
        '*' if matches!(error, Error::UnknownAnchor { .. }) || message.contains("while scanning") => {
            "* refers to an anchor, and no such &anchor comes before it in its document".to_owned()
        }
        '@' | '`' | '%' => format!("a value cannot begin with {sign}"),
        _ => return None,
    };
    Some(format!("{cause}: if it is text, put the value of line {line} in quotes (column {column})"))
}
