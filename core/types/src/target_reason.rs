//! Finds the reason in what a target has responded to a failed attempt, or has said in a nack.

use serde_json::Value;

/// The longest reason, in bytes.
pub const MAX_BYTES: usize = 200;

/// What a filter passes for the dead letters without a reason, or without an error message.
pub const NONE: &str = "none";

/// The fields in which frameworks describe an error, the most specific first.
const FIELDS: [&str; 8] =
    ["reason", "detail", "message", "msg", "error_description", "errors", "error", "title"];

/// The reason as one line of text; `None` if the response has none.
#[must_use]
pub fn from_response(response: &str) -> Option<String> {
    let text = match serde_json::from_str::<Value>(response) {
        Ok(json) => from_json(&json).unwrap_or_else(|| response.to_owned()),
        Err(_) if response.trim_start().starts_with('<') => html_title(response)?.to_owned(),
        Err(_) => response.to_owned(),
    };

    let words = text.split(|character: char| character.is_whitespace() || character.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    let line = line.get(..line.floor_char_boundary(MAX_BYTES))?.trim_end();

    (!["", "{}", "null", NONE].contains(&line)).then(|| line.to_owned())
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

fn html_title(page: &str) -> Option<&str> {
    let (_, rest) = page.split_once("<title>")?;
    rest.split('<').next()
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
    fn a_long_reason_is_cut_between_characters() {
        assert_eq!(from_response(&"€".repeat(100)), Some("€".repeat(66)));
    }
}
