//! Parks rows that full queues refused, until there is room.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};

use super::broker::Shared;
use super::cancel_safe::CancelSafeOp;
use super::envelope::MessageBatch;
use super::row_store::RowStore;

/// Maximum rows parked in one step.
const MAX_BATCH_SIZE: usize = 500;
/// The backoff after the store failed to park rows.
const RETRY_BACKOFF: Duration = Duration::from_millis(500);

/// The rows to park. They outlive the connection over which they were refused.
pub(super) struct Parker {
    shared: Arc<Shared>,
    rows: Arc<dyn RowStore>,
    rejected: Vec<(ServiceName, MessageId)>,
    /// Returns the rows that could not be parked.
    operation: CancelSafeOp<Vec<(ServiceName, MessageId)>>,
}

impl Parker {
    pub(super) fn new(shared: Arc<Shared>, rows: Arc<dyn RowStore>) -> Self {
        Self { shared, rows, rejected: Vec::new(), operation: CancelSafeOp::default() }
    }

    pub(super) fn add(&mut self, batch: MessageBatch) {
        let MessageBatch { target, ids, .. } = batch;
        self.rejected.extend(ids.into_iter().map(|id| (target.clone(), id)));
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.rejected.is_empty() && self.operation.is_idle()
    }

    /// Parks some rows; waits forever if there are none. Dropping the future loses nothing.
    pub(super) async fn step(&mut self) {
        if self.is_idle() {
            return std::future::pending().await;
        }
        if self.operation.is_idle() {
            self.start_batch();
        }
        let left = self.operation.join().await;
        self.rejected.extend(left.into_iter().flatten());
    }

    fn start_batch(&mut self) {
        let count = self.rejected.len().min(MAX_BATCH_SIZE);
        let rows: Vec<_> = self.rejected.drain(..count).collect();
        let shared = Arc::clone(&self.shared);
        let store = Arc::clone(&self.rows);
        self.operation.start(async move {
            let (targets, ids): (BTreeSet<_>, Vec<_>) = rows.iter().cloned().unzip();
            match store.park(ids).await {
                Ok(()) => {
                    targets.iter().for_each(|target| shared.notify_parked(target));
                    Vec::new()
                }
                Err(error) => {
                    tracing::debug!(%error, "rows that a full queue refused could not be parked yet");
                    tokio::time::sleep(RETRY_BACKOFF).await;
                    rows
                }
            }
        });
    }

    /// Called when the connection has ended: waits briefly for the current step.
    pub(super) async fn finish(&mut self) {
        let left = self.operation.join_with_timeout().await;
        self.rejected.extend(left.into_iter().flatten());
    }
}
