//! The working set: the messages that recent entries have touched, and the changes that are not in the database yet.
//!
//! It outlives a batch of entries, so most entries are answered without a call to the database. A message that is accepted and
//! delivered between two writes costs one row in `messages`, and none in `deliveries`.

use std::collections::{BTreeSet, HashMap, HashSet};

use hub_core::audit;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Attempt, NewMessage};

use super::applier::{CachedMessage, ScopedKey};
use crate::sqlite::command::ArchiveEntry;
use crate::sqlite::row::KeyRow;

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
    pub(super) audits: Vec<audit::Record>,
    /// Messages that are no longer held.
    pub(super) ended_holds: Vec<MessageId>,
    pub(super) archived: Vec<ArchiveEntry>,
}

impl WorkingSet {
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

    /// Forgets what the next entries are unlikely to need: all but the claimed messages. Everything must be written.
    pub(in crate::sqlite) fn trim(&mut self) {
        debug_assert!(self.is_flushed());
        self.messages
            .retain(|_, cached| cached.delivery.as_ref().is_some_and(|delivery| delivery.lease.is_some()));
        self.keys.clear();
    }
}
