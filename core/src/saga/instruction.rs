//! What the leader does next about the current message of a saga. It goes by the stored state of that message, and each
//! instruction may be repeated.

use std::sync::Arc;
use std::time::Duration;

use super::{Outcome, Report, Saga};
use crate::delivery::{AttemptOutcome, DeadReason};
use crate::message::{Record, Status};
use crate::time::Timestamp;

/// The longest reply that a saga keeps, in bytes.
const MAX_REPLY_BYTES: usize = 4 << 10;

/// What the store says about a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observation {
    /// Its state.
    pub status: Status,
    /// What it means for the saga if the message is no longer open.
    pub report: Report,
}

impl Observation {
    /// Reads a message with its attempts. `has_unanswered_attempt` is that of its [`Summary`](crate::message::Summary), which
    /// must not be older than the record.
    #[must_use]
    pub fn new(record: &Record, has_unanswered_attempt: bool) -> Self {
        let is_unsent = |outcome| matches!(outcome, AttemptOutcome::NotSent | AttemptOutcome::HubFault);
        let outcome = if record.status == Status::Delivered {
            Outcome::Delivered
        } else if record.dead_reason.as_deref() == Some(DeadReason::Rejected.as_str()) {
            Outcome::Rejected
        } else if !has_unanswered_attempt && record.attempts.iter().all(|attempt| is_unsent(attempt.outcome))
        {
            Outcome::NotSent
        } else {
            Outcome::Failed
        };
        let body = record.reply().and_then(|reply| reply.body);
        let reply = body
            .as_deref()
            .map(|body| body.get())
            .filter(|text| text.len() <= MAX_REPLY_BYTES && *text != r#""""#);
        let error = match (record.status, &record.error_message) {
            (Status::Delivered, _) => None,
            (Status::DeadLetter | Status::Discarded, error) => {
                error.clone().or_else(|| record.dead_reason.clone())
            }
            (status, Some(error)) => Some(format!("{status}; before that: {error}").into()),
            (status, None) => Some(status.as_str().into()),
        };
        Self { status: record.status, report: Report { outcome, reply: reply.map(Arc::from), error } }
    }
}

/// What to do about the current message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Instruction {
    /// Store it.
    Send,
    /// Wait until it has ended, or is a dead letter.
    AwaitEnd,
    /// Wait until nobody holds it, so that it can be cancelled.
    AwaitRelease,
    /// Wait until it is no longer a dead letter.
    AwaitReplay,
    /// Cancel it.
    Cancel,
    /// Discard it, so that nobody can replay it after the saga has compensated.
    Discard,
    /// Report its end.
    Report(Report),
    /// Nothing: no message can move the saga on.
    Stop,
}

impl Saga {
    /// The next instruction. `message` is `None` if the store does not have it. `now` is a time after it was read, and
    /// `retention` is how long the store keeps messages that have ended.
    #[must_use]
    pub fn instruction(
        &self,
        message: Option<Observation>,
        now: Timestamp,
        retention: Duration,
    ) -> Instruction {
        if !self.is_moved_by(Outcome::Delivered) {
            return Instruction::Stop;
        }
        let Some(Observation { status, mut report }) = message else {
            return if self.is_active() { Instruction::Send } else { Instruction::Stop };
        };
        if report.outcome == Outcome::NotSent && !self.is_only_copy(now, retention) {
            report.outcome = Outcome::Failed;
        }
        let rolls_back =
            self.is_before_pivot() || (self.is_at_pivot() && report.outcome == Outcome::Rejected);
        match status {
            Status::Delivering if self.is_aborting() => Instruction::AwaitRelease,
            _ if status.is_open() && self.is_aborting() => Instruction::Cancel,
            _ if status.is_open() => Instruction::AwaitEnd,
            Status::DeadLetter if rolls_back => Instruction::Discard,
            _ if self.is_moved_by(report.outcome) => Instruction::Report(report),
            Status::DeadLetter => Instruction::AwaitReplay,
            _ => Instruction::Stop,
        }
    }

    /// Whether the saga was aborted, and waits for the end of its current action.
    #[must_use]
    pub fn is_aborting(&self) -> bool {
        self.cause.is_some() && self.is_before_pivot()
    }

    /// Whether the stored message is the only one with its id that can ever arrive. After the retention, a new leader may have
    /// stored it a second time. And a deposed leader may do so later, which is harmless only once the message has expired.
    /// The byte limit on history changes nothing here: it leaves a tombstone until the retention is over.
    fn is_only_copy(&self, now: Timestamp, retention: Duration) -> bool {
        let kept_until = self.current.message.time().plus(retention);
        self.expires_at().is_some_and(|end| end.max(now) < kept_until)
    }
}
