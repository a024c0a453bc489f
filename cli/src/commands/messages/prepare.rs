//! Prepares the messages of a file for a batch: each gets the command line's defaults, and a key of its own.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::file::field_for_alias;
use super::keys::KeyDeriver;

/// Fields that exclude each other: the one in the message wins over a default for the other.
const EXCLUSIVE_FIELDS: &[(&str, &str)] = &[
    ("delay_seconds", "deliver_at"),
    ("deliver_at", "delay_seconds"),
    ("ttl_seconds", "expires_at"),
    ("expires_at", "ttl_seconds"),
    ("target_service", "topic"),
    ("topic", "target_service"),
];

/// A message with the command line's defaults.
#[derive(Debug)]
pub(super) struct PreparedMessage {
    pub(super) text: String,
    /// `None` if the message brings its own key.
    pub(super) derived_key: Option<String>,
}

/// An ordering key, with the service or topic in which it counts.
#[derive(PartialEq, Eq, Hash, serde::Deserialize)]
pub(super) struct TargetKey {
    #[serde(alias = "topic")]
    target_service: String,
    ordering_key: String,
}

impl PreparedMessage {
    pub(super) fn target_key(&self) -> Option<TargetKey> {
        serde_json::from_str(&self.text).ok()
    }

    /// The message with its key.
    pub(super) fn to_json(&self) -> String {
        let field = self.derived_key.as_ref().map(|key| format!(r#""idempotency_key":"{key}""#));
        prepend_fields(&field.unwrap_or_default(), &self.text)
    }
}

/// Completes the messages of one file.
pub(super) struct MessagePreparer {
    defaults: BTreeMap<String, Box<RawValue>>,
    keys: KeyDeriver,
}

impl MessagePreparer {
    /// A new `salt` gives the same messages new keys.
    pub(super) fn new(defaults: BTreeMap<String, Box<RawValue>>, salt: Option<&str>) -> Self {
        Self { defaults, keys: KeyDeriver::new(salt.unwrap_or_default()) }
    }

    pub(super) fn prepare(&mut self, text: &str) -> Result<PreparedMessage, String> {
        let mut fields: Fields<'_> = serde_json::from_str(text).map_err(|error| {
            if error.is_eof() {
                "is not JSON: it ends too early. Write each message on one line, or all in one array".into()
            } else if text.starts_with('{') {
                format!("is not JSON: {}", error.to_string().replace(" at line 1 column ", " at column "))
            } else {
                "must be a JSON object".into()
            }
        })?;
        let normalized = fields.normalize();
        let has = |name: &str| fields.0.iter().any(|(field, _)| field == name);
        let missing = self.defaults.iter().filter(|(name, _)| {
            !has(name) && !EXCLUSIVE_FIELDS.iter().any(|(one, other)| one == name && has(other))
        });
        let missing: Vec<String> = missing.map(|(name, value)| format!("\"{name}\":{value}")).collect();
        let message = prepend_fields(&missing.join(","), normalized.as_deref().unwrap_or(text).trim());
        let derived_key = (!has("idempotency_key")).then(|| self.keys.derive(&message));
        Ok(PreparedMessage { text: message, derived_key })
    }
}

/// The fields of a message in their order, each value as written. A field that is given twice stays twice:
/// the hub refuses it.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl Fields<'_> {
    /// Replaces short names such as `target`, and drops a key that is null, as exports write a missing one.
    /// Returns the new message, or `None` if nothing has changed.
    fn normalize(&mut self) -> Option<String> {
        let count = self.0.len();
        self.0.retain(|(name, value)| name != "idempotency_key" || value.get() != "null");
        let mut is_changed = self.0.len() < count;
        for (name, _) in &mut self.0 {
            if let Some(field) = field_for_alias(name) {
                field.clone_into(name);
                is_changed = true;
            }
        }
        let write = |(name, value): &(String, &RawValue)| format!("{}:{value}", Value::from(name.as_str()));
        is_changed.then(|| format!("{{{}}}", self.0.iter().map(write).collect::<Vec<_>>().join(",")))
    }
}

impl<'de> Deserialize<'de> for Fields<'de> {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        struct FieldsVisitor;

        impl<'de> Visitor<'de> for FieldsVisitor {
            type Value = Fields<'de>;

            fn expecting(&self, text: &mut fmt::Formatter<'_>) -> fmt::Result {
                text.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }

        input.deserialize_map(FieldsVisitor)
    }
}

/// Puts `fields` in front of the object's own, which stay as written.
fn prepend_fields(fields: &str, object: &str) -> String {
    let own = object.strip_prefix('{').unwrap_or(object).trim_start();
    let comma = if fields.is_empty() || own.starts_with('}') { "" } else { "," };
    format!("{{{fields}{comma}{own}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drafts(defaults: &str, salt: Option<&str>) -> MessagePreparer {
        MessagePreparer::new(serde_json::from_str(defaults).unwrap(), salt)
    }

    #[test]
    fn a_message_keeps_what_it_says_and_gets_the_rest() {
        let mut preparer = drafts(r#"{"delay_seconds":5,"priority":1,"target_service":"a"}"#, None);
        let mut rest = |text: &str| preparer.prepare(text).unwrap().text;
        assert_eq!(
            rest(r#"{ "content":{"a":1.0,"b":",}"}}"#),
            r#"{"delay_seconds":5,"priority":1,"target_service":"a","content":{"a":1.0,"b":",}"}}"#
        );
        assert_eq!(
            rest(r#"{"deliver_at":"x","priority":2}"#),
            r#"{"target_service":"a","deliver_at":"x","priority":2}"#
        );
        assert_eq!(rest("{}"), r#"{"delay_seconds":5,"priority":1,"target_service":"a"}"#);
        let own = r#"{"delay_seconds":5,"priority":1,"target_service":"a","idempotency_key":"k"}"#;
        assert_eq!(preparer.prepare(own).unwrap().to_json(), own);
        assert!(preparer.prepare(r#"{"idempotency_key":null}"#).unwrap().derived_key.is_some());
    }

    #[test]
    fn short_names_work_as_in_a_table() {
        let mut preparer = drafts(r#"{"priority":1,"target_service":"a"}"#, None);
        let short = preparer.prepare(r#"{"target":"b", "type":"x", "content":{"type":1.0}}"#).unwrap();
        assert_eq!(
            short.text,
            r#"{"priority":1,"target_service":"b","message_type":"x","content":{"type":1.0}}"#
        );
        let twice = preparer.prepare(r#"{"target":"b","target_service":"c"}"#).unwrap().text;
        assert!(twice.ends_with(r#""target_service":"b","target_service":"c"}"#), "{twice}");
    }

    #[test]

    fn what_is_no_message_is_refused() {
        let mut preparer = drafts("{}", None);
        assert!(preparer.prepare("[1]").unwrap_err().contains("object"));
        assert!(preparer.prepare(r#"{"a":1"#).unwrap_err().contains("not JSON"));
    }
}
