//! The cache that the nodes share: Redis if configured, otherwise each node's own cache.

use std::sync::Arc;

use hub_api::Rates;
use hub_core::error::code;
use hub_core::limit::Rate;
use hub_core::port::{BreakerProjection, Check, CheckStatus, SharedCache};
use hub_node_workers::control_port::StoreChecks;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::Peers;
use hub_storage::memory::LocalCache;
use hub_storage::redis::{self, CacheMode, CacheStats, Endpoint, Handle, Options};
use parking_lot::Mutex;
use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{IntCounterVec, IntGauge, Opts};

use crate::ca_certs::read_ca_file;
use crate::config::{Config, Limits};
use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::identity::Identity;

const TASK: TaskKind =
    TaskKind { name: "redis", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// The shared cache of a node.
pub struct Cache {
    /// The cache that requests use.
    pub port: Arc<dyn SharedCache>,
    redis: Option<Handle>,
}

impl Cache {
    /// Adds the state of the cache to `others` if it is Redis. The worst state it reports is degraded.
    #[must_use]
    pub fn checks(&self, others: StoreChecks) -> StoreChecks {
        match self.redis.clone() {
            Some(redis) => Arc::new(move || {
                let mut checks = others();
                checks.push(readiness_check(&redis.mode()));
                checks
            }),
            None => others,
        }
    }

    /// The cache that counts the rates of targets. If one node delivers for all, the counts are not shared.
    #[must_use]
    pub fn permits(&self, context: &NodeContext, single_dispatcher: bool) -> Arc<dyn SharedCache> {
        if single_dispatcher {
            Arc::new(LocalCache::new(context.dyn_clock(), Arc::new(|| 1)))
        } else {
            Arc::clone(&self.port)
        }
    }

    /// Where copies of breakers are stored, if the cache is Redis.
    #[must_use]
    pub fn projection(&self) -> Option<Arc<dyn BreakerProjection>> {
        let redis = self.redis.as_ref()?;
        Some(Arc::new(redis::RedisBreakerProjection::new(redis)))
    }
}

/// Starts the configured cache. An unavailable Redis does not prevent the start.
///
/// # Errors
/// A setting cannot be used, or metrics cannot be registered.
pub fn start(context: &NodeContext, identity: &Identity, peers: &Peers) -> Result<Cache, CodedError> {
    let live = peers.clone();
    let local = LocalCache::new(context.dyn_clock(), Arc::new(move || live.live().len() + 1));
    let Some(mut options) = options(&context.config, identity.cluster.unwrap_or_default())? else {
        return Ok(Cache { port: Arc::new(local), redis: None });
    };
    options.generation = identity.generation;
    let ports = redis::Ports { clock: context.dyn_clock(), ids: Arc::clone(&context.ids), local };
    let (service, handle) = options.build(ports).map_err(|fault| ca_file_error(&fault))?;
    let collector = CacheCollector::new(handle.clone()).map_err(metrics_error)?;
    context.registry.register(Box::new(collector)).map_err(metrics_error)?;
    context.tasks.spawn_once(TASK, |tokens| async move {
        service.run(tokens.soft).await;
        Ok(())
    });
    Ok(Cache { port: Arc::new(handle.clone()), redis: Some(handle) })
}

/// The configured connection to Redis; `None` if there is none. Each cluster has its own keys; the braces keep them together
/// if keys are spread over several servers.
///
/// # Errors
/// The URL or the file of authorities cannot be used.
pub fn options(config: &Config, cluster: u128) -> Result<Option<Options>, CodedError> {
    let settings = &config.redis;
    let Some(url) = &settings.url else { return Ok(None) };
    let endpoint = Endpoint::parse(url.expose())
        .map_err(|error| CodedError::new(code::CONFIG, format!("redis.url: {error}")))?;
    let mut options = Options::new(endpoint, format!("{}:{{{cluster:032x}}}", settings.prefix));
    options.timeout = settings.timeout;
    options.authorities = read_ca_file("redis.ca_file", settings.ca_file.as_deref())?.map(String::into_bytes);
    Ok(Some(options))
}

fn ca_file_error(fault: &redis::ClientError) -> CodedError {
    CodedError::new(code::CONFIG, format!("redis.ca_file: {fault}"))
}

/// The configured rates.
#[must_use]
pub fn rates(limits: &Limits) -> Rates {
    Rates {
        caller: Rate::per_second(limits.caller_per_second, limits.caller_burst),
        target: Rate::per_second(limits.target_per_second, limits.target_burst),
    }
}

fn readiness_check(standing: &CacheMode) -> Check {
    let (status, detail) = match standing {
        CacheMode::Starting => (CheckStatus::Degraded, "redis has not been asked yet".to_owned()),
        CacheMode::Shared => (CheckStatus::Ok, "redis answers".to_owned()),
        CacheMode::Local(reason) => {
            let detail =
                format!("redis is not used ({reason}): each node limits rates by itself, to its share");
            (CheckStatus::Degraded, detail)
        }
    };
    Check { name: "cache", status, detail }
}

/// The counters of the cache, read whenever metrics are collected.
struct CacheCollector {
    redis: Handle,
    up: IntGauge,
    decisions: IntCounterVec,
    fallbacks: IntCounterVec,
    reads: IntCounterVec,
    /// Allows one reader at a time, because the counters are advanced to the cache's counts.
    collect_lock: Mutex<()>,
}

impl CacheCollector {
    fn new(redis: Handle) -> Result<Self, prometheus::Error> {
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
