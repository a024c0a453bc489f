//! Builds the store and its service from their settings.

use std::sync::Arc;

use super::accept::Queue;
use super::backlog::Parts;
use super::claim::Looks;
use super::inner::Inner;
use super::link::Link;
use super::load::Loads;
use super::options::{Options, Ports};
use super::pool::Pool;
use super::service::Service;
use super::setup::{self, SetupError};
use super::signals::Signals;
use super::store::Store;
use super::sweep::{LastDrop, PrunedUpTo};
use super::unsent::Unsent;
use super::writes::Writes;
use crate::lines::SharedLines;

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
        let first = i64::try_from(ports.ids.below(1 << 40)).unwrap_or(0);
        let first = (first << 22) + i64::try_from(ports.node.0 % 1_021).unwrap_or(0) * 4_096 + 1;
        let pool = Arc::new(Pool::new(options, connections, Arc::clone(&ports.clock)));
        let inner = Arc::new(Inner {
            work: Link::new(&pool, connections - reads - 1).and_show(ports.metrics.of("work")),
            own: Link::new(&pool, 1).for_reads(),
            reads: Link::new(&pool, reads).for_reads().and_show(ports.metrics.of("reads")),
            writes: Writes::default(),
            unsent: Unsent::default(),
            queue: Queue::default(),
            signals: Signals::default(),
            parts: Parts::new(first),
            loads: Loads::default(),
            lines: SharedLines::default(),
            looks: Looks::default(),
            last_drop: LastDrop::default(),
            pruned_up_to: PrunedUpTo::default(),
            options: self,
            ports,
        });
        Ok((Service::new(Arc::clone(&inner)), Store::new(inner)))
    }
}
