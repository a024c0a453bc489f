//! The domain of the message hub: its types, its state machines and the ports through which it reaches the
//! outside world.
//!
//! This crate has no I/O, no clock, no randomness and no async runtime; see `port` for how those come in.

pub mod access;
pub mod audit;
pub mod backfill;
pub mod backlog;
pub mod breaker;
pub mod canonical_json;
pub mod codec;
pub mod concurrency;
pub mod control;
pub mod delivery;
mod digest;
pub mod erasure;
pub mod fairness;
pub mod formats;
pub mod history;
pub mod invariant;
pub mod job;
pub mod job_scan;
pub mod json;
pub mod limit;
pub mod log_throttle;
pub mod membership;
pub mod message;
pub mod outlier;
pub mod ownership;
pub mod parse;
pub mod port;
pub mod publication;
pub mod registry;
pub mod reloadable;
pub mod replica;
pub mod saga;
pub mod schedule;
pub mod stats;
pub mod text;
pub mod time;
pub mod topic;
pub mod trace;
pub mod transaction;

pub use hub_types::message::hold;
pub use hub_types::{backoff, error, hash, id, origin, shell, size, target_reason};
