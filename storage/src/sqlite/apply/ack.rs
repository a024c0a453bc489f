//! Acks of consumers. Unlike a settlement, an ack needs no claim: the work is done, whoever holds the message now.

use hub_core::delivery::Ack;
use hub_core::message::{Status, Transition};
use hub_core::port::AckOutcome;

use super::applier::{Applier, FinalState};

impl Applier<'_> {
    pub(super) fn ack(&mut self, ack: Ack) -> AckOutcome {
        let id = ack.message;
        if self.machine.key_locks.get(id).and_then(|lock| lock.attempt).is_some_and(|last| !ack.is_late(last))
        {
            self.unlock_key(id);
        }

        let Some(status) = self.status(id) else { return AckOutcome::NotFound };
        if status == Status::Delivered {
            return AckOutcome::Repeated;
        }
        let Some(delivery) = self.set.delivery(id).cloned() else { return AckOutcome::Conflict(status) };
        let Some(next) = status.after(Transition::Ack, delivery.attempt > 0) else {
            return AckOutcome::Conflict(status);
        };

        let clock = self.clock();
        if let Some(lease) = delivery.lease.filter(|lease| lease.lease_end > clock)
            && ack.is_late(delivery.attempt)
        {
            self.lock_key(&delivery, Some(delivery.attempt), Some(lease.lease_end));
        }

        let attempt = match delivery.lease {
            Some(lease) => ack.into_attempt(delivery.attempt, lease.claimed_at, clock),
            None => ack.into_attempt(delivery.attempt.saturating_add(1), clock, clock),
        };
        self.update_delivery(id, |delivery| {
            delivery.attempt = attempt.number;
            delivery.error = None;
        });
        self.end(id, FinalState::new(next));
        self.set.push_attempt(id, attempt);
        AckOutcome::Delivered
    }
}
