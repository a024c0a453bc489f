//! The working set: the messages that recent entries have touched, and the changes that are not in the
//! database yet.
//!
//! It outlives batches of entries and commits, so most entries are answered without a call to the database. A
//! message that ends within [`WRITE_DELAY`] usually costs one row in `messages`, and none in `deliveries`.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hub_core::fairness::FlowKey;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, NewMessage, Status};
use hub_core::time::Timestamp;

use super::index::CachedIndexes;
use crate::sqlite::changes::ChangeSet;
use crate::sqlite::command::{ArchiveEntry, Item};
use crate::sqlite::compression::CompressedContent;
use crate::sqlite::table::deliveries::DeliveryRow;
use crate::sqlite::table::idempotency::{KeyRow, ScopedKey};
use crate::sqlite::table::messages::{MessageState, PendingInsert, RowUpdate};

/// How long the change of an open message waits for its end, in the time of the entries.
const WRITE_DELAY: Duration = Duration::from_millis(200);

/// When a node writes its changes, and how much it caches. No result of an entry may depend on these.
#[derive(Clone, Copy, Debug)]
pub struct CacheLimits {
    /// Maximum number of changes that wait for the end of their message.
    pub delayed_changes: usize,
    /// With this many changes that no longer wait, it is time to write them. An entry that reads the database
    /// waits for the write.
    pub write_threshold: usize,
    /// Maximum number of open messages that stay cached after their write.
    pub clean_messages: usize,
    /// Maximum size of those.
    pub clean_bytes: u64,
    /// With this many idempotency keys that are indexed only in memory, it is time to write their index. A
    /// start reads those keys.
    pub unsealed_keys: usize,
}

impl CacheLimits {
    /// Twice an ordinary write, so that slices catch up with new changes.
    const fn slice(self) -> usize {
        self.write_threshold.saturating_mul(2)
    }
}

impl Default for CacheLimits {
    fn default() -> Self {
        Self {
            delayed_changes: 8_192,
            write_threshold: 256,
            clean_messages: 8_192,
            clean_bytes: 4 << 20,
            unsealed_keys: 1 << 18,
        }
    }
}

/// One message of the working set.
#[derive(Debug, Default)]
pub(super) struct CachedMessage {
    pub(super) seq: i64,
    /// The message as it was accepted; `None` if it was read from the database, or written while it had no
    /// delivery row.
    pub(super) accepted: Option<Arc<NewMessage>>,
    /// Its content as the log has it, until that is written.
    compressed: Option<CompressedContent>,
    /// Whether its correlation id is written [with its span](crate::sqlite::table::correlation).
    has_span: bool,
    /// `None` when only its delivery row was needed.
    pub(super) state: Option<MessageState>,
    /// Changes only through the set, which indexes it.
    delivery: Option<DeliveryRow>,
    /// Whether it has a row in `messages`, and one in `deliveries`.
    is_stored: bool,
    is_delivery_stored: bool,
    /// Whether it differs from its rows.
    is_dirty: bool,
    pub(super) update: Option<RowUpdate>,
    /// Those that are not written yet.
    pub(super) attempts: Vec<Attempt>,
    /// Whether its row in `held` is yet to be deleted.
    pub(super) has_hold_ended: bool,
    /// Its flow, if that is yet to be written to `message_flows`.
    pub(super) unwritten_flow: Option<FlowKey>,
}

impl CachedMessage {
    /// A message that the database does not have yet.
    pub(super) fn new(
        seq: i64,
        Item { message, compressed, flow, .. }: Item,
        delivery: Option<DeliveryRow>,
        has_span: bool,
    ) -> Self {
        let state = Some(MessageState::new(&message, flow));
        Self {
            seq,
            accepted: Some(Arc::new(message)),
            compressed,
            has_span,
            state,
            unwritten_flow: delivery.is_none().then_some(flow),
            delivery,
            ..Self::default()
        }
    }

    /// A message as the database has it.
    pub(super) fn stored(seq: i64, state: Option<MessageState>, delivery: Option<DeliveryRow>) -> Self {
        Self {
            seq,
            state,
            is_stored: true,
            is_delivery_stored: delivery.is_some(),
            delivery,
            ..Self::default()
        }
    }

    pub(super) const fn delivery(&self) -> Option<&DeliveryRow> {
        self.delivery.as_ref()
    }

    /// The message, unless the database has it.
    pub(super) fn unwritten(&self) -> Option<&Arc<NewMessage>> {
        self.accepted.as_ref().filter(|_| !self.is_stored)
    }

