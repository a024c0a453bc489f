//! The values in the metadata of a message.

use std::collections::HashMap;

use serde_json::value::RawValue;

/// The entries of a message's metadata that a filter can match: strings, and numbers and booleans as they are
/// written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MetadataValues(HashMap<String, String>);

impl MetadataValues {
    /// Reads the metadata of a message.
    #[must_use]
    pub fn parse(metadata: Option<&str>) -> Self {
        // It was checked when the message was accepted.
        let entries: Option<HashMap<String, &RawValue>> =
            metadata.and_then(|text| serde_json::from_str(text).ok());
        let scalar = |(name, value): (String, &RawValue)| match value.get().as_bytes().first()? {
            b'"' => Some((name, serde_json::from_str(value.get()).ok()?)),
            b'{' | b'[' | b'n' => None,
            _ => Some((name, value.get().to_owned())),
        };
        Self(entries.into_iter().flatten().filter_map(scalar).collect())
    }

    /// The value of an entry.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }
}
