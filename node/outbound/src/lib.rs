//! Makes HTTP calls to services, and only to addresses that a guard permits. Deliveries, health checks and calls to participants
//! go through this crate, and nothing else in the hub calls an address that its users provide.

mod body;
mod client;
mod connections;
mod connector;
mod failure;
mod guard;
mod names;
mod reading;
mod retry_after;
mod spans;

pub mod delivery;
pub mod participant;
pub mod signature;

#[cfg(test)]
mod tests;

pub use body::{DRAINED, Departure, Ending, KEPT};
pub use client::{Answer, Call, Heard, Options, Outbound};
pub use failure::BuildError;
pub use guard::{Anywhere, Guard};
pub use names::{ResolveError, Resolver, SystemResolver};
pub use retry_after::retry_after;
pub use spans::{answered, asked};
