//! Decides what a command does to a message, from its locked rows.

use hub_core::delivery::Ack;
use hub_core::id::RequestId;
use hub_core::message::{Status, Transition};
use hub_core::port::{CancelOutcome, DeadLetterOutcome};
use uuid::Uuid;

/// The command for a message.
#[derive(Clone, Copy)]
pub(in crate::postgres) enum Command<'a> {
    /// Cancels a message that no node has claimed.
    Cancel,
    /// Cancels a message that was never claimed.
    CancelUntried,
    Replay,
    Discard,
    /// Ends a dead letter as delivered, if the ack [may do so](Ack::delivers_dead_letter).
    AckDeadLetter(&'a Ack),
}

/// The outcome of a command.
#[derive(Clone, Copy)]
pub(in crate::postgres) enum Outcome {
    Cancelled { may_have_arrived: bool },
    Moved(Status),
    Conflict(Status),
    Expired,
    NotFound,
}

/// What a command has to do to a message.
pub(super) enum Decision {
    /// Its rows change, and the command then has this outcome.
    Write(Outcome),
    /// Nothing: the command is refused, or an earlier try has done it.
    Keep(Outcome),
}

/// The rows of a message, locked.
pub(super) struct LockedMessage {
    pub(super) open: Option<LockedDelivery>,
    pub(super) status: Status,
    pub(super) may_have_arrived: bool,
    pub(super) last_request: Option<Uuid>,
    pub(super) attempt: u32,
    pub(super) error: Option<String>,
    pub(super) has_ordering_key: bool,
    pub(super) expired: bool,
}

pub(super) struct LockedDelivery {
    pub(super) status: Status,
    pub(super) was_claimed: bool,
    pub(super) retried: bool,
    pub(super) may_have_arrived: bool,
    pub(super) lease_expired: bool,
}

impl Command<'_> {
    /// The state of a message that the command has changed.
    pub(super) const fn new_status(self) -> Status {
        match self {
            Self::Cancel | Self::CancelUntried => Status::Cancelled,
            Self::Replay => Status::Pending,
            Self::Discard => Status::Discarded,
            Self::AckDeadLetter(_) => Status::Delivered,
        }
    }

    pub(super) fn decide(self, message: &LockedMessage, request: RequestId) -> Decision {
        let is_repeat = message.last_request == Some(request.0);
        let status = message.open.as_ref().map_or(message.status, |open| open.status);
        let conflict = Decision::Keep(Outcome::Conflict(status));

        match self {
            Self::CancelUntried if message.open.as_ref().is_some_and(|open| open.was_claimed) => conflict,
            Self::Cancel | Self::CancelUntried => decide_cancel(message, is_repeat),
            _ if is_repeat => Decision::Keep(Outcome::Moved(status)),
            Self::Replay if status.after(Transition::Replay, false).is_none() => conflict,
            Self::Replay if message.expired => Decision::Keep(Outcome::Expired),
            Self::Discard if status.after(Transition::Discard, false).is_none() => conflict,
            Self::AckDeadLetter(ack)
                if status != Status::DeadLetter
                    || !ack.delivers_dead_letter(message.attempt, message.error.as_deref()) =>
            {
                conflict
            }
            Self::Replay | Self::Discard | Self::AckDeadLetter(_) => {
                Decision::Write(Outcome::Moved(self.new_status()))
            }
        }
    }
}

fn decide_cancel(message: &LockedMessage, is_repeat: bool) -> Decision {
    let Some(open) = &message.open else {
        return Decision::Keep(if is_repeat && message.status == Status::Cancelled {
            Outcome::Cancelled { may_have_arrived: message.may_have_arrived }
        } else {
            Outcome::Conflict(message.status)
        });
    };

    let waiting = if open.lease_expired {
        open.status.after(Transition::Release, open.retried)
    } else {
        Some(open.status)
    };
    if waiting.and_then(|status| status.after(Transition::Cancel, open.retried)).is_none() {
        return Decision::Keep(Outcome::Conflict(open.status));
    }

    // If the first query waited for the end of an attempt, only the second one found that attempt.
    let may_have_arrived = open.may_have_arrived || open.lease_expired || message.may_have_arrived;
    Decision::Write(Outcome::Cancelled { may_have_arrived })
}

impl From<Outcome> for CancelOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Cancelled { may_have_arrived } => Self::Cancelled { may_have_arrived },
            Outcome::Conflict(status) | Outcome::Moved(status) => Self::Conflict(status),
            Outcome::Expired => Self::Conflict(Status::Expired),
            Outcome::NotFound => Self::NotFound,
        }
    }
}

impl From<Outcome> for DeadLetterOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Outcome::Moved(status) => Self::Done(status),
            Outcome::Conflict(status) => Self::Conflict(status),
            Outcome::Cancelled { .. } => Self::Conflict(Status::Cancelled),
            Outcome::Expired => Self::Expired,
            Outcome::NotFound => Self::NotFound,
        }
    }
}
