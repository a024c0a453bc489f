//! On the leader of the messages: deletes the oldest history while the store is above its limit, and puts the retention of keys
//! into the log.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Formats, Reply, State};
use hub_core::log_throttle::LogThrottle;
use hub_core::port::{Clock, Replicator, StoreError, StoreStatus};
use hub_core::reloadable::Reloadable;
use hub_node_workers::lifecycle::{ShutdownTokens, Worker};
use hub_storage::sqlite::{HistoryCursor, Store};
use prometheus::IntCounter;
use tokio::sync::watch;

use crate::settings::Settings;

const INTERVAL: Duration = Duration::from_secs(1);
/// The delay between two batches, so that other entries get their turn.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How often to return to the messages that were still needed when their turn came.
const REWIND_INTERVAL: Duration = Duration::from_secs(30);
const CALL_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct HistoryTrimmer {
    pub(crate) store: Store,
    pub(crate) control: Arc<dyn Replicator<Command, Reply>>,
    pub(crate) state: watch::Receiver<State>,
    pub(crate) settings: Settings,
    /// Has the limit.
    pub(crate) status: Reloadable<Option<StoreStatus>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) trimmed: IntCounter,
}

#[async_trait]
impl Worker for HistoryTrimmer {
    async fn run(self, _: ShutdownTokens) {
        let throttle = LogThrottle::default();
        let mut cursor = HistoryCursor::default();
        let mut rewind_at = self.clock.instant();
        loop {
            tokio::time::sleep(INTERVAL).await;
            if self.clock.instant() >= rewind_at {
                (cursor, rewind_at) = (HistoryCursor::default(), self.clock.instant() + REWIND_INTERVAL);
            }

            if let Err(error) = self.round(&mut cursor).await {
                cursor = HistoryCursor::default();
                if self.is_in_charge() && throttle.should_log((), self.clock.instant()).is_some() {
                    tracing::warn!(%error, "cannot apply the retention of the message store; trying again");
                }
            }
        }
    }
}

impl HistoryTrimmer {
    /// Restored messages stay unchanged until an operator has checked them.
    fn is_in_charge(&self) -> bool {
        let state = self.state.borrow();
        self.store.is_leader() && state.formats >= Formats::V0_4 && state.restore_hold.is_none()
    }

    async fn round(&self, cursor: &mut HistoryCursor) -> Result<(), StoreError> {
        while self.is_in_charge() {
            let usage = self.store.usage().await?;
            let key_retention = self.settings.current().messages.key_retention;
            if usage.key_retention.as_millis() != key_retention.as_millis() {
                self.store.set_key_retention(key_retention, self.deadline()).await?;
                tracing::info!(?key_retention, "changed how long the cluster remembers idempotency keys");
            }

            let limit = self.status.get().and_then(|status| status.limit_bytes);
            let excess = limit.map_or(0, |limit| usage.bytes.saturating_sub(limit));
            if excess == 0 || !self.trim_batch(cursor, excess).await? {
                break;
            }
            tokio::time::sleep(BATCH_DELAY).await;
        }
        Ok(())
    }

    /// Returns whether there may be more to delete.
    async fn trim_batch(&self, cursor: &mut HistoryCursor, excess: u64) -> Result<bool, StoreError> {
        let mut batch = self.store.oldest_history(cursor, excess).await?;
        if batch.messages.is_empty() {
            return Ok(batch.has_more);
        }

        // The control state names a message before the store has it. So a state that is newer than the batch knows all that are
        // still needed.
        let barrier = self.control.read_barrier(self.deadline()).await;
        barrier.map_err(|error| StoreError::Unavailable { reason: error.to_string(), retryable: true })?;
        let state = self.state.borrow().clone();
        let referenced = state.referenced_messages();
        batch.messages.retain(|message| !referenced.contains(&message.id));

        let retention = self.settings.current().messages.retention;
        self.trimmed.inc_by(self.store.trim_history(&batch.messages, retention, self.deadline()).await?);
        Ok(batch.has_more)
    }

    fn deadline(&self) -> Instant {
        self.clock.instant() + CALL_TIMEOUT
    }
}
