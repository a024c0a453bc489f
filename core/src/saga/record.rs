//! A saga as the control state keeps it, and the message of its current move.

use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use strum::{IntoStaticStr, VariantNames};
use uuid::Uuid;

use super::{Definition, Signal, Step, Wait};
use crate::formats::Formats;
use crate::id::{MessageId, SagaId, ServiceName};
use crate::message::{Extras, NewMessage, SagaExtras, derived_id};
use crate::origin::{SagaOrigin, SagaPhase};
use crate::time::Timestamp;

/// The state of a saga, as callers see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Status {
    /// It sends actions, or waits for a signal.
    Running,
    /// It sends compensations.
    Compensating,
    /// It needs an operator.
    Stuck,
    /// All steps are done. Final.
    Completed,
    /// All steps that may have been done are undone. Final.
    Compensated,
}

impl Status {
    /// The states that are not final.
    pub const OPEN: [Self; 3] = [Self::Running, Self::Compensating, Self::Stuck];
}

/// Whether a saga goes on by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Progress {
    /// It waits for the end of its current message, or for a signal.
    Active,
    /// See [`Status::Stuck`].
    Stuck {
        /// Why it cannot go on without an operator.
        reason: StuckReason,
    },
    /// See [`Status::Completed`].
    Completed,
    /// See [`Status::Compensated`].
    Compensated,
}

/// Why a saga needs an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum StuckReason {
    /// The pivot was neither done nor rejected: it may have happened.
    PivotUnknown,
    /// An action after the pivot has failed.
    ActionFailed,
    CompensationFailed,
    /// The cluster was restored or recovered, or its database went back in time. The saga may have gone
    /// further than the hub knows.
    Restored,
}

/// Why a saga compensates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Cause {
    /// A participant has rejected an action, or a signal a step.
    Rejected,
    /// An action could not be delivered.
    Failed,
    /// Its time ran out, or that of a wait.
    Timeout,
    /// A caller has aborted it.
    Aborted,
}

/// How the message of a move has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum Outcome {
    /// The participant has done it.
    Delivered,
    /// The participant has refused it.
    Rejected,
    /// It has not arrived, and never will.
    NotSent,
    /// Any other end: the participant may have done it.
    Failed,
}

/// What the leader reports about the end of a message. The saga keeps it, because the message may be deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Report {
    /// How it has ended.
    pub outcome: Outcome,
    /// JSON text of the response that has accepted or rejected it, unless that is empty or not kept.
    pub reply: Option<Arc<str>>,
    /// Why it was not delivered. A delivered message has an error only if its reply is not kept.
    pub error: Option<Arc<str>>,
}

impl From<Outcome> for Report {
    fn from(outcome: Outcome) -> Self {
        Self { outcome, reply: None, error: None }
    }
}

impl Report {
    /// Bytes of its texts.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.reply.iter().chain(&self.error).map(|text| text.len()).sum()
    }
}

/// An operator's word on a move that was stuck.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Resolution {
    /// Whether the work of the move is done. Only the pivot can fail.
    pub is_done: bool,
    /// The operator.
    pub by: Arc<str>,
    /// What the operator has done or found.
    pub note: Arc<str>,
}

/// The action or the compensation of a step. It is one message, unless the step only waits.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Move {
    /// The index of the step.
    pub step: usize,
    /// Whether it does the step, or undoes it.
    pub phase: SagaPhase,
    /// The id of the message. It names the move, and holds the time at which it began.
    pub message: MessageId,
    /// How the message has ended.
    pub report: Option<Report>,
    /// What an operator has decided.
    pub resolution: Option<Resolution>,
    /// The wait that has followed the action.
    pub wait: Option<Wait>,
}

impl Move {
    /// Whether its work is done.
    #[must_use]
    pub fn is_done(&self) -> bool {
        match &self.resolution {
            Some(resolution) => resolution.is_done,
            None => self.report.as_ref().is_some_and(|report| report.outcome == Outcome::Delivered),
        }
    }

