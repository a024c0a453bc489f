//! Delivery: attempts, what an answer means, and when to try again.

mod ahead;
mod attempt;
mod lease;
mod outcome;
mod retry;
mod retry_budget;
mod snooze;
mod unreadable;

pub use ahead::{Ahead, AheadLimit, may_wait};
pub use attempt::{Claim, SettleOutcome, Settlement};
pub use lease::{Ack, ConsumerLease, LEASE_EXPIRED_ERROR, LEASE_GRACE_PERIOD, LeaseRefusal, MAX_LEASE, Nack};
pub(crate) use outcome::refuses_content;
pub use outcome::{
    AttemptResult, CertificateFault, Deferral, Evidence, Outcome, Recurrence, TargetResponse, TransportError,
    status_error_message,
};
pub use retry::{RetryPolicy, retry_before_expiry};
pub use retry_budget::RetryBudget;
pub use snooze::Snooze;
pub use unreadable::{RetryState, Unreadable};
