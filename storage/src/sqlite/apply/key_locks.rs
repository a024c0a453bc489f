//! All key locks, in memory. There are no more than the backlogs have room for.

use std::collections::{BTreeMap, HashMap, HashSet};

use hub_core::backlog::BacklogSize;
use hub_core::id::{MessageId, ServiceName};
use hub_core::time::Timestamp;

use crate::sqlite::table::deliveries::TargetKey;
use crate::sqlite::table::key_locks::KeyLock;

/// Only a head can lock its key, so each key has at most one lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::sqlite) struct KeyLocks {
    by_id: BTreeMap<MessageId, KeyLock>,
    keys: HashSet<TargetKey>,
    dead_letters: HashMap<ServiceName, BacklogSize>,
}

impl KeyLocks {
    pub(super) fn get(&self, id: MessageId) -> Option<&KeyLock> {
        self.by_id.get(&id)
    }

    pub(in crate::sqlite) fn is_locked(&self, key: &TargetKey) -> bool {
        self.keys.contains(key)
    }

    /// The dead letters that lock keys, by target.
    pub(in crate::sqlite) const fn dead_letters(&self) -> &HashMap<ServiceName, BacklogSize> {
        &self.dead_letters
    }

    pub(super) fn expired(&self, now: Timestamp, limit: u32) -> Vec<MessageId> {
        let expired = self.by_id.values().filter(|lock| lock.expires_at.is_some_and(|end| end <= now));
        expired.map(|lock| lock.id).take(limit as usize).collect()
    }

    pub(super) fn insert(&mut self, lock: KeyLock) {
        if lock.is_dead_letter() {
            let load = self.dead_letters.entry(lock.key.0.clone()).or_default();
            load.count += 1;
            load.bytes += lock.bytes;
        }

        self.keys.insert(lock.key.clone());
        self.by_id.insert(lock.id, lock);
    }

    pub(super) fn remove(&mut self, id: MessageId) -> Option<KeyLock> {
        let lock = self.by_id.remove(&id)?;
        self.keys.remove(&lock.key);

        if lock.is_dead_letter()
            && let Some(load) = self.dead_letters.get_mut(&lock.key.0)
        {
            load.count -= 1;
            load.bytes -= lock.bytes;
        }
        Some(lock)
    }
}

impl From<Vec<KeyLock>> for KeyLocks {
    fn from(all: Vec<KeyLock>) -> Self {
        let mut locks = Self::default();
        all.into_iter().for_each(|lock| locks.insert(lock));
        locks
    }
}
