//! Works out which records a write of the copy adds and removes.

use std::collections::HashSet;

use aws_lc_rs::error::Unspecified;
use bytes::Bytes;
use hub_core::control::{RecordChange, State};
use hub_core::port::EncryptedRecord;
use uuid::Uuid;

use super::keys::CopyKey;

/// The records that a copy lacks, and those that it has too many.
#[derive(Default)]
pub(super) struct Changes {
    added: Vec<(Uuid, Bytes)>,
    removed: HashSet<Uuid>,
}

impl Changes {
    /// For a copy that has the state `before`.
    pub(super) fn since(key: &CopyKey, before: &State, state: &State) -> Self {
        let mut changes = Self::default();
        state.record_changes(before, |change| match change {
            RecordChange::Added(record) => changes.added.push((key.id(&record), record)),
            RecordChange::Removed(record) => changes.removed.extend([key.id(&record)]),
        });

        // An item may have changed only in what is not stored.
        changes.added.retain(|(id, _)| !changes.removed.remove(id));
        changes
    }

    /// For a copy that has the records with these ids. Encodes the whole state.
    pub(super) fn against(key: &CopyKey, stored: HashSet<Uuid>, state: &State) -> Self {
        let mut changes = Self { added: Vec::new(), removed: stored };
        state.record_changes(&State::default(), |change| {
            let RecordChange::Added(record) = change else { return };
            let id = key.id(&record);
            if !changes.removed.remove(&id) {
                changes.added.push((id, record));
            }
        });
        changes
    }

    pub(super) fn is_empty(&self) -> bool {
        self.added.is_empty() && self.removed.is_empty()
    }

    /// Returns the records to add, and the ids to remove.
    pub(super) fn encrypt(self, key: &CopyKey) -> Result<(Vec<EncryptedRecord>, Vec<Uuid>), Unspecified> {
        let added = self.added.into_iter().map(|(id, record)| key.encrypt(id, &record));
        Ok((added.collect::<Result<_, _>>()?, self.removed.into_iter().collect()))
    }
}
