//! Consumes the queues of the targets that the dispatcher wants messages of, and acknowledges.

use std::collections::{HashMap, HashSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, FuturesUnordered, SelectAll};
use futures::{FutureExt, StreamExt};
use hub_core::id::ServiceName;
use lapin::message::Delivery;
use lapin::{Connection, Event};
use tokio::sync::mpsc;

use super::broker::Shared;
use super::error::Error;
use super::letter::{Bundle, read};
use super::lines::{Arrival, Lines, Made, consume};
use super::name::Kind;
use super::proof::is_proof;
use super::rows::Rows;
use super::shelves::{Place, Tag, Unwanted};
use super::topology::Topology;

/// How often to return messages that the dispatcher does not want.
const LOOK: Duration = Duration::from_secs(1);
/// Maximum acknowledgements taken in one step.
const ACKS: usize = 500;

/// Consumes queues, over one connection at a time.
pub(super) struct Consumers {
    pub(super) shared: Arc<Shared>,
    pub(super) rows: Arc<dyn Rows>,
    pub(super) acks: mpsc::UnboundedReceiver<Tag>,
}

struct Active {
    line: u64,
    prefetch: u16,
}

/// The result of changing a consumer as the dispatcher wishes.
struct Change {
    target: ServiceName,
    /// The number and prefetch of the new consumer; `None` if the old one only ends.
    wish: Option<(u64, u16)>,
    result: Result<Option<Made>, Error>,
}

/// The consumers of one connection, and the work in progress.
struct Shift {
    connection: Arc<Connection>,
    topology: Arc<Topology>,
    lines: Lines,
    active: HashMap<ServiceName, Active>,
    /// Targets whose consumers are being changed.
    changing: HashSet<ServiceName>,
    changes: FuturesUnordered<BoxFuture<'static, Change>>,
    arrivals: SelectAll<BoxStream<'static, Arrival>>,
    chores: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Wanted targets whose queues cannot be used for now.
    unusable: Vec<ServiceName>,
}

impl Consumers {
    /// Consumes until the connection fails; returns the cause.
    pub(super) async fn run(&mut self, connection: &Arc<Connection>, topology: &Arc<Topology>) -> Error {
        let lines = match Lines::open(connection, self.shared.shelves.renew()).await {
            Ok(lines) => lines,
            Err(error) => return error,
        };
        let mut shift = Shift {
            connection: Arc::clone(connection),
            topology: Arc::clone(topology),
            lines,
            active: HashMap::new(),
            changing: HashSet::new(),
            changes: FuturesUnordered::new(),
            arrivals: SelectAll::new(),
            chores: FuturesUnordered::new(),
            unusable: Vec::new(),
        };
        match self.work(&mut shift).await {
            Ok(never) => match never {},
            Err(error) => error,
        }
    }

    async fn work(&mut self, shift: &mut Shift) -> Result<std::convert::Infallible, Error> {
        let shared = Arc::clone(&self.shared);
        let mut events = pin!(shift.connection.events_listener());
        let mut look = tokio::time::interval(LOOK);
        look.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut tags = Vec::new();
        loop {
            self.follow_wishes(shift);
            tokio::select! {
                Some(arrival) = shift.arrivals.next(), if !shift.arrivals.is_empty() => {
                    self.arrived(arrival, shift)?;
                }
                _ = self.acks.recv_many(&mut tags, ACKS) => {
                    for tag in tags.drain(..) {
                        shift.lines.acknowledge(tag);
                    }
                }
                count = shift.lines.acknowledged() => shared.metrics.acknowledged.inc_by(count.into()),
                Some(change) = shift.changes.next(), if !shift.changes.is_empty() => {
                    self.changed(change, shift)?;
                }
                Some(()) = shift.chores.next(), if !shift.chores.is_empty() => {}
                () = shared.shelves.wishes_changed.notified() => self.give_back(shift),
                _ = look.tick() => self.tidy(shift),
                event = events.next() => match event {
                    // A soft error ends only one channel, whose user handles it.
                    Some(Event::Error(source)) if !source.is_amqp_soft_error() => {
                        return Err(Error::Broker { during: "keep the connection", source });
                    }
                    Some(_) => {}
                    None => return Err(Error::Timeout("keep the connection")),
                },
            }
        }
    }

    /// Starts, changes and ends consumers as the dispatcher wishes, without waiting for the results.
    fn follow_wishes(&self, shift: &mut Shift) {
        for (target, wish) in self.shared.shelves.changed() {
            let active = shift.active.get(&target);
            // A consumer that is being changed is checked again afterwards.
            if shift.changing.contains(&target) || active.map(|active| active.prefetch) == wish {
                continue;
            }
            let old = active.and_then(|active| shift.lines.end(active.line));
            let wish = wish.map(|prefetch| (shift.lines.number(), prefetch));
            let connection = Arc::clone(&shift.connection);
            let topology = Arc::clone(&shift.topology);
            let common = shift.lines.common();
            let queue = self.shared.options.prefix.queue(Kind::Work, &target);
            shift.changing.insert(target.clone());
            let change = async move {
                let changed = async {
                    // The broker closes a connection that starts or stops consuming a queue that does not answer.
                    topology.ensure_now(Kind::Work, &target).await?;
                    if let Some(old) = old {
                        old.run().await?;
                    }
                    match wish {
                        Some(wish) => consume(&connection, common, &queue, wish).await.map(Some),
                        None => Ok(None),
                    }
                };
                let result = changed.await;
                Change { target, wish, result }
            };
            shift.changes.push(change.boxed());
        }
        self.shared.metrics.consumers.set(i64::try_from(shift.active.len()).unwrap_or(i64::MAX));
    }

