//! The data that openraft handles as "the snapshot": usually only a mark, or a file if a follower needs one.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::{BoxFuture, Shared};
use hub_core::port::{SnapshotFile, StateMachineError};
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

/// A copy that has been or is being written. Awaiting it drives the writing.
pub(crate) type Export = Shared<BoxFuture<'static, Result<Arc<TempSnapshot>, Arc<StateMachineError>>>>;

/// A snapshot's data.
#[derive(Clone)]
pub(crate) enum SnapshotSource {
    /// The state itself is durable up to this entry; there is no copy.
    Mark,
    /// A copy to send.
    Export(Export),
    /// A received copy.
    Received(Arc<TempSnapshot>),
}

/// A file that is deleted when it is no longer needed.
#[derive(Debug)]
pub(crate) struct TempSnapshot {
    pub(crate) file: SnapshotFile,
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

static NEXT_FILE_ID: AtomicU64 = AtomicU64::new(0);

/// A snapshot that is being received.
pub(crate) struct IncomingSnapshot {
    path: PathBuf,
    file: File,
    bytes: u64,
    crc32c: u32,
}

impl IncomingSnapshot {
    pub(crate) async fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(format!("incoming-{}", NEXT_FILE_ID.fetch_add(1, Ordering::Relaxed)));
        Ok(Self { file: File::create(&path).await?, path, bytes: 0, crc32c: 0 })
    }

    pub(crate) async fn write(&mut self, part: &Bytes) -> io::Result<()> {
        self.bytes += part.len() as u64;
        self.crc32c = crc32c::crc32c_append(self.crc32c, part);
        self.file.write_all(part).await
    }

    /// Checks that the snapshot arrived complete and unchanged, and makes it durable.
    pub(crate) async fn finish(mut self, expected: SnapshotFile) -> io::Result<Arc<TempSnapshot>> {
        let copy = TempSnapshot { file: SnapshotFile { path: std::mem::take(&mut self.path), ..expected } };
        if (self.bytes, self.crc32c) != (copy.file.bytes, copy.file.crc32c) {
            return Err(io::Error::new(
                io::ErrorKind::InvalidData,
                format!("snapshot arrived damaged: {} of {} bytes", self.bytes, copy.file.bytes),
            ));
        }
        self.file.flush().await?;
        self.file.sync_all().await?;
        Ok(Arc::new(copy))
    }
}

impl Drop for IncomingSnapshot {
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty() {
            drop(std::fs::remove_file(&self.path));
        }
    }
}
