//! Full copies of a running group's state, for storage outside the cluster.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use hub_core::port::{ReadError, SnapshotFile, StateMachine, StateMachineError};

use super::core::Group;
use crate::state_machine::{Export, SnapshotSource, TempSnapshot};

/// A copy that is being written while entries continue to be applied. Writing stops if this is dropped.
pub struct PendingExport(Export);

/// A finished copy. Its file is deleted with the last handle.
#[derive(Clone, Debug)]
pub struct ExportedSnapshot(Arc<TempSnapshot>);

impl PendingExport {
    /// Waits until the copy is written.
    ///
    /// # Errors
    /// The disk fails, or the state is damaged.
    pub async fn finish(self) -> Result<ExportedSnapshot, Arc<StateMachineError>> {
        self.0.await.map(ExportedSnapshot)
    }
}

impl ExportedSnapshot {
    /// The file and its metadata.
    #[must_use]
    pub fn file(&self) -> &SnapshotFile {
        &self.0.file
    }
}

impl<M: StateMachine> Group<M> {
    /// Begins a copy of everything acknowledged before the call, in the same way as for a follower that the log can no longer
    /// bring up to date.
    ///
    /// # Errors
    /// This node does not catch up before the deadline, or its group has ended.
    pub async fn export_snapshot(&self, deadline: Instant) -> Result<PendingExport, ReadError> {
        self.core.barrier(deadline).await?;
        let applied = *self.core.applied.borrow();
        loop {
            self.core.export_requested.store(true, Ordering::Release);
            let snapshot = self.core.raft.snapshot().await.map_err(|_| ReadError::Stopped)?;
            // A running group that has applied something always returns this kind of snapshot.
            let snapshot = snapshot.ok_or(ReadError::Behind)?;
            let SnapshotSource::Export(export) = snapshot.snapshot else { return Err(ReadError::Behind) };
            // If a follower asked at the same moment, it may have got the new snapshot, and this call an older one.
            if snapshot.meta.last_log_id >= applied {
                return Ok(PendingExport(export));
            }
        }
    }
}
