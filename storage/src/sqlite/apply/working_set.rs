//! The working set: the messages that recent entries have touched, and the changes that are not in the database yet.
//!
//! It outlives a batch of entries, so most entries are answered without a call to the database. A message that is accepted and
//! delivered between two writes costs one row in `messages`, and none in `deliveries`. A reader of a single message
//! sees the changes in the set, and so causes neither a write nor a commit.

use std::collections::{BTreeSet, HashMap, HashSet};

use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, ClaimHolder, ClaimSummary, HoldKind, NewMessage, Record, Status, Summary};
use sqlx::SqliteConnection;

use super::applier::CachedMessage;
use crate::sqlite::command::ArchiveEntry;
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries::{self, DeliveryRow};
use crate::sqlite::table::idempotency::{self, KeyRow, ScopedKey};
use crate::sqlite::table::messages::{self, PendingInsert, initial_status};
use crate::sqlite::table::{archive, attempts, audit, held};

/// With this many unwritten changes, it is time to write them. More would let more messages end before they are written, but
/// the next entry may have to wait for the write.
const FLUSH_THRESHOLD: usize = 512;

/// The working set of one transaction of the database. What it holds is newer than the database, or equal to it.
#[derive(Default)]
pub(in crate::sqlite) struct WorkingSet {
    pub(super) messages: HashMap<MessageId, CachedMessage>,
    pub(super) keys: HashMap<ScopedKey, KeyRow>,
    /// No message in the database has a greater id; `None` until it is looked up. Ids begin with the time, so this shows that
    /// a message is new.
    pub(super) max_id: Option<MessageId>,
    /// The targets whose counters have changed. They are written at the commit.
    pub(in crate::sqlite) dirty_counters: BTreeSet<ServiceName>,
    /// The messages whose rows were written or deleted in this transaction.
    pub(super) written: HashSet<MessageId>,
    /// In the order of their first change since the last flush.
    pub(super) dirty: Vec<MessageId>,
    /// New messages with their numbers, which ascend.
    pub(super) inserts: Vec<(i64, NewMessage)>,
    pub(super) attempts: Vec<(MessageId, Attempt)>,
    pub(super) new_keys: Vec<ScopedKey>,
    pub(super) audits: Vec<hub_core::audit::Record>,
    /// Messages that are no longer held.
    pub(super) ended_holds: Vec<MessageId>,
    pub(super) archived: Vec<ArchiveEntry>,
}

