//! Gives a correlation id to a message that has none of its own.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::value::{RawValue, to_raw_value};

use super::draft::MAX_LABEL_CHARS;
use super::{Limits, NewMessage};

/// With the name of a schedule, the default correlation id of its runs.
pub(crate) const SCHEDULE_CORRELATION_PREFIX: &str = "schedule:";

impl NewMessage {
    /// The sender has not chosen this id, so one that is invalid, or for which the metadata has no room, is
    /// left out.
    pub fn inherit_correlation_id(&mut self, id: &str, limits: &Limits) {
        if self.correlation_id.is_some() || !(1..=MAX_LABEL_CHARS).contains(&id.chars().count()) {
            return;
        }

        // The id of a schedule lists its runs, and stands for no single piece of work.
        if id.starts_with(SCHEDULE_CORRELATION_PREFIX) {
            return;
        }

        let metadata = with_correlation_id(self.metadata.as_deref(), id, limits.max_metadata_entries);
        if let Some(metadata) = metadata.filter(|text| text.len() <= limits.max_metadata_bytes) {
            self.metadata = Some(metadata);
            self.correlation_id = Some(id.into());
        }
    }
}

/// `None` if the metadata would have too many entries, or is no object, which its check rules out.
pub(super) fn with_correlation_id(metadata: Option<&str>, id: &str, max_entries: usize) -> Option<Arc<str>> {
    let mut entries: BTreeMap<String, Box<RawValue>> = serde_json::from_str(metadata.unwrap_or("{}")).ok()?;
    entries.insert("correlation_id".to_owned(), to_raw_value(id).ok()?);
    if entries.len() > max_entries {
        return None;
    }
    serde_json::to_string(&entries).ok().map(Arc::from)
}
