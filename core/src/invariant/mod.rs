//! Invariants: written once, used by property tests, cluster tests and `debug_assert!`.

mod breaker;
mod control;
mod control_step;
mod ensure;
mod message;
mod transaction;

pub use breaker::{breaker, breaker_step};
pub use control::control;
pub use control_step::control_step;
pub use message::{StoredMessage, backlog, backlogs, message, message_step};
pub use transaction::{transaction, transaction_step, transactions, transactions_step};
