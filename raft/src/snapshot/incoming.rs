//! The file of a snapshot that is being received.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use hub_core::port::{AppliedMark, SnapshotFile};

use crate::state_machine::TempSnapshot;

static NEXT_FILE_ID: AtomicU64 = AtomicU64::new(0);

/// The bytes so far. Dropping this deletes them.
pub(super) struct IncomingSnapshot {
    file: Arc<File>,
    copy: TempSnapshot,
}

impl IncomingSnapshot {
    pub(super) fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(format!("incoming-{}", NEXT_FILE_ID.fetch_add(1, Ordering::Relaxed)));
        let file = Arc::new(File::create(&path)?);
        let empty = SnapshotFile { path, mark: AppliedMark::default(), bytes: 0, crc32c: 0 };
        Ok(Self { file, copy: TempSnapshot { file: empty } })
    }

    pub(super) const fn len(&self) -> u64 {
        self.copy.file.bytes
    }

    /// If this is cancelled, it can be repeated with the same data.
    pub(super) async fn append(&mut self, data: Bytes) -> io::Result<()> {
        let file = Arc::clone(&self.file);
        let SnapshotFile { bytes, crc32c, .. } = self.copy.file;

        let written = tokio::task::spawn_blocking(move || {
            file.write_all_at(&data, bytes)?;
            // Gigabytes that are synced at once would hold up the syncs of the logs on this disk.
            file.sync_data()?;
            io::Result::Ok((bytes + data.len() as u64, crc32c::crc32c_append(crc32c, &data)))
        });
        (self.copy.file.bytes, self.copy.file.crc32c) = written.await??;
        Ok(())
    }

    /// Checks that the snapshot arrived complete and unchanged.
    pub(super) fn finish(self, bytes: u64, crc32c: u32) -> io::Result<TempSnapshot> {
        if (self.len(), self.copy.file.crc32c) != (bytes, crc32c) {
            let text = format!("the snapshot arrived damaged, with {} of {bytes} bytes", self.len());
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(self.copy)
    }
}
