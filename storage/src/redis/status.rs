//! Whether Redis or this node decides, and how often each has done so.

use std::sync::atomic::{AtomicU64, Ordering};

/// Who decides now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheMode {
    /// Redis has not been asked yet.
    Starting,
    /// Redis decides, for the whole cluster.
    Shared,
    /// This node decides, for its share, for this reason.
    Local(String),
}

/// Counts since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheStats {
    /// Requests that Redis decided.
    pub shared: u64,
    /// Requests that this node decided by itself.
    pub local: u64,
    /// How often this node took over from Redis.
    pub fallbacks: u64,
    /// Messages served from the cache.
    pub hits: u64,
    /// Messages that were not in the cache.
    pub misses: u64,
}

#[derive(Default)]
pub(super) struct Counters {
    pub(super) shared: AtomicU64,
    pub(super) local: AtomicU64,
    pub(super) fallbacks: AtomicU64,
    pub(super) hits: AtomicU64,
    pub(super) misses: AtomicU64,
}

impl Counters {
    pub(super) fn increment(counter: &AtomicU64) {
        counter.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn snapshot(&self) -> CacheStats {
        let value = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        CacheStats {
            shared: value(&self.shared),
            local: value(&self.local),
            fallbacks: value(&self.fallbacks),
            hits: value(&self.hits),
            misses: value(&self.misses),
        }
    }
}
