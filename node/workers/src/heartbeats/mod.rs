//! Heartbeats: instances that report themselves as healthy. The leader of `control` remembers them, in
//! memory; only changes of health go through the log, and so do the removals of instances that are critical
//! for too long.
//!
//! `table` records heartbeats and derives the changes, `outages` knows when services came back, `monitor` is
//! the loop on the leader, and the [`Handle`] accepts heartbeats on any node.

mod handle;
mod monitor;
mod outages;
mod table;

#[cfg(test)]
mod tests;

pub use handle::Handle;
pub use monitor::{HeartbeatMonitor, Ports};
