//! Settings of delivery, and how its parts are created.

use std::sync::Arc;
use std::time::Duration;

use hub_core::control::{Command, Reply};
use hub_core::id::NodeId;
use hub_core::port::{Clock, DeliveryQueue, IdSource, Replicator, SharedCache, Tracer};
use hub_core::reloadable::Reloadable;
use hub_core::stats::Recorder;
use hub_outbound::Outbound;

use super::dispatcher::Dispatcher;
use super::metrics::Metrics;
use super::shared::Handle;
use crate::StateReceiver;
use crate::breaker;

/// Settings of delivery.
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum number of concurrent attempts on this node, of which one target gets at most three quarters.
    /// Default 1,024. [`Handle::resize`] changes it later.
    pub slots: u32,
    /// Limit on the contents and metadata of their messages, which is shared and changed in the same way.
    /// Default 64 MiB.
    pub max_bytes: u64,
    /// Retries after the first attempt, unless the message or the service says otherwise; default 12.
    pub max_retries: Reloadable<u8>,
    /// Maximum number of results written in one step; default 500.
    pub settle_batch: usize,
    /// Maximum number of such steps in progress; default 4.
    pub settles_in_flight: usize,
    /// The time from the start of one such step to the next, unless half a batch is waiting. No sender waits
    /// for these writes, so they should leave the store to new messages. If the queue waits for results, a
    /// step also starts whenever no other is in progress. Default 20 ms.
    pub settle_interval: Duration,
    /// Number of targets with their own label in metrics; the others share `(others)`. Default 100.
    pub labelled_targets: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            slots: 1_024,
            max_bytes: 64 << 20,
            max_retries: 12.into(),
            settle_batch: 500,
            settles_in_flight: 4,
            settle_interval: Duration::from_millis(20),
            labelled_targets: 100,
        }
    }
}

/// The ports that the dispatcher depends on.
pub struct Ports {
    pub queue: Arc<dyn DeliveryQueue>,
    /// The control group, which pauses services that are gone.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// The HTTP client for targets.
    pub outbound: Outbound,
    /// Shares the targets' rate limits with other nodes.
    pub permits: Arc<dyn SharedCache>,
    /// Ids and random numbers.
    pub ids: Arc<dyn IdSource>,
    /// This node, for the records of attempts.
    pub node: NodeId,
    /// Records spans of attempts, if there is a trace collector.
    pub tracer: Option<Arc<dyn Tracer>>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
    /// Counts the traffic.
    pub stats: Recorder,
}

/// Delivery could not be created.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// A metric of the same name exists.
    #[error("metrics could not be registered")]
    Metrics(#[from] prometheus::Error),
}

impl Options {
    /// Creates the handle, which the store needs before there is a queue. It grants no slot until the
    /// dispatcher runs and its queue has started.
    #[must_use]
    pub fn handle(
        &self,
        control_state: StateReceiver,
        clock: Arc<dyn Clock>,
        breakers: breaker::Handle,
    ) -> Handle {
        Handle::new(self.slots, self.max_bytes, control_state, clock, breakers)
    }

    /// Creates the dispatcher.
    ///
    /// # Errors
    /// Its metrics are already registered.
    pub fn build(self, handle: &Handle, ports: Ports) -> Result<Dispatcher, BuildError> {
        let metrics = Metrics::register(&ports.metrics, self.labelled_targets)?;
        Ok(Dispatcher::new(self, handle.shared(), ports, metrics))
    }
}
