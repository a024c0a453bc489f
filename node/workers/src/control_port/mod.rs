//! Answers operators' questions about the cluster from the node's groups.

mod follow;
mod led;
mod majority;
mod port;
mod quorum;
mod readiness;
mod steer;

pub use follow::{Followed, Seen, follow};
pub use led::{Led, LedGroups};
pub use majority::Majorities;
pub use port::{ControlPort, Parts, Peers, StoreChecks};
pub use quorum::{removal, without};
pub use readiness::{Facts, GroupFacts, disk_check, log_disk_check, readiness, stands_still};
pub use steer::{Steered, hand_over};

#[cfg(test)]
mod tests;