/// Messages by where a reader finds them.
#[derive(Default)]
pub(in crate::sqlite) struct MessageLocations<'a> {
    /// Only in the set.
    pub(in crate::sqlite) unwritten: Vec<&'a NewMessage>,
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
        status: initial_status(message),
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
    /// The delivery row of a message, if it is open and in the set.
    pub(super) fn delivery(&self, id: MessageId) -> Option<&DeliveryRow> {
        self.messages.get(&id)?.delivery.as_ref()
    }

    /// Roughly, the number of rows to write. Attempts, keys and holds change only together with their messages.
    fn unwritten(&self) -> usize {
        self.dirty.len().max(self.inserts.len()) + self.audits.len() + self.archived.len()
    }

    /// Whether queries see all changes.
    pub(in crate::sqlite) fn is_flushed(&self) -> bool {
        self.unwritten() == 0
    }

    pub(in crate::sqlite) fn should_flush(&self) -> bool {
        self.unwritten() >= FLUSH_THRESHOLD
    }

    /// Writes all changes so far, so that later queries see them.
    pub(in crate::sqlite) async fn flush(
        &mut self,
        connection: &mut SqliteConnection,
    ) -> Result<(), DbError> {
        let inserts = std::mem::take(&mut self.inserts);
        self.max_id = inserts.iter().map(|(_, message)| Some(message.id)).fold(self.max_id, Ord::max);
        self.written.extend(inserts.iter().map(|(_, message)| &message.id).chain(&self.dirty));

        // A message that has already ended is inserted with its end.
        let mut take_update = |id| self.messages.get_mut(&id).and_then(|cached| cached.update.take());
        let new_messages: Vec<PendingInsert<'_>> = inserts
            .iter()
            .map(|(seq, message)| PendingInsert { seq: *seq, message, update: take_update(message.id) })
            .collect();
        let mut updates = Vec::new();
        let mut open = Vec::new();
        let mut closed = Vec::new();
        for id in std::mem::take(&mut self.dirty) {
            let Some(cached) = self.messages.get_mut(&id) else { continue };
            cached.dirty = false;
            updates.extend(cached.update.take());
            match &cached.delivery {
                Some(row) => {
                    debug_assert_eq!(row.lease.is_some(), row.status == Status::Delivering, "{row:?}");
                    open.push(row.clone());
                }
                None if cached.delivery_stored => closed.push(id),
                None => {}
            }
            cached.delivery_stored = cached.delivery.is_some();
        }
        let holds: Vec<(&NewMessage, &HoldKind)> =
            inserts.iter().filter_map(|(_, message)| Some((message, message.hold.as_ref()?))).collect();
        let keys: Vec<(ScopedKey, KeyRow)> = std::mem::take(&mut self.new_keys)
            .into_iter()
            .filter_map(|key| self.keys.get(&key).copied().map(|row| (key, row)))
            .collect();

        messages::insert(connection, &new_messages).await?;
        messages::update(connection, &updates).await?;
        deliveries::delete(connection, &closed).await?;
        deliveries::upsert(connection, &open).await?;
        attempts::upsert(connection, &std::mem::take(&mut self.attempts)).await?;
        idempotency::upsert(connection, &keys).await?;
        audit::insert(connection, &std::mem::take(&mut self.audits)).await?;
        // In this order, because a message inserted in this batch may already have been released.
        held::insert(connection, &holds).await?;
        held::delete(connection, &std::mem::take(&mut self.ended_holds)).await?;
        archive::insert(connection, &std::mem::take(&mut self.archived)).await
    }

    /// Forgets what the next entries are unlikely to need: all but the claimed messages. Everything must be written.
    pub(in crate::sqlite) fn trim(&mut self) {
        debug_assert!(self.is_flushed());
        self.messages
            .retain(|_, cached| cached.delivery.as_ref().is_some_and(|delivery| delivery.lease.is_some()));
        self.keys.clear();
    }

    /// Whether the message may differ from its committed state.
    pub(in crate::sqlite) fn has_changed(&self, id: MessageId) -> bool {
        self.messages.contains_key(&id) || self.written.contains(&id)
    }

    /// A message that the database does not have yet.
    fn unwritten_message(&self, id: MessageId) -> Option<&NewMessage> {
        let seq = self.messages.get(&id)?.seq;
        let at = self.inserts.binary_search_by_key(&seq, |(seq, _)| *seq).ok()?;
        self.inserts.get(at).map(|(_, message)| message)
    }

    pub(in crate::sqlite) fn locate(&self, ids: &[MessageId]) -> MessageLocations<'_> {
        let mut locations = MessageLocations::default();
        for &id in ids {
            match self.unwritten_message(id) {
                Some(message) => locations.unwritten.push(message),
                None if self.has_changed(id) => locations.written.push(id),
                None => locations.committed.push(id),
            }
        }
        locations
    }

    /// Changes a summary to what it will be after the next write.
    pub(in crate::sqlite) fn overlay_summary(&self, id: MessageId, summary: &mut Summary) {
        let Some(cached) = self.messages.get(&id).filter(|cached| cached.dirty) else { return };
        let delivery = cached.delivery.as_ref();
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
        let lease = delivery.and_then(|delivery| delivery.lease);
        summary.claim = lease.map(|lease| ClaimSummary { owner: lease.owner, claimed_at: lease.claimed_at });
    }

    /// A message that the database does not have yet, as it was accepted.
    pub(in crate::sqlite) fn unwritten_record(&self, id: MessageId) -> Option<Record> {
        let message = self.unwritten_message(id)?;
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
        record.retry_at = delivery.and_then(DeliveryRow::retry_at);
        for (_, attempt) in self.attempts.iter().filter(|(of, _)| *of == id) {
            record.attempts.retain(|other| other.number != attempt.number);
            record.attempts.push(attempt.clone());
        }
        record.attempts.sort_by_key(|attempt| attempt.number);
        record
    }
}
