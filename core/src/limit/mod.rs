//! Rate limits: how many messages may be sent in a given time, and the pure decision over one request's demands.

mod decide;
mod gcra;
mod rate;
mod request;

pub use decide::decide;
pub use gcra::Gcra;
pub use rate::{MAX_PERMITS, Rate};
pub use request::{DemandResult, LimitDecision, LimitKey, LimitOutcome, LimitRequest, PermitDemand};
