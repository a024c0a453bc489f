//! The background workers of a node, the lifecycle of their tasks, and the clock.

pub mod clock;
pub mod control_port;
pub mod drainable_queue;
pub mod ids;
pub mod lifecycle;
pub mod targets;
pub mod worker;
