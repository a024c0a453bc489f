//! The workers: the node's work besides answering requests.

pub mod backlog_gauges;
pub mod breaker;
pub mod breaker_state;
#[cfg(test)]
mod control_double;
pub mod copier;
mod dead_letters;
pub mod delivery;
pub mod hastener;
pub mod health_checker;
pub mod jobs;
pub mod labels;
pub mod leases;
#[cfg(test)]
mod loopback;
mod registry;
pub mod relay;
pub mod scribe;
pub mod sweeper;
pub mod transaction;

pub use registry::{Registry, services_changed};
