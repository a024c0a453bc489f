//! One replicated group: openraft, its log, a state machine, and the interface for callers.

mod batcher;
mod check_quorum;
mod clock;
mod core;
mod endpoint;
mod fast_failover;
mod forward;
mod leader_changes;
mod leadership;
mod log_purge;
mod log_regression_guard;
#[cfg(test)]
mod log_regression_tests;
mod proposal;
mod proposal_queue;
mod read;
mod replicas;
mod shutdown;
#[cfg(test)]
mod snapshot_tests;
#[cfg(test)]
mod stuck_follower_tests;
mod transfer;
mod vote_hold;
mod window;

pub(crate) use vote_hold::accept_log_loss;

pub use self::core::{Group, GroupStatus};