    fn move_changes(&mut self, id: MessageId, changes: &mut ChangeSet) {
        let update = self.update.take();
        match self.unwritten().cloned() {
            // A message that has already ended is inserted with its end.
            Some(message) => changes.inserts.push(PendingInsert {
                seq: self.seq,
                message,
                compressed: self.compressed.take(),
                has_span: self.has_span,
                update,
            }),
            None => changes.updates.extend(update),
        }
        if let Some(row) = &self.delivery {
            debug_assert_eq!(row.holder.is_some(), row.status == Status::Delivering, "{row:?}");
            changes.open.push(row.clone());
        } else {
            changes.closed.extend(self.is_delivery_stored.then_some(id));
            self.accepted = None;
        }
        let flow = self.unwritten_flow.take().filter(|flow| *flow != FlowKey::UNKNOWN);
        changes.flows.extend(flow.map(|flow| (self.seq, flow)));
        changes.attempts.extend(self.attempts.drain(..).map(|attempt| (id, attempt)));
        changes.ended_holds.extend(std::mem::take(&mut self.has_hold_ended).then_some(id));
        self.is_stored = true;
        self.is_delivery_stored = self.delivery.is_some();
        self.is_dirty = false;
    }
}

/// What the set holds is newer than the database, or equal to it.
#[derive(Default)]
pub(in crate::sqlite) struct WorkingSet {
    pub(super) limits: CacheLimits,
    messages: HashMap<MessageId, Box<CachedMessage>>,
    pub(super) indexes: CachedIndexes,
    pub(in crate::sqlite) keys: HashMap<ScopedKey, KeyRow>,
    /// No message in the database has a greater id; `None` until it is looked up. Ids begin with the time, so
    /// this shows that a message is new.
    pub(super) max_id: Option<MessageId>,
    /// The targets whose counters have changed. They are written at the commit.
    pub(super) dirty_counters: BTreeSet<ServiceName>,
    /// The messages whose rows were written or deleted in this transaction, and in the last one, whose commit
    /// may still run.
    written: HashSet<MessageId>,
    committing: HashSet<MessageId>,
    /// The changed messages, with the time of their first change. They are written in this order, so new rows
    /// are appended.
    dirty: VecDeque<(MessageId, Timestamp)>,
    /// How many of them no longer wait.
    writable: usize,
    pub(super) new_keys: Vec<(ScopedKey, KeyRow)>,
    pub(super) replaced_keys: Vec<(ScopedKey, KeyRow)>,
    pub(super) audits: Vec<hub_core::audit::Record>,
    pub(super) archived: Vec<ArchiveEntry>,
}

