//! The shared cache: uses Redis while it answers, and this node's own limits while it does not. No request waits for Redis
//! longer than the configured time, and after the first timeout none waits at all.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::future::BoxFuture;
use hub_core::id::MessageId;
use hub_core::limit::{Ask, Verdict};
use hub_core::message::Record;
use hub_core::port::{CacheError, Clock, IdSource, SharedCache, can_be_shared};
use parking_lot::Mutex;
use redis::RedisResult;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::fault::Fault;
use super::link::Link;
use super::options::{Options, Ports};
use super::route::Connection;
use super::standing::{Counters, Counts, Standing};
use crate::memory::LocalCache;

/// How often Redis is asked when there are no requests, so that a failure is noticed and the connection stays open.
const QUIET: Duration = Duration::from_secs(5);
/// Time limit for the service's own calls, for which no request waits.
const PATIENCE: Duration = Duration::from_secs(1);
/// Minimum time for which this node decides by itself; doubled while Redis keeps failing.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// The maximum of that time.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// Redis counts as stable again after it has answered for this long.
const SOUND: Duration = Duration::from_secs(15);

/// The handle for requests. Cheap to clone.
#[derive(Clone)]
pub struct Handle(Arc<Inner>);

/// Monitors Redis.
pub struct Service(Arc<Inner>);

struct Inner {
    link: Link,
    local: LocalCache,
    clock: Arc<dyn Clock>,
    ids: Arc<dyn IdSource>,
    /// The address without credentials.
    place: String,
    /// Whether Redis decides: mirrors `standing`, but without a lock.
    shared: AtomicBool,
    standing: Mutex<Standing>,
    /// Notifies the service that Redis has failed.
    fallen: Notify,
    counters: Counters,
}

pub(super) fn build(link: Link, options: Options, ports: Ports) -> (Service, Handle) {
    let inner = Arc::new(Inner {
        link,
        local: ports.local,
        clock: ports.clock,
        ids: ports.ids,
        place: options.endpoint.to_string(),
        shared: AtomicBool::new(false),
        standing: Mutex::new(Standing::Starting),
        fallen: Notify::new(),
        counters: Counters::default(),
    });
    (Service(Arc::clone(&inner)), Handle(inner))
}

impl Inner {
    fn is_shared(&self) -> bool {
        self.shared.load(Ordering::Acquire)
    }

    /// Sets who decides; returns the previous value.
    fn stand(&self, standing: Standing) -> Standing {
        let mut current = self.standing.lock();
        self.shared.store(standing == Standing::Shared, Ordering::Release);
        std::mem::replace(&mut *current, standing)
    }

    /// Switches to Redis.
    fn rise(&self) {
        self.stand(Standing::Shared);
        tracing::info!(
            redis = self.place,
            "redis is the shared cache: rates are limited for the whole cluster"
        );
    }

    /// Switches to this node's own limits. Logged once, until Redis answers again.
    fn fall(&self, fault: &Fault) {
        let before = self.stand(Standing::Local(fault.to_string()));
        if matches!(before, Standing::Local(_)) {
            return;
        }
        Counters::count(&self.counters.falls);
        tracing::warn!(
            redis = self.place,
            reason = %fault,
            "redis is not the shared cache for now: each node limits rates by itself, to its share; nothing else changes"
        );
        self.fallen.notify_one();
    }
}

impl Service {
    /// Runs until `stop`.
    pub fn run(self, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            tokio::select! {
                () = stop.cancelled() => {}
                () = self.0.watch() => {}
            }
        })
    }
}

impl Inner {
    async fn watch(&self) {
        let mut pause = FIRST_PAUSE;
        loop {
            while let Err(fault) = self.link.prove(PATIENCE).await {
                self.fall(&fault);
                self.leave_connection();
                self.rest(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
            self.rise();
            let risen = self.clock.instant();
            self.until_it_fails().await;
            let sound = self.clock.instant().saturating_duration_since(risen) >= SOUND;
            pause = if sound { FIRST_PAUSE } else { (pause * 2).min(LONGEST_PAUSE) };
            self.leave_connection();
            self.rest(pause).await;
        }
    }

    async fn until_it_fails(&self) {
        while self.is_shared() {
            tokio::select! {
                () = self.fallen.notified() => {}
                () = tokio::time::sleep(QUIET) => {
                    if let Err(fault) = self.link.prove(PATIENCE).await {
                        self.fall(&fault);
                    }
                }
            }
        }
    }

    fn leave_connection(&self) {
        if let Err(fault) = self.link.renew() {
            tracing::debug!(%fault, "cannot prepare a new connection");
        }
    }

    /// Sleeps for `pause` and up to a quarter more, so that the nodes do not all come back at once.
    async fn rest(&self, pause: Duration) {
        let quarter = u64::try_from(pause.as_millis() / 4).unwrap_or(0);
        tokio::time::sleep(pause + Duration::from_millis(self.ids.below(quarter))).await;
    }
}

impl Handle {
    /// Who decides now: Redis or this node.
    #[must_use]
    pub fn standing(&self) -> Standing {
        self.0.standing.lock().clone()
    }

    /// The counts since the start.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.0.counters.read()
    }

    /// The address of Redis, without user and password.
    #[must_use]
    pub fn place(&self) -> &str {
        &self.0.place
    }

    pub(super) fn namespace(&self) -> &str {
        self.0.link.namespace()
    }

    pub(super) fn generation(&self) -> u64 {
        self.0.link.generation()
    }

    /// Runs a command for which no request waits. If it fails, Redis is still used for requests. While Redis is not being
    /// used, the command is not run.
    pub(super) async fn ask<T, F>(
        &self,
        deadline: Instant,
        command: impl Fn(Connection) -> F,
    ) -> Result<T, Fault>
    where
        F: Future<Output = RedisResult<T>>,
    {
        match self.standing() {
            Standing::Shared => {
                let limit = deadline.saturating_duration_since(self.0.clock.instant());
                self.0.link.call(limit, command).await
            }
            Standing::Starting => Err(Fault::Unasked),
            Standing::Local(reason) => Err(Fault::GivenUp(reason)),
        }
    }
}

/// Never fails: if Redis does not answer, this node decides.
#[async_trait]
impl SharedCache for Handle {
    async fn take(&self, ask: &Ask) -> Result<Verdict, CacheError> {
        let inner = &self.0;
        if inner.is_shared() {
            match inner.link.take(ask).await {
                Ok(verdict) => {
                    Counters::count(&inner.counters.shared);
                    return Ok(verdict);
                }
                Err(fault) => inner.fall(&fault),
            }
        }
        Counters::count(&inner.counters.local);
        Ok(inner.local.rule(ask))
    }

    async fn ended(&self, id: MessageId) -> Result<Option<Record>, CacheError> {
        let inner = &self.0;
        if !inner.is_shared() {
            return Ok(None);
        }
        let found = inner.link.ended(id).await.unwrap_or_else(|fault| {
            inner.fall(&fault);
            None
        });
        let found = found.filter(|record| record.message.id == id && can_be_shared(record.status));
        Counters::count(if found.is_some() { &inner.counters.hits } else { &inner.counters.misses });
        Ok(found)
    }

    async fn keep_ended(&self, record: &Record, time: Duration) -> Result<(), CacheError> {
        let inner = &self.0;
        if inner.is_shared()
            && can_be_shared(record.status)
            && let Err(fault) = inner.link.keep_ended(record, time).await
        {
            inner.fall(&fault);
        }
        Ok(())
    }
}
