//! The metrics of the built-in store's size and history.

use hub_core::port::StoreStatus;
use hub_core::time::Timestamp;
use prometheus::{
    Gauge, IntCounter, Registry, register_gauge_with_registry, register_int_counter_with_registry,
};

pub(crate) struct Metrics {
    used: Gauge,
    limit: Gauge,
    history: Gauge,
    full_in: Gauge,
    pub(crate) trimmed: IntCounter,
    pub(crate) erasure_pending: Gauge,
}

impl Metrics {
    pub(crate) fn register(registry: &Registry) -> prometheus::Result<Self> {
        Ok(Self {
            used: register_gauge_with_registry!(
                "hub_store_used_bytes",
                "Size of the data in the built-in store, in bytes",
                registry
            )?,
            limit: register_gauge_with_registry!(
                "hub_store_limit_bytes",
                "Size above which the oldest finished messages are deleted, in bytes; +Inf without a limit",
                registry
            )?,
            history: register_gauge_with_registry!(
                "hub_store_history_seconds",
                "How far back the built-in store has all finished messages, in seconds",
                registry
            )?,
            full_in: register_gauge_with_registry!(
                "hub_store_full_in_seconds",
                "Time until the store fills the disk at its growth of the last hour, in seconds; +Inf if it does not",
                registry
            )?,
            trimmed: register_int_counter_with_registry!(
                "hub_store_trimmed_messages_total",
                "Finished messages that this node deleted for the byte limit while it led",
                registry
            )?,
            erasure_pending: register_gauge_with_registry!(
                "hub_store_erasure_pending_seconds",
                "Age of the first erasure whose content this node's database file may still hold, in seconds; 0 if none",
                registry
            )?,
        })
    }

    pub(super) fn update(&self, status: &StoreStatus, now: Timestamp) {
        self.used.set(status.used_bytes as f64);
        self.limit.set(status.limit_bytes.map_or(f64::INFINITY, |bytes| bytes as f64));
        self.history.set(status.history_since.map_or(0.0, |since| now.since(since).as_secs_f64()));
        self.full_in.set(status.full_in.map_or(f64::INFINITY, |time| time.as_secs_f64()));
    }
}
