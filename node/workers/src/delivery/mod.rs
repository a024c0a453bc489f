//! Delivery: claims due messages, calls their targets, and records the results.
//!
//! The store needs delivery slots before there is a queue. So [`Options::handle`] creates the [`Handle`]
//! first, and [`Options::build`] then creates the [`Dispatcher`] for the store's queue. `slots` counts those
//! in use, `instances` counts the attempts at each instance, `permits` keeps to rate limits, and `shared`
//! decides whether a target may be called. `engine` claims messages and starts attempts, `attempt` makes one
//! and remembers where it failed, `settler` writes the results, `pending_results` counts those that wait for
//! the store, and `gone` pauses services that no longer take messages. `allowance` decides what the engine
//! may claim, and `sampler` reports what limits each target.

mod allowance;
mod attempt;
mod direct;
mod dispatcher;
mod engine;
mod failed_instances;
mod gone;
mod instances;
mod metrics;
mod options;
mod pending_results;
mod permits;
mod sampler;
mod settler;
mod shared;
mod slots;
mod stalls;

#[cfg(test)]
pub(crate) mod tests;

pub use direct::DirectSender;
pub use dispatcher::Dispatcher;
pub use metrics::Metrics;
pub use options::{BuildError, Options, Ports};
pub use shared::Handle;
