//! Claims on messages, and how an attempt under a claim is settled.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::id::{MessageId, NodeId};
use crate::message::{Attempt, DeadReason};
use crate::time::Timestamp;

/// The durable right of one node to make one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Claim {
    pub message: MessageId,
    /// The node that may attempt it, or [`NodeId::CONSUMER`].
    pub owner: NodeId,
    /// The term of the `messages` leader that made the claim; 0 for a consumer, and if the store has no
    /// terms.
    pub term: u64,
    /// Number of this attempt, from 1.
    pub attempt: u32,
    /// When the claim ends. The message is then due again.
    pub lease_end: Timestamp,
}

/// What happens to a message when an attempt is settled.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SettleOutcome {
    /// The target accepted it. Final.
    Delivered,
    /// Due again. `counted` is false for the hub's own faults: the retry count stays.
    RetryAt {
        /// When the next attempt is due.
        at: Timestamp,
        /// Whether the attempt counts.
        counted: bool,
    },
    /// Given up.
    Dead(DeadReason),
    /// `expires_at` passed before the attempt could start.
    Expired,
    /// The claim is returned unused: due at once, no attempt row.
    Released,
    /// The attempt goes on as a consumer's lease: the claim passes to [`NodeId::CONSUMER`], with term 0. No
    /// attempt row.
    Extend {
        /// When the lease ends.
        until: Timestamp,
    },
}

/// The end of one attempt. It takes effect only under the same claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settlement {
    /// The claim it was made under.
    pub claim: Claim,
    /// What happens to the message.
    pub outcome: SettleOutcome,
    /// The attempt's row; none when the claim is released or expired unused.
    pub attempt: Option<Attempt>,
    /// Readable text; also the message's `error_message`.
    pub error: Option<Arc<str>>,
    /// Whether somebody waits for it: a caller, or the next message of an ordering key. It is then written
    /// without delay.
    pub urgent: bool,
}

impl Settlement {
    /// A settlement that records no attempt.
    #[must_use]
    pub const fn without_attempt(claim: Claim, outcome: SettleOutcome) -> Self {
        Self { claim, outcome, attempt: None, error: None, urgent: false }
    }

    /// Whether the target may have got the message, although no response says so.
    #[must_use]
    pub const fn is_unanswered(&self) -> bool {
        match &self.attempt {
            Some(attempt) => attempt.outcome.is_unanswered(),
            None => matches!(self.outcome, SettleOutcome::RetryAt { .. }),
        }
    }
}
