//! The data that openraft handles as "the snapshot": usually only a mark, or the whole state if a follower
//! needs one.

use std::io;
use std::path::Path;

use hub_core::port::{PendingSnapshot, SnapshotFile, SnapshotReader};

/// A snapshot's data.
pub(crate) enum SnapshotSource {
    /// The state itself is durable up to this entry; there is no copy.
    Mark,
    /// The state to send.
    Local(PendingSnapshot),
    /// A received copy.
    Received(TempSnapshot),
}

/// A file that is deleted when it is no longer needed.
#[derive(Debug)]
pub(crate) struct TempSnapshot {
    pub(crate) file: SnapshotFile,
}

impl TempSnapshot {
    /// Writes a state that fits into memory. Blocks.
    pub(super) fn write(dir: &Path, state: &dyn SnapshotReader) -> io::Result<Self> {
        let data = state.read_chunk(0, usize::MAX)?;
        let path = dir.join("local");
        std::fs::write(&path, &data)?;
        Ok(Self {
            file: SnapshotFile {
                path,
                mark: state.mark().clone(),
                bytes: state.size(),
                crc32c: crc32c::crc32c(&data),
            },
        })
    }
}

impl Drop for TempSnapshot {
    fn drop(&mut self) {
        // An install may have moved the file; then there is nothing to delete.
        match std::fs::remove_file(&self.file.path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(path = %self.file.path.display(), %error, "cannot delete a snapshot copy");
            }
            _ => {}
        }
    }
}

/// Deletes copies left behind by a crash, and creates the folder.
pub(crate) fn reset_snapshot_dir(dir: &Path) -> io::Result<()> {
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    std::fs::create_dir_all(dir)
}
