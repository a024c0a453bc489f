//! Brings a follower up to date that the log no longer reaches.
//!
//! The leader reads one consistent state in place, and sends it in chunks. Each chunk is a call of its own,
//! so a transfer outlasts a lost connection or a frozen follower. The follower keeps its old state until the
//! new one is complete.

mod followers;
mod incoming;
mod receiver;
mod sender;

use std::time::Duration;

pub(crate) use followers::{FollowerMetrics, Followers};
pub(crate) use receiver::SnapshotReceiver;
pub(crate) use sender::SnapshotSender;

/// After this long without a sign of the other node, a transfer ends, and the log grows no further for a
/// follower.
const PEER_TIMEOUT: Duration = Duration::from_secs(30);
