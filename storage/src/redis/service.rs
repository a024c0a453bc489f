//! The shared cache: uses Redis while it answers, and this node's own limits while it does not. No request
//! waits for Redis longer than the configured time, and after the first timeout none waits at all.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::backoff::Backoff;
use hub_core::id::MessageId;
use hub_core::limit::{LimitDecision, LimitRequest};
use hub_core::message::Record;
use hub_core::port::{CacheError, Clock, IdSource, SharedCache, is_cacheable};
use parking_lot::Mutex;
use redis::RedisResult;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::client::CacheClient;
use super::error::ClientError;
use super::options::{Options, Ports};
use super::router::Connection;
use super::status::{CacheMode, CacheStats, Counters};
use crate::memory::LocalCache;

/// How often Redis is asked when there are no requests, so that a failure is noticed and the connection stays
/// open.
const HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Time limit for the service's own calls, for which no request waits.
const HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum time for which this node decides by itself; doubled while Redis keeps failing.
const INITIAL_BACKOFF: Duration = Duration::from_secs(1);
/// The maximum of that time.
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// Redis counts as stable again after it has answered for this long.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(15);

/// The handle for requests. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Inner>);

/// Monitors Redis.
pub struct Service(Arc<Inner>);

struct Inner {
    client: CacheClient,
    local: LocalCache,
    clock: Arc<dyn Clock>,
    ids: Arc<dyn IdSource>,
    /// The address without credentials.
    address: String,
    /// Whether Redis decides: mirrors `mode`, but without a lock.
    shared: AtomicBool,
    mode: Mutex<CacheMode>,
    /// Notifies the service that Redis has failed.
    failed: Notify,
    counters: Counters,
}

pub(super) fn build(client: CacheClient, options: Options, ports: Ports) -> (Service, Handle) {
    let inner = Arc::new(Inner {
        client,
        local: ports.local,
        clock: ports.clock,
        ids: ports.ids,
        address: options.endpoint.to_string(),
        shared: AtomicBool::new(false),
        mode: Mutex::new(CacheMode::Starting),
        failed: Notify::new(),
        counters: Counters::default(),
    });
    (Service(Arc::clone(&inner)), Handle(inner))
}

impl Inner {
    fn is_shared(&self) -> bool {
        self.shared.load(Ordering::Acquire)
    }

    /// Sets who decides; returns the previous value.
    fn set_mode(&self, mode: CacheMode) -> CacheMode {
        let mut current = self.mode.lock();
        self.shared.store(mode == CacheMode::Shared, Ordering::Release);
        std::mem::replace(&mut *current, mode)
    }

    fn switch_to_shared(&self) {
        self.set_mode(CacheMode::Shared);
        tracing::info!(
            redis = self.address,
            "redis is the shared cache: rates are limited for the whole cluster"
        );
    }

    /// Switches to this node's own limits. Logged once, until Redis answers again.
    fn fall_back(&self, fault: &ClientError) {
        let before = self.set_mode(CacheMode::Local(fault.to_string()));
        if matches!(before, CacheMode::Local(_)) {
            return;
        }
        Counters::increment(&self.counters.fallbacks);
        tracing::warn!(
            redis = self.address,
            reason = %fault,
            "redis is not the shared cache for now: each node limits rates by itself, to its share; nothing else changes"
        );
        self.failed.notify_one();
    }
}

impl Service {
    /// Runs until `stop`.
    pub async fn run(self, stop: CancellationToken) {
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.0.supervise() => {}
        }
    }
}

impl Inner {
    async fn supervise(&self) {
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        loop {
            while let Err(error) = self.client.health_check(HEALTH_CHECK_TIMEOUT).await {
                self.fall_back(&error);
                if matches!(error, ClientError::Password) {
                    self.client.reload_url().await;
                }
                self.reconnect();
                self.sleep_with_jitter(backoff.next_delay()).await;
            }
            self.switch_to_shared();
            let shared_since = self.clock.instant();
            self.monitor_until_failure().await;
            if self.clock.instant().saturating_duration_since(shared_since) >= BACKOFF_RESET_AFTER {
                backoff.reset();
            } else {
                backoff.advance();
            }
            self.reconnect();
            self.sleep_with_jitter(backoff.current()).await;
        }
    }

