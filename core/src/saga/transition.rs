//! The state machine of a saga: which move follows a report, a signal, a timeout, an abort, or an operator's
//! decision.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{
    Cause, Definition, Move, Outcome, Progress, Report, Resolution, Saga, Signal, Status, StuckReason, Wait,
};
use crate::formats::Formats;
use crate::id::{MessageId, SagaId};
use crate::message::derived_id;
use crate::origin::SagaPhase;
use crate::time::Timestamp;

/// With a longer history, a retry replaces the move that it repeats.
const MAX_HISTORY: usize = 100;

/// Why a command about a saga had no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refused {
    /// The control state has no such saga.
    #[error("no saga with this id exists, or it is not yours to see")]
    Missing,
    /// A limit on the sagas in memory is reached.
    #[error("too many sagas are open, or they are too large together")]
    TooMany,
    /// The idempotency key came with another body before.
    #[error("this Idempotency-Key was already used for another saga")]
    KeyReused,
    /// It is too late for an abort.
    #[error("the saga cannot be aborted: its pivot may have been tried, or it is completed")]
    PastPivot,
    /// The command is for a saga that is stuck.
    #[error("the saga is {}, not stuck", status.into_str())]
    NotStuck { status: Status },
    /// The command is for an earlier move.
    #[error("the saga is stuck at another step or message")]
    OtherMove,
    /// Only the pivot can be resolved as failed.
    #[error(
        "only the pivot can be resolved as `failed`: retry this step, or do its work by hand and resolve it as `done`"
    )]
    NotPivot,
    /// Another saga of the sender has the key, and is not compensated.
    #[error(
        "the saga {holder} has this key, and {}",
        if *is_rolling_back { "has not compensated yet".to_owned() } else { format!("is {}", status.into_str()) }
    )]
    KeyHeld {
        /// That saga.
        holder: SagaId,
        status: Status,
        /// See [`Saga::is_rolling_back`].
        is_rolling_back: bool,
    },
    /// The command is for a step at which the saga waits.
    #[error("the saga does not wait for a signal at this step")]
    NotWaiting,
    /// The saga had begun to compensate before the signal came.
    #[error("the signal is too late: the saga compensates, or has done so")]
    LateSignal { status: Status },
    /// The first signal of a step wins.
    #[error("the step has got another signal already")]
    OtherSignal { status: Status },
    /// A retry could complete a saga that its sender has cancelled.
    #[error("a caller has asked to abort the saga: abort it, or resolve it if its pivot has happened")]
    AbortPending,
}

impl Refused {
    /// The refusal of a start whose key this saga [holds](Saga::holds_key).
    #[must_use]
    pub const fn key_held_by(holder: &Saga) -> Self {
        Self::KeyHeld {
            holder: holder.id,
            status: holder.status(),
            is_rolling_back: holder.is_rolling_back(),
        }
    }
}

impl Move {
    /// `seed` is the id of the previous message, or that of the saga for the first one.
    fn new(step: usize, phase: SagaPhase, seed: uuid::Uuid, now: Timestamp) -> Self {
        let message = derived_id(now, &[b"saga", seed.as_bytes()]);
        Self { step, phase, message, report: None, resolution: None, wait: None }
    }
}

impl Saga {
    /// Starts a saga with a valid definition.
    #[must_use]
    pub fn start(id: SagaId, definition: Arc<Definition>, now: Timestamp) -> Self {
        let mut saga = Self {
            id,
            definition,
            progress: Progress::Active,
            cause: None,
            is_abort_pending: false,
            signals: Vec::new(),
            waited: Duration::ZERO,
            was_restored: false,
            erased_at: None,
            history: Vec::new(),
            current: Move::new(0, SagaPhase::Action, id.0, now),
            created_at: now,
            updated_at: now,
        };
        saga.skip_missing_action();
        saga
    }

    /// Whether this end of the current message changes the saga. A stuck saga goes on if a replay of its dead
    /// letter gets a response that decides.
    pub(super) fn is_moved_by(&self, outcome: Outcome) -> bool {
        match self.progress {
            Progress::Active => !self.is_waiting(),
            Progress::Stuck { reason: StuckReason::Restored }
            | Progress::Completed
            | Progress::Compensated => false,
            Progress::Stuck { .. } => {
                outcome == Outcome::Delivered || (outcome == Outcome::Rejected && self.is_at_pivot())
            }
        }
    }

    /// Takes the report on a message. Returns `false`, and changes nothing, if it is late or a repeat.
    pub fn advance(&mut self, message: MessageId, report: Report, now: Timestamp) -> bool {
        let outcome = report.outcome;
        if message != self.current.message || !self.is_moved_by(outcome) {
            return false;
        }
        self.current.report = Some(report);
        self.updated_at = now;
        let is_withdrawn = std::mem::take(&mut self.is_abort_pending);

        match outcome {
            Outcome::Delivered => self.on_done(),
            _ if self.current.phase == SagaPhase::Compensation => {
                self.set_stuck(StuckReason::CompensationFailed)
            }
            _ if self.is_before_pivot() => self.on_failure_before_pivot(outcome),
            Outcome::Rejected if self.is_at_pivot() => self.roll_back(Cause::Rejected, self.current.step),
            Outcome::NotSent if is_withdrawn => self.roll_back(Cause::Aborted, self.current.step),
            // No leader reports this before the cluster writes `Formats::V0_4`.
            Outcome::NotSent if self.is_at_pivot() => self.roll_back(Cause::Failed, self.current.step),
            _ if self.is_at_pivot() => self.set_stuck(StuckReason::PivotUnknown),
            _ => self.set_stuck(StuckReason::ActionFailed),
        }
        true
    }

