//! Answers operators' questions about the cluster from the node's groups.

mod drain;
mod handles;
mod port;
mod quorum;
mod quorum_metric;
mod readiness;
mod transfer;
mod watcher;

pub use drain::is_draining;
pub use handles::{GroupHandle, GroupHandles};
pub use port::{ControlPort, ControlPortParts, Peers, StoreChecks};
pub use quorum::{check_removal, check_stop};
pub use quorum_metric::QuorumCollector;
pub use readiness::{GroupFacts, ReadinessFacts, disk_check, log_disk_check, readiness, restore_hold_detail};
pub use transfer::{GroupAdmin, transfer_leadership};
pub use watcher::{GroupWatch, LeaderView, watch_group};

#[cfg(test)]
mod tests;
