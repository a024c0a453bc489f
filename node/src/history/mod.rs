//! Keeps the built-in store within its disk. Every node measures its store, and the leader of the messages deletes the oldest
//! history. [`hub_core::history`] has the rules.

mod metrics;
mod monitor;
mod trimmer;

pub(crate) use metrics::Metrics;
pub(crate) use monitor::{StoreMonitor, folder_size};
pub(crate) use trimmer::HistoryTrimmer;
