//! Shares the queue and the backlog limits of a target between flows. A flow is a sender and a tenant.
//!
//! Stores hand out the messages of one priority in the order of their due times, and know nothing of flows.
//! So a new message of a small flow gets an earlier, virtual due time, in two steps:
//!
//! 1. `shares` models a queue that serves all senders in turn, and each sender's tenants in turn. That gives
//!    the message its rank.
//! 2. `profile` knows the due times at some ranks of the real queue. That gives the rank its time.
//!
//! The model counts what this node accepts. If that explains too little of the stored queue, a `sample`
//! replaces it. All of this is an estimate in bounded memory, and may be lost.

mod profile;
mod queue;
mod sample;
mod shares;
#[cfg(test)]
mod tests;

pub use profile::DueProfile;
pub use queue::{FRONT_OF_QUEUE, FairQueue, Measurement, Placement};
pub use sample::{FlowId, FlowSample, SampledMessage};
