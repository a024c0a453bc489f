//! Metrics of the cache that the nodes share in Redis.

use hub_storage::redis::{CacheMode, CacheStats, Handle};
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Opts};

/// The counters of the cache, read whenever metrics are collected.
pub struct CacheCollector {
    redis: Handle,
    up: IntGauge,
    decisions: IntCounterVec,
    fallbacks: IntCounterVec,
    reads: IntCounterVec,
    /// Allows one reader at a time, because the counters are advanced to the cache's counts.
    collect_lock: Mutex<()>,
}

impl CacheCollector {
    /// Reads the counters of this cache.
    ///
    /// # Errors
    /// Never in practice: the names of the metrics are legal.
    pub fn new(redis: Handle) -> Result<Self, prometheus::Error> {
        let counter =
            |name: &str, help: &str, labels: &[&str]| IntCounterVec::new(Opts::new(name, help), labels);
        Ok(Self {
            redis,
            up: IntGauge::new("hub_cache_up", "1 if Redis is the shared cache, 0 otherwise")?,
            decisions: counter(
                "hub_cache_decisions_total",
                "Rate limit decisions, by who made them: redis or node",
                &["by"],
            )?,
            fallbacks: counter(
                "hub_cache_failures_total",
                "Times this node stopped using Redis after a failure",
                &[],
            )?,
            reads: counter(
                "hub_cache_reads_total",
                "Messages looked up in the cache, by result: hit or miss",
                &["result"],
            )?,
            collect_lock: Mutex::default(),
        })
    }
}

impl Collector for CacheCollector {
    fn desc(&self) -> Vec<&Desc> {
        let counters = [&self.decisions, &self.fallbacks, &self.reads].into_iter().flat_map(Collector::desc);
        self.up.desc().into_iter().chain(counters).collect()
    }

    fn collect(&self) -> Vec<MetricFamily> {
        let _reading = self.collect_lock.lock();
        let CacheStats { shared, local, fallbacks, hits, misses } = self.redis.counts();
        self.up.set(i64::from(self.redis.mode() == CacheMode::Shared));
        for (counter, label, count) in [
            (&self.decisions, &["redis"][..], shared),
            (&self.decisions, &["node"], local),
            (&self.fallbacks, &[], fallbacks),
            (&self.reads, &["hit"], hits),
            (&self.reads, &["miss"], misses),
        ] {
            let counter = counter.with_label_values(label);
            counter.inc_by(count.saturating_sub(counter.get()));
        }
        let counters =
            [&self.decisions, &self.fallbacks, &self.reads].into_iter().flat_map(Collector::collect);
        self.up.collect().into_iter().chain(counters).collect()
    }
}
