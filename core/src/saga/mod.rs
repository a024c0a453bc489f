//! Sagas: steps that run one after the other, and are undone in reverse order if one fails.
//!
//! A saga has one current [`Move`], which is one message with a derived id. The leader sends that message,
//! watches it, and reports its end. The report makes the next move. So each decision is durable before its
//! message exists, and a new leader only has to send the current message again.
//!
//! A step can also [`Wait`] for a [`Signal`]. Meanwhile its saga has no message, only a deadline.

mod definition;
mod end;
mod instruction;
mod kept_replies;
mod observation;
mod record;
mod repeat;
mod signal;
mod table;
#[cfg(test)]
pub(crate) mod tests;
mod transition;

pub use definition::{Definition, MAX_DEFINITION_BYTES, MAX_STEPS, MAX_TIMEOUT_S, MAX_WAIT_S, Step};
pub use instruction::Instruction;
pub use kept_replies::NO_ROOM_FOR_REPLY_ERROR;
pub use observation::{Observation, TARGET_IS_TOPIC_ERROR};
pub use record::{Cause, Move, Outcome, Progress, Report, Resolution, Saga, Status, StuckReason};
pub use signal::{LateSignal, MAX_SIGNAL_BYTES, Signal, SignalContent, Wait};
pub use table::{Limits, RETENTION, Sagas};
pub use transition::Refused;