    fn changed(&self, change: Change, shift: &mut Shift) -> Result<(), Error> {
        let Change { target, wish, result } = change;
        shift.changing.remove(&target);
        match result {
            Ok(made) => {
                // The old consumer's remaining deliveries arrive before its end.
                shift.active.remove(&target);
                if let (Some(made), Some((line, prefetch))) = (made, wish) {
                    shift.arrivals.push(shift.lines.add(line, target.clone(), made).boxed());
                    shift.active.insert(target.clone(), Active { line, prefetch });
                }
                self.shared.shelves.look_again(&target);
            }
            Err(error) if error.is_of_queue() => {
                shift.topology.blame(Kind::Work, &target, error);
                lost(target, shift);
            }
            // Only its channel ended, for example because the queue was deleted meanwhile.
            Err(error) if error.is_of_channel() => lost(target, shift),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn arrived(&self, arrival: Arrival, shift: &mut Shift) -> Result<(), Error> {
        let Arrival { target, line, delivery } = arrival;
        match delivery {
            Some(Ok(delivery)) => self.delivered(&target, line, &delivery, shift),
            Some(Err(source)) => {
                if shift.lines.failed(line) {
                    return Err(Error::Broker { during: "consume", source });
                }
                lost(target, shift);
            }
            None => {
                shift.lines.ended(line);
                let is_active = shift.active.get(&target).is_some_and(|active| active.line == line);
                if is_active && !shift.changing.contains(&target) {
                    // The broker ended it because the queue was deleted. It is created again if it is still wanted.
                    shift.active.remove(&target);
                    self.shared.shelves.look_again(&target);
                }
            }
        }
        Ok(())
    }

    fn delivered(&self, target: &ServiceName, line: u64, delivery: &Delivery, shift: &mut Shift) {
        let shared = &self.shared;
        let Some(bundle) = read(&shared.options.prefix, delivery) else {
            if is_proof(delivery) {
                let tag = shift.lines.opened(line, delivery.delivery_tag, 0);
                return shift.lines.acknowledge(tag);
            }
            let tag = shift.lines.opened(line, delivery.delivery_tag, 1);
            tracing::warn!(queue = %delivery.routing_key, "a message that no hub wrote was removed from its queue");
            shared.metrics.consumed.inc();
            shared.gate.consumed(target, 1);
            return shift.lines.acknowledge(tag);
        };
        let count = bundle.count();
        let now = shared.now();
        shared.metrics.consumed.inc_by(count.into());
        shared.gate.consumed(target, count);
        let tag = shift.lines.opened(line, delivery.delivery_tag, count);
        let Bundle { priority, ids, .. } = bundle;
        for id in ids {
            if let Some(twice) = shared.shelves.arrive(target, Place::new(priority, id), tag, now) {
                shared.metrics.stale.inc();
                shift.lines.acknowledge(twice);
            }
        }
        shared.signals.due(target);
    }

    /// Returns unwanted messages, and acknowledges those whose claims have lapsed.
    fn tidy(&self, shift: &mut Shift) {
        let shared = &self.shared;
        for tag in shared.shelves.lapsed(shared.ports.clock.now()) {
            shift.lines.acknowledge(tag);
        }
        self.give_back(shift);
        for target in shift.unusable.drain(..) {
            shared.shelves.look_again(&target);
        }
        let (waiting, held) = shared.shelves.counts();
        shared.metrics.waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        shared.metrics.held.set(i64::try_from(held).unwrap_or(i64::MAX));
    }

    /// Parks the rows of messages that this node does not want, and acknowledges their copies at the broker.
    fn give_back(&self, shift: &Shift) {
        let shared = &self.shared;
        for unwanted in shared.shelves.unwanted(shared.now(), shared.options.patience) {
            let Unwanted { target, ids, tags } = unwanted;
            shared.metrics.parked.inc_by(ids.len() as u64);
            let shared = Arc::clone(shared);
            let rows = Arc::clone(&self.rows);
            let chore = async move {
                // Acknowledge in any case: a row that could not be parked becomes overdue sooner or later.
                match rows.park(ids).await {
                    Ok(()) => shared.parked(&target),
                    Err(error) => tracing::debug!(%error, "cannot park rows; the sweeper will find them"),
                }
                shared.acknowledge(tags);
            };
            shift.chores.push(chore.boxed());
        }
    }
}

/// Handles a consumer that is gone, or may be: it is created again shortly, if its target is still wanted.
fn lost(target: ServiceName, shift: &mut Shift) {
    if let Some(active) = shift.active.get(&target)
        && shift.lines.end(active.line).is_none()
    {
        shift.active.remove(&target);
    }
    shift.unusable.push(target);
}
