//! The consumers that wait for messages on this node. One of a target is woken at a time, so that they do not
//! all ask the store for the same message, and one asks for all while there is none.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::ServiceName;
use hub_core::port::ConsumerQueue;
use parking_lot::Mutex;
use prometheus::{IntGauge, register_int_gauge_with_registry};
use tokio::sync::Notify;

use crate::failure_log::log_failure;

/// How often the store is asked for due messages while consumers wait. It does not report retries that become
/// due, leases that expire, or every message that other nodes accept.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// While a target has no messages, its consumers ask the store themselves this often, so that they learn of
/// its errors.
const IDLE_TAKE_INTERVAL: Duration = Duration::from_secs(5);

/// What the consumers of one target share.
#[derive(Default)]
struct Target {
    due: Notify,
    activity: Mutex<Activity>,
}

#[derive(Clone, Copy, Default)]
enum Activity {
    /// No consumer has asked the store yet.
    #[default]
    Unknown,
    /// The last take has found messages, or has failed.
    Busy,
    /// A take at this time has found nothing, or is in progress after one that has.
    Idle(Instant),
}

/// The waiting consumers, by service.
pub struct WaitingConsumers {
    /// The map holds one reference to each entry, and each consumer another.
    targets: Mutex<HashMap<ServiceName, Arc<Target>>>,
    added: Notify,
    gauge: IntGauge,
}

/// A consumer that waits, until this is dropped.
pub(super) struct WaitingConsumer<'a> {
    all: &'a WaitingConsumers,
    target: &'a ServiceName,
    /// `None` only while this is dropped.
    shared: Option<Arc<Target>>,
}

impl WaitingConsumer<'_> {
    /// Whether it has to ask the store before it waits. If another one has just found nothing, the store's
    /// hints and [`WaitingConsumers::poll`] wake it for whatever has become due since.
    pub(super) fn should_take(&self, now: Instant) -> bool {
        let Some(shared) = &self.shared else { return true };
        let mut activity = shared.activity.lock();
        match *activity {
            Activity::Busy => true,
            Activity::Idle(at) if now.saturating_duration_since(at) < IDLE_TAKE_INTERVAL => false,
            Activity::Idle(_) | Activity::Unknown => {
                *activity = Activity::Idle(now);
                true
            }
        }
    }

    /// Records the end of a take.
    pub(super) fn on_taken(&self, found_nothing: bool, now: Instant) {
        if let Some(shared) = &self.shared {
            *shared.activity.lock() = if found_nothing { Activity::Idle(now) } else { Activity::Busy };
        }
    }

    /// Waits until the target may have a due message. A signal since the last call is not lost.
    pub(super) async fn woken(&self) {
        if let Some(shared) = &self.shared {
            shared.due.notified().await;
        }
    }
}

impl Drop for WaitingConsumer<'_> {
    fn drop(&mut self) {
        let mut targets = self.all.targets.lock();
        drop(self.shared.take());
        if targets.get(self.target).is_some_and(|shared| Arc::strong_count(shared) == 1) {
            targets.remove(self.target);
        }
        self.all.gauge.dec();
    }
}

impl WaitingConsumers {
    pub(super) fn new(registry: &prometheus::Registry) -> Result<Self, prometheus::Error> {
        let gauge = register_int_gauge_with_registry!(
            "hub_consumers_waiting",
            "Calls of consumers that wait for messages",
            registry
        )?;
        Ok(Self { targets: Mutex::default(), added: Notify::new(), gauge })
    }

    /// Wakes one consumer of the target, if any waits.
    pub fn on_due(&self, target: &ServiceName) {
        if let Some(shared) = self.targets.lock().get(target) {
            shared.due.notify_one();
        }
    }

    pub(super) fn register<'a>(&'a self, target: &'a ServiceName) -> WaitingConsumer<'a> {
        let shared = Arc::clone(self.targets.lock().entry(target.clone()).or_default());
        self.gauge.inc();
        self.added.notify_one();
        WaitingConsumer { all: self, target, shared: Some(shared) }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_many_idle_consumers_asks_the_store_and_all_do_while_there_are_messages() {
        #[expect(clippy::disallowed_methods, reason = "any moment will do")]
        let now = Instant::now();
        let all = WaitingConsumers::new(&prometheus::Registry::new()).unwrap();
        let printer = "printer".parse().unwrap();
        let consumers: Vec<_> = (0..100).map(|_| all.register(&printer)).collect();
        let takes = |at| consumers.iter().filter(|consumer| consumer.should_take(at)).count();

        assert_eq!(takes(now), 1);
        consumers[0].on_taken(true, now);
        assert_eq!(takes(now), 0);
        assert_eq!(takes(now + IDLE_TAKE_INTERVAL), 1);

        consumers[0].on_taken(false, now);
        assert_eq!(takes(now), 100);
    }
}
