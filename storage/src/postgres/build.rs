//! Builds the store and its service from their settings.

use std::sync::Arc;

use super::accept::WriteQueue;
use super::backlog::CounterShards;
use super::claim::LeaseScanner;
use super::inner::Inner;
use super::load::LoadTracker;
use super::options::{Options, Ports};
use super::pool::Pool;
use super::pool_handle::PoolHandle;
use super::service::Service;
use super::setup::{self, SetupError};
use super::signals::Signals;
use super::store::Store;
use super::sweep::{PartitionDropTimer, PruneCursor};
use super::unpublished::Unpublished;
use super::write_health::WriteHealth;
use crate::fair_queue::SharedFairQueue;

impl Options {
    /// Builds the store and the service that has to run for it. Connects to nothing yet.
    ///
    /// # Errors
    /// [`SetupError::Url`].
    pub fn build(self, ports: Ports) -> Result<(Service, Store), SetupError> {
        let options = setup::parse(&self.url)?;
        let connections = self.connections.max(4);
        let reads = (connections / 4).max(1);
        // Where this process keeps its own counters.
        let first = i64::try_from(ports.ids.random_below(1 << 40)).unwrap_or(0);
        let first = (first << 22) + i64::try_from(ports.node.0 % 1_021).unwrap_or(0) * 4_096 + 1;
        let pool = Arc::new(Pool::new(options, connections, Arc::clone(&ports.clock)));
        let inner = Arc::new(Inner {
            work: PoolHandle::new(&pool, connections - reads - 1).with_metrics(ports.metrics.for_use("work")),
            probes: PoolHandle::new(&pool, 1).for_reads(),
            reads: PoolHandle::new(&pool, reads).for_reads().with_metrics(ports.metrics.for_use("reads")),
            write_health: WriteHealth::default(),
            unpublished: Unpublished::default(),
            queue: WriteQueue::default(),
            signals: Signals::default(),
            shards: CounterShards::new(first),
            loads: LoadTracker::default(),
            fair_queues: SharedFairQueue::default(),
            lease_scanner: LeaseScanner::default(),
            partition_drop_timer: PartitionDropTimer::default(),
            prune_cursor: PruneCursor::default(),
            options: self,
            ports,
        });
        Ok((Service::new(Arc::clone(&inner)), Store::new(inner)))
    }
}
