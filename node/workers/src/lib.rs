//! The background workers of a node, the lifecycle of their tasks, and the clock.

pub mod clock;
pub mod control_port;
pub mod drainable_queue;
pub mod ids;
pub mod lifecycle;
#[cfg(test)]
#[path = "../../../storage/src/suite/local/replicator.rs"]
#[allow(warnings, clippy::all, clippy::pedantic, reason = "each crate uses a part of it")]
mod replicator;
pub mod targets;
pub mod worker;