    /// JSON text of the participant's response.
    #[must_use]
    pub fn reply(&self) -> Option<&str> {
        self.report.as_ref()?.reply.as_deref()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Saga {
    pub id: SagaId,
    /// What its owner has asked for.
    pub definition: Arc<Definition>,
    /// Whether it goes on by itself.
    pub progress: Progress,
    /// Why it compensates. An abort sets this while the current action is still open.
    pub cause: Option<Cause>,
    /// Whether it has got an abort that may be too late. At the pivot, the leader finds that out, and after a
    /// restore, an operator.
    pub is_abort_pending: bool,
    /// The signals for its steps, in the order of their arrival.
    pub signals: Vec<Signal>,
    /// The time of the waits that have ended, which does not count towards its timeout.
    pub waited: Duration,
    /// Whether it was open during a restore or a recovery. Any step may then be done or undone, whatever the
    /// moves say.
    pub was_restored: bool,
    /// The moves before the current one, oldest first.
    pub history: Vec<Move>,
    /// The newest move.
    pub current: Move,
    pub created_at: Timestamp,
    /// When it last moved, became stuck, or ended.
    pub updated_at: Timestamp,
    /// When its contents and replies were erased.
    pub erased_at: Option<Timestamp>,
}

impl Saga {
    /// Its state, as callers see it.
    #[must_use]
    pub const fn status(&self) -> Status {
        match (self.progress, self.current.phase) {
            (Progress::Active, SagaPhase::Action) => Status::Running,
            (Progress::Active, SagaPhase::Compensation) => Status::Compensating,
            (Progress::Stuck { .. }, _) => Status::Stuck,
            (Progress::Completed, _) => Status::Completed,
            (Progress::Compensated, _) => Status::Compensated,
        }
    }

    /// Whether it goes on by itself.
    #[must_use]
    pub const fn is_active(&self) -> bool {
        matches!(self.progress, Progress::Active)
    }

    /// Why it needs an operator, if it does.
    #[must_use]
    pub const fn stuck_reason(&self) -> Option<StuckReason> {
        if let Progress::Stuck { reason } = self.progress { Some(reason) } else { None }
    }

    /// When it ended, if it has.
    #[must_use]
    pub fn ended_at(&self) -> Option<Timestamp> {
        matches!(self.progress, Progress::Completed | Progress::Compensated).then_some(self.updated_at)
    }

    /// When its time runs out; `None` unless the timeout applies to the current move. A wait has its own.
    #[must_use]
    pub fn expires_at(&self) -> Option<Timestamp> {
        let timeout = Duration::from_secs(self.definition.timeout_s.into());
        let applies = self.is_before_pivot() && !self.was_restored && self.current.wait.is_none();
        applies.then(|| self.created_at.plus(timeout).plus(self.waited))
    }

    /// Why it compensates as soon as its current action has ended: an abort, a signal that rejects, or its
    /// timeout.
    #[must_use]
    pub fn interruption(&self, now: Timestamp) -> Option<Cause> {
        let is_late = self.expires_at().is_some_and(|end| end <= now);
        self.cause.filter(|_| self.is_before_pivot()).or_else(|| is_late.then_some(Cause::Timeout))
    }

    /// Whether it compensates, has done so, or may be about to.
    #[must_use]
    pub const fn is_rolling_back(&self) -> bool {
        self.cause.is_some() || self.is_abort_pending
    }

    /// Whether it keeps its sender from starting another saga with its key.
    #[must_use]
    pub fn holds_key(&self) -> bool {
        self.progress != Progress::Compensated
    }

    /// Whether the current move is an action before the pivot.
    #[must_use]
    pub fn is_before_pivot(&self) -> bool {
        self.current.phase == SagaPhase::Action && self.current.step < self.definition.pivot()
    }

    /// Whether the current move is the pivot.
    #[must_use]
    pub fn is_at_pivot(&self) -> bool {
        self.current.step == self.definition.pivot()
    }

    /// The step of the current move. Every saga with a valid definition has one.
    #[must_use]
    pub fn step(&self) -> Option<&Step> {
        self.definition.steps.get(self.current.step)
    }

    /// All moves, oldest first.
    pub fn moves(&self) -> impl DoubleEndedIterator<Item = &Move> {
        self.history.iter().chain([&self.current])
    }

    /// Whether this move has done its step: the action has succeeded and the signal has come, as far as the
    /// step has them.
    #[must_use]
    pub fn has_done_step(&self, action: &Move) -> bool {
        let has_action = self.definition.steps.get(action.step).is_some_and(|step| step.action.is_some());
        (action.is_done() || !has_action) && !self.lacks_signal(action.step)
    }

    /// Whether it may still send a message to this service.
    #[must_use]
    pub fn needs(&self, service: &ServiceName) -> bool {
        let current = self.current.step;
        let may_send = |index: usize, step: &Step| match self.current.phase {
            _ if step.action.is_none() => false,
            // An operator may start it again, or have all its steps compensated.
            _ if self.was_restored && current < self.definition.pivot() => true,
            SagaPhase::Compensation => index <= current && step.compensation.is_some(),
            SagaPhase::Action => {
                index >= current || (current <= self.definition.pivot() && step.compensation.is_some())
            }
        };

        let mut steps = self.definition.steps.iter().enumerate();
        let awaits_end = self.definition.on_end.as_ref().is_some_and(|end| end.target == *service);
        self.ended_at().is_none()
            && (awaits_end || steps.any(|(index, step)| step.target == *service && may_send(index, step)))
    }

    /// Whether this message must not be delivered, because a restore has stopped the saga at it, or the saga
    /// has gone on since.
    #[must_use]
    pub fn withholds(&self, message: MessageId) -> bool {
        if message == self.current.message {
            return self.stuck_reason() == Some(StuckReason::Restored);
        }
        self.was_restored && self.history.iter().any(|earlier| earlier.message == message)
    }

    /// Its size, for the limits on memory. Replies of the state machine depend on it, so it must not change.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let reports: usize = self.moves().filter_map(|one| one.report.as_ref()).map(Report::bytes).sum();
        let signals: usize = self.signals.iter().map(Signal::bytes).sum();
        let key = self.definition.key.as_deref().map_or(0, str::len);
        256 + 128 * self.definition.steps.len() + self.definition.bytes() + reports + signals + key
    }

    /// The message of the current move, to be stored `now`. `None` if its step has no action.
    #[must_use]
    pub fn message(&self, now: Timestamp, max_age: Duration, formats: Formats) -> Option<NewMessage> {
        let step = self.step()?;
        let template = step.template(self.current.phase)?;
        let origin = SagaOrigin { id: self.id, step: step.name.clone(), phase: self.current.phase };

        // A node of version 0.6 would store the message without the extras that it does not know.
        let has_v0_7 = formats >= Formats::V0_7;
        let saga = Some(SagaExtras {
            origin,
            replies: self.replies(),
            signals: self.signal_values(),
            waits: step.wait_s.is_some(),
            dropped_replies: if has_v0_7 { self.dropped_replies() } else { Vec::new() },
        });
        let delivery_key =
            has_v0_7.then(|| self.delivery_key([self.current.phase.into_str(), step.name.as_str()]));
        let extras = Extras { keep_reply: true, saga, delivery_key, ..Extras::default() };
        Some(NewMessage {
            expires_at: self.expires_at(),
            traceparent: self.definition.traceparent.clone(),
            ..template.to_message(self.current.message, &self.correlation_id(), extras, now, max_age)
        })
    }

    /// The correlation id of its messages that have none of their own.
    pub(crate) fn correlation_id(&self) -> String {
        format!("saga:{}", self.id)
    }

    /// An idempotency key for the target of one of its messages. Unlike the message's id, it depends only on
    /// the saga's id and on `purpose`, so no retry or restore changes it. Targets store these keys, so never
    /// change how they are made.
    pub(super) fn delivery_key(&self, purpose: [&str; 2]) -> Uuid {
        let [first, second] = purpose.map(str::as_bytes);
        derived_id(MessageId(self.id.0).time(), &[b"saga delivery", self.id.0.as_bytes(), first, second]).0
    }

    /// JSON text of an object with the JSON texts that `value` gives for the indexes of the steps. The names
    /// of steps hold nothing that JSON escapes.
    pub(super) fn by_step_name<'a>(&self, value: impl Fn(usize) -> Option<&'a str>) -> String {
        let entry = |(index, step): (usize, &Step)| Some(format!(r#""{}":{}"#, step.name, value(index)?));
        let entries: Vec<String> = self.definition.steps.iter().enumerate().filter_map(entry).collect();
        format!("{{{}}}", entries.join(","))
    }
}
