//! Publishes rows that nothing else publishes: parked ones when there is room, and those that the broker has lost.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::FutureExt;
use futures::future::join_all;
use hub_core::id::ServiceName;
use hub_core::port::StoreError;

use super::broker::Shared;
use super::declarer::Depth;
use super::errand::Errand;
use super::error::Error;
use super::name::Kind;
use super::rows::{Rows, Undertaken};
use super::topology::Topology;

/// Maximum time between two full checks, before jitter.
const ROUND: Duration = Duration::from_secs(4);
/// Minimum time between two searches for parked rows.
const SPACING: Duration = Duration::from_millis(50);
/// How often to search while a target that is wanted here has parked rows.
const DRAINING: Duration = Duration::from_millis(200);
/// Maximum rows taken in one step.
const TAKE: u32 = 1_000;
/// Number of services whose queues are checked at the same time.
const TOGETHER: usize = 16;
/// How long a queue without consumers must report that it is empty: RabbitMQ reports the same for a queue that does not
/// answer at once.
const SURE: Duration = Duration::from_secs(1);
/// An earlier report no longer counts after this time.
const STALE: Duration = Duration::from_secs(10);

/// Searches for rows to publish, over one connection at a time.
pub(super) struct Sweeper {
    pub(super) shared: Arc<Shared>,
    pub(super) rows: Arc<dyn Rows>,
    /// Publishes everything that it takes from the store, even if the connection ends meanwhile; returns the number of
    /// messages.
    pub(super) errand: Errand<u32>,
    pub(super) empty: Empty,
    /// The services that were registered at the last full check.
    pub(super) registered: HashSet<ServiceName>,
}

/// Queues that reported being empty and without consumers: since when, and when they were last asked.
#[derive(Default)]
pub(super) struct Empty(HashMap<ServiceName, (Instant, Instant)>);

impl Empty {
    /// Whether the reported depth can be trusted.
    fn is_certain(&mut self, target: &ServiceName, depth: Depth, now: Instant) -> bool {
        if depth != Depth::default() {
            self.0.remove(target);
            return true;
        }
        let (since, last) = self.0.entry(target.clone()).or_insert((now, now));
        if now.saturating_duration_since(*last) > STALE {
            *since = now;
        }
        *last = now;
        now.saturating_duration_since(*since) >= SURE
    }
}

impl Sweeper {
    /// Sweeps until the connection fails; returns the cause.
    pub(super) async fn run(&mut self, topology: &Topology) -> Error {
        let shared = Arc::clone(&self.shared);
        loop {
            // This finds at once what the broker lost while there was no connection.
            if let Err(error) = self.look_at_everything(topology).await {
                return error;
            }
            let next = tokio::time::sleep(shared.jittered(ROUND));
            tokio::pin!(next);
            loop {
                let pause = if self.is_draining() { DRAINING } else { ROUND };
                tokio::select! {
                    () = &mut next => break,
                    () = shared.refill.notified() => {}
                    () = tokio::time::sleep(pause) => {}
                }
                if let Err(error) = self.refill(topology).await {
                    return error;
                }
                tokio::time::sleep(SPACING).await;
            }
        }
    }

    /// Whether a target that is wanted here waits for room.
    fn is_draining(&self) -> bool {
        let shared = &self.shared;
        shared.gate.is_open() && shared.gate.parked().iter().any(|target| shared.shelves.is_wished(target))
    }

