//! The state of a message in a response, which may be one that only a newer node knows.

use serde::{Deserialize, Serialize};
use strum::{AsRefStr, Display};

/// The state of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, AsRefStr, Display)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum MessageStatus {
    /// Waits for the decision of its transaction, or of its sender.
    Held,
    /// Waits for its first attempt, or to become due.
    Pending,
    /// A node is delivering it.
    Delivering,
    /// At least one attempt failed; another follows.
    Retrying,
    /// The target accepted it.
    Delivered,
    /// Cancelled before it was delivered.
    Cancelled,
    /// Its `expires_at` passed first.
    Expired,
    /// Given up; can be replayed or discarded.
    DeadLetter,
    /// A dead letter that an operator discarded.
    Discarded,
    /// A state that only a newer node knows.
    #[serde(untagged)]
    #[strum(transparent)]
    Unknown(String),
}

impl MessageStatus {
    /// Its name in JSON.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.as_ref()
    }

    /// Whether the message is known to have reached a final state, or to be a dead letter.
    #[must_use]
    pub const fn has_ended(&self) -> bool {
        match self {
            Self::Delivered | Self::Cancelled | Self::Expired | Self::DeadLetter | Self::Discarded => true,
            Self::Held | Self::Pending | Self::Delivering | Self::Retrying | Self::Unknown(_) => false,
        }
    }
}
