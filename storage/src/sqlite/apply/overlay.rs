//! Reads single messages with the changes that are not written yet, so that a reader causes neither a write nor a commit.

use hub_core::id::MessageId;
use hub_core::message::{Holder, Record};

use super::set::WorkingSet;
use super::work::first_status;

impl WorkingSet {
    /// Whether the message may differ from its committed state.
    pub(in crate::sqlite) fn has_changed(&self, id: MessageId) -> bool {
        self.slots.contains_key(&id) || self.written.contains(&id)
    }

    /// A message that the database does not have yet, as it was accepted.
    pub(in crate::sqlite) fn unwritten_record(&self, id: MessageId) -> Option<Record> {
        let seq = self.slots.get(&id)?.seq;
        let at = self.inserts.binary_search_by_key(&seq, |(seq, _)| *seq).ok()?;
        let (_, message) = self.inserts.get(at)?;
        Some(Record {
            message: message.to_message(),
            status: first_status(message),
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
        let Some(slot) = self.slots.get(&id).filter(|slot| slot.dirty) else { return record };
        if let Some(fate) = &slot.fate {
            record.status = fate.status;
            record.retry_count = fate.retry_count;
            record.processed_at = fate.processed_at;
            record.error_message.clone_from(&fate.error);
            record.dead_reason.clone_from(&fate.dead_reason);
        }
        let open = slot.open.as_ref();
        if let Some(open) = open {
            record.status = open.status;
            record.retry_count = open.retry_count;
            record.error_message.clone_from(&open.error);
        }
        let hold = open.and_then(|open| open.hold);
        record.holder = hold.map(|hold| Holder { node: hold.owner, until: hold.lease_end });
        record.retry_at = open.filter(|_| hold.is_none()).map(|open| open.due);
        for (_, attempt) in self.attempts.iter().filter(|(of, _)| *of == id) {
            record.attempts.retain(|other| other.number != attempt.number);
            record.attempts.push(attempt.clone());
        }
        record.attempts.sort_by_key(|attempt| attempt.number);
        record
    }
}
