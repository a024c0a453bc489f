//! JSON that was written by hand or has passed through a shell.

use hub_types::parse::{is_invisible, value};
use serde_json::value::RawValue;

/// Checks that the text is well-formed JSON, and returns it unchanged, but without quotes and invisible
/// characters around it.
///
/// # Errors
/// Says where the JSON is malformed, and why, if that is clear.
pub fn json(text: &str) -> Result<Box<RawValue>, String> {
    let bare = text.trim_matches(is_invisible);
    // The command line of Windows keeps single quotes around the JSON. Double quotes belong to a string.
    let json = if bare.starts_with('"') { bare } else { value(bare) };
    serde_json::from_str(json).map_err(|error| format!("{error}{}", hint(json)))
}

fn hint(json: &str) -> &'static str {
    if json.contains(['\u{201c}', '\u{201d}', '\u{201e}']) {
        " (it has typographic quotes: write \")"
    } else if !json.starts_with(['{', '[', '"']) {
        " (a string needs quotes: '\"text\"')"
    } else if json.contains('\'') && !json.contains('"') {
        " (JSON needs double quotes: \")"
    } else if json.starts_with(['{', '[']) && !json.contains('"') {
        " (no quote is left in it, as some shells remove them: put the JSON into a file, and say @FILE)"
    } else {
        ""
    }
}
