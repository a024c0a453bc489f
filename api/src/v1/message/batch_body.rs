//! The body of a batch: its messages as text, to be parsed one by one.

use hub_core::error::FieldError;
use serde_json::value::RawValue;

use crate::json::{self, Path, Reader, Shape};
use crate::problem::Problem;

/// Splits a JSON body `{"messages": [...]}`, or the array alone.
pub(super) fn split_json(text: &str, max: usize) -> Result<Vec<&str>, Problem> {
    if text.trim_ascii_start().starts_with('[') {
        let items = split_list(text, max)?;
        return if items.len() > max { Err(too_many(max)) } else { Ok(items) };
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
    reader.finish();
    if errors.is_empty() { Ok(items) } else { Err(Problem::fields(errors)) }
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
        assert_eq!(split_json(r#"{"messages": [ {"a": 1.0} ,7]}"#, 2).unwrap(), [r#"{"a": 1.0}"#, "7"]);
        assert_eq!(split_json(r#" [{"a": 1.0}, 7] "#, 2).unwrap(), [r#"{"a": 1.0}"#, "7"]);
        assert_eq!(split_lines("{\"a\":1}\r\n\n{b\n", 2).unwrap(), ["{\"a\":1}", "{b"]);
    }

    #[test]
    fn too_many_and_other_shapes() {
        for body in [
            r#"{"messages":[1,2,3]}"#,
            r#"{"messages":{}}"#,
            r#"{"messages":[1],"x":1}"#,
            r#"{"messages":[1],"messages":[2]}"#,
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
