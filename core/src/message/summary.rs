//! The state of a message without its content, which is cheap to read for many messages at once.

use std::sync::Arc;

use super::{Extras, Status};
use crate::id::{NodeId, ServiceName};
use crate::time::Timestamp;

/// Where a message stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    pub sender: ServiceName,
    pub target: ServiceName,
    /// When it was accepted.
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
    pub status: Status,
    /// Number of the last attempt that was claimed; 0 if there was none.
    pub attempt: u32,
    /// The claim on it, while it is `delivering`.
    pub claim: Option<ClaimSummary>,
    /// Counted retries since acceptance or the last replay.
    pub retry_count: u32,
    /// Retries after the first attempt; the service's setting if `None`.
    pub max_retries: Option<u8>,
    /// Whether an attempt has ended without a response, so that the target may have got it.
    pub has_unanswered_attempt: bool,
    pub has_ordering_key: bool,
    pub extras: Option<Arc<Extras>>,
}

/// Who holds a message, and since when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimSummary {
    /// A node, or [`NodeId::CONSUMER`].
    pub owner: NodeId,
    /// When the attempt began.
    pub claimed_at: Timestamp,
}

impl Summary {
    /// Whether the target's response is kept whole.
    #[must_use]
    pub fn keeps_reply(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.keep_reply)
    }
}
