//! The successor of a node whose data its cluster can no longer use. The old data is set aside only once the
//! cluster has admitted the successor; if the process dies at any point, the next start continues from there.

use std::fs::{self, File};
use std::path::{Path, PathBuf};

use hub_core::error::Code;
use hub_core::time::Timestamp;

use super::files::{read_json, sync_folder, write_json};
use super::lock::lock;
use super::{IDENTITY_FILE, move_aside};
use crate::error::CodedError;
use crate::identity::Identity;

pub(super) const FILE: &str = "successor.json";

/// A folder that is about to get a new owner, locked for this process.
pub struct Successor {
    path: PathBuf,
    identity: Identity,
    /// The cluster of the old data, if it can still be read.
    cluster: Option<u128>,
    _lock: File,
}

impl Successor {
    /// Continues with the successor of an earlier start, or begins with `fresh`.
    ///
    /// # Errors
    /// The folder is in use, or the disk fails.
    pub fn open(path: &Path, fresh: Identity) -> Result<Self, CodedError> {
        let lock = lock(path)?;
        // An unreadable old identity is one reason for a successor.
        let old: Option<Identity> = read_json(&path.join(IDENTITY_FILE)).unwrap_or_default();
        let identity = match read_json(&path.join(FILE))? {
            // Another store may have been configured since then.
            Some(begun) => Identity::with_store(&begun, fresh.store),
            None => {
                write_json(path, FILE, &fresh)?;
                fresh
            }
        };
        let cluster = old.and_then(|old| old.cluster);
        Ok(Self { path: path.to_owned(), identity, cluster, _lock: lock })
    }

    /// The identity that asks to be admitted.
    #[must_use]
    pub const fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Whether the old data belongs to this cluster.
    #[must_use]
    pub fn belongs_to(&self, cluster: u128) -> bool {
        self.cluster.is_none_or(|own| own == cluster)
    }

    /// Hands the folder over to the successor, which the cluster has admitted. Returns where the old data is
    /// now.
    ///
    /// # Errors
    /// The disk fails. The next start continues.
    pub fn take_over(self, admitted: &Identity, now: Timestamp) -> Result<Option<PathBuf>, CodedError> {
        write_json(&self.path, FILE, admitted)?;
        let aside = move_aside(&self.path, now)?;
        finish_take_over(&self.path)?;
        Ok(aside)
    }
}

/// Completes a take-over that a crash interrupted: the old data is set aside, but the admitted successor has
/// no folder yet.
pub(super) fn finish_take_over(path: &Path) -> Result<(), CodedError> {
    let begun: Option<Identity> = read_json(&path.join(FILE))?;
    if path.join(IDENTITY_FILE).exists() || begun.is_none_or(|identity| identity.node.is_none()) {
        return Ok(());
    }
    let moved = fs::rename(path.join(FILE), path.join(IDENTITY_FILE)).and_then(|()| sync_folder(path));
    moved.map_err(|error| {
        CodedError::new(Code::of_io(&error), format!("cannot write {}", path.join(IDENTITY_FILE).display()))
            .with_source(error)
    })
}
