//! Makes retries due before their time: finds them here, and proposes their ids, so that every node changes
//! the same messages.

use std::time::Instant;

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::Record;
use hub_core::port::{RetryScope, StoreError};

use super::queue::DAMAGED_ERROR_CLASS;
use super::{Inner, read_error, unexpected_reply};
use crate::sqlite::command::{Command, Reply};

/// Whether the message waits only because its copy was damaged on the node that was to deliver it.
fn is_postponed(record: &Record) -> bool {
    let last = record.attempts.last();
    record.retry_at.is_some()
        && last.is_some_and(|last| last.error_class.as_deref() == Some(DAMAGED_ERROR_CLASS))
}

impl Inner {
    pub(super) async fn expedite_retries(
        &self,
        target: &ServiceName,
        retries: RetryScope,
        limit: u32,
        deadline: Instant,
    ) -> Result<u32, StoreError> {
        // Services register all the time, and most have nothing waiting. The leader knows that without asking
        // anybody.
        if self.leader_term().is_some() && !self.ports.reader.has_waiting(target).await {
            return Ok(0);
        }
        self.ports.replicator.read_barrier(deadline).await.map_err(read_error)?;
        let waiting = self.ports.reader.retries(target, retries, self.ports.clock.now(), limit).await?;
        if waiting.is_empty() {
            return Ok(0);
        }
        let found = u32::try_from(waiting.len()).unwrap_or(u32::MAX);
        match self.propose(Command::Expedite(waiting), deadline).await? {
            Reply::Settled(_) => Ok(found),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Makes a message due now that was postponed because this node's copy was damaged, if the copy is intact
    /// again. If the deadline passes, the message is only delivered later.
    pub(super) async fn resume_postponed(&self, id: MessageId, deadline: Instant) {
        let ports = &self.ports;
        if ports.reader.damaged().contains(id) {
            return;
        }
        if !matches!(ports.reader.record(id).await, Ok(Some(record)) if is_postponed(&record)) {
            return;
        }
        if let Err(error) = self.propose(Command::MakeDue(vec![id]), deadline).await {
            tracing::warn!(%id, %error, "cannot make a repaired message due now, so it is delivered later");
        }
    }
}
