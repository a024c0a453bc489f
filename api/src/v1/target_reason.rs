//! Reads what a target has said about a failed attempt, for summaries. It is stored only with the attempt,
//! because it may quote the content.

use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::message::Record;
use hub_core::port::{Consistency, StoreError};

use crate::extract::Caller;
use crate::hub::Hub;

/// A summary does without the reason rather than wait for a store that hangs.
const READ_TIMEOUT: Duration = Duration::from_millis(500);

/// Gives each failed message of a list its last attempt.
pub(super) async fn load_failed_attempts(hub: &Hub, records: &mut [Record]) -> Result<(), StoreError> {
    let failed = records.iter().filter(|record| record.has_failed());
    let ids: Vec<_> = failed.map(|record| record.message.id).collect();
    if ids.is_empty() {
        return Ok(());
    }

    let deadline = hub.deadline();
    let mut attempts = hub.store_call(deadline, hub.store.last_attempts(&ids, deadline)).await?;
    for record in records {
        record.attempts.extend(attempts.remove(&record.message.id));
    }
    Ok(())
}

/// Ends an explanation with the target's reason, if the message has one that the caller may read.
pub(super) async fn append_target_reason(
    hub: &Hub,
    caller: &Caller,
    id: MessageId,
    explanation: &mut String,
) {
    let deadline = hub.clock.instant() + READ_TIMEOUT;
    let record = hub.store_call(deadline, hub.store.get(id, Consistency::Stale, deadline)).await;
    let record =
        record.inspect_err(|error| tracing::debug!(%error, %id, "a summary lacks the target's reason"));

    if let Ok(Some(record)) = record
        && let Some(reason) = caller.target_reason(&record)
    {
        explanation.push_str(&format!("; {} said: {reason}", record.message.target));
    }
}

impl Caller {
    /// The target's reason, if this caller may read it.
    pub(super) fn target_reason(&self, record: &Record) -> Option<String> {
        record.target_reason().filter(|_| self.can_read_content(record))
    }
}
