//! Finishes checkpoints while entries are applied, and remembers the newest one.

use std::io;
use std::sync::Arc;

use hub_core::port::{Checkpoint, StateMachineError};
use openraft::storage::RaftSnapshotBuilder;
use parking_lot::Mutex;

use super::mark::meta_from_mark;
use super::snapshot::SnapshotSource;
use crate::failure::FirstFault;
use crate::type_config::{C, Snapshot, SnapshotMeta};

/// The newest checkpoint. Clones share it.
#[derive(Clone, Default)]
pub(super) struct LatestSnapshot(Arc<Mutex<SnapshotMeta>>);

impl LatestSnapshot {
    pub(super) fn checkpoint(&self) -> SnapshotMeta {
        self.0.lock().clone()
    }

    /// Notes that the state is durable up to `meta`.
    pub(super) fn advance(&self, meta: SnapshotMeta) {
        let mut newest = self.0.lock();
        // A copy of the leader's state may have been installed while the checkpoint was written.
        if meta.last_log_id > newest.last_log_id {
            *newest = meta;
        }
    }
}

/// A checkpoint that has begun. When it ends, it tells openraft how far the log may be purged.
pub(crate) struct SnapshotBuilder {
    /// The mutex lets openraft share this between threads, although the future is not `Sync`.
    pending: Mutex<Option<io::Result<Checkpoint>>>,
    latest: LatestSnapshot,
    fault: FirstFault,
}

impl SnapshotBuilder {
    pub(super) fn new(
        rest: Result<Checkpoint, StateMachineError>,
        latest: LatestSnapshot,
        fault: FirstFault,
    ) -> Self {
        Self { pending: Mutex::new(Some(rest.map_err(|error| fault.machine_failed(error)))), latest, fault }
    }

    pub(super) async fn finish(&mut self) -> io::Result<()> {
        let rest = self.pending.get_mut().take();
        let rest = rest.ok_or_else(|| io::Error::other("a checkpoint can be reported only once"))??;
        if let Some(mark) = rest.await.map_err(|error| self.fault.machine_failed(error))? {
            self.latest.advance(meta_from_mark(&mark)?);
        }
        Ok(())
    }
}

impl RaftSnapshotBuilder<C> for SnapshotBuilder {
    type SnapshotData = SnapshotSource;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.finish().await?;
        Ok(Snapshot { meta: self.latest.checkpoint(), snapshot: SnapshotSource::Mark })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;
    use crate::state_machine::mark::mark_from_meta;
    use crate::type_config::log_id;

    fn meta(index: u64) -> SnapshotMeta {
        SnapshotMeta { last_log_id: Some(log_id(1, 1, index)), ..SnapshotMeta::default() }
    }

    /// What openraft learns from a checkpoint that ends at this index, or without a promise.
    async fn reported(snapshot_state: &LatestSnapshot, index: Option<u64>) -> SnapshotMeta {
        let rest = std::future::ready(Ok(index.map(|index| mark_from_meta(&meta(index))))).boxed();
        SnapshotBuilder::new(Ok(rest), snapshot_state.clone(), FirstFault::default())
            .build_snapshot()
            .await
            .unwrap()
            .meta
    }

    #[tokio::test]
    async fn a_checkpoint_never_goes_back() {
        let snapshot_state = LatestSnapshot::default();
        assert_eq!(reported(&snapshot_state, None).await.last_log_id, None);
        for index in [Some(5), None, Some(4)] {
            assert_eq!(reported(&snapshot_state, index).await, meta(5));
        }
        assert_eq!(reported(&snapshot_state, Some(6)).await, meta(6));
    }
}
