//! Delivery: attempts, what an answer means, when to try again, and whether a target may be called now.

mod admission;
mod attempt;
mod outcome;
mod retry;

pub use admission::{Admission, may_call};
pub use attempt::{Claim, SettleOutcome, Settlement};
pub use outcome::{
    AttemptOutcome, CertificateFault, DeadReason, Evidence, Outcome, Reaction, Recurrence, TargetAnswer,
    TransportError, UnknownReason, answered,
};
pub use retry::RetryPolicy;