    /// Takes the first signal of a step, whether the saga waits for it yet or not. A repeat changes nothing.
    ///
    /// # Errors
    /// The step does not wait or has another signal, or the saga compensates.
    pub fn signal(&mut self, signal: Signal, now: Timestamp) -> Result<(), Refused> {
        let status = self.status();
        match self.signal_of(signal.step) {
            Some(first) if first.fingerprint == signal.fingerprint => return Ok(()),
            // A payment can succeed after it has failed, and then needs a refund like any late one.
            Some(first) if first.rejection().is_some() && signal.value().is_some() => {
                return Err(Refused::LateSignal { status });
            }
            Some(_) => return Err(Refused::OtherSignal { status }),
            None if !self.lacks_signal(signal.step) => return Err(Refused::NotWaiting),
            None if self.cause.is_some() => return Err(Refused::LateSignal { status }),
            None => {}
        }

        if signal.rejection().is_some() {
            self.cause = Some(Cause::Rejected);
        }
        let ends_wait = self.cause.is_some() || signal.step == self.current.step;
        self.signals.push(signal);

        if ends_wait {
            self.end_wait(now);
        }
        Ok(())
    }

    /// Ends the wait of the step with this index without its signal.
    ///
    /// # Errors
    /// The saga does not wait at this step.
    pub fn time_out(&mut self, step: usize, now: Timestamp) -> Result<(), Refused> {
        let is_meant = self.is_active() && self.current.step == step;
        self.current.wait.as_mut().filter(|_| is_meant).ok_or(Refused::NotWaiting)?.has_timed_out = true;
        self.updated_at = now;

        // The signal may have come in the lost part, and the saga may have passed its pivot there.
        if self.was_restored {
            self.set_stuck(StuckReason::Restored);
        } else {
            self.roll_back(Cause::Timeout, step + 1);
        }
        Ok(())
    }

    /// Makes the saga compensate once its current action has ended, or at once if it waits. Changes nothing
    /// if it compensates already.
    ///
    /// # Errors
    /// It has reached its pivot, or is completed.
    pub fn abort(&mut self, now: Timestamp) -> Result<(), Refused> {
        if self.cause.is_none() && (self.progress == Progress::Completed || !self.is_before_pivot()) {
            return Err(Refused::PastPivot);
        }
        self.cause.get_or_insert(Cause::Aborted);
        self.is_abort_pending = false;
        if self.stuck_reason() == Some(StuckReason::Restored) {
            self.updated_at = now;
            self.compensate_before(self.definition.pivot());
        }
        self.end_wait(now);
        Ok(())
    }

    /// Whether it is at its pivot, and the store could still prove that nobody has tried that.
    #[must_use]
    pub fn may_withdraw_pivot(&self, formats: Formats) -> bool {
        formats >= Formats::V0_6 && self.is_active() && self.is_at_pivot() && self.is_first_move_of_step()
    }

    /// Like [`abort`](Self::abort). But from [`Formats::V0_6`] on, an abort at the pivot asks the leader to
    /// withdraw the message. That sets no cause, because the pivot may yet succeed.
    ///
    /// # Errors
    /// Its pivot may have been tried, or it is completed.
    pub fn abort_under(&mut self, formats: Formats, now: Timestamp) -> Result<(), Refused> {
        if !self.may_withdraw_pivot(formats) {
            return self.abort(now);
        }
        self.is_abort_pending = true;
        Ok(())
    }

    /// Stops a restored saga, and leaves its abort to an operator: the lost part may have passed the pivot.
    /// Changes nothing if it compensates already.
    ///
    /// # Errors
    /// It has reached its pivot, or is completed.
    pub fn request_abort(&mut self, now: Timestamp) -> Result<(), Refused> {
        if self.is_rolling_back() {
            return Ok(());
        }
        if self.progress == Progress::Completed || !self.is_before_pivot() {
            return Err(Refused::PastPivot);
        }

        self.mark_restored(now);
        self.is_abort_pending = true;
        Ok(())
    }

    /// Takes the leader's word that this message of the pivot cannot be withdrawn. Returns `false`, and
    /// changes nothing, if that is late or a repeat.
    pub fn refuse_abort(&mut self, message: MessageId) -> bool {
        self.is_active() && message == self.current.message && std::mem::take(&mut self.is_abort_pending)
    }

    /// Whether it was stopped by a restore whose lost part may have compensated a step. A retry could then
    /// complete it without that step: a participant that drops repeats does not reject the repeated action.
    #[must_use]
    pub fn may_have_undone_steps(&self) -> bool {
        self.stuck_reason() == Some(StuckReason::Restored)
            && (self.is_before_pivot() || self.is_at_pivot())
            && self.definition.has_compensations()
    }

