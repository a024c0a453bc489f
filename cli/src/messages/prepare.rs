//! Prepares the messages of a file for a batch: each gets the command line's defaults, and a key of its own.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::digest::{SHA256, digest};
use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::csv_reader;

/// Fields that exclude each other: the one in the message wins over a default for the other.
const EXCLUSIVE_FIELDS: &[(&str, &str)] = &[
    ("delay_seconds", "deliver_at"),
    ("deliver_at", "delay_seconds"),
    ("ttl_seconds", "expires_at"),
    ("expires_at", "ttl_seconds"),
    ("target_service", "topic"),
    ("topic", "target_service"),
];

/// Rows and columns of the counters.
const SKETCH_ROWS: usize = 4;
const SKETCH_COLUMNS: usize = 1 << 20;

/// Completes the messages of one file.
pub(super) struct MessagePreparer {
    defaults: BTreeMap<String, Box<RawValue>>,
    salt: String,
    seen: CountMinSketch,
}

impl MessagePreparer {
    /// A new `salt` gives the same messages new keys.
    pub(super) fn new(defaults: BTreeMap<String, Box<RawValue>>, salt: Option<&str>) -> Self {
        Self { defaults, salt: salt.unwrap_or_default().to_owned(), seen: CountMinSketch::new() }
    }

    /// The message as the hub accepts it. Its key depends on its content and on the number of equal messages before it, not on
    /// its line. So you can repair or remove other lines and send the file again.
    pub(super) fn prepare(&mut self, text: &str) -> Result<String, String> {
        let mut fields: Fields<'_> = serde_json::from_str(text).map_err(|error| {
            if error.is_eof() {
                "is not JSON: it ends too early. Write each message on one line, or all in one array".into()
            } else if text.starts_with('{') {
                format!("is not JSON: {}", error.to_string().replace(" at line 1 column ", " at column "))
            } else {
                "must be a JSON object".into()
            }
        })?;
        let renamed = fields.expand_aliases();
        let has = |name: &str| fields.0.iter().any(|(field, _)| field == name);
        let missing = self.defaults.iter().filter(|(name, _)| {
            !has(name) && !EXCLUSIVE_FIELDS.iter().any(|(one, other)| one == name && has(other))
        });
        let missing: Vec<String> = missing.map(|(name, value)| format!("\"{name}\":{value}")).collect();
        let message = prepend_fields(&missing.join(","), renamed.as_deref().unwrap_or(text).trim());
        if has("idempotency_key") {
            return Ok(message);
        }
        let hash = digest(&SHA256, format!("{}\n{message}", self.salt).as_bytes());
        let before = self.seen.increment(hash.as_ref());
        let hash: String = hash.as_ref().iter().take(16).map(|byte| format!("{byte:02x}")).collect();
        Ok(prepend_fields(&format!("\"idempotency_key\":\"{hash}-{before}\""), &message))
    }
}

/// The fields of a message in their order, each value as written. A field that is given twice stays twice: the hub refuses it.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl Fields<'_> {
    /// Replaces short names such as `target`. Returns the new message, or `None` if it has no short names.
    fn expand_aliases(&mut self) -> Option<String> {
        let mut is_renamed = false;
        for (name, _) in &mut self.0 {
            if let Some(field) = csv_reader::field_for_alias(name) {
                field.clone_into(name);
                is_renamed = true;
            }
        }
        let write = |(name, value): &(String, &RawValue)| format!("{}:{value}", Value::from(name.as_str()));
        is_renamed.then(|| format!("{{{}}}", self.0.iter().map(write).collect::<Vec<_>>().join(",")))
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

/// Counts equal messages in a fixed amount of memory. A count may be too high, but it is the same whenever the same file is
/// read, and it rises with every equal message.
struct CountMinSketch(Vec<u32>);

impl CountMinSketch {
    fn new() -> Self {
        Self(vec![0; SKETCH_ROWS * SKETCH_COLUMNS])
    }

    /// How many there were before this one.
    fn increment(&mut self, hash: &[u8]) -> u32 {
        let mut least = u32::MAX;
        for (row, bytes) in hash.chunks_exact(8).take(SKETCH_ROWS).enumerate() {
            let number = bytes.iter().fold(0_usize, |number, byte| (number << 8) | usize::from(*byte));
            if let Some(cell) = self.0.get_mut(row * SKETCH_COLUMNS + number % SKETCH_COLUMNS) {
                least = least.min(*cell);
                *cell = cell.saturating_add(1);
            }
        }
        least
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drafts(defaults: &str, salt: Option<&str>) -> MessagePreparer {
        MessagePreparer::new(serde_json::from_str(defaults).unwrap(), salt)
    }

    /// The message without its key, and the key.
    fn split(message: &str) -> (String, String) {
        let (key, rest) = message.strip_prefix("{\"idempotency_key\":\"").unwrap().split_once('"').unwrap();
        (rest.trim_start_matches(',').to_owned(), key.to_owned())
    }

    #[test]
    fn a_message_keeps_what_it_says_and_gets_the_rest() {
        let mut preparer = drafts(r#"{"delay_seconds":5,"priority":1,"target_service":"a"}"#, None);
        let mut rest = |text: &str| split(&preparer.prepare(text).unwrap()).0;
        assert_eq!(
            rest(r#"{ "content":{"a":1.0,"b":",}"}}"#),
            r#""delay_seconds":5,"priority":1,"target_service":"a","content":{"a":1.0,"b":",}"}}"#
        );
        assert_eq!(
            rest(r#"{"deliver_at":"x","priority":2}"#),
            r#""target_service":"a","deliver_at":"x","priority":2}"#
        );
        assert_eq!(rest("{}"), r#""delay_seconds":5,"priority":1,"target_service":"a"}"#);
        let own = r#"{"delay_seconds":5,"priority":1,"target_service":"a","idempotency_key":"k"}"#;
        assert_eq!(preparer.prepare(own).unwrap(), own);
    }

    #[test]
    fn short_names_work_as_in_a_table() {
        let mut preparer = drafts(r#"{"priority":1,"target_service":"a"}"#, None);
        let short = preparer.prepare(r#"{"target":"b", "type":"x", "content":{"type":1.0}}"#).unwrap();
        assert_eq!(
            split(&short).0,
            r#""priority":1,"target_service":"b","message_type":"x","content":{"type":1.0}}"#
        );
        let twice = preparer.prepare(r#"{"target":"b","target_service":"c"}"#).unwrap();
        assert!(twice.ends_with(r#""target_service":"b","target_service":"c"}"#), "{twice}");
    }

    #[test]
    fn keys_outlast_a_repair_of_other_lines_and_tell_equal_messages_apart() {
        let keys = |lines: &[&str], salt| {
            let mut preparer = drafts("{}", salt);
            lines.iter().map(|line| split(&preparer.prepare(line).unwrap()).1).collect::<Vec<_>>()
        };
        let all = keys(&[r#"{"a":1}"#, r#"{"a":2}"#, r#"{"a":1}"#], None);
        assert_ne!(all[0], all[2]);
        assert_eq!(keys(&[r#"{"a":1}"#, r#"{"a":1}"#], None), [all[0].clone(), all[2].clone()]);
        assert_ne!(keys(&[r#"{"a":1}"#], Some("again"))[0], all[0]);
    }

    #[test]
    fn what_is_no_message_is_refused() {
        let mut preparer = drafts("{}", None);
        assert!(preparer.prepare("[1]").unwrap_err().contains("object"));
        assert!(preparer.prepare(r#"{"a":1"#).unwrap_err().contains("not JSON"));
    }
}
