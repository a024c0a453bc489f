//! The time between the restore of a cluster and its release by an operator.

use serde::{Deserialize, Serialize};

use crate::time::Timestamp;

/// While this is set, the cluster calls nothing outside itself: no target, no instance, no participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RestoreHold {
    /// When the backup was taken.
    pub backup_at: Timestamp,
}
