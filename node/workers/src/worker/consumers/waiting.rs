//! The consumers that wait for messages on this node. One of a target is woken at a time, so that they do not all ask the store
//! for the same message.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::port::ConsumerQueue;
use parking_lot::Mutex;
use prometheus::IntGauge;
use tokio::sync::Notify;

use crate::worker::failure_log::log_failure;

/// How often the store is asked for due messages while consumers wait. It does not report retries that become due, leases that
/// expire, or every message that other nodes accept.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The waiting consumers, by service.
pub struct WaitingConsumers {
    /// The map holds one reference to each entry, and each consumer another.
    targets: Mutex<HashMap<ServiceName, Arc<Notify>>>,
    added: Notify,
    gauge: IntGauge,
}

/// A consumer that waits, until this is dropped.
pub(super) struct WaitingConsumer<'a> {
    all: &'a WaitingConsumers,
    target: &'a ServiceName,
    /// `None` only while this is dropped.
    due: Option<Arc<Notify>>,
}

impl WaitingConsumer<'_> {
    /// Waits until the target may have a due message. A signal since the last call is not lost.
    pub(super) async fn woken(&self) {
        if let Some(due) = &self.due {
            due.notified().await;
        }
    }
}

impl Drop for WaitingConsumer<'_> {
    fn drop(&mut self) {
        let mut targets = self.all.targets.lock();
        drop(self.due.take());
        if targets.get(self.target).is_some_and(|due| Arc::strong_count(due) == 1) {
            targets.remove(self.target);
        }
        self.all.gauge.dec();
    }
}

impl WaitingConsumers {
    pub(super) fn new(registry: &prometheus::Registry) -> Result<Self, prometheus::Error> {
        let gauge = IntGauge::new("hub_consumers_waiting", "Calls of consumers that wait for messages")?;
        registry.register(Box::new(gauge.clone()))?;
        Ok(Self { targets: Mutex::default(), added: Notify::new(), gauge })
    }

    /// Wakes one consumer of the target, if any waits.
    pub fn on_due(&self, target: &ServiceName) {
        if let Some(due) = self.targets.lock().get(target) {
            due.notify_one();
        }
    }

    pub(super) fn register<'a>(&'a self, target: &'a ServiceName) -> WaitingConsumer<'a> {
        let due = Arc::clone(self.targets.lock().entry(target.clone()).or_default());
        self.gauge.inc();
        self.added.notify_one();
        WaitingConsumer { all: self, target, due: Some(due) }
    }

    /// Polls the store while consumers wait. Runs until it is dropped.
    pub(super) async fn poll(&self, queue: &dyn ConsumerQueue) {
        loop {
            while self.targets.lock().is_empty() {
                self.added.notified().await;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            match queue.due_targets().await {
                Ok(targets) => targets.iter().for_each(|target| self.on_due(target)),
                Err(error) => log_failure!(%error, "the store could not say what is due for consumers"),
            }
        }
    }
}
