//! Circuit breakers on this node: what it observes of its targets, whether it may call them, what it reports to the cluster,
//! and, while it leads, the timer of all breakers.
//!
//! `table` keeps the observations and decides, without waiting for anybody; `begun` is a delivery that it let
//! through, and chooses the instance that gets it; `worker` reports to the cluster, `timer` finds what is due, `metrics`
//! counts.

mod metrics;
mod options;
mod permit;
mod table;
mod timer;
mod worker;

#[cfg(test)]
pub(crate) mod tests;

pub use options::{Options, Ports};
pub use permit::CallGuard;
pub use table::{ConcurrencyLimit, Handle};
pub use worker::BreakerWorker;
