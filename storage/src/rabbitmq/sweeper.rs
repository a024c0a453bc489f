//! Publishes rows that nothing else publishes: parked ones when there is room, and those that the broker has
//! lost.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join_all;
use hub_core::id::ServiceName;
use hub_core::port::StoreError;

use super::broker::Shared;
use super::cancel_safe::CancelSafeOp;
use super::declarer::QueueDepth;
use super::error::Error;
use super::queue_name::QueueKind;
use super::row_store::{PendingPublishes, RowStore};
use super::topology::Topology;

/// Maximum time between two full checks, before jitter.
const FULL_SWEEP_INTERVAL: Duration = Duration::from_secs(4);
/// Minimum time between two searches for parked rows.
const MIN_REFILL_INTERVAL: Duration = Duration::from_millis(50);
/// How often to search while a target that is wanted here has parked rows.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum rows taken in one step.
const MAX_BATCH_SIZE: u32 = 1_000;
/// Number of services whose queues are checked at the same time.
const MAX_CONCURRENT_CHECKS: usize = 16;
/// How long a queue without consumers must report that it is empty: RabbitMQ reports the same for a queue
/// that does not answer at once.
const EMPTY_CONFIRM_DELAY: Duration = Duration::from_secs(1);
/// An earlier report no longer counts after this time.
const EMPTY_REPORT_TTL: Duration = Duration::from_secs(10);

/// Searches for rows to publish, over one connection at a time.
pub(super) struct Sweeper {
    pub(super) shared: Arc<Shared>,
    pub(super) rows: Arc<dyn RowStore>,
    /// Publishes everything that it takes from the store, even if the connection ends meanwhile; returns the
    /// number of messages.
    pub(super) operation: CancelSafeOp<u32>,
    pub(super) empty: EmptyReports,
    /// The services that were registered at the last full check.
    pub(super) registered: HashSet<ServiceName>,
}

/// Queues that reported being empty and without consumers: since when, and when they were last asked.
#[derive(Default)]
pub(super) struct EmptyReports(HashMap<ServiceName, (Instant, Instant)>);

impl EmptyReports {
    /// Whether the reported depth can be trusted.
    fn is_reliable(&mut self, target: &ServiceName, depth: QueueDepth, now: Instant) -> bool {
        if depth != QueueDepth::default() {
            self.0.remove(target);
            return true;
        }
        let (since, last) = self.0.entry(target.clone()).or_insert((now, now));
        if now.saturating_duration_since(*last) > EMPTY_REPORT_TTL {
            *since = now;
        }
        *last = now;
        now.saturating_duration_since(*since) >= EMPTY_CONFIRM_DELAY
    }
}

impl Sweeper {
    /// Sweeps until the connection fails; returns the cause.
    pub(super) async fn run(&mut self, topology: &Topology) -> Error {
        let shared = Arc::clone(&self.shared);
        loop {
            // This finds at once what the broker lost while there was no connection.
            if let Err(error) = self.full_sweep(topology).await {
                return error;
            }
            let next = tokio::time::sleep(shared.jittered(FULL_SWEEP_INTERVAL));
            tokio::pin!(next);
            loop {
                let interval = if self.is_draining() { DRAIN_POLL_INTERVAL } else { FULL_SWEEP_INTERVAL };
                tokio::select! {
                    () = &mut next => break,
                    () = shared.refill.notified() => {}
                    () = tokio::time::sleep(interval) => {}
                }
                if let Err(error) = self.refill(topology).await {
                    return error;
                }
                tokio::time::sleep(MIN_REFILL_INTERVAL).await;
            }
        }
    }

    /// Whether a target that is wanted here waits for room.
    fn is_draining(&self) -> bool {
        let shared = &self.shared;
        shared.flow_control.is_open()
            && shared.flow_control.parked_targets().iter().any(|target| shared.buffers.is_subscribed(target))
    }

