//! Watches how much of their limit on bytes the dead letters take. Each node reads that from the store
//! itself, so that a send only looks at the last result.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Instant;

use hub_core::id::ServiceName;
use hub_core::message::{DeadLetterLoad, DeadLetterSpace};
use hub_core::port::StoreError;
use parking_lot::RwLock;
use prometheus::{Gauge, Registry, register_gauge_with_registry};

use crate::hub::Hub;

/// How many sizes are read at a time.
const PAGE_SIZE: u32 = 5_000;
/// After adding up sizes, a node relies on the counts for this many times as long as that took.
const IDLE_FACTOR: u32 = 100;

/// The result of a sample.
#[derive(Debug, Default)]
pub(crate) struct DeadLetterStatus {
    pub(crate) load: DeadLetterLoad,
    /// The excessive services whose backlogs are full because their first message has waited too long.
    pub(crate) overdue: BTreeSet<ServiceName>,
}

/// What one sample leaves to the next.
#[derive(Default)]
struct Sampler {
    space: DeadLetterSpace,
    idle_until: Option<Instant>,
}

pub(crate) struct DeadLetterLimit {
    sampler: tokio::sync::Mutex<Sampler>,
    status: RwLock<Arc<DeadLetterStatus>>,
    ratio: Gauge,
}

impl DeadLetterLimit {
    pub(crate) fn register(registry: &Registry) -> Result<Self, prometheus::Error> {
        let ratio = register_gauge_with_registry!(
            "hub_dead_letter_limit_ratio",
            "Share of messages.dead_letter_bytes that all dead letters take; 0 without a limit",
            registry
        )?;
        Ok(Self { sampler: tokio::sync::Mutex::default(), status: RwLock::default(), ratio })
    }

    pub(crate) fn status(&self) -> Arc<DeadLetterStatus> {
        Arc::clone(&self.status.read())
    }
}

impl Hub {
    /// Reads how much space the dead letters take. Call this every few seconds.
    ///
    /// # Errors
    /// The store does not answer. The last result then stays.
    pub async fn sample_dead_letters(&self) -> Result<(), StoreError> {
        let mut sampler = self.dead_letter_limit.sampler.lock().await;
        let limit = self.options.get().dead_letter_bytes;
        let status = match limit {
            Some(limit) => sampler.sample(self, limit).await?,
            None => {
                *sampler = Sampler::default();
                DeadLetterStatus::default()
            }
        };

        self.dead_letter_limit.ratio.set(status.load.ratio);
        *self.dead_letter_limit.status.write() = Arc::new(status);
        Ok(())
    }
}

impl Sampler {
    async fn sample(&mut self, hub: &Hub, limit: u64) -> Result<DeadLetterStatus, StoreError> {
        let backlogs = hub.store_call(hub.deadline(), hub.store.backlogs()).await?;
        let counts = backlogs.into_iter().map(|(service, backlog)| (service, backlog.dead_letters));
        self.space.record_counts(counts, hub.clock.now());

        let started = hub.clock.instant();
        let has_rested = self.idle_until.is_none_or(|until| until <= started);
        for service in self.space.to_measure(has_rested) {
            self.space.record_bytes(&service, add_up(hub, &service).await?);
        }
        let ended = hub.clock.instant();
        self.idle_until = self.idle_until.max(Some(ended + (ended - started) * IDLE_FACTOR));

        let load = self.space.load(limit, hub.clock.now());
        let max_wait = hub.options.get().backlog.age;
        let mut overdue = BTreeSet::new();
        if let Some(max_wait) = max_wait.filter(|_| !load.excessive.is_empty()) {
            let mut waits = hub.store_call(hub.deadline(), hub.store.head_wait_times()).await?;
            waits.retain(|(service, wait)| *wait >= max_wait && load.excessive.contains_key(service));
            overdue.extend(waits.into_iter().map(|(service, _)| service));
        }
        Ok(DeadLetterStatus { load, overdue })
    }
}

/// The bytes of a service's dead letters.
async fn add_up(hub: &Hub, service: &ServiceName) -> Result<u64, StoreError> {
    let (mut bytes, mut before) = (0, None);
    loop {
        let page =
            hub.store_call(hub.deadline(), hub.store.dead_letter_sizes(service, before, PAGE_SIZE)).await?;
        bytes += page.iter().map(|(_, bytes)| bytes).sum::<u64>();
        if page.len() < PAGE_SIZE as usize {
            return Ok(bytes);
        }
        before = page.last().map(|(id, _)| *id);
    }
}
