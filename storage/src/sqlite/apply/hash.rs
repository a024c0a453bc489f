//! Hashes the effects of each entry, for the [replicas' hash](hub_core::replica).
//!
//! Only what is the same on every node may count: not what is cached or written when, and nothing that a
//! local repair corrects.

use hub_core::hash::StableHash;
use hub_core::id::MessageId;
use hub_core::replica::{self, ReplicaHash};

use super::applier::Applier;

/// The effects of the current entry. A sum, so that their order does not count.
#[derive(Default)]
pub(super) struct EntryHash(u64);

impl EntryHash {
    /// Adds an effect on a message, or on what belongs to it.
    pub(super) fn add(&mut self, effect: &str, id: MessageId, value: u64) {
        self.add_count(effect, StableHash::default().bytes(id.0.as_bytes()).number(value).finish());
    }

    /// Adds an effect on rows that only the database has seen.
    pub(super) fn add_count(&mut self, effect: &str, count: u64) {
        self.0 = self.0.wrapping_add(StableHash::default().text(effect).number(count).finish());
    }
}

impl Applier<'_> {
    /// Adds the state of a message that has just changed.
    pub(super) fn hash_message(&mut self, id: MessageId) {
        let Some(cached) = self.set.get(id) else { return };

        match (cached.delivery(), &cached.update) {
            (Some(delivery), _) => self.entry_hash.add("open", id, delivery.checksum().into()),
            (None, Some(end)) => self.entry_hash.add(end.status.into_str(), id, end.attempt.into()),
            (None, None) => self.entry_hash.add("held", id, cached.seq.cast_unsigned()),
        }
    }

    /// Ends an entry. The rolling hash starts with the first one that needs the tables of version 0.4.
    pub(super) fn roll_hash(&mut self, index: u64) {
        let EntryHash(changes) = std::mem::take(&mut self.entry_hash);
        if !self.is_v0_4() {
            return;
        }

        let machine = &mut *self.machine;
        let effects = StableHash::default().number(changes).number(machine.next_seq.cast_unsigned());
        let value = replica::roll(machine.replica_hash.unwrap_or(0), index, effects.finish());

        machine.replica_hash = Some(value);
        self.effects.hashes.push(ReplicaHash { index, value });
    }
}
