//! Transactions on this node. The node that leads the control group carries out what the state requires;
//! every node reports progress to its clients.
//!
//! `coordinator` leads or waits, `session` is one term of leading, `caller` calls participants, `limiter`
//! limits the calls to one participant and gets them past its open breaker, `lost` looks for decisions that
//! were lost in a recovery, `held` resolves messages that wait for a decision, `check_back` asks their
//! senders, `notifier` wakes clients, and `gauges` exports the state as metrics. Nothing here decides: the
//! state machine does.

mod caller;
mod check_back;
mod coordinator;
mod gauges;
mod held;
mod limiter;
mod lost;
mod metrics;
mod notifier;
mod session;

#[cfg(test)]
pub(crate) mod tests;

pub use coordinator::{Coordinator, Ports};
pub use gauges::TransactionGauges;
pub use notifier::LocalNotifier;
