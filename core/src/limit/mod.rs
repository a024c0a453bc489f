//! Limits: the rates of messages with the pure decision over one request's demands, and what all callers
//! share.

mod decide;
mod gcra;
mod rate;
mod request;
mod shared;

pub use decide::decide;
pub use gcra::Gcra;
pub use rate::{MAX_PERMITS, Rate};
pub use request::{DemandResult, LimitDecision, LimitKey, LimitOutcome, LimitRequest, PermitDemand, Rates};
pub use shared::OwnerUsage;
