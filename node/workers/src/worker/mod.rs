//! The workers: the node's work besides answering requests.

pub mod backlog_gauges;
pub mod breaker;
pub mod breaker_audit;
pub mod breaker_state;
mod dead_letter_log;
pub mod delivery;
#[cfg(test)]
mod fake_control;
pub mod health_checker;
pub mod jobs;
pub mod labels;
pub mod leases;
#[cfg(test)]
mod loopback;
pub mod projector;
mod registry;
pub mod relay;
pub mod rescheduler;
pub mod sweeper;
pub mod transaction;

pub use registry::{Registry, services_changed};
