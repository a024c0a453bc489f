//! Commands of senders and operators on a message: cancel, replay, discard, expedite. A repeated request to
//! cancel, replay or discard gets the same reply.

use hub_core::id::{MessageId, RequestId};
use hub_core::message::{Status, Transition};
use hub_core::port::{CancelOutcome, DeadLetterOutcome};

use super::applier::{Applier, FinalState, decrease};
use crate::sqlite::column::blob;
use crate::sqlite::error::DbError;
use crate::sqlite::table::deliveries::{DeliveryRow, renewed_too_old_at};
use crate::sqlite::table::messages::RowUpdate;

impl Applier<'_> {
    pub(super) async fn cancel(
        &mut self,
        id: MessageId,
        request: RequestId,
    ) -> Result<CancelOutcome, DbError> {
        Ok(match self.try_cancel(id, request) {
            CancelOutcome::Cancelled { may_have_arrived: false } => {
                CancelOutcome::Cancelled { may_have_arrived: self.has_arrived(id).await? }
            }
            outcome => outcome,
        })
    }

    pub(super) async fn cancel_untried(
        &mut self,
        id: MessageId,
        request: RequestId,
    ) -> Result<CancelOutcome, DbError> {
        match self.set.delivery(id) {
            Some(delivery) if delivery.attempt > 0 => Ok(CancelOutcome::Conflict(delivery.status)),
            _ => self.cancel(id, request).await,
        }
    }

    /// Whether the target received the message in an earlier attempt and answered that it failed or refused
    /// it. The message's own flag covers only attempts without an answer. It must keep this meaning, so that
    /// nodes of all versions store the same.
    async fn has_arrived(&mut self, id: MessageId) -> Result<bool, DbError> {
        if self.set.attempts(id).iter().any(|attempt| attempt.outcome.has_arrived()) {
            return Ok(true);
        }
        let arrived =
            "SELECT 1 FROM attempts WHERE id = ? AND outcome NOT IN ('not_sent', 'hub_fault') LIMIT 1";
        let found =
            sqlx::query(arrived).bind(blob(id)).fetch_optional(self.connection.lock().await?.sql()).await;
        Ok(found.map_err(DbError::sql("reading attempts"))?.is_some())
    }

    fn try_cancel(&mut self, id: MessageId, request: RequestId) -> CancelOutcome {
        let Some(status) = self.status(id) else { return CancelOutcome::NotFound };
        let Some(cached) = self.set.get(id) else { return CancelOutcome::NotFound };
        let repeated = cached.state.as_ref().filter(|state| state.last_request == Some(request.0));
        if status == Status::Cancelled
            && let Some(state) = repeated
        {
            return CancelOutcome::Cancelled { may_have_arrived: state.may_have_arrived };
        }
        if cached
            .delivery()
            .and_then(|delivery| delivery.holder)
            .is_some_and(|holder| holder.lease_end <= self.clock())
        {
            self.expire_claim(id);
        }
        let delivery = self.set.delivery(id);
        let Some((delivery, next)) = delivery.and_then(|delivery| {
            Some((delivery, delivery.status.after(Transition::Cancel, delivery.retry_count > 0)?))
        }) else {
            return CancelOutcome::Conflict(status);
        };
        let may_have_arrived = delivery.may_have_arrived;
        self.end(id, FinalState { request: Some(request.0), ..FinalState::new(next) });
        CancelOutcome::Cancelled { may_have_arrived }
    }

    pub(super) fn replay(&mut self, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let clock = self.clock();
        let Some(status) = self.status(id) else { return DeadLetterOutcome::NotFound };
        let Some(cached) = self.set.get_mut(id) else { return DeadLetterOutcome::NotFound };
        let Some(state) = cached.state.as_mut() else { return DeadLetterOutcome::Conflict(status) };
        if state.last_request == Some(request.0) {
            return DeadLetterOutcome::Done(Status::Pending);
        }
        let Some(next) = status.after(Transition::Replay, false) else {
            return DeadLetterOutcome::Conflict(status);
        };
        if state.expires_at.is_some_and(|expires| expires <= clock) {
            return DeadLetterOutcome::Expired;
        }
        state.last_request = Some(request.0);
        let key = state.ordering_key.clone();
        let mut delivery = DeliveryRow {
            id,
            seq: cached.seq,
            target: state.target.clone(),
            priority: state.priority,
            status: next,
            created_at: state.created_at,
            due: clock,
            expires_at: state.expires_at,
            // A replayed message gets its full lifetime again.
            too_old_at: renewed_too_old_at(state.created_at, state.too_old_at, clock),
            attempt: state.attempt,
            retry_count: 0,
            may_have_arrived: state.may_have_arrived,
            holder: None,
            error: None,
            bytes: state.bytes,
            position: None,
            flow: state.flow,
        };
        cached.update = Some(RowUpdate {
            seq: cached.seq,
            status: next,
            processed_at: None,
            retry_count: 0,
            attempt: state.attempt,
            may_have_arrived: state.may_have_arrived,
            dead_reason: None,
            error: None,
            last_request: Some(request.0),
        });
        self.update_counters(&delivery.target, |counters| decrease(&mut counters.dead_letters, 1));
        self.enqueue_instead_of(id, &mut delivery, key);
        self.reopen(delivery);
        DeadLetterOutcome::Done(next)
    }

    pub(super) fn discard(&mut self, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let clock = self.clock();
        let Some(status) = self.status(id) else { return DeadLetterOutcome::NotFound };
        let Some(cached) = self.set.get_mut(id) else { return DeadLetterOutcome::NotFound };
        let Some(state) = cached.state.as_mut() else { return DeadLetterOutcome::Conflict(status) };
        if status == Status::Discarded && state.last_request == Some(request.0) {
            return DeadLetterOutcome::Done(status);
        }
        let Some(next) = status.after(Transition::Discard, false) else {
            return DeadLetterOutcome::Conflict(status);
        };
        state.status = next;
        state.last_request = Some(request.0);
        cached.update = Some(RowUpdate {
            seq: cached.seq,
            status: next,
            processed_at: Some(clock),
            retry_count: state.retry_count,
            attempt: state.attempt,
            may_have_arrived: state.may_have_arrived,
            dead_reason: state.dead_reason.clone(),
            error: state.error.clone(),
            last_request: Some(request.0),
        });
        let target = state.target.clone();
        self.mark_dirty(id);
        self.unlock_key(id);
        self.update_counters(&target, |counters| decrease(&mut counters.dead_letters, 1));
        DeadLetterOutcome::Done(next)
    }

    /// Makes a message due now. Returns `false` and changes nothing if it does not wait for a retry.
    pub(super) fn make_due(&mut self, id: MessageId) -> bool {
        let clock = self.clock();
        let Some(delivery) = self.set.delivery(id) else {
            return false;
        };
        if delivery.status != Status::Retrying || delivery.due <= clock {
            return false;
        }
        let target = delivery.target.clone();
        let due = delivery.due;
        self.machine.record_not_waiting(&target, due);
        self.update_delivery(id, |delivery| delivery.due = clock);
        self.record_requeued(id);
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
