//! On the leader of the messages: deletes the oldest history while the store is above its limit, and puts the
//! retention of keys into the log.
//!
//! What a running job reads is spared, so the store may stay above its limit. It goes only if the disk needs
//! the room for new messages.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::control::{Command, Reply, State};
use hub_core::job::{Action, HistoryRange};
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
        let mut spared = Vec::new();
        loop {
            tokio::time::sleep(INTERVAL).await;
            // While jobs need the same history, each return would only pass all of it again.
            let needed = needed_by_jobs(&self.state.borrow());
            if self.clock.instant() >= rewind_at && (needed.is_empty() || needed != spared) {
                spared = needed;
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
        self.store.is_leader() && self.state.borrow().restore_hold.is_none()
    }

    async fn round(&self, cursor: &mut HistoryCursor) -> Result<(), StoreError> {
        let mut spared_cursor = HistoryCursor::default();
        while self.is_in_charge() {
            let usage = self.store.usage().await?;
            let key_retention = self.settings.current().messages.key_retention;
            if usage.key_retention.as_millis() != key_retention.as_millis() {
                self.store.set_key_retention(key_retention, self.deadline()).await?;
                tracing::info!(?key_retention, "changed how long the cluster remembers idempotency keys");
            }

            let Some(StoreStatus { limit_bytes: Some(limit), capacity_bytes, .. }) = *self.status.get()
            else {
                break;
            };
            let above = |bytes: u64| usage.bytes.saturating_sub(bytes);
            let has_more = self.trim_batch(cursor, above(limit), needed_by_jobs).await?
                || self.trim_batch(&mut spared_cursor, above(capacity_bytes), |_| Vec::new()).await?;
            if !has_more {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether there may be more to delete.
    async fn trim_batch(
        &self,
        cursor: &mut HistoryCursor,
        excess: u64,
        spare: fn(&State) -> Vec<HistoryRange>,
    ) -> Result<bool, StoreError> {
        if excess == 0 {
            return Ok(false);
        }

        let mut batch = self.store.oldest_history(cursor, excess).await?;
        let spared = spare(&self.state.borrow());
        batch.messages.retain(|message| !message.is_in(&spared));
        if batch.messages.is_empty() {
            return Ok(batch.has_more);
        }

        // The control state names a message before the store has it. So a state that is newer than the batch
        // knows all that are still needed.
        let barrier = self.control.read_barrier(self.deadline()).await;
        barrier.map_err(|error| StoreError::Unavailable { reason: error.to_string(), retryable: true })?;
        let state = self.state.borrow().clone();
        let (referenced, spared) = (state.referenced_messages(), spare(&state));
        batch.messages.retain(|message| !referenced.contains(&message.id) && !message.is_in(&spared));

        let retention = self.settings.current().messages.retention;
        self.trimmed.inc_by(self.store.trim_history(&batch.messages, retention, self.deadline()).await?);
        tokio::time::sleep(BATCH_DELAY).await;
        Ok(batch.has_more)
    }

    fn deadline(&self) -> Instant {
        self.clock.instant() + CALL_TIMEOUT
    }
}

fn needed_by_jobs(state: &State) -> Vec<HistoryRange> {
    state.jobs.needed_history(&[Action::Backfill, Action::Resend])
}
