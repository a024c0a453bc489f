//! Order per key. A message with a key always joins the end of that key, where it is never due. After each entry, the first
//! message of every key that has gained or lost one becomes the head.
//!
//! This must happen for each entry, not for each batch of entries: batches differ between nodes.

use std::sync::Arc;

use super::applier::Applier;
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries::{DeliveryRow, TargetKey};

impl Applier<'_> {
    /// Records that a message has entered the queue of its target: at the end of its key, if it has one.
    pub(super) fn enqueue(&mut self, delivery: &mut DeliveryRow, key: Option<Arc<str>>) {
        let Some(key) = key else {
            return self.record_waiting(&delivery.target, delivery.due, self.clock());
        };
        delivery.put_behind(Arc::clone(&key), self.machine.next_seq);
        self.machine.next_seq += 1;
        self.touched_keys.insert((delivery.target.clone(), key));
    }

    /// Gives a head to each key that the entry has left without one.
    pub(super) async fn promote_heads(&mut self) -> Result<(), DbError> {
        let keys: Vec<TargetKey> = std::mem::take(&mut self.touched_keys).into_iter().collect();
        for id in self.scanner().first_of_keys(keys).await? {
            let Some(mut first) = self.set.delivery(id).cloned() else { continue };
            if first.promote() {
                self.record_waiting(&first.target, first.due, self.clock());
                self.update_delivery(id, |delivery| *delivery = first);
            }
        }
        Ok(())
    }
}
