//! Transactions on this node. The node that leads the control group carries out what the state requires; every node reports
//! progress to its clients.
//!
//! `driver` leads or waits, `session` is one term of leading, `report` limits what it reports at once, `caller` calls
//! participants, `reach` tells which participants cannot be asked to vote, `calls` limits the calls to one participant and gets
//! them past its open breaker, `lost` looks for decisions that were lost in a recovery, `held` looks after messages that wait for
//! a decision, `check_back` asks their senders, `news` wakes clients, and `gauges` exports the state as metrics. Nothing here
//! decides: the state machine does.

mod availability;
mod caller;
mod check_back;
mod driver;
mod gauges;
mod held;
mod limiter;
mod lost;
mod metrics;
mod notifier;
mod report;
mod session;

#[cfg(test)]
pub(crate) mod tests;

pub use driver::{Coordinator, Ports};
pub use gauges::TransactionGauges;
pub use notifier::LocalNotifier;
