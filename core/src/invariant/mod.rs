//! Invariants: written once, used by property tests, cluster tests and `debug_assert!`.

mod breaker;
mod control;
mod message;
mod transaction;

pub use breaker::{breaker, breaker_step};
pub use control::{control, control_step};
pub use message::{StoredMessage, backlog, backlogs, message, message_step};
pub use transaction::{transaction, transaction_step, transactions, transactions_step};

/// Fails with `what` unless the condition holds.
fn ensure(holds: bool, what: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(what()) }
}
