//! The form with which a person corrects the content of a message, and sends it as a new one.

use std::collections::BTreeMap;

use hub_types::message::MessageView;
use hub_types::resend::{ResendError, ResendKind};
use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

use crate::pretty::compact;

/// Maximum number of fields. Content with more members is easier to edit as a whole.
const MAX_FIELDS: usize = 12;

/// The parts of the form.
#[derive(Debug, Serialize)]
pub(crate) struct Correction {
    /// The body of the call, with the old content.
    pub(crate) body: String,
    /// The body for a command: ‹name› stands for the field of that name.
    pub(crate) by_hand: String,
    /// A field for each member of a simple content; none if it must be edited as JSON.
    pub(crate) fields: Vec<Field>,
}

/// A member of the content.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Field {
    /// Its name.
    pub(crate) name: String,
    /// `text`, `number` or `json`.
    pub(crate) kind: &'static str,
    /// Its value now.
    pub(crate) value: String,
}

/// The form for a message; `None` if the person may not see its content, or a saga has sent it.
pub(crate) fn correction(message: &MessageView<'_>) -> Result<Option<Correction>, serde_json::Error> {
    let mut request = match message.to_input(ResendKind::Corrected) {
        Ok(request) => request,
        Err(ResendError::Saga(_) | ResendError::Unreleased) => return Ok(None),
        Err(ResendError::Metadata(error)) => return Err(error),
    };
    let Some(content) = request.content.take() else { return Ok(None) };
    // The page shows the other members sorted by name, and the content last.
    let others = serde_json::to_string(&request)?;
    let others: BTreeMap<&str, &RawValue> = serde_json::from_str(&others)?;
    let others: String =
        others.iter().map(|(name, value)| format!("\"{name}\":{},", compact(value.get()))).collect();
    let with_content = |content: &str| format!("{{{others}\"content\":{content}}}");
    let fields = fields(&content).unwrap_or_default();
    let by_hand = match fields.is_empty() {
        true => "‹content›".to_owned(),
        false => format!("{{{}}}", fields.iter().map(Field::placeholder).collect::<Vec<_>>().join(",")),
    };
    Ok(Some(Correction { body: with_content(&content), by_hand: with_content(&by_hand), fields }))
}

impl Field {
    fn new(name: String, raw: &RawValue) -> Option<Self> {
        // The name becomes part of a JSON pointer and of a placeholder, in which these characters have a meaning.
        if name.is_empty() || name.contains(['/', '~', '›']) {
            return None;
        }
        match serde_json::from_str(raw.get()).ok()? {
            Value::String(value) if !value.contains('\n') => Some(Self { name, kind: "text", value }),
            // Other numbers would lose digits on their way.
            Value::Number(number) if number.to_string() == raw.get() => {
                Some(Self { name, kind: "number", value: raw.get().to_owned() })
            }
            Value::Bool(_) | Value::Null => Some(Self { name, kind: "json", value: raw.get().to_owned() }),
            _ => None,
        }
    }

    fn placeholder(&self) -> String {
        let name = Value::from(self.name.as_str());
        let quote = if self.kind == "text" { "\"" } else { "" };
        format!("{name}:{quote}‹{}›{quote}", self.name)
    }
}

/// A field for each member, in their order; `None` if the content is not that simple.
fn fields(content: &str) -> Option<Vec<Field>> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(content).ok()?;
    let mut members: Vec<_> = members.into_iter().collect();
    members.sort_by_key(|(_, raw)| raw.get().as_ptr());
    (members.len() <= MAX_FIELDS).then_some(())?;
    members.into_iter().map(|(name, raw)| Field::new(name, raw)).collect()
}

#[cfg(test)]
mod tests {
    use std::borrow::Cow;

    use super::*;
    use crate::tests::message;

    fn raw(json: &str) -> Cow<'_, RawValue> {
        Cow::Borrowed(serde_json::from_str(json).unwrap())
    }

    fn dead_letter(content: &str) -> MessageView<'_> {
        let message = serde_json::from_str(&message("dead_letter", "replay").to_string()).unwrap();
        MessageView { content: raw(content), ..message }
    }

    fn made(content: &str) -> Correction {
        correction(&dead_letter(content)).unwrap().unwrap()
    }

    #[test]
    fn the_metadata_keeps_its_digits() {
        let metadata = Some(raw(r#"{"z": 12345678901234567890123, "a": 1.0}"#));
        let body = correction(&MessageView { metadata, ..dead_letter("null") }).unwrap().unwrap().body;
        assert!(body.contains(r#""metadata":{"z":12345678901234567890123,"a":1.0},"#), "{body}");
        assert!(body.ends_with(r#""target_service":"orders","content":null}"#), "{body}");
    }

    #[test]
    fn a_simple_content_has_fields() {
        let made = made(r#"{"order": "A-1", "quantity": -4, "gift": true}"#);
        let kinds: Vec<_> =
            made.fields.iter().map(|field| (field.name.as_str(), field.kind, field.value.as_str())).collect();
        assert_eq!(kinds, [("order", "text", "A-1"), ("quantity", "number", "-4"), ("gift", "json", "true")]);
        assert_eq!(
            made.by_hand,
            r#"{"message_type":"a","priority":4,"sender_service":"shop","target_service":"orders","content":{"order":"‹order›","quantity":‹quantity›,"gift":‹gift›}}"#
        );
    }

    #[test]
    fn any_other_content_is_edited_as_a_whole() {
        for content in [
            r#"{"a": {"b": 1}}"#,
            r#"{"a": 12345678901234567890123}"#,
            r#"{"a/b": 1}"#,
            r#"{"a": "1\n2"}"#,
            "[1]",
            "{}",
        ] {
            let made = made(content);
            assert_eq!(made.fields, [], "{content}");
            assert!(made.body.ends_with(&format!("\"content\":{content}}}")), "{}", made.body);
            assert!(made.by_hand.ends_with("\"content\":‹content›}"));
        }
    }
}
