//! One replicated group: openraft, its log, a state machine, and the interface for callers.

mod batcher;
mod copy;
mod core;
mod cut_off;
mod endpoint;
mod forward;
mod hold;
mod lanes;
mod leadership;
#[cfg(test)]
mod old_copy;
mod proposal;
mod read;
mod recall;
mod shutdown;
#[cfg(test)]
mod stuck_follower;
mod succession;
mod transfer;
mod trim;

pub(crate) use hold::accept;

pub use self::copy::{Copy, Copying};
pub use self::core::{Group, GroupStatus};
