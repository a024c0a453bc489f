//! The HTTP API.

mod audit_quota;
pub mod auth;
mod challenge;
mod current_stats;
mod dead_letter_limit;
pub mod enums;
mod extract;
pub mod health;
mod held_counts;
mod hub;
pub mod json;
mod load;
mod long_poll;
mod metrics;
mod middleware;
mod options;
mod parameters;
mod port_errors;
mod prefix;
pub mod problem;
mod refusal_metrics;
mod refusals;
mod request_log;
mod router;
mod server;
mod sse;
mod startup;
mod swagger;
mod trace;
mod traffic;
pub mod v1;
mod wait_slots;

pub use extract::SESSION_COOKIE;
pub use hub::{ControlGroup, ControlView, Hub, Ports, ShutdownNotice, UrlPolicy};
pub use metrics::Metrics;
pub use options::Options;
pub use router::{document, router};
pub use server::{Server, ServerOptions};
pub use startup::{WaitReason, serve_startup};

// It generates `openapi.json`.
#[cfg(test)]
mod openapi;