impl WorkingSet {
    pub(in crate::sqlite) fn new(limits: CacheLimits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Forgets everything. All changes must be committed.
    pub(in crate::sqlite) fn clear(&mut self) {
        *self = Self::new(self.limits);
    }

    pub(super) fn get(&self, id: MessageId) -> Option<&CachedMessage> {
        self.messages.get(&id).map(Box::as_ref)
    }

    pub(super) fn get_mut(&mut self, id: MessageId) -> Option<&mut CachedMessage> {
        self.messages.get_mut(&id).map(Box::as_mut)
    }

    /// The delivery row of a message, if it is open and in the set.
    pub(in crate::sqlite) fn delivery(&self, id: MessageId) -> Option<&DeliveryRow> {
        self.get(id)?.delivery()
    }

    /// The attempts of a message that are not written yet.
    pub(super) fn attempts(&self, id: MessageId) -> &[Attempt] {
        self.get(id).map_or(&[], |cached| &cached.attempts)
    }

    /// Adds a message, unless the set has it.
    pub(super) fn insert(&mut self, id: MessageId, cached: CachedMessage) {
        self.messages.entry(id).or_insert_with(|| {
            if let Some(row) = &cached.delivery {
                self.indexes.insert(row);
            }
            Box::new(cached)
        });
    }

    /// Adds a row found by a query, unless the set has a newer one.
    pub(super) fn cache_delivery(&mut self, row: DeliveryRow) {
        self.insert(row.id, CachedMessage::stored(row.seq, None, Some(row)));
    }

    /// Forgets a message whose rows are deleted.
    pub(super) fn remove(&mut self, id: MessageId) {
        if let Some(row) = self.messages.remove(&id).and_then(|cached| cached.delivery) {
            self.indexes.evict(&row);
        }
        self.written.insert(id);
    }

    /// Records that a statement has changed the rows of a message.
    pub(super) fn mark_written(&mut self, id: MessageId) {
        self.written.insert(id);
    }

    /// Marks a message for a later write.
    pub(super) fn mark_dirty(&mut self, id: MessageId, now: Timestamp) {
        if let Some(cached) = self.messages.get_mut(&id).filter(|cached| !cached.is_dirty) {
            cached.is_dirty = true;
            self.dirty.push_back((id, now));
        }
    }

    /// Gives a message a delivery row, or takes it away. Returns the old one.
    pub(super) fn replace_delivery(
        &mut self,
        id: MessageId,
        row: Option<DeliveryRow>,
        now: Timestamp,
    ) -> Option<DeliveryRow> {
        self.mark_dirty(id, now);
        let delivery = &mut self.messages.get_mut(&id)?.delivery;
        delivery.iter().for_each(|old| self.indexes.remove(old));
        row.iter().for_each(|new| self.indexes.insert(new));
        std::mem::replace(delivery, row)
    }

    /// Changes an open message. Returns `false` if it is not open.
    pub(super) fn update_delivery(
        &mut self,
        id: MessageId,
        now: Timestamp,
        change: impl FnOnce(&mut DeliveryRow),
    ) -> bool {
        let Some(row) = self.messages.get_mut(&id).and_then(|cached| cached.delivery.as_mut()) else {
            return false;
        };

        self.indexes.update(row, change);
        self.mark_dirty(id, now);
        true
    }

    /// Adds an attempt to a message that has just changed. A snooze replaces the earlier one.
    pub(super) fn push_attempt(&mut self, id: MessageId, attempt: Attempt) {
        if let Some(cached) = self.get_mut(id) {
            debug_assert!(cached.is_dirty, "{cached:?}");
            if attempt.is_snooze() {
                cached.attempts.retain(|earlier| !earlier.is_snooze());
            }
            cached.attempts.push(attempt);
        }
    }

    /// Whether the message may differ from its committed state.
    pub(in crate::sqlite) fn has_changed(&self, id: MessageId) -> bool {
        self.messages.contains_key(&id) || self.written.contains(&id) || self.committing.contains(&id)
    }

    /// Ends the delay of the oldest changes. Returns whether enough are writable for a write.
    pub(in crate::sqlite) fn advance_writable(&mut self, now: Timestamp) -> bool {
        while let Some(&(id, since)) = self.dirty.get(self.writable) {
            let is_delayed = self.delivery(id).is_some_and(|row| self.indexes.is_near_head(row))
                && now.since(since) < WRITE_DELAY
                && self.dirty.len() - self.writable <= self.limits.delayed_changes;
            if is_delayed {
                break;
            }
            self.writable += 1;
        }
        self.writable + self.audits.len() + self.archived.len() >= self.limits.write_threshold
    }

    /// Takes the changes that no longer wait. The caller must write them before anything reads the database.
    pub(in crate::sqlite) fn take_writable(&mut self) -> ChangeSet {
        let mut changes = ChangeSet {
            keys: std::mem::take(&mut self.new_keys),
            replaced_keys: std::mem::take(&mut self.replaced_keys),
            audits: std::mem::take(&mut self.audits),
            archived: std::mem::take(&mut self.archived),
            ..ChangeSet::default()
        };
        for (id, _) in self.dirty.drain(..std::mem::take(&mut self.writable)) {
            if let Some(cached) = self.messages.get_mut(&id) {
                cached.move_changes(id, &mut changes);
            }
            self.max_id = self.max_id.map(|max_id| max_id.max(id));
            self.written.insert(id);
        }
        changes
    }

    /// Whether more messages have changed than one [slice](Self::take_slice) takes.
    pub(in crate::sqlite) fn exceeds_slice(&self) -> bool {
        self.dirty.len() > self.limits.slice()
    }

    /// Like [`Self::take_writable`], for as many of the oldest changes as make a short write.
    pub(in crate::sqlite) fn take_slice(&mut self) -> ChangeSet {
        self.writable = self.dirty.len().min(self.limits.slice());
        self.take_writable()
    }

    /// Like [`Self::take_writable`], for all changes.
    pub(in crate::sqlite) fn take_all(&mut self) -> ChangeSet {
        self.writable = self.dirty.len();
        self.take_writable()
    }

    /// Records that a commit begins, after the last one has ended. Returns the targets whose counters it must
    /// write.
    pub(in crate::sqlite) fn begin_commit(&mut self) -> BTreeSet<ServiceName> {
        self.committing = std::mem::take(&mut self.written);
        std::mem::take(&mut self.dirty_counters)
    }

    /// Forgets the written messages that have ended, and the open ones too if they are many. Call it right
    /// after changes were taken, and only between batches: a batch reads its rows once.
    pub(in crate::sqlite) fn trim(&mut self) {
        debug_assert!(self.new_keys.is_empty());
        let (mut count, mut bytes) = (0, 0);
        self.messages.retain(|_, cached| {
            if let Some(row) = cached.delivery.as_ref().filter(|_| !cached.is_dirty) {
                count += 1;
                bytes += if cached.accepted.is_some() { row.bytes } else { 0 };
            }
            cached.is_dirty || cached.delivery.is_some()
        });
        if count > self.limits.clean_messages || bytes > self.limits.clean_bytes {
            self.evict_clean();
        }
        self.indexes.trim();
        self.keys.clear();
    }

    fn evict_clean(&mut self) {
        let clean = self.messages.extract_if(|_, cached| !cached.is_dirty);
        clean.filter_map(|(_, cached)| cached.delivery).for_each(|row| self.indexes.evict(&row));
    }
}
