//! Backups: taken from a running node, verified, and restored as a new cluster of one node. The copy of the
//! control state in a database is restored in the same way.

mod file;
mod format;
mod from_database;
mod hex;
mod restore;
mod source;
mod unpack;
mod verify;

pub use format::{DatabasePosition, Decoder, FormatError, GroupName, Header, Item, Part};
pub(crate) use from_database::{COPY_TIMEOUT, decrypt_copy, write_control};
pub use from_database::{DatabaseHistory, restore_from_database};
pub use restore::{Restored, restore};
pub use source::{BackupPorts, BackupSource};
pub use verify::{Summary, verify};

use hub_core::error::code;

use crate::error::CodedError;

impl From<FormatError> for CodedError {
    fn from(damage: FormatError) -> Self {
        Self::new(code::BACKUP_UNUSABLE, damage.to_string())
    }
}
