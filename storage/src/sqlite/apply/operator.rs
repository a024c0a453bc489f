//! Commands of senders and operators on a message: cancel, replay, discard. A repeated request gets the same answer.

use hub_core::id::{MessageId, RequestId};
use hub_core::message::{Status, Transition};
use hub_core::port::{CancelOutcome, DeadLetterOutcome};

use super::work::{Ending, Fate, Work, less};
use crate::sqlite::fault::Fault;
use crate::sqlite::row::{Open, blob};

impl Work<'_> {
    pub(super) async fn cancel(&mut self, id: MessageId, request: RequestId) -> Result<CancelOutcome, Fault> {
        Ok(match self.call_back(id, request) {
            CancelOutcome::Cancelled { may_have_arrived: false } => {
                CancelOutcome::Cancelled { may_have_arrived: self.has_arrived(id).await? }
            }
            outcome => outcome,
        })
    }

    /// Whether the target received the message in an earlier attempt and answered that it failed or refused it. The message's
    /// own flag covers only attempts without an answer. It must keep this meaning, so that nodes of all versions store the same.
    async fn has_arrived(&mut self, id: MessageId) -> Result<bool, Fault> {
        if self.set.attempts.iter().any(|(of, attempt)| *of == id && attempt.outcome.has_arrived()) {
            return Ok(true);
        }
        let arrived =
            "SELECT 1 FROM attempts WHERE id = ? AND outcome NOT IN ('not_sent', 'hub_fault') LIMIT 1";
        let found = sqlx::query(arrived).bind(blob(id)).fetch_optional(&mut *self.connection).await;
        Ok(found.map_err(Fault::sql("reading attempts"))?.is_some())
    }

    fn call_back(&mut self, id: MessageId, request: RequestId) -> CancelOutcome {
        let Some(status) = self.status(id) else { return CancelOutcome::NotFound };
        let Some(slot) = self.set.slots.get(&id) else { return CancelOutcome::NotFound };
        let repeated = slot.known.as_ref().filter(|known| known.last_request == Some(request.0));
        if status == Status::Cancelled
            && let Some(known) = repeated
        {
            return CancelOutcome::Cancelled { may_have_arrived: known.may_have_arrived };
        }
        if slot.open.as_ref().and_then(|open| open.hold).is_some_and(|hold| hold.lease_end <= self.clock()) {
            self.lapse(id);
        }
        let open = self.set.slots.get(&id).and_then(|slot| slot.open.as_ref());
        let Some((open, next)) =
            open.and_then(|open| Some((open, open.status.after(Transition::Cancel, open.retry_count > 0)?)))
        else {
            return CancelOutcome::Conflict(status);
        };
        let may_have_arrived = open.may_have_arrived;
        self.end(id, Ending { request: Some(request.0), ..Ending::plain(next) });
        CancelOutcome::Cancelled { may_have_arrived }
    }

    pub(super) fn replay(&mut self, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let clock = self.clock();
        let Some(status) = self.status(id) else { return DeadLetterOutcome::NotFound };
        let Some(slot) = self.set.slots.get_mut(&id) else { return DeadLetterOutcome::NotFound };
        let Some(known) = slot.known.as_mut() else { return DeadLetterOutcome::Conflict(status) };
        if known.last_request == Some(request.0) {
            return DeadLetterOutcome::Done(Status::Pending);
        }
        let Some(next) = status.after(Transition::Replay, false) else {
            return DeadLetterOutcome::Conflict(status);
        };
        if known.expires_at.is_some_and(|expires| expires <= clock) {
            return DeadLetterOutcome::Expired;
        }
        known.last_request = Some(request.0);
        let open = Open {
            id,
            seq: slot.seq,
            target: known.target.clone(),
            priority: known.priority,
            status: next,
            created_at: known.created_at,
            due: clock,
            expires_at: known.expires_at,
            // A replayed message gets its full lifetime again.
            too_old_at: clock.plus(known.too_old_at.since(known.created_at)),
            attempt: known.attempt,
            retry_count: 0,
            may_have_arrived: known.may_have_arrived,
            hold: None,
            error: None,
            bytes: known.bytes,
        };
        slot.fate = Some(Fate {
            seq: slot.seq,
            status: next,
            processed_at: None,
            retry_count: 0,
            attempt: known.attempt,
            may_have_arrived: known.may_have_arrived,
            dead_reason: None,
            error: None,
            last_request: Some(request.0),
        });
        let target = known.target.clone();
        let bytes = known.bytes;
        slot.open = Some(open);
        self.touch(id);
        self.count(&target, |counters| {
            counters.depth += 1;
            counters.bytes += bytes;
            less(&mut counters.dead_letters, 1);
        });
        self.waits(&target, clock, clock);
        DeadLetterOutcome::Done(next)
    }

    pub(super) fn discard(&mut self, id: MessageId, request: RequestId) -> DeadLetterOutcome {
        let clock = self.clock();
        let Some(status) = self.status(id) else { return DeadLetterOutcome::NotFound };
        let Some(slot) = self.set.slots.get_mut(&id) else { return DeadLetterOutcome::NotFound };
        let Some(known) = slot.known.as_mut() else { return DeadLetterOutcome::Conflict(status) };
        if status == Status::Discarded && known.last_request == Some(request.0) {
            return DeadLetterOutcome::Done(status);
        }
        let Some(next) = status.after(Transition::Discard, false) else {
            return DeadLetterOutcome::Conflict(status);
        };
        known.status = next;
        known.last_request = Some(request.0);
        slot.fate = Some(Fate {
            seq: slot.seq,
            status: next,
            processed_at: Some(clock),
            retry_count: known.retry_count,
            attempt: known.attempt,
            may_have_arrived: known.may_have_arrived,
            dead_reason: known.dead_reason.clone(),
            error: known.error.clone(),
            last_request: Some(request.0),
        });
        let target = known.target.clone();
        self.touch(id);
        self.count(&target, |counters| less(&mut counters.dead_letters, 1));
        DeadLetterOutcome::Done(next)
    }
}
