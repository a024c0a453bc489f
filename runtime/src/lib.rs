//! What a node spends its time in once it has started: its workers, their tasks, its groups and its clock.

mod allocator;
pub mod clock;
pub mod control_port;
pub mod drained_queue;
mod dying;
pub mod groups;
pub mod ids;
pub mod lifecycle;
pub mod log;
pub mod targets;
pub mod worker;
