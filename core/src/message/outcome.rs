//! How an attempt ended, and why a message was given up, as the store keeps them.

use hub_types::enums::UnknownWord;
use serde::{Deserialize, Serialize};
use strum::{EnumString, IntoStaticStr, VariantNames};

/// How an attempt ended, for its row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, IntoStaticStr, VariantNames)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case", const_into_str)]
pub enum AttemptOutcome {
    /// 2xx.
    Delivered,
    /// A response that allows another try.
    Failed,
    /// A response that forbids another try.
    Rejected,
    /// The connection was never made: the target cannot have received it.
    NotSent,
    /// No response: the target may have received it.
    NoAnswer,
    /// The hub's own fault; not counted as an attempt against the target.
    HubFault,
}

impl AttemptOutcome {
    /// Whether it is unknown if the target received the message.
    #[must_use]
    pub const fn is_unanswered(self) -> bool {
        matches!(self, Self::NoAnswer)
    }

    /// Whether the target, or a proxy in front of it, received the message: any response proves it.
    #[must_use]
    pub const fn has_arrived(self) -> bool {
        matches!(self, Self::Delivered | Self::Failed | Self::Rejected)
    }
}

/// Why a message was given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[derive(EnumString, IntoStaticStr, VariantNames)]
#[strum(serialize_all = "snake_case", const_into_str)]
#[strum(parse_err_ty = UnknownWord, parse_err_fn = UnknownWord::of::<Self>)]
pub enum DeadReason {
    /// The target answered 410.
    Gone,
    /// The target refused it for good.
    Rejected,
    /// No retry was left.
    Exhausted,
    /// Older than `max_age`.
    TooOld,
    /// Older than `max_age`, and its target is not registered.
    NoTarget,
    /// A copy of a publication, or the message of a schedule, found its target's backlog full.
    BacklogFull,
    /// The access rule of a subscriber does not allow the publisher of this copy.
    AccessDenied,
}

impl DeadReason {
    pub const ALL: [Self; 7] = [
        Self::Gone,
        Self::Rejected,
        Self::Exhausted,
        Self::TooOld,
        Self::NoTarget,
        Self::BacklogFull,
        Self::AccessDenied,
    ];
}
