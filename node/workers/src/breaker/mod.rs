//! Circuit breakers on this node: what it observes of its targets, whether it may call them, what it reports
//! to the cluster, and, while it leads, the timer of all breakers.
//!
//! `table` keeps the observations, decides without waiting for anybody, and chooses instances. `guard` is a
//! delivery that it let through. `worker` reports to the cluster and runs the timer, and `metrics` counts.

mod guard;
mod metrics;
mod options;
mod table;
mod worker;

#[cfg(test)]
pub(crate) mod tests;

pub use guard::{CallDetails, CallEnd, CallGuard, EarlierAttempts};
pub use options::{Options, Ports};
pub use table::{ConcurrencyLimit, Handle};
pub use worker::BreakerWorker;
