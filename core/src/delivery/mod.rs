//! Delivery: attempts, what an answer means, when to try again, and whether a target may be called now.

mod admission;
mod attempt;
mod lease;
mod outcome;
mod retry;
mod retry_budget;
mod snooze;
mod unreadable;

pub use admission::{Admission, may_call};
pub use attempt::{Claim, SettleOutcome, Settlement};
pub use lease::{Ack, ConsumerLease, LEASE_EXPIRED_ERROR, LEASE_GRACE_PERIOD, LeaseRefusal, MAX_LEASE, Nack};
pub(crate) use outcome::refuses_content;
pub use outcome::{
    AttemptOutcome, AttemptResult, CertificateFault, DeadReason, Deferral, Evidence, Outcome, Recurrence,
    TargetResponse, TransportError, status_error_message,
};
pub use retry::{RetryPolicy, retry_before_expiry};
pub use retry_budget::RetryBudget;
pub use snooze::Snooze;
pub use unreadable::{RetryState, Unreadable};