    async fn look_at_everything(&mut self, topology: &Topology) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let services = (shared.ports.services)();
        self.let_go(&services);
        for some in services.chunks(TOGETHER) {
            let mut asked = Vec::new();
            for target in some {
                asked.push(topology.ensure(Kind::Work, target).boxed());
                asked.push(topology.ensure(Kind::Dead, target).boxed());
            }
            for found in join_all(asked).await {
                lasting_aside(found)?;
            }
        }
        for target in services {
            if !shared.shelves.is_wished(&target) {
                // This makes every node take part in the delivery to every service that may be called.
                shared.signals.due(&target);
            }
        }
        let wished = shared.shelves.wished();
        for target in &wished {
            self.look(topology, target).await?;
        }
        if !wished.is_empty() {
            for target in told(self.rows.parked(wished).await) {
                shared.gate.note_parked(&target);
            }
        }
        self.refill(topology).await?;
        for undertaken in told(self.rows.undertaken().await) {
            self.find_lost(topology, undertaken).await?;
        }
        Ok(())
    }

    /// Stops consuming for services that were removed, and forgets what was wrong with their queues.
    fn let_go(&mut self, services: &[ServiceName]) {
        let now: HashSet<ServiceName> = services.iter().cloned().collect();
        for gone in self.registered.difference(&now) {
            self.shared.shelves.leave(gone);
            self.shared.metrics.forget(gone);
            for kind in [Kind::Work, Kind::Dead] {
                self.shared.health.declared(self.shared.options.prefix.queue(kind, gone), None);
            }
        }
        self.registered = now;
    }

    /// The depth of the target's queue; `None` if the queue cannot be used, or may not have answered.
    async fn look(&mut self, topology: &Topology, target: &ServiceName) -> Result<Option<Depth>, Error> {
        let shared = &self.shared;
        let found = lasting_aside(topology.depth(Kind::Work, target).await)?;
        let found = found.filter(|depth| self.empty.is_certain(target, *depth, shared.now()));
        if let Some(depth) = found {
            shared.gate.seen(target, depth.messages);
            if self.registered.contains(target) {
                shared.metrics.saw(target, depth.messages, depth.consumers);
            }
        }
        Ok(found)
    }

    /// Publishes parked rows of targets that are wanted here, as long as there is room.
    async fn refill(&mut self, topology: &Topology) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        for target in shared.gate.crowded() {
            self.look(topology, &target).await?;
        }
        for target in shared.gate.parked() {
            if !shared.shelves.is_wished(&target) {
                continue;
            }
            let room = shared.gate.room(&target).min(TAKE);
            if room == 0 {
                continue;
            }
            self.errand.run(bring_parked(Arc::clone(&shared), Arc::clone(&self.rows), target, room)).await;
        }
        Ok(())
    }

    /// Publishes overdue rows again if the queue and this node's shelves hold fewer messages than they should. Messages on
    /// another node's shelf also seem to be missing: they arrive twice, and the second copy is dropped.
    async fn find_lost(&mut self, topology: &Topology, undertaken: Undertaken) -> Result<(), Error> {
        let shared = Arc::clone(&self.shared);
        let Undertaken { target, all, overdue } = &undertaken;
        if !shared.gate.is_open() {
            return Ok(());
        }
        let Some(depth) = self.look(topology, target).await? else { return Ok(()) };
        let here = depth.messages.saturating_add(shared.shelves.waiting(target));
        let missing = all.saturating_sub(here).min(*overdue);
        let mut room = missing.min(shared.gate.room(target));
        while room > 0 {
            let rows = Arc::clone(&self.rows);
            let target = target.clone();
            let bring = bring_overdue(Arc::clone(&shared), rows, target, room.min(TAKE));
            let count = self.errand.run(bring).await.unwrap_or(0);
            if count == 0 {
                break;
            }
            shared.metrics.republished.inc_by(count.into());
            if depth.messages == 0 {
                let queue = shared.options.prefix.queue(Kind::Work, &undertaken.target);
                tracing::info!(queue, count, "messages that are not in RabbitMQ are published again");
            }
            room = room.saturating_sub(count);
        }
        Ok(())
    }
}

/// Publishes parked rows, up to `room`; returns how many.
async fn bring_parked(shared: Arc<Shared>, rows: Arc<dyn Rows>, target: ServiceName, room: u32) -> u32 {
    // Before the rows are read, so that a row parked meanwhile sets the mark again.
    shared.gate.forget_parked(&target);
    match rows.take_parked(&target, room).await {
        Ok(messages) => {
            let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
            if count == room {
                shared.gate.note_parked(&target);
            }
            shared.send_all(messages);
            count
        }
        Err(error) => {
            tracing::debug!(%error, "parked rows could not be taken");
            shared.gate.note_parked(&target);
            0
        }
    }
}

/// Publishes overdue rows again; returns how many.
async fn bring_overdue(shared: Arc<Shared>, rows: Arc<dyn Rows>, target: ServiceName, most: u32) -> u32 {
    let messages = told(rows.take_overdue(&target, most).await);
    let count = u32::try_from(messages.len()).unwrap_or(u32::MAX);
    shared.send_all(messages);
    count
}

/// Ignores an error that concerns only one queue.
fn lasting_aside<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    match result {
        Ok(found) => Ok(Some(found)),
        Err(error) if error.is_of_queue() => Ok(None),
        Err(error) => Err(error),
    }
}

/// The store's answer; empty if the store failed.
fn told<T>(answer: Result<Vec<T>, StoreError>) -> Vec<T> {
    answer.unwrap_or_else(|error| {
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
        let mut empty = Empty::default();
        let start = RealClock.instant();
        let target: ServiceName = "a".parse().unwrap();
        let mut says = |messages, consumers, after: u64| {
            let depth = Depth { messages, consumers };
            empty.is_certain(&target, depth, start + Duration::from_millis(after))
        };
        assert!(!says(0, 0, 0), "its leader may just not have answered");
        assert!(!says(0, 0, 500));
        assert!(says(0, 0, 1_000));
        assert!(says(7, 0, 1_200) && !says(0, 0, 1_400));
        assert!(says(0, 1, 1_500), "only a queue that answers reports a consumer");
        assert!(!says(0, 0, 2_000) && !says(0, 0, 20_000), "the earlier report is too old");
    }
}
