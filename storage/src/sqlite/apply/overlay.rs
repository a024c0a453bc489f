//! Reads single messages with the changes that are not written yet, so that a reader causes neither a write nor a commit.

use hub_core::id::MessageId;
use hub_core::message::{ClaimHolder, Record};

use super::applier::initial_status;
use super::working_set::WorkingSet;

impl WorkingSet {
    /// Whether the message may differ from its committed state.
    pub(in crate::sqlite) fn has_changed(&self, id: MessageId) -> bool {
        self.messages.contains_key(&id) || self.written.contains(&id)
    }

    /// A message that the database does not have yet, as it was accepted.
    pub(in crate::sqlite) fn unwritten_record(&self, id: MessageId) -> Option<Record> {
        let seq = self.messages.get(&id)?.seq;
        let at = self.inserts.binary_search_by_key(&seq, |(seq, _)| *seq).ok()?;
        let (_, message) = self.inserts.get(at)?;
        Some(Record {
            message: message.to_message(),
            status: initial_status(message),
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
        let Some(cached) = self.messages.get(&id).filter(|cached| cached.dirty) else { return record };
        if let Some(update) = &cached.update {
            record.status = update.status;
            record.retry_count = update.retry_count;
            record.processed_at = update.processed_at;
            record.error_message.clone_from(&update.error);
            record.dead_reason.clone_from(&update.dead_reason);
        }
        let delivery = cached.delivery.as_ref();
        if let Some(delivery) = delivery {
            record.status = delivery.status;
            record.retry_count = delivery.retry_count;
            record.error_message.clone_from(&delivery.error);
        }
        let lease = delivery.and_then(|delivery| delivery.lease);
        record.holder = lease.map(|lease| ClaimHolder { node: lease.owner, until: lease.lease_end });
        record.retry_at = delivery.filter(|_| lease.is_none()).map(|delivery| delivery.due);
        for (_, attempt) in self.attempts.iter().filter(|(of, _)| *of == id) {
            record.attempts.retain(|other| other.number != attempt.number);
            record.attempts.push(attempt.clone());
        }
        record.attempts.sort_by_key(|attempt| attempt.number);
        record
    }
}
