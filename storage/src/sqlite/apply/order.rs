//! Order per key. A message with a key joins the end of that key, where it is never due. After each entry,
//! and before a `ClaimNext`, the first message of every key that has gained or lost one becomes the head,
//! unless the last head has left a lock.
//!
//! This must happen for each entry, not for each batch of entries: batches differ between nodes.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::MessageId;
use hub_core::time::Timestamp;

use super::applier::Applier;
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries::{DeliveryRow, TargetKey};
use crate::sqlite::table::key_locks::{self, KeyLock};

/// Lower than any place at the end of a key, because the first message takes this number.
const FRONT_PLACE: i64 = 1;

/// Version 0.5 gave this due time to a message that was to go before all others once it is the head of its
/// key.
const FRONT_OF_QUEUE: Timestamp = Timestamp::EPOCH;

impl Applier<'_> {
    /// Records that a message has entered the queue of its target: at the end of its key, if it has one.
    pub(super) fn enqueue(&mut self, delivery: &mut DeliveryRow, key: Option<Arc<str>>) {
        let Some(key) = key else {
            return self.record_waiting(delivery);
        };
        delivery.put_behind(Arc::clone(&key), self.machine.next_seq);
        self.machine.next_seq += 1;
        self.touched_keys.insert((delivery.target.clone(), key));
    }

    /// Like [`Self::enqueue`], but takes the place of a dead letter if that locks the key.
    pub(super) fn enqueue_instead_of(
        &mut self,
        dead: MessageId,
        delivery: &mut DeliveryRow,
        key: Option<Arc<str>>,
    ) {
        match self.unlock_key(dead) {
            Some((target, locked)) if target == delivery.target && key.as_ref() == Some(&locked) => {
                delivery.put_behind(locked, FRONT_PLACE)
            }
            _ => self.enqueue(delivery, key),
        }
    }

    /// Makes the key of a head that ends wait for it, if it has one.
    pub(super) fn lock_key(
        &mut self,
        head: &DeliveryRow,
        attempt: Option<u32>,
        expires_at: Option<Timestamp>,
    ) {
        let Some(position) = &head.position else { return };
        let key = (head.target.clone(), Arc::clone(&position.key));
        let lock =
            KeyLock { id: head.id, key, attempt, bytes: head.bytes, locked_at: self.clock(), expires_at };

        self.entry_hash.add("locked", head.id, 0);
        self.machine.key_locks.insert(lock);
        self.changed_locks.insert(head.id);
    }

    /// Returns the key that waited for this message, if any did.
    pub(super) fn unlock_key(&mut self, id: MessageId) -> Option<TargetKey> {
        let KeyLock { key, .. } = self.machine.key_locks.remove(id)?;
        self.entry_hash.add("unlocked", id, 0);
        self.changed_locks.insert(id);
        self.touched_keys.insert(key.clone());
        Some(key)
    }

    /// Returns how many locks have expired.
    pub(super) fn expire_key_locks(&mut self, limit: u32) -> usize {
        let expired = self.machine.key_locks.expired(self.clock(), limit);
        for id in &expired {
            self.unlock_key(*id);
        }
        expired.len()
    }

    /// Writes the locks that the entry has changed.
    pub(super) async fn write_key_locks(&mut self) -> Result<(), DbError> {
        let ids = Vec::from_iter(std::mem::take(&mut self.changed_locks));
        if ids.is_empty() {
            return Ok(());
        }
        self.upgrade_to_v0_4().await?;

        let locks: Vec<KeyLock> =
            ids.iter().filter_map(|id| self.machine.key_locks.get(*id)).cloned().collect();
        let mut session = self.connection.transaction().await?;
        key_locks::delete(session.sql(), &ids).await?;
        key_locks::insert(session.sql(), &locks).await
    }

    /// Gives a head to each key that the entry has left without one.
    pub(super) async fn promote_heads(&mut self) -> Result<(), DbError> {
        let clock = self.clock();
        let touched = std::mem::take(&mut self.touched_keys);
        let keys = touched.into_iter().filter(|key| !self.machine.key_locks.is_locked(key)).collect();

        for id in self.scanner().first_of_keys(keys).await? {
            let Some(mut first) = self.set.delivery(id).cloned() else { continue };
            if !first.promote() {
                continue;
            }

            // It keeps its turn, but its time behind the head must not make the queue look old.
            let goes_first = first.due == FRONT_OF_QUEUE;
            if self.is_v0_4() || goes_first {
                let front = self.machine.first_due(self.connection, self.set, &first.target).await?;
                let front = front.unwrap_or(clock).min(clock);
                first.due =
                    if goes_first { front.minus(Duration::from_millis(1)) } else { first.due.max(front) };
            }
            self.record_waiting(&first);
            self.update_delivery(id, |delivery| *delivery = first);
        }
        Ok(())
    }
}
