//! Makes retries due before their time.

use hub_core::id::MessageId;
use hub_core::message::Status;

use super::applier::Applier;

impl Applier<'_> {
    /// Makes a message due now. Returns `false` and changes nothing if it does not wait for a retry.
    pub(super) fn make_due(&mut self, id: MessageId) -> bool {
        let clock = self.clock();
        let Some(delivery) = self.set.messages.get(&id).and_then(|cached| cached.delivery.as_ref()) else {
            return false;
        };
        if delivery.status != Status::Retrying || delivery.due <= clock {
            return false;
        }
        let target = delivery.target.clone();
        let due = delivery.due;
        self.machine.record_not_waiting(&target, due);
        self.update_delivery(id, |delivery| delivery.due = clock);
        self.record_waiting(&target, clock, clock);
        true
    }

    /// Like [`Self::make_due`], and gives the message one retry back, so that the early attempt uses none.
    pub(super) fn expedite(&mut self, id: MessageId) -> bool {
        let made_due = self.make_due(id);
        if made_due {
            self.update_delivery(id, |delivery| {
                delivery.retry_count = delivery.retry_count.saturating_sub(1)
            });
        }
        made_due
    }
}
