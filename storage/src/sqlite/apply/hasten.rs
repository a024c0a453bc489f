//! Makes retries due before their time.

use hub_core::id::MessageId;
use hub_core::message::Status;

use super::work::Work;

impl Work<'_> {
    /// Makes a message due now. Returns `false` and changes nothing if it does not wait for a retry.
    pub(super) fn hasten(&mut self, id: MessageId) -> bool {
        let clock = self.clock();
        let Some(open) = self.set.slots.get(&id).and_then(|slot| slot.open.as_ref()) else { return false };
        if open.status != Status::Retrying || open.due <= clock {
            return false;
        }
        let target = open.target.clone();
        let due = open.due;
        self.ledger.no_longer_waits(&target, due);
        self.change(id, |open| open.due = clock);
        self.waits(&target, clock, clock);
        true
    }

    /// Like [`Self::hasten`], and gives the message one retry back, so that the early attempt uses none.
    pub(super) fn expedite(&mut self, id: MessageId) -> bool {
        let is_hastened = self.hasten(id);
        if is_hastened {
            self.change(id, |open| open.retry_count = open.retry_count.saturating_sub(1));
        }
        is_hastened
    }
}
