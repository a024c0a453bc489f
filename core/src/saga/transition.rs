//! The state machine of a saga: which move follows a report, an abort, or an operator's decision.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::{Cause, Definition, Move, Outcome, Progress, Report, Resolution, Saga, Status, StuckReason};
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
    #[error("the saga cannot be aborted: it has reached its pivot, or is completed")]
    PastPivot,
    /// The command is for a saga that is stuck.
    #[error("the saga is {}, not stuck", status.as_str())]
    NotStuck {
        /// Its state.
        status: Status,
    },
    /// The command is for an earlier move.
    #[error("the saga is stuck at another step or message")]
    OtherMove,
    /// Only the pivot can be resolved as failed.
    #[error(
        "only the pivot can be resolved as `failed`: retry this step, or do its work by hand and resolve it as `done`"
    )]
    NotPivot,
}

impl Move {
    /// `seed` is the id of the previous message, or that of the saga for the first one.
    fn new(step: usize, phase: SagaPhase, seed: uuid::Uuid, now: Timestamp) -> Self {
        let message = derived_id(now, &[b"saga", seed.as_bytes()]);
        Self { step, phase, message, report: None, resolution: None }
    }
}

impl Saga {
    /// Starts a saga with a valid definition.
    #[must_use]
    pub fn start(id: SagaId, definition: Arc<Definition>, now: Timestamp) -> Self {
        Self {
            id,
            definition,
            progress: Progress::Active,
            cause: None,
            was_restored: false,
            erased_at: None,
            history: Vec::new(),
            current: Move::new(0, SagaPhase::Action, id.0, now),
            created_at: now,
            updated_at: now,
        }
    }

    /// Whether this end of the current message changes the saga. A stuck saga goes on if a replay of its dead
    /// letter gets a response that decides.
    pub(super) fn is_moved_by(&self, outcome: Outcome) -> bool {
        match self.progress {
            Progress::Active => true,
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
        match outcome {
            Outcome::Delivered => self.on_done(),
            _ if self.current.phase == SagaPhase::Compensation => {
                self.set_stuck(StuckReason::CompensationFailed)
            }
            _ if self.is_before_pivot() => self.on_failure_before_pivot(outcome),
            Outcome::Rejected if self.is_at_pivot() => self.roll_back(Cause::Rejected, self.current.step),
            // No leader reports this before the cluster writes `Formats::V0_4`.
            Outcome::NotSent if self.is_at_pivot() => self.roll_back(Cause::Failed, self.current.step),
            _ if self.is_at_pivot() => self.set_stuck(StuckReason::PivotUnknown),
            _ => self.set_stuck(StuckReason::ActionFailed),
        }
        true
    }

    /// Makes the saga compensate once its current action has ended. Changes nothing if it compensates
    /// already.
    ///
    /// # Errors
    /// It has reached its pivot, or is completed.
    pub fn abort(&mut self, now: Timestamp) -> Result<(), Refused> {
        if self.cause.is_none() && (self.progress == Progress::Completed || !self.is_before_pivot()) {
            return Err(Refused::PastPivot);
        }
        self.cause.get_or_insert(Cause::Aborted);
        if self.stuck_reason() == Some(StuckReason::Restored) {
            self.updated_at = now;
            self.compensate_before(self.definition.pivot());
        }
        Ok(())
    }

    /// Repeats the move of this message with a new message.
    ///
    /// Only a restored saga is stuck before its pivot. It repeats all its actions, because the lost part may
    /// have compensated an earlier step: that participant then rejects the action.
    ///
    /// # Errors
    /// The saga is not stuck at this message.
    pub fn retry(&mut self, message: MessageId, now: Timestamp) -> Result<(), Refused> {
        self.require_stuck_at(message)?;
        self.updated_at = now;
        let step = if self.is_before_pivot() { 0 } else { self.current.step };
        self.begin_move(step, self.current.phase);
        if self.history.len() > MAX_HISTORY {
            self.history.pop();
        }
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
        if self.current.phase == SagaPhase::Compensation {
            self.compensate_before(self.current.step);
        } else if next == self.definition.steps.len() {
            self.cause = None;
            self.progress = Progress::Completed;
        } else if let Some(cause) = self.interruption() {
            self.roll_back(cause, next);
        } else {
            self.begin_move(next, SagaPhase::Action);
        }
    }

    fn on_failure_before_pivot(&mut self, outcome: Outcome) {
        let cause = match self.interruption() {
            _ if outcome == Outcome::Rejected => Cause::Rejected,
            Some(cause) => cause,
            // The lost part may have passed the pivot. Only a rejection proves that it has not.
            None if self.was_restored => return self.set_stuck(StuckReason::Restored),
            None => Cause::Failed,
        };
        let may_be_done = outcome != Outcome::NotSent;
        self.roll_back(cause, self.current.step + usize::from(may_be_done));
    }

    /// Why no further action may begin: an abort, or the timeout.
    fn interruption(&self) -> Option<Cause> {
        let is_late = self.expires_at().is_some_and(|end| end <= self.updated_at);
        self.cause.or_else(|| is_late.then_some(Cause::Timeout))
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
