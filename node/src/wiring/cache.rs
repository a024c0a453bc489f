//! The cache that the nodes share: Redis if configured, otherwise each node's own cache.

use std::sync::Arc;

use hub_core::error::code;
use hub_core::limit::{Rate, Rates};
use hub_core::port::{BreakerProjection, Check, CheckStatus, SharedCache};
use hub_node_workers::control_port::StoreChecks;
use hub_node_workers::lifecycle::{OnCancel, OnError, Stage, TaskKind};
use hub_raft::Peers;
use hub_storage::memory::LocalCache;
use hub_storage::redis::{self, CacheMode, Handle};

use crate::cache::options;
use crate::config::Limits;
use crate::context::{NodeContext, metrics_error};
use crate::error::CodedError;
use crate::identity::Identity;
use crate::telemetry::CacheCollector;

const TASK: TaskKind =
    TaskKind { name: "redis", stage: Stage::Base, on_error: OnError::StopNode, on_cancel: OnCancel::Drop };

/// The shared cache of a node.
pub(crate) struct Cache {
    /// The cache that requests use.
    pub port: Arc<dyn SharedCache>,
    redis: Option<Handle>,
}

impl Cache {
    /// Adds the state of the cache to `others` if it is Redis. The worst state it reports is degraded.
    #[must_use]
    pub(crate) fn checks(&self, others: StoreChecks) -> StoreChecks {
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
    pub(crate) fn permits(&self, context: &NodeContext, single_dispatcher: bool) -> Arc<dyn SharedCache> {
        if single_dispatcher {
            Arc::new(LocalCache::new(context.dyn_clock(), Arc::new(|| 1)))
        } else {
            Arc::clone(&self.port)
        }
    }

    /// The projection of the breakers, if the cache is Redis.
    #[must_use]
    pub(crate) fn projection(&self) -> Option<Arc<dyn BreakerProjection>> {
        let redis = self.redis.as_ref()?;
        Some(Arc::new(redis::RedisBreakerProjection::new(redis)))
    }
}

/// Starts the configured cache. An unavailable Redis does not prevent the start.
///
/// # Errors
/// A setting cannot be used, or metrics cannot be registered.
pub(crate) fn start(context: &NodeContext, identity: &Identity, peers: &Peers) -> Result<Cache, CodedError> {
    let live = peers.clone();
    let local = LocalCache::new(context.dyn_clock(), Arc::new(move || live.live().len() + 1));
    let Some(mut options) = options(&context.config, identity.cluster.unwrap_or_default())? else {
        return Ok(Cache { port: Arc::new(local), redis: None });
    };
    options.generation = identity.generation;
    let ports = redis::Ports { clock: context.dyn_clock(), ids: Arc::clone(&context.ids), local };
    let (service, handle) = options.build(ports).map_err(|error| ca_file_error(&error))?;
    let collector = CacheCollector::new(handle.clone()).map_err(metrics_error)?;
    context.registry.register(Box::new(collector)).map_err(metrics_error)?;
    context.tasks.spawn_once(TASK, |tokens| async move {
        service.run(tokens.soft).await;
        Ok(())
    });
    Ok(Cache { port: Arc::new(handle.clone()), redis: Some(handle) })
}

fn ca_file_error(error: &redis::ClientError) -> CodedError {
    CodedError::new(code::CONFIG, format!("redis.ca_file: {error}"))
}

#[must_use]
pub(crate) fn rates(limits: &Limits) -> Rates {
    Rates {
        caller: Rate::per_second(limits.caller_per_second, limits.caller_burst),
        target: Rate::per_second(limits.target_per_second, limits.target_burst),
    }
}

fn readiness_check(mode: &CacheMode) -> Check {
    let (status, detail) = match mode {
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
