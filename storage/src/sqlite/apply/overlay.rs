//! Messages as readers see them through the working set. So a reader of single messages causes neither a
//! write nor a commit.

use hub_core::id::MessageId;
use hub_core::message::{ClaimHolder, ClaimSummary, NewMessage, Record, Summary};

use super::working_set::WorkingSet;
use crate::sqlite::table::deliveries::DeliveryRow;

/// Messages by where a reader finds them.
#[derive(Default)]
pub(in crate::sqlite) struct MessageLocations<'a> {
    /// Whole in the set.
    pub(in crate::sqlite) cached: Vec<&'a NewMessage>,
    /// In the open transaction; the set may have a newer state.
    pub(in crate::sqlite) written: Vec<MessageId>,
    /// Unchanged since the last commit, if they exist.
    pub(in crate::sqlite) committed: Vec<MessageId>,
}

/// The summary of a message as it was accepted.
pub(in crate::sqlite) fn initial_summary(message: &NewMessage) -> Summary {
    Summary {
        sender: message.sender.clone(),
        target: message.target.clone(),
        created_at: message.created_at,
        expires_at: message.expires_at,
        status: message.initial_status(),
        attempt: 0,
        claim: None,
        retry_count: 0,
        max_retries: message.max_retries,
        has_unanswered_attempt: false,
        has_ordering_key: message.ordering_key.is_some(),
        extras: message.extras.clone(),
    }
}

impl WorkingSet {
    pub(in crate::sqlite) fn locate(&self, ids: &[MessageId]) -> MessageLocations<'_> {
        let mut locations = MessageLocations::default();
        for &id in ids {
            match self.get(id).and_then(|cached| cached.accepted.as_deref()) {
                Some(message) => locations.cached.push(message),
                None if self.has_changed(id) => locations.written.push(id),
                None => locations.committed.push(id),
            }
        }
        locations
    }

    /// Changes a summary to what it will be after the next write.
    pub(in crate::sqlite) fn overlay_summary(&self, id: MessageId, summary: &mut Summary) {
        let Some(cached) = self.get(id) else { return };
        let delivery = cached.delivery();
        let open = delivery.map(|delivery| {
            (delivery.status, delivery.attempt, delivery.retry_count, delivery.may_have_arrived)
        });
        let ended = cached
            .update
            .as_ref()
            .map(|update| (update.status, update.attempt, update.retry_count, update.may_have_arrived));
        if let Some(state) = open.or(ended) {
            (summary.status, summary.attempt, summary.retry_count, summary.has_unanswered_attempt) = state;
        }
        let holder = delivery.and_then(|delivery| delivery.holder);
        summary.claim =
            holder.map(|holder| ClaimSummary { owner: holder.owner, claimed_at: holder.claimed_at });
    }

    /// A message that the database does not have yet, as it was accepted.
    pub(in crate::sqlite) fn unwritten_record(&self, id: MessageId) -> Option<Record> {
        let message = self.get(id)?.unwritten()?;
        Some(Record {
            message: message.to_message(),
            status: message.initial_status(),
            retry_count: 0,
            processed_at: None,
            error_message: None,
            dead_reason: None,
            deliver_at: message.deliver_at,
            retry_at: None,
            holder: None,
            attempts: Vec::new(),
        })
    }

    /// The record as it will be after the next write.
    pub(in crate::sqlite) fn overlay(&self, mut record: Record) -> Record {
        let id = record.message.id;
        let Some(cached) = self.get(id) else { return record };
        if let Some(update) = &cached.update {
            record.status = update.status;
            record.retry_count = update.retry_count;
            record.processed_at = update.processed_at;
            record.error_message.clone_from(&update.error);
            record.dead_reason.clone_from(&update.dead_reason);
        }
        let delivery = cached.delivery();
        if let Some(delivery) = delivery {
            record.status = delivery.status;
            record.retry_count = delivery.retry_count;
            record.error_message.clone_from(&delivery.error);
        }
        let holder = delivery.and_then(|delivery| delivery.holder);
        record.holder = holder.map(|holder| ClaimHolder { node: holder.owner, until: holder.lease_end });
        record.retry_at = delivery.and_then(DeliveryRow::retry_at);
        for attempt in &cached.attempts {
            record.attempts.retain(|other| other.number != attempt.number);
            if attempt.is_snooze() {
                record.attempts.retain(|other| !other.is_snooze());
            }
            record.attempts.push(attempt.clone());
        }
        record.attempts.sort_by_key(|attempt| attempt.number);
        record
    }
}
