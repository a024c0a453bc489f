//! Settings of breakers, and how their parts are created.

use std::sync::Arc;

use hub_core::breaker::Config;
use hub_core::control::{Command, Reply};
use hub_core::id::NodeId;
use hub_core::port::{Clock, IdSource, Replicator};
use tokio::sync::watch;

use super::metrics::Metrics;
use super::table::Handle;
use super::worker::BreakerWorker;
use crate::StateReceiver;

/// Settings of breakers.
#[derive(Clone, Debug)]
pub struct Options {
    /// The defaults that the cluster should use, and notification of their changes. Those of the leader
    /// apply.
    pub defaults: watch::Receiver<Config>,
    /// Whether every node delivers; the nodes then share the retries that a target gets.
    pub all_deliver: bool,
}

/// What breakers need.
pub struct Ports {
    pub node: NodeId,
    pub control_state: StateReceiver,
    /// Where commands are proposed.
    pub control: Arc<dyn Replicator<Command, Reply>>,
    /// The source of time.
    pub clock: Arc<dyn Clock>,
    /// Request ids.
    pub ids: Arc<dyn IdSource>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
}

impl Options {
    /// Creates the worker, and the handle through which deliveries ask and report.
    ///
    /// # Errors
    /// The metrics are registered already.
    pub fn build(self, ports: Ports) -> Result<(BreakerWorker, Handle), prometheus::Error> {
        let metrics = Metrics::register(&ports.metrics)?;
        let handle = Handle::new(
            ports.node,
            self.all_deliver,
            ports.control_state.clone(),
            Arc::clone(&ports.clock),
            metrics,
        );
        let worker = BreakerWorker::new(self.defaults, ports, handle.shared());
        Ok((worker, handle))
    }
}
