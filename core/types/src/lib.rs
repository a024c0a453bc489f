//! The types that the hub shares with its clients: ids, error codes, and the bodies of requests and
//! responses.
//!
//! The Rust client compiles this crate, so it holds no state machine and depends on little.

#![warn(missing_docs)]

pub mod access;
pub mod audit;
pub mod backoff;
pub mod breaker;
pub mod browser;
pub mod cluster;
pub mod command;
pub mod consumer;
pub mod dead_letter;
pub mod enums;
pub mod erasure;
pub mod error;
pub mod hash;
pub mod health;
pub mod id;
pub mod job;
pub mod login;
pub mod message;
pub mod origin;
pub mod overview;
pub mod parse;
pub mod pattern;
pub mod problem;
pub mod raw_json;
pub mod relay;
pub mod revocation;
pub mod saga;
pub mod schedule;
pub mod service;
pub mod session;
pub mod shell;
pub mod size;
pub mod stats;
pub mod target_reason;
pub mod time;
pub mod timeline;
pub mod topic;
pub mod transaction;
pub mod webhook;
