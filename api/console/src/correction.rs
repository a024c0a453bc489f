//! The form with which a person corrects the content of a message, and sends it as a new one.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;
use serde_json::value::RawValue;

/// The fields that the new message takes over from the old one.
const KEPT: [&str; 5] = ["sender_service", "target_service", "message_type", "metadata", "priority"];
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

/// The form for a message whose content was sent as `content`.
pub(crate) fn correction(message: &Value, content: &RawValue) -> Correction {
    let kept: BTreeMap<_, _> =
        KEPT.into_iter().map(|name| (name, &message[name])).filter(|(_, value)| !value.is_null()).collect();
    let kept = serde_json::to_string(&kept).unwrap_or_default();
    let with = |content: &str| format!("{},\"content\":{content}}}", kept.trim_end_matches('}'));
    let fields = fields(content).unwrap_or_default();
    let by_hand = match fields.is_empty() {
        true => "‹content›".to_owned(),
        false => format!("{{{}}}", fields.iter().map(Field::placeholder).collect::<Vec<_>>().join(",")),
    };
    Correction { body: with(content.get()), by_hand: with(&by_hand), fields }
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
fn fields(content: &RawValue) -> Option<Vec<Field>> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(content.get()).ok()?;
    let mut members: Vec<_> = members.into_iter().collect();
    members.sort_by_key(|(_, raw)| raw.get().as_ptr());
    (members.len() <= MAX_FIELDS).then_some(())?;
    members.into_iter().map(|(name, raw)| Field::new(name, raw)).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn made(content: &str) -> Correction {
        let message = json!({"target_service": "orders", "priority": 4, "status": "dead_letter"});
        correction(&message, &RawValue::from_string(content.to_owned()).unwrap())
    }

    #[test]
    fn a_simple_content_has_fields() {
        let made = made(r#"{"order": "A-1", "quantity": -4, "gift": true}"#);
        let kinds: Vec<_> =
            made.fields.iter().map(|field| (field.name.as_str(), field.kind, field.value.as_str())).collect();
        assert_eq!(kinds, [("order", "text", "A-1"), ("quantity", "number", "-4"), ("gift", "json", "true")]);
        assert_eq!(
            made.by_hand,
            r#"{"priority":4,"target_service":"orders","content":{"order":"‹order›","quantity":‹quantity›,"gift":‹gift›}}"#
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
