//! The HTTP API.

pub mod auth;
mod branch_vote;
mod challenge;
mod edge;
mod events;
mod extract;
mod fault;
pub mod health;
mod hub;
pub mod json;
mod load;
mod metrics;
mod options;
mod parameters;
pub mod problem;
mod received;
mod request_log;
mod router;
mod server;
mod startup;
mod swagger;
mod traffic;
pub mod v1;

pub use extract::SESSION_COOKIE;
pub use hub::{ControlGroup, ControlView, Hub, Leaving, Ports, UrlPolicy};
pub use metrics::Metrics;
pub use options::{Options, Rates};
pub use received::{DeliveredMessage, ParticipantAnswer, ParticipantCall};
pub use router::{document, router};
pub use server::{Server, ServerOptions};
pub use startup::{Reason, serve_startup};

// It generates `openapi.json`.
#[cfg(test)]
mod openapi;