    /// Repeats the move of this message with a new message.
    ///
    /// Only a restored saga is stuck before its pivot. It repeats all its actions, so that a participant that
    /// knows of a [lost compensation](Self::may_have_undone_steps) can reject its own. It keeps its signals,
    /// and a wait that still lacks one begins anew.
    ///
    /// # Errors
    /// The saga is not stuck at this message, or an abort of it is undecided.
    pub fn retry(&mut self, message: MessageId, now: Timestamp) -> Result<(), Refused> {
        self.require_stuck_at(message)?;
        if self.is_abort_pending {
            return Err(Refused::AbortPending);
        }
        self.updated_at = now;
        let step = if self.is_before_pivot() { 0 } else { self.current.step };
        self.begin_move(step, self.current.phase);
        if self.history.len() > MAX_HISTORY {
            self.history.pop();
        }
        self.skip_missing_action();
        Ok(())
    }

    /// Goes on as if the message had been delivered, or the pivot rejected.
    ///
    /// # Errors
    /// The saga is not stuck at this message, or another step than the pivot is said to have failed.
    pub fn resolve(
        &mut self,
        message: MessageId,
        resolution: Resolution,
        now: Timestamp,
    ) -> Result<(), Refused> {
        self.require_stuck_at(message)?;
        let is_done = resolution.is_done;
        if !is_done && !self.is_at_pivot() {
            return Err(Refused::NotPivot);
        }
        self.current.resolution = Some(resolution);
        self.is_abort_pending = false;
        self.updated_at = now;
        if is_done {
            self.on_done();
        } else {
            self.roll_back(Cause::Failed, self.current.step);
        }
        Ok(())
    }

    /// Stops an open saga after a restore or a recovery, until an operator has checked it.
    pub const fn mark_restored(&mut self, now: Timestamp) {
        self.was_restored = true;
        self.updated_at = now;
        self.set_stuck(StuckReason::Restored);
    }

    fn require_stuck_at(&self, message: MessageId) -> Result<(), Refused> {
        match self.status() {
            Status::Stuck if self.current.message == message => Ok(()),
            Status::Stuck => Err(Refused::OtherMove),
            status => Err(Refused::NotStuck { status }),
        }
    }

    fn on_done(&mut self) {
        let next = self.current.step + 1;
        let lacks_signal = self.lacks_signal(self.current.step);

        if self.current.phase == SagaPhase::Compensation {
            self.compensate_before(self.current.step);
        } else if next == self.definition.steps.len() && !lacks_signal {
            self.cause = None;
            self.progress = Progress::Completed;
        } else if let Some(cause) = self.interruption(self.updated_at) {
            self.roll_back(cause, next);
        } else if lacks_signal {
            self.current.wait = Some(Wait { began_at: self.updated_at, has_timed_out: false });
            self.progress = Progress::Active;
        } else {
            self.begin_move(next, SagaPhase::Action);
            self.skip_missing_action();
        }
    }

    fn skip_missing_action(&mut self) {
        if self.step().is_some_and(|step| step.action.is_none()) {
            self.on_done();
        }
    }

    /// Goes on or compensates, if the saga was waiting for the signal or the cause that it has now.
    fn end_wait(&mut self, now: Timestamp) {
        let Some(wait) = self.current.wait.filter(|_| self.is_active()) else { return };
        self.waited += now.since(wait.began_at);
        self.updated_at = now;

        match self.cause {
            Some(cause) => self.roll_back(cause, self.current.step + 1),
            None => self.on_done(),
        }
    }

    fn on_failure_before_pivot(&mut self, outcome: Outcome) {
        let cause = match self.interruption(self.updated_at) {
            _ if outcome == Outcome::Rejected => Cause::Rejected,
            Some(cause) => cause,
            // The lost part may have passed the pivot. Only a rejection proves that it has not.
            None if self.was_restored => return self.set_stuck(StuckReason::Restored),
            None => Cause::Failed,
        };
        let may_be_done = outcome != Outcome::NotSent;
        self.roll_back(cause, self.current.step + usize::from(may_be_done));
    }

    /// Begins to compensate. The first `begun` steps may be done.
    fn roll_back(&mut self, cause: Cause, begun: usize) {
        self.cause.get_or_insert(cause);
        self.compensate_before(if self.was_restored { self.definition.pivot() } else { begun });
    }

    fn compensate_before(&mut self, end: usize) {
        match self.definition.steps.iter().take(end).rposition(|step| step.compensation.is_some()) {
            Some(step) => self.begin_move(step, SagaPhase::Compensation),
            None => self.progress = Progress::Compensated,
        }
    }

    fn begin_move(&mut self, step: usize, phase: SagaPhase) {
        let next = Move::new(step, phase, self.current.message.0, self.updated_at);
        self.history.push(std::mem::replace(&mut self.current, next));
        self.progress = Progress::Active;
    }

    const fn set_stuck(&mut self, reason: StuckReason) {
        self.progress = Progress::Stuck { reason };
    }
}
