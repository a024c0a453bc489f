//! The body of a batch: its messages as text, to be parsed one by one.

use std::fmt;

use hub_core::error::FieldError;
use hub_core::message::{IdempotencyKey, MessageContext};
use serde::de::{self, DeserializeSeed, Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::json::{self, Path, Reader, Shape};
use crate::problem::Problem;

/// The context of each message, or what is wrong with it.
pub(super) type Contexts = Vec<Result<MessageContext, FieldError>>;

/// Splits a JSON body `{"messages": [...], "contexts": [...]}`, or the array of messages alone.
pub(super) fn split_json(text: &str, max: usize) -> Result<(Vec<&str>, Contexts), Problem> {
    let is_array = text.trim_ascii_start().starts_with('[');
    let mut list = MessageList { items: Vec::new(), max };
    let mut parser = serde_json::Deserializer::from_str(text);
    let parsed = parser.deserialize_any(&mut list).and_then(|()| parser.end());

    let items = list.items;
    if items.len() > max {
        return Err(too_many(if is_array { "" } else { "/messages" }, max));
    }
    if is_array {
        return parsed.map(|()| (items, Vec::new())).map_err(|error| json::malformed(&error));
    }

    // This pass meets each error of the first again, and reports it together with all others.
    let shape: Shape<'_> = serde_json::from_str(text).map_err(|error| json::malformed(&error))?;
    let mut errors = Vec::new();
    let is_object = matches!(shape, Shape::Object(_));
    let mut reader = Reader::new(shape, &Path::Root, &mut errors);
    match reader.raw("messages") {
        Some(list) if !list.get().starts_with('[') => reader.invalid("messages", "must be an array"),
        None if is_object => reader.invalid("messages", "is required"),
        _ => {}
    }

    let contexts = reader.array("contexts", max, |item, path, _| {
        Some(parse_context(item).map_err(|detail| FieldError::invalid(path.pointer(), detail)))
    });
    if reader.has_no_errors() && contexts.as_ref().is_some_and(|contexts| contexts.len() != items.len()) {
        reader.invalid("contexts", "must have one item for each message");
    }

    reader.finish();
    if errors.is_empty() { Ok((items, contexts.unwrap_or_default())) } else { Err(Problem::fields(errors)) }
}

fn parse_context(item: &RawValue) -> Result<MessageContext, &'static str> {
    let context: MessageContext = serde_json::from_str(item.get())
        .map_err(|_| "must be an object with any of the strings idempotency_key, traceparent, tracestate and correlation_id, and the time written_at")?;
    if !context.idempotency_key.as_deref().is_none_or(IdempotencyKey::is_valid) {
        return Err("must have an idempotency_key of 1 to 255 characters, or none");
    }
    Ok(context)
}

/// Splits NDJSON: one message a line, empty lines left out.
pub(super) fn split_lines(text: &str, max: usize) -> Result<Vec<&str>, Problem> {
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_ascii().is_empty()).take(max + 1).collect();
    if lines.len() > max {
        return Err(too_many("", max));
    }
    Ok(lines)
}

fn too_many(pointer: &str, max: usize) -> Problem {
    Problem::fields(vec![FieldError::invalid(pointer, format!("must have at most {max} messages"))])
}

/// Collects the messages of a body, and stops the parser at the first one beyond `max`.
struct MessageList<'a> {
    items: Vec<&'a str>,
    max: usize,
}

impl<'de> DeserializeSeed<'de> for &mut MessageList<'de> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_seq(self)
    }
}

impl<'de> Visitor<'de> for &mut MessageList<'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array of messages")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some(name) = map.next_key::<String>()? {
            if name == "messages" {
                map.next_value_seed(&mut *self)?;
            } else {
                map.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut seq: A) -> Result<(), A::Error> {
        while let Some(item) = seq.next_element::<&RawValue>()? {
            self.items.push(item.get());
            if self.items.len() > self.max {
                return Err(de::Error::custom("too many messages"));
            }
        }
        Ok(())
    }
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
    fn each_context_is_valid_or_not_by_itself() {
        let body = r#"{"messages":[1,2,3],"contexts":[{"key":"a"},{},{"idempotency_key":""}]}"#;
        let (_, contexts) = split_json(body, 3).unwrap();

        let pointers: Vec<_> = contexts.into_iter().map(|one| one.err().map(|error| error.pointer)).collect();
        assert_eq!(pointers, [Some("/contexts/0".to_owned()), None, Some("/contexts/2".to_owned())]);
    }

    #[test]
    fn too_many_and_other_shapes() {
        for body in [
            r#"{"messages":[1,2,3]}"#,
            r#"{"messages":{}}"#,
            r#"{"messages":[1],"x":1}"#,
            r#"{"messages":[1],"messages":[2]}"#,
            r#"{"messages":[1,2],"contexts":[{}]}"#,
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

    #[test]
    fn nothing_is_parsed_after_the_first_message_beyond_the_limit() {
        for body in ["[0,0,0,not JSON", r#"{"messages":[0,0,0,not JSON"#] {
            let problem = split_json(body, 2).unwrap_err();

            assert!(problem.reason().ends_with("must have at most 2 messages"), "{problem:?}");
        }
    }
}
