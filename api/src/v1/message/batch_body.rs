//! The body of a batch: its messages as text, to be parsed one by one.

use hub_core::error::FieldError;
use hub_core::message::{IdempotencyKey, MessageContext};
use serde_json::value::RawValue;

use crate::json::{self, Path, Reader, Shape};
use crate::problem::Problem;

/// Splits a JSON body `{"messages": [...], "contexts": [...]}`, or the array of messages alone.
pub(super) fn split_json(text: &str, max: usize) -> Result<(Vec<&str>, Vec<MessageContext>), Problem> {
    if text.trim_ascii_start().starts_with('[') {
        let items = split_list(text, max)?;
        return if items.len() > max { Err(too_many(max)) } else { Ok((items, Vec::new())) };
    }
    let shape: Shape<'_> = serde_json::from_str(text).map_err(|error| json::malformed(&error))?;
    let mut errors = Vec::new();
    let is_object = matches!(shape, Shape::Object(_));
    let mut reader = Reader::new(shape, &Path::Root, &mut errors);
    let items = match reader.raw("messages") {
        Some(list) if list.get().starts_with('[') => split_list(list.get(), max)?,
        Some(_) => {
            reader.invalid("messages", "must be an array");
            Vec::new()
        }
        None => {
            if is_object {
                reader.invalid("messages", "is required");
            }
            Vec::new()
        }
    };
    if items.len() > max {
        reader.invalid("messages", format!("must have at most {max} messages"));
    }

    let contexts = reader.array("contexts", max, |item, path, errors| {
        parse_context(item).map_err(|detail| FieldError::invalid(path.pointer(), detail).add_to(errors)).ok()
    });
    if reader.has_no_errors() && contexts.as_ref().is_some_and(|contexts| contexts.len() != items.len()) {
        reader.invalid("contexts", "must have one item for each message");
    }

    reader.finish();
    if errors.is_empty() { Ok((items, contexts.unwrap_or_default())) } else { Err(Problem::fields(errors)) }
}

fn parse_context(item: &RawValue) -> Result<MessageContext, &'static str> {
    let context: MessageContext = serde_json::from_str(item.get())
        .map_err(|_| "must be an object with any of the strings idempotency_key, traceparent, tracestate and correlation_id")?;
    if !context.idempotency_key.as_deref().is_none_or(IdempotencyKey::is_valid) {
        return Err("must have an idempotency_key of 1 to 255 characters, or none");
    }
    Ok(context)
}

/// Splits NDJSON: one message a line, empty lines left out.
pub(super) fn split_lines(text: &str, max: usize) -> Result<Vec<&str>, Problem> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_ascii().is_empty()).take(max + 1).collect();
    if lines.len() > max {
        return Err(too_many(max));
    }
    Ok(lines)
}

fn too_many(max: usize) -> Problem {
    Problem::fields(vec![FieldError::invalid("", format!("must have at most {max} messages"))])
}

/// Keeps at most one item more than allowed.
fn split_list(list: &str, max: usize) -> Result<Vec<&str>, Problem> {
    let (items, _) = json::first_items(list, max + 1).map_err(|error| json::malformed(&error))?;
    Ok(items.into_iter().map(RawValue::get).collect())
}

#[cfg(test)]
mod tests {
    use hub_core::error::code;

    use super::*;

    #[test]
    fn items_are_kept_as_text() {
        assert_eq!(split_json(r#"{"messages": [ {"a": 1.0} ,7]}"#, 2).unwrap().0, [r#"{"a": 1.0}"#, "7"]);
        assert_eq!(split_json(r#" [{"a": 1.0}, 7] "#, 2).unwrap().0, [r#"{"a": 1.0}"#, "7"]);
        assert_eq!(split_lines("{\"a\":1}\r\n\n{b\n", 2).unwrap(), ["{\"a\":1}", "{b"]);
    }

    #[test]
    fn too_many_and_other_shapes() {
        for body in [
            r#"{"messages":[1,2,3]}"#,
            r#"{"messages":{}}"#,
            r#"{"messages":[1],"x":1}"#,
            r#"{"messages":[1],"messages":[2]}"#,
            r#"{"messages":[1,2],"contexts":[{}]}"#,
            r#"{"messages":[1],"contexts":[{"key":"a"}]}"#,
            r#"{"messages":[1],"contexts":[{"idempotency_key":""}]}"#,
            "{}",
            "[1,2,3]",
            "null",
        ] {
            assert_eq!(split_json(body, 2).unwrap_err().code(), code::INVALID_FIELDS, "{body}");
        }
        for broken in ["{\"messages\":[1,}", "[1,}", "[1] 2"] {
            assert_eq!(split_json(broken, 2).unwrap_err().code(), code::NOT_JSON, "{broken}");
        }
        assert_eq!(split_lines("1\n2\n3", 2).unwrap_err().code(), code::INVALID_FIELDS);
    }
}
