//! Makes HTTP calls to services, and only to addresses that a guard permits. Deliveries, health checks and
//! calls to participants go through this crate, and nothing else in the hub calls an address that its users
//! provide.

mod body;
mod client;
mod connections;
mod connector;
mod dialer;
mod dns;
mod failure;
mod guard;
mod participant_response;
mod pool;
mod proxy;
mod retry_after;
mod sockets;
mod spans;
mod tunnel;

pub mod delivery;
pub mod participant;
pub mod signature;

#[cfg(test)]
mod tests;

pub use body::{BodyEnd, MAX_DRAINED_BODY, MAX_KEPT_BODY, SendState};
pub use client::{BodyWait, Call, CallResponse, FullResponse, HUB_USER_AGENT, Options, Outbound};
pub use dialer::{Dialer, Socket};
pub use dns::{ResolveError, Resolver, SystemResolver};
pub use failure::BuildError;
pub use guard::{AllowAll, Guard};
pub use proxy::Proxies;
pub use retry_after::retry_after;
pub use spans::{trace_request, trace_response};
