//! What the leader does next about the current message of a saga. It goes by the stored state of that
//! message, and each instruction may be repeated.

use std::time::Duration;

use super::{Observation, Outcome, Report, Saga};
use crate::message::Status;
use crate::time::Timestamp;

/// How long after its decision a deposed leader may still store a message, or report its end. Its calls have
/// a deadline of a few seconds.
const MAX_WRITE_DELAY: Duration = Duration::from_secs(60);

/// What to do about the current message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Instruction {
    Send,
    /// Wait until it has ended, or is a dead letter.
    AwaitEnd,
    /// Wait until nobody holds it, so that it can be cancelled.
    AwaitRelease,
    /// Wait until it is no longer a dead letter.
    AwaitReplay,
    Cancel,
    /// Cancel it only if the store finds that it has had no attempt. Otherwise, refuse the abort.
    Withdraw,
    /// Report that the abort at the pivot is too late.
    RefuseAbort,
    /// Discard it, so that nobody can replay it after the saga has compensated.
    Discard,
    Report(Report),
    /// Nothing: no message can move the saga on.
    Stop,
}

impl Saga {
    /// The next instruction. `message` is `None` if the store does not have it. `now` is a time after it was
    /// read, and `retention` is how long the store keeps messages that have ended.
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
        let Some(Observation { status, mut report, is_final_rejection }) = message else {
            return if self.is_active() { Instruction::Send } else { Instruction::Stop };
        };

        let is_only_message = self.is_only_message(now, retention);
        let is_unsent = report.outcome == Outcome::NotSent;
        let is_certain = match report.outcome {
            // A pivot that is a dead letter can still be replayed.
            Outcome::NotSent if self.is_at_pivot() => is_only_message && status == Status::Cancelled,
            Outcome::NotSent => is_only_message && self.is_before_pivot(),
            // Elsewhere, a rejection and a failure lead to the same move.
            Outcome::Rejected if self.is_at_pivot() || self.was_restored => {
                is_only_message || is_final_rejection
            }
            _ => true,
        };
        if !is_certain {
            report.outcome = Outcome::Failed;
        }
        self.fit_reply(&mut report);

        let rolls_back =
            self.is_before_pivot() || (self.is_at_pivot() && report.outcome == Outcome::Rejected);
        let is_untried = status == Status::Pending && is_unsent && is_only_message;
        match status {
            _ if self.is_abort_pending && is_untried => Instruction::Withdraw,
            _ if self.is_abort_pending && status.is_open() => Instruction::RefuseAbort,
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

    /// Whether no earlier message can have done the current step, as far as the saga knows.
    pub(super) fn is_first_move_of_step(&self) -> bool {
        !self.was_restored && self.history.iter().all(|earlier| earlier.step != self.current.step)
    }

    /// Whether the stored message is the only one for its step that can ever arrive. After the retention, a
    /// new leader may have stored it a second time. And a deposed leader may do so later, which is harmless
    /// only once the message has expired. The byte limit on history changes nothing here: it leaves a
    /// tombstone until the retention is over.
    fn is_only_message(&self, now: Timestamp, retention: Duration) -> bool {
        if !self.is_first_move_of_step() {
            return false;
        }

        let needed_until = self.expires_at().map_or_else(|| now.plus(MAX_WRITE_DELAY), |end| end.max(now));
        needed_until < self.current.message.time().plus(retention)
    }
}
