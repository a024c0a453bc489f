//! Finds the reason in what a target has responded to a failed attempt, or has said in a nack, and the
//! pattern that the reasons of one bug share.

mod mask;

use serde_json::Value;

/// The longest reason or pattern that is shown, in bytes.
pub const MAX_BYTES: usize = 200;

/// What a filter passes for the dead letters without a reason, or without an error message.
pub const NONE: &str = "none";

/// What a [`pattern`] has in place of a number or an id.
pub const PLACEHOLDER: &str = "<*>";

/// The fields in which frameworks describe an error, the most specific first.
const FIELDS: [&str; 8] =
    ["reason", "detail", "message", "msg", "error_description", "errors", "error", "title"];

/// The whole reason as one line of text; `None` if the response has none.
#[must_use]
pub fn from_response(response: &str) -> Option<String> {
    let text = match serde_json::from_str::<Value>(response) {
        Ok(json) => from_json(&json).unwrap_or_else(|| response.to_owned()),
        Err(_) if response.trim_start().starts_with('<') => from_html(response)?,
        Err(_) => response.to_owned(),
    };

    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");

    (!["", "{}", "null", NONE].contains(&line.as_str())).then_some(line)
}

/// A reason as it is shown: its first [`MAX_BYTES`].
#[must_use]
pub fn shortened(reason: &str) -> String {
    reason.split_at(reason.floor_char_boundary(MAX_BYTES)).0.trim_end().to_owned()
}

/// What the whole reasons of one cause have in common. It is cut last, or the lengths of the ids would decide
/// where it ends.
#[must_use]
pub fn pattern(reason: &str) -> String {
    shortened(&mask::mask(reason))
}

/// Whether a filter names this whole reason, as it is shown or by its [`pattern`].
#[must_use]
pub fn matches(filter: &str, reason: &str) -> bool {
    filter == shortened(reason) || filter == pattern(reason)
}

fn from_json(json: &Value) -> Option<String> {
    match json {
        Value::String(text) => (!text.trim().is_empty()).then(|| text.clone()),
        Value::Array(items) => {
            let reasons: Vec<_> = items.iter().filter_map(from_json).collect();
            (!reasons.is_empty()).then(|| reasons.join("; "))
        }
        Value::Object(fields) => {
            let reason = FIELDS.iter().find_map(|name| from_json(fields.get(*name)?))?;

            // Pydantic names the field apart from its problem.
            let field = fields.get("loc").and_then(|path| path.as_array()?.last()?.as_str());
            Some(field.map_or_else(|| reason.clone(), |field| format!("{field}: {reason}")))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => None,
    }
}

fn from_html(page: &str) -> Option<String> {
    const ENTITIES: [(&str, &str); 5] =
        [("&#39;", "'"), ("&quot;", "\""), ("&lt;", "<"), ("&gt;", ">"), ("&amp;", "&")];
    let text_after = |tag: &str| page.split_once(tag)?.1.split('<').next();

    // Express gives all its error pages this title, and begins their stack trace with the message.
    let title = text_after("<title>")?;
    let text = if title == "Error" { text_after("<pre>").unwrap_or(title) } else { title };
    Some(ENTITIES.iter().fold(text.to_owned(), |text, (entity, sign)| text.replace(entity, sign)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_is_found_in_the_error_bodies_of_common_frameworks() {
        for (response, reason) in [
            (r#"{"error": "no handler"}"#, "no handler"),
            (r#"{"title": "Bad Request", "detail": "level is negative"}"#, "level is negative"),
            (r#"{"timestamp": 17, "error": "Bad Request", "message": ""}"#, "Bad Request"),
            (r#"{"error": {"code": 7, "message": "card declined"}}"#, "card declined"),
            (r#"{"detail": [{"loc": ["body", "name"], "msg": "Field required"}]}"#, "name: Field required"),
            (r#"{"code": 7}"#, r#"{"code": 7}"#),
            ("<html><head><title>502 Bad Gateway</title>", "502 Bad Gateway"),
            (
                "<title>Error</title><pre>Error: no &#39;zip&#39;<br> &nbsp;at app.js:7</pre>",
                "Error: no 'zip'",
            ),
            ("no such\r\n\tpage\0", "no such page"),
        ] {
            assert_eq!(from_response(response).as_deref(), Some(reason), "{response}");
        }
    }

    #[test]
    fn a_response_that_says_nothing_has_no_reason() {
        for response in ["", " \n", "{}", "null", "<p>", NONE] {
            assert_eq!(from_response(response), None, "{response:?}");
        }
    }

    #[test]
    fn a_filter_takes_other_numbers_only_if_it_is_a_pattern() {
        assert!(matches("no order 17", "no order 17") && matches("no order <*>", "no order 18"));
        assert!(!matches("no order 17", "no order 18") && !matches("no order <*>", "no order yet"));
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        assert_eq!(shortened(&"€".repeat(100)), "€".repeat(66));
    }
}
