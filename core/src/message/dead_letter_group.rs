//! Dead letters grouped by their target and by why they were given up.

use std::sync::Arc;

use crate::id::{MessageId, ServiceName};
use crate::time::Timestamp;

/// Dead letters for one target that have the same cause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadGroup {
    /// Their target.
    pub target: ServiceName,
    /// Why they were given up.
    pub reason: Arc<str>,
    /// The error of their last attempt; `None` if there was none.
    pub error: Option<Arc<str>>,
    /// How many there are.
    pub count: u64,
    /// When the first of them became a dead letter.
    pub oldest: Timestamp,
    /// When the last of them did.
    pub newest: Timestamp,
    /// The message among them that was accepted last.
    pub example: MessageId,
}

/// All groups, the largest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadGroups {
    /// The groups.
    pub groups: Vec<DeadGroup>,
    /// Whether every dead letter was looked at.
    pub complete: bool,
}
