//! Keeps the built-in store within its disk. Every node measures its store, and the leader of the messages
//! deletes the oldest history. [`hub_core::history`] has the rules. Every node compacts its store after an
//! erasure.

mod compaction;
mod horizon;
mod metrics;
mod monitor;
mod trimmer;

pub(crate) use compaction::CompactionWorker;
pub(crate) use horizon::follow_retention;
pub(crate) use metrics::Metrics;
pub(crate) use monitor::{StoreMonitor, folder_size};
pub(crate) use trimmer::HistoryTrimmer;
