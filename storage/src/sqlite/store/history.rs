//! The steps of the byte limit on history, and the retention of keys. The caller decides when they are due.

use std::time::{Duration, Instant};

use hub_core::history::MIN_HISTORY;
use hub_core::port::{StoreError, Submitted};

use super::{Store, unexpected_reply};
use crate::sqlite::command::{Command, Reply, TrimHistory};
use crate::sqlite::read::{FinishedMessage, HistoryBatch, HistoryCursor, Usage};

/// The least that is worth an entry and a commit.
const MIN_TRIM_BYTES: u64 = 512 << 10;
/// The most that one entry deletes, so that it does not hold up the next.
const MAX_TRIM_BYTES: u64 = 8 << 20;

impl Store {
    /// Whether this node leads the messages.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.inner.leader_term().is_some()
    }

    /// Measures this node's database. It may lag by a commit, but never behind [`Self::trim_history`].
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn usage(&self) -> Result<Usage, StoreError> {
        Ok(self.inner.ports.reader.usage().await?)
    }

    /// Moves the cursor over the next batch of history, which has about `bytes` if that is a useful size for
    /// one entry.
    ///
    /// # Errors
    /// The database cannot be read.
    pub async fn oldest_history(
        &self,
        cursor: &mut HistoryCursor,
        bytes: u64,
    ) -> Result<HistoryBatch, StoreError> {
        let ports = &self.inner.ports;
        let before = ports.clock.now().minus(MIN_HISTORY);
        Ok(ports.reader.oldest_history(cursor, before, bytes.clamp(MIN_TRIM_BYTES, MAX_TRIM_BYTES)).await?)
    }

    /// Deletes the messages on all nodes, and returns their number. `retention` is how long they would have
    /// stayed otherwise.
    ///
    /// # Errors
    /// This node does not lead, or the write fails.
    pub async fn trim_history(
        &self,
        messages: &[FinishedMessage],
        retention: Duration,
        deadline: Instant,
    ) -> Result<u64, StoreError> {
        let Some(until) = messages.iter().map(|message| message.time).max() else { return Ok(0) };
        let trim = TrimHistory {
            messages: messages.iter().map(|message| message.id).collect(),
            tombstones: messages
                .iter()
                .filter(|message| message.needs_tombstone)
                .map(|message| message.id)
                .collect(),
            until,
            retention,
        };

        let deleted = self.propose_retention(Command::TrimHistory(trim), deadline).await?;
        self.inner.ports.reader.up_to_date_pool().await?;
        Ok(deleted)
    }

    /// Sets how long all nodes remember idempotency keys.
    ///
    /// # Errors
    /// As [`Self::trim_history`].
    pub async fn set_key_retention(&self, retention: Duration, deadline: Instant) -> Result<(), StoreError> {
        self.propose_retention(Command::SetKeyRetention(retention), deadline).await.map(drop)
    }

    async fn propose_retention(&self, command: Command, deadline: Instant) -> Result<u64, StoreError> {
        let inner = &self.inner;
        let term = inner.leader_term().ok_or_else(|| StoreError::Unavailable {
            reason: "this node does not lead".to_owned(),
            retryable: true,
        })?;

        let proposal = Submitted { request: inner.ports.ids.request_id(), command };
        match inner.propose_in_term(term, proposal, deadline).await? {
            Reply::Swept(report) => Ok(report.pruned),
            other => Err(unexpected_reply(&other)),
        }
    }
}