    async fn monitor_until_failure(&self) {
        while self.is_shared() {
            tokio::select! {
                () = self.failed.notified() => {}
                () = tokio::time::sleep(HEALTH_CHECK_INTERVAL) => {
                    if let Err(error) = self.client.health_check(HEALTH_CHECK_TIMEOUT).await {
                        self.fall_back(&error);
                    }
                }
            }
        }
    }

    fn reconnect(&self) {
        if let Err(fault) = self.client.reconnect() {
            tracing::debug!(%fault, "cannot prepare a new connection");
        }
    }

    /// Sleeps for `delay` and up to a quarter more, so that the nodes do not all come back at once.
    async fn sleep_with_jitter(&self, delay: Duration) {
        let quarter = u64::try_from(delay.as_millis() / 4).unwrap_or(0);
        tokio::time::sleep(delay + Duration::from_millis(self.ids.random_below(quarter))).await;
    }
}

impl Handle {
    /// Who decides now: Redis or this node.
    #[must_use]
    pub fn mode(&self) -> CacheMode {
        self.0.mode.lock().clone()
    }

    /// The counts since the start.
    #[must_use]
    pub fn counts(&self) -> CacheStats {
        self.0.counters.snapshot()
    }

    /// The address of Redis, without user and password.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.0.address
    }

    pub(super) fn namespace(&self) -> &str {
        self.0.client.namespace()
    }

    pub(super) fn generation(&self) -> u64 {
        self.0.client.generation()
    }

    /// Runs a command for which no request waits. If it fails, Redis is still used for requests. While Redis
    /// is not being used, the command is not run.
    pub(super) async fn execute<T, F>(
        &self,
        deadline: Instant,
        command: impl Fn(Connection) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = RedisResult<T>>,
    {
        match self.mode() {
            CacheMode::Shared => {
                let limit = deadline.saturating_duration_since(self.0.clock.instant());
                self.0.client.call(limit, command).await
            }
            CacheMode::Starting => Err(ClientError::NotConnected),
            CacheMode::Local(reason) => Err(ClientError::Bypassed(reason)),
        }
    }
}

/// Never fails: if Redis does not answer, this node decides.
#[async_trait]
impl SharedCache for Handle {
    async fn take_permits(&self, request: &LimitRequest) -> Result<LimitDecision, CacheError> {
        let inner = &self.0;
        if inner.is_shared() {
            match inner.client.take(request).await {
                Ok(decision) => {
                    Counters::increment(&inner.counters.shared);
                    return Ok(decision);
                }
                Err(error) => inner.fall_back(&error),
            }
        }
        Counters::increment(&inner.counters.local);
        Ok(inner.local.take_permits(request))
    }

    async fn get_finished(&self, id: MessageId) -> Result<Option<Record>, CacheError> {
        let inner = &self.0;
        if !inner.is_shared() {
            return Ok(None);
        }
        let found = inner.client.get_record(id).await.unwrap_or_else(|error| {
            inner.fall_back(&error);
            None
        });
        let found = found.filter(|record| record.message.id == id && is_cacheable(record.status));
        Counters::increment(if found.is_some() { &inner.counters.hits } else { &inner.counters.misses });
        Ok(found)
    }

    async fn put_finished(&self, record: &Record, time: Duration) -> Result<(), CacheError> {
        let inner = &self.0;
        if inner.is_shared()
            && is_cacheable(record.status)
            && let Err(error) = inner.client.put_record(record, time).await
        {
            inner.fall_back(&error);
        }
        Ok(())
    }

    async fn forget_finished(&self, ids: &[MessageId]) {
        let inner = &self.0;
        if inner.is_shared()
            && !ids.is_empty()
            && let Err(error) = inner.client.delete_records(ids).await
        {
            inner.fall_back(&error);
        }
    }
}
