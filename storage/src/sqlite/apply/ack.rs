//! Acks of consumers. Unlike a settlement, an ack needs no claim: the work is done, whoever holds the message
//! now.

use hub_core::delivery::Ack;
use hub_core::message::{Status, Transition};
use hub_core::port::AckOutcome;

use super::applier::{Applier, FinalState, decrease};
use crate::sqlite::error::DbError;
use crate::sqlite::table::messages::RowUpdate;

impl Applier<'_> {
    pub(super) async fn ack_all(&mut self, acks: Vec<Ack>) -> Result<Vec<AckOutcome>, DbError> {
        self.load_ended(acks.iter().map(|ack| ack.message)).await?;
        Ok(acks.into_iter().map(|ack| self.ack(ack)).collect())
    }

    fn ack(&mut self, ack: Ack) -> AckOutcome {
        let id = ack.message;
        if self.machine.key_locks.get(id).and_then(|lock| lock.attempt).is_some_and(|last| !ack.is_late(last))
        {
            self.unlock_key(id);
        }

        // An earlier ack of the same command may have ended it.
        let just_ended = || Some(self.set.get(id)?.update.as_ref()?.status);
        let Some(status) = self.status(id).or_else(just_ended) else { return AckOutcome::NotFound };
        if status == Status::Delivered {
            return AckOutcome::Repeated;
        }
        if status == Status::DeadLetter {
            return self.ack_dead_letter(ack);
        }
        let Some(delivery) = self.set.delivery(id).cloned() else { return AckOutcome::Conflict(status) };
        let Some(next) = status.after(Transition::Ack, delivery.attempt > 0) else {
            return AckOutcome::Conflict(status);
        };

        let clock = self.clock();
        if let Some(holder) = delivery.holder.filter(|holder| holder.lease_end > clock)
            && ack.is_late(delivery.attempt)
        {
            self.lock_key(&delivery, Some(delivery.attempt), Some(holder.lease_end));
        }

        let attempt = match delivery.holder {
            Some(holder) => ack.into_attempt(delivery.attempt, holder.claimed_at, clock),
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

    fn ack_dead_letter(&mut self, ack: Ack) -> AckOutcome {
        let (id, clock) = (ack.message, self.clock());
        let Some(cached) = self.set.get_mut(id) else { return AckOutcome::NotFound };
        let Some(state) = cached
            .state
            .as_mut()
            .filter(|state| ack.delivers_dead_letter(state.attempt, state.error.as_deref()))
        else {
            return AckOutcome::Conflict(Status::DeadLetter);
        };

        let attempt = ack.into_attempt(state.attempt.saturating_add(1), clock, clock);
        state.status = Status::Delivered;
        state.attempt = attempt.number;
        state.dead_reason = None;
        state.error = None;
        cached.update = Some(RowUpdate {
            seq: cached.seq,
            status: state.status,
            processed_at: Some(clock),
            retry_count: state.retry_count,
            attempt: state.attempt,
            may_have_arrived: state.may_have_arrived,
            dead_reason: None,
            error: None,
            last_request: state.last_request,
        });
        let target = state.target.clone();

        self.mark_dirty(id);
        self.set.push_attempt(id, attempt);
        self.unlock_key(id);
        self.update_counters(&target, |counters| {
            decrease(&mut counters.dead_letters, 1);
            counters.delivered_total += 1;
        });
        AckOutcome::Delivered
    }
}
