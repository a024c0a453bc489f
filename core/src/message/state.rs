//! The states of a message and the pure table of legal transitions. Every store is tested against it.

use hub_types::enums::UnknownWord;
use hub_types::message::MessageStatus;
use serde::{Deserialize, Serialize};
use strum::{Display, EnumString, IntoStaticStr, VariantNames};

/// The state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(Display, EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
#[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
pub enum Status {
    /// Waits for the decision of its transaction, or of its sender.
    Held,
    /// Waits for its first attempt, or to become due.
    Pending,
    /// A node holds a claim on it.
    Delivering,
    /// At least one attempt failed; another follows.
    Retrying,
    /// The target accepted it. Final.
    Delivered,
    /// Cancelled before it was delivered. Final.
    Cancelled,
    /// Its `expires_at` passed first. Final.
    Expired,
    /// Given up; can be replayed or discarded.
    DeadLetter,
    /// A dead letter that an operator discarded. Final.
    Discarded,
}

/// What changes the state of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Transition {
    /// A node claims it for an attempt.
    Claim,
    /// The claim is returned, or it expired, with no attempt counted.
    Release,
    /// The attempt succeeded.
    Deliver,
    /// A consumer acknowledges it, whoever holds it now.
    Ack,
    /// The attempt failed and another is due later.
    Retry,
    /// Given up: refused by the target, out of retries, too old, or its target is gone.
    DeadLetter,
    /// The sender or an operator cancels it.
    Cancel,
    /// `expires_at` has passed.
    Expire,
    /// An operator sends a dead letter again.
    Replay,
    /// An operator discards a dead letter.
    Discard,
    /// Its transaction committed, or its sender confirmed it.
    Unhold,
}

impl Status {
    pub const ALL: [Self; 9] = [
        Self::Held,
        Self::Pending,
        Self::Delivering,
        Self::Retrying,
        Self::Delivered,
        Self::Cancelled,
        Self::Expired,
        Self::DeadLetter,
        Self::Discarded,
    ];

    /// Whether the state can no longer change. (`dead_letter` can still be replayed or discarded.)
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Delivered | Self::Cancelled | Self::Expired | Self::Discarded)
    }

    /// Whether the message is still to be delivered.
    #[must_use]
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Held | Self::Pending | Self::Delivering | Self::Retrying)
    }

    /// The state after `transition`; `None` if the transition is not legal. `attempted` says whether an
    /// attempt was ever counted: a message that was attempted waits as `retrying`.
    #[must_use]
    pub const fn after(self, transition: Transition, attempted: bool) -> Option<Self> {
        use Transition as T;
        Some(match (self, transition) {
            (Self::Pending | Self::Retrying, T::Claim) => Self::Delivering,
            (Self::Delivering, T::Release) => {
                if attempted {
                    Self::Retrying
                } else {
                    Self::Pending
                }
            }
            (Self::Delivering, T::Deliver) => Self::Delivered,
            (Self::Pending | Self::Retrying | Self::Delivering, T::Ack) if attempted => Self::Delivered,
            (Self::Delivering, T::Retry) => Self::Retrying,
            (Self::Delivering | Self::Pending | Self::Retrying, T::DeadLetter) => Self::DeadLetter,
            (Self::Held | Self::Pending | Self::Retrying, T::Cancel) => Self::Cancelled,
            (Self::Held | Self::Pending | Self::Retrying | Self::Delivering, T::Expire) => Self::Expired,
            (Self::DeadLetter, T::Replay) | (Self::Held, T::Unhold) => Self::Pending,
            (Self::DeadLetter, T::Discard) => Self::Discarded,
            _ => return None,
        })
    }
}

impl From<Status> for MessageStatus {
    fn from(status: Status) -> Self {
        match status {
            Status::Held => Self::Held,
            Status::Pending => Self::Pending,
            Status::Delivering => Self::Delivering,
            Status::Retrying => Self::Retrying,
            Status::Delivered => Self::Delivered,
            Status::Cancelled => Self::Cancelled,
            Status::Expired => Self::Expired,
            Status::DeadLetter => Self::DeadLetter,
            Status::Discarded => Self::Discarded,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_status_keeps_its_name_in_responses() {
        for status in Status::ALL {
            let shown = MessageStatus::from(status);
            assert_eq!(shown.as_str(), status.into_str());
            assert_eq!(serde_json::to_value(&shown).unwrap(), status.into_str());
            assert_eq!(serde_json::from_value::<MessageStatus>(status.into_str().into()).unwrap(), shown);
        }
    }
}
