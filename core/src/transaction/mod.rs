//! Distributed transactions: two-phase commit as a state machine that the control group replicates.
//!
//! Everything here is pure. `record` is a transaction as the cluster has agreed on it, `transition` its
//! steps, `table` all transactions, and `response` the meaning of participants' responses. The node that
//! leads the control group calls the participants and reports their responses here; it decides nothing by
//! itself.

mod branch;
mod id;
mod record;
mod refused;
mod response;
mod table;
mod transition;

pub use branch::{
    Branch, BranchEnd, MAX_CALL_TIMEOUT_MS, MAX_TEXT_BYTES, MIN_CALL_TIMEOUT_MS, Participant, Vote,
};
pub use id::TransactionId;
pub use record::{Decision, Outcome, Phase, RECOVERY_TERM_STEP, Reason, RequestedPhase, Status, Transaction};
pub use refused::Refused;
pub use response::{BranchState, Call, CallResult, Phase2Result, PrepareResult, RecoveryStatus};
pub use table::{MAX_PARTICIPANT_METADATA_TOTAL, MAX_TRANSACTIONS, Pause, RETENTION, Transactions};
pub use transition::{
    Begin, Context, MAX_BRANCHES, MAX_MESSAGES, MAX_METADATA_BYTES, MAX_PARTICIPANT_METADATA_BYTES,
    MAX_TIMEOUT_S, PREPARE_TIMEOUT, PREPARED_TIMEOUT,
};
