//! Traffic statistics: who sends how much to whom. Each node counts its own work in memory, and the API adds
//! up their reports.

mod counts;
mod history;
mod last_seen;
mod outboxes;
mod recorder;
mod refusals;
mod report;

pub use counts::Counts;
pub use outboxes::{AgedRelayReport, Outbox, Outboxes, STUCK_AFTER};
pub use recorder::Recorder;
pub use refusals::{REFUSAL_WINDOW, RefusalCount, RefusedSender};
pub use report::{
    Bottlenecks, Concurrency, FlowCounts, NodeReport, PausedTenants, Query, Range, Report, Step,
};
