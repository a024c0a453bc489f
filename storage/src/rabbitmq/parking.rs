//! Parks rows that full queues refused, until there is room.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{MessageId, ServiceName};

use super::broker::Shared;
use super::errand::Errand;
use super::letter::Bundle;
use super::rows::Rows;

/// Maximum rows parked in one step.
const STEP: usize = 500;
/// The pause after the store failed to park rows.
const AGAIN: Duration = Duration::from_millis(500);

/// The rows to park. They outlive the connection over which they were refused.
pub(super) struct Parking {
    shared: Arc<Shared>,
    rows: Arc<dyn Rows>,
    refused: Vec<(ServiceName, MessageId)>,
    /// Returns the rows that could not be parked.
    errand: Errand<Vec<(ServiceName, MessageId)>>,
}

impl Parking {
    pub(super) fn new(shared: Arc<Shared>, rows: Arc<dyn Rows>) -> Self {
        Self { shared, rows, refused: Vec::new(), errand: Errand::default() }
    }

    pub(super) fn add(&mut self, bundle: Bundle) {
        let Bundle { target, ids, .. } = bundle;
        self.refused.extend(ids.into_iter().map(|id| (target.clone(), id)));
    }

    pub(super) const fn is_idle(&self) -> bool {
        self.refused.is_empty() && self.errand.is_idle()
    }

    /// Parks some rows; waits forever if there are none. Dropping the future loses nothing.
    pub(super) async fn step(&mut self) {
        if self.is_idle() {
            return std::future::pending().await;
        }
        if self.errand.is_idle() {
            self.begin();
        }
        let left = self.errand.end().await;
        self.refused.extend(left.into_iter().flatten());
    }

    fn begin(&mut self) {
        let count = self.refused.len().min(STEP);
        let rows: Vec<_> = self.refused.drain(..count).collect();
        let shared = Arc::clone(&self.shared);
        let store = Arc::clone(&self.rows);
        self.errand.begin(async move {
            let (targets, ids): (BTreeSet<_>, Vec<_>) = rows.iter().cloned().unzip();
            match store.park(ids).await {
                Ok(()) => {
                    targets.iter().for_each(|target| shared.parked(target));
                    Vec::new()
                }
                Err(error) => {
                    tracing::debug!(%error, "rows that a full queue refused could not be parked yet");
                    tokio::time::sleep(AGAIN).await;
                    rows
                }
            }
        });
    }

    /// Called when the connection has ended: waits briefly for the current step.
    pub(super) async fn wind_up(&mut self) {
        let left = self.errand.wind_up().await;
        self.refused.extend(left.into_iter().flatten());
    }
}