    async fn full_sweep(&mut self, topology: &Topology) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let services = (shared.ports.services)();
        self.remove_unregistered(&services);
        for some in services.chunks(MAX_CONCURRENT_CHECKS) {
            let mut checks = Vec::new();
            for target in some {
                checks.push(topology.ensure(QueueKind::Work, target).boxed());
                checks.push(topology.ensure(QueueKind::DeadLetter, target).boxed());
            }
            for found in join_all(checks).await {
                ignore_queue_error(found)?;
            }
        }
        for target in services {
            if !shared.buffers.is_subscribed(&target) {
                // This makes every node take part in the delivery to every service that may be called.
                shared.signals.notify_due(&target);
            }
        }
        let subscribed = shared.buffers.subscribed_targets();
        for target in &subscribed {
            self.check_depth(topology, target).await?;
        }
        if !subscribed.is_empty() {
            for target in rows_or_empty(self.rows.targets_with_parked(subscribed).await) {
                shared.flow_control.mark_parked(&target);
            }
        }
        self.refill(topology).await?;
        for pending in rows_or_empty(self.rows.pending_publishes().await) {
            self.republish_lost(topology, pending).await?;
        }
        Ok(())
    }

    /// Stops consuming for services that were removed, and forgets what was wrong with their queues.
    fn remove_unregistered(&mut self, services: &[ServiceName]) {
        let now: HashSet<ServiceName> = services.iter().cloned().collect();
        for gone in self.registered.difference(&now) {
            self.shared.buffers.unsubscribe(gone);
            self.shared.metrics.remove_target(gone);
            for kind in [QueueKind::Work, QueueKind::DeadLetter] {
                self.shared
                    .health
                    .record_declaration(self.shared.options.prefix.queue_name(kind, gone), None);
            }
        }
        self.registered = now;
    }

    /// The depth of the target's queue; `None` if the queue cannot be used, or may not have answered.
    async fn check_depth(
        &mut self,
        topology: &Topology,
        target: &ServiceName,
    ) -> Result<Option<QueueDepth>, Error> {
        let shared = &self.shared;
        let found = ignore_queue_error(topology.depth(QueueKind::Work, target).await)?;
        let found = found.filter(|depth| self.empty.is_reliable(target, *depth, shared.now()));
        if let Some(depth) = found {
            shared.flow_control.set_depth(target, depth.messages);
            if self.registered.contains(target) {
                shared.metrics.observe_queue(target, depth.messages, depth.consumers);
            }
        }
        Ok(found)
    }

    /// Publishes parked rows of targets that are wanted here, as long as there is room.
    async fn refill(&mut self, topology: &Topology) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        for target in shared.flow_control.congested_targets() {
            self.check_depth(topology, &target).await?;
        }
        for target in shared.flow_control.parked_targets() {
            if !shared.buffers.is_subscribed(&target) {
                continue;
            }
            let capacity = shared.flow_control.capacity(&target).min(MAX_BATCH_SIZE);
            if capacity == 0 {
                continue;
            }
            self.operation
                .run(publish_parked(Arc::clone(&shared), Arc::clone(&self.rows), target, capacity))
                .await;
        }
        Ok(())
    }

    /// Publishes overdue rows again if the queue and this node's prefetch buffers hold fewer messages than
    /// they should. Messages in another node's buffer also seem to be missing: they arrive twice, and the
    /// second copy is dropped.
    async fn republish_lost(&mut self, topology: &Topology, pending: PendingPublishes) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let PendingPublishes { target, total, overdue } = &pending;
        if !shared.flow_control.is_open() || shared.is_bypassed(target) || self.rows.bypasses_broker(target) {
            return Ok(());
        }
        let Some(depth) = self.check_depth(topology, target).await? else { return Ok(()) };
        let here = depth.messages.saturating_add(shared.buffers.waiting(target));
        let missing = total.saturating_sub(here).min(*overdue);
        let mut capacity = missing.min(shared.flow_control.capacity(target));
        while capacity > 0 {
            let rows = Arc::clone(&self.rows);
            let target = target.clone();
            let bring = publish_overdue(Arc::clone(&shared), rows, target, capacity.min(MAX_BATCH_SIZE));
            let count = self.operation.run(bring).await.unwrap_or(0);
            if count == 0 {
                break;
            }
            shared.metrics.republished.inc_by(count.into());
            if depth.messages == 0 {
                let queue = shared.options.prefix.queue_name(QueueKind::Work, &pending.target);
                tracing::info!(queue, count, "messages that are not in RabbitMQ are published again");
            }
            capacity = capacity.saturating_sub(count);
        }
        Ok(())
    }
}

/// Publishes parked rows, up to `room`; returns how many.
async fn publish_parked(
    shared: Arc<Shared>,
    rows: Arc<dyn RowStore>,
    target: ServiceName,
    capacity: u32,
) -> u32 {
    // Before the rows are read, so that a row parked meanwhile sets the mark again.
    shared.flow_control.clear_parked(&target);
    match rows.take_parked(&target, capacity).await {
        Ok(messages) => {
            let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
            if count == capacity {
                shared.flow_control.mark_parked(&target);
            }
            shared.publish_unreserved(messages);
            count
        }
        Err(error) => {
            tracing::debug!(%error, "parked rows could not be taken");
            shared.flow_control.mark_parked(&target);
            0
        }
    }
}

/// Publishes overdue rows again; returns how many.
async fn publish_overdue(
    shared: Arc<Shared>,
    rows: Arc<dyn RowStore>,
    target: ServiceName,
    limit: u32,
) -> u32 {
    let messages = rows_or_empty(rows.take_overdue(&target, limit).await);
    let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
    shared.publish_unreserved(messages);
    count
}

/// Ignores an error that concerns only one queue.
fn ignore_queue_error<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_queue_error() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The store's answer; empty if the store failed.
fn rows_or_empty<T>(response: Result<Vec<T>, StoreError>) -> Vec<T> {
    response.unwrap_or_else(|error| {
        tracing::debug!(%error, "cannot read from the store which messages to publish");
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use hub_core::port::Clock as _;

    use super::*;
    use crate::suite::RealClock;

    #[test]
    fn a_queue_is_empty_once_it_has_said_so_for_a_while() {
        let mut empty = EmptyReports::default();
        let start = RealClock.instant();
        let target: ServiceName = "a".parse().unwrap();
        let mut says = |messages, consumers, after: u64| {
            let depth = QueueDepth { messages, consumers };
            empty.is_reliable(&target, depth, start + Duration::from_millis(after))
        };
        assert!(!says(0, 0, 0), "its leader may just not have answered");
        assert!(!says(0, 0, 500));
        assert!(says(0, 0, 1_000));
        assert!(says(7, 0, 1_200) && !says(0, 0, 1_400));
        assert!(says(0, 1, 1_500), "only a queue that answers reports a consumer");
        assert!(!says(0, 0, 2_000) && !says(0, 0, 20_000), "the earlier report is too old");
    }
}
