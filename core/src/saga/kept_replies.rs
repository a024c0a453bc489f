//! The replies to the actions of a saga: which of them it keeps, and what its later messages get.

use super::{Move, Outcome, Report, Saga};
use crate::id::StepName;
use crate::origin::SagaPhase;

/// A saga keeps every reply of at most this many bytes.
const SHORT_REPLY_BYTES: usize = 4 << 10;
/// Most bytes of its longer replies together. Every node has them in memory, and each later message carries
/// them.
const LONG_REPLIES_BYTES: usize = 256 << 10;

/// Why a saga has no [room](Saga::has_room_for_reply) for a reply.
pub const NO_ROOM_FOR_REPLY_ERROR: &str =
    "the saga does not keep this reply: its replies of over 4 KiB would have more than 256 KiB together";

/// What a saga has of the reply to an action that is done.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reply<'a> {
    /// Its JSON text.
    Kept(&'a str),
    /// The participant has sent none.
    Empty,
    /// The participant may have sent one.
    Dropped,
}

impl Move {
    /// The report, if the participant itself has done the move. What an operator has done by hand can have an
    /// earlier rejection instead.
    fn delivery(&self) -> Option<&Report> {
        self.report.as_ref().filter(|report| report.outcome == Outcome::Delivered)
    }
}

impl Saga {
    /// Whether it can keep a reply of this many bytes to its current message.
    #[must_use]
    pub fn has_room_for_reply(&self, bytes: usize) -> bool {
        let lengths = self.history.iter().filter_map(Move::reply).map(str::len);
        let used: usize = lengths.filter(|length| *length > SHORT_REPLY_BYTES).sum();
        bytes <= SHORT_REPLY_BYTES || used + bytes <= LONG_REPLIES_BYTES
    }

    /// Takes the reply out of a report on its current message if there is no room for it. The leader does so
    /// before it proposes the report, so the limits are no part of the state machine.
    pub(super) fn fit_reply(&self, report: &mut Report) {
        if report.reply.take_if(|reply| !self.has_room_for_reply(reply.len())).is_some() {
            report.error.get_or_insert_with(|| NO_ROOM_FOR_REPLY_ERROR.into());
        }
    }

    /// JSON text of the replies to the actions that are done, by step.
    pub(super) fn replies(&self) -> String {
        self.by_step_name(|step| match self.reply_to(step)? {
            Reply::Kept(text) => Some(text),
            Reply::Empty | Reply::Dropped => Some("null"),
        })
    }

    /// The steps whose null in [`replies`](Self::replies) may stand for more than an empty reply.
    pub(super) fn dropped_replies(&self) -> Vec<StepName> {
        let steps = self.definition.steps.iter().enumerate();
        let dropped = steps.filter(|(index, _)| self.reply_to(*index) == Some(Reply::Dropped));
        dropped.map(|(_, step)| step.name.clone()).collect()
    }

    /// `None` unless the step with this index has an action that is done.
    fn reply_to(&self, step: usize) -> Option<Reply<'_>> {
        self.definition.steps.get(step)?.action.as_ref()?;
        let done = || {
            self.moves()
                .filter(move |one| one.step == step && one.phase == SagaPhase::Action && one.is_done())
        };
        done().next()?;

        // After a restore, an action can be done twice. A participant that drops the repeat may respond to it
        // with nothing, which must not replace the first reply.
        let kept = done().rev().find_map(|one| one.delivery()?.reply.as_deref());
        let is_empty = || done().all(|one| one.delivery().is_some_and(|report| report.error.is_none()));
        Some(kept.map_or_else(|| if is_empty() { Reply::Empty } else { Reply::Dropped }, Reply::Kept))
    }
}
