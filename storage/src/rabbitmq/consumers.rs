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
use super::channels::{ConsumerChannels, ConsumerEvent, StartedConsumer, consume};
use super::envelope::{MessageBatch, decode};
use super::error::Error;
use super::prefetch::{AckTag, BufferKey, Evicted};
use super::queue_name::QueueKind;
use super::queue_probe::is_probe;
use super::row_store::RowStore;
use super::topology::Topology;

/// How often to park messages that the dispatcher does not want.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum acknowledgements taken in one step.
const MAX_ACK_BATCH: usize = 500;

/// Consumes queues, over one connection at a time.
pub(super) struct Consumers {
    pub(super) shared: Arc<Shared>,
    pub(super) rows: Arc<dyn RowStore>,
    pub(super) acks: mpsc::UnboundedReceiver<AckTag>,
}

struct ActiveConsumer {
    consumer_id: u64,
    prefetch: u16,
}

/// The result of changing a consumer to match the dispatcher's demand.
struct ConsumerChange {
    target: ServiceName,
    /// The id and prefetch of the new consumer; `None` if the old one only ends.
    desired: Option<(u64, u16)>,
    result: Result<Option<StartedConsumer>, Error>,
}

/// The consumers of one connection, and the work in progress.
struct ConsumerSession {
    connection: Arc<Connection>,
    topology: Arc<Topology>,
    channels: ConsumerChannels,
    active: HashMap<ServiceName, ActiveConsumer>,
    /// Targets whose consumers are being changed.
    changing: HashSet<ServiceName>,
    changes: FuturesUnordered<BoxFuture<'static, ConsumerChange>>,
    events: SelectAll<BoxStream<'static, ConsumerEvent>>,
    background: FuturesUnordered<BoxFuture<'static, ()>>,
    /// Wanted targets whose queues cannot be used for now.
    unusable: Vec<ServiceName>,
}

impl Consumers {
    /// Consumes until the connection fails; returns the cause.
    pub(super) async fn run(&mut self, connection: &Arc<Connection>, topology: &Arc<Topology>) -> Error {
        let channels = match ConsumerChannels::open(connection, self.shared.buffers.next_epoch()).await {
            Ok(channels) => channels,
            Err(error) => return error,
        };
        let mut session = ConsumerSession {
            connection: Arc::clone(connection),
            topology: Arc::clone(topology),
            channels,
            active: HashMap::new(),
            changing: HashSet::new(),
            changes: FuturesUnordered::new(),
            events: SelectAll::new(),
            background: FuturesUnordered::new(),
            unusable: Vec::new(),
        };
        match self.run_session(&mut session).await {
            Ok(never) => match never {},
            Err(error) => error,
        }
    }

    async fn run_session(&mut self, session: &mut ConsumerSession) -> Result<!, Error> {
        let shared = Arc::clone(&self.shared);
        let mut events = pin!(session.connection.events_listener());
        let mut cleanup = tokio::time::interval(CLEANUP_INTERVAL);
        cleanup.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut tags = Vec::new();
        loop {
            self.reconcile(session);
            tokio::select! {
                Some(consumer_event) = session.events.next(), if !session.events.is_empty() => {
                    self.on_event(consumer_event, session)?;
                }
                _ = self.acks.recv_many(&mut tags, MAX_ACK_BATCH) => {
                    for tag in tags.drain(..) {
                        session.channels.acknowledge(tag);
                    }
                }
                count = session.channels.next_acknowledged() => shared.metrics.acknowledged.inc_by(count.into()),
                Some(change) = session.changes.next(), if !session.changes.is_empty() => {
                    self.on_change(change, session)?;
                }
                Some(()) = session.background.next(), if !session.background.is_empty() => {}
                () = shared.buffers.demand_changed.notified() => self.park_unwanted(session),
                _ = cleanup.tick() => self.clean_up(session),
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

    /// Starts, changes and ends consumers to match the dispatcher's demand, without waiting for the results.
    fn reconcile(&self, session: &mut ConsumerSession) {
        for (target, desired) in self.shared.buffers.take_demand_changes() {
            let active = session.active.get(&target);
            // A consumer that is being changed is checked again afterwards.
            if session.changing.contains(&target) || active.map(|active| active.prefetch) == desired {
                continue;
            }
            let old = active.and_then(|active| session.channels.cancel_handle(active.consumer_id));
            let desired = desired.map(|prefetch| (session.channels.next_id(), prefetch));
            let connection = Arc::clone(&session.connection);
            let topology = Arc::clone(&session.topology);
            let shared_channel = session.channels.shared_channel();
            let queue = self.shared.options.prefix.queue_name(QueueKind::Work, &target);
            session.changing.insert(target.clone());
            let change = async move {
                let changed = async {
                    // The broker closes a connection that starts or stops consuming a queue that does not
                    // answer.
                    topology.recheck(QueueKind::Work, &target).await?;
                    if let Some(old) = old {
                        old.run().await?;
                    }
                    match desired {
                        Some(desired) => {
                            consume(&connection, shared_channel, &queue, desired).await.map(Some)
                        }
                        None => Ok(None),
                    }
                };
                let result = changed.await;
                ConsumerChange { target, desired, result }
            };
            session.changes.push(change.boxed());
        }
        self.shared.metrics.consumers.set(i64::try_from(session.active.len()).unwrap_or(i64::MAX));
    }

    fn on_change(&self, change: ConsumerChange, session: &mut ConsumerSession) -> Result<(), Error> {
        let ConsumerChange { target, desired, result } = change;
        session.changing.remove(&target);
        match result {
            Ok(started) => {
                // The old consumer's remaining deliveries arrive before its end.
                session.active.remove(&target);
                if let (Some(started), Some((consumer_id, prefetch))) = (started, desired) {
                    session.events.push(session.channels.add(consumer_id, target.clone(), started).boxed());
                    session.active.insert(target.clone(), ActiveConsumer { consumer_id, prefetch });
                }
                self.shared.buffers.mark_changed(&target);
            }
            Err(error) if error.is_queue_error() => {
                session.topology.mark_unusable(QueueKind::Work, &target, error);
                on_consumer_lost(target, session);
            }
            // Only its channel ended, for example because the queue was deleted meanwhile.
            Err(error) if error.is_channel_error() => on_consumer_lost(target, session),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn on_event(&self, consumer_event: ConsumerEvent, session: &mut ConsumerSession) -> Result<(), Error> {
        let ConsumerEvent { target, consumer_id, delivery } = consumer_event;
        match delivery {
            Some(Ok(delivery)) => self.on_delivery(&target, consumer_id, &delivery, session),
            Some(Err(source)) => {
                if session.channels.on_channel_failed(consumer_id) {
                    return Err(Error::Broker { during: "consume", source });
                }
                on_consumer_lost(target, session);
            }
            None => {
                session.channels.on_cancelled(consumer_id);
                let is_active =
                    session.active.get(&target).is_some_and(|active| active.consumer_id == consumer_id);
                if is_active && !session.changing.contains(&target) {
                    // The broker ended it because the queue was deleted. It is created again if it is still
                    // wanted.
                    session.active.remove(&target);
                    self.shared.buffers.mark_changed(&target);
                }
            }
        }
        Ok(())
    }

    fn on_delivery(
        &self,
        target: &ServiceName,
        consumer_id: u64,
        delivery: &Delivery,
        session: &mut ConsumerSession,
    ) {
        let shared = &self.shared;
        let Some(batch) = decode(&shared.options.prefix, delivery) else {
            if is_probe(delivery) {
                let tag = session.channels.track_delivery(consumer_id, delivery.delivery_tag, 0);
                return session.channels.acknowledge(tag);
            }
            let tag = session.channels.track_delivery(consumer_id, delivery.delivery_tag, 1);
            tracing::warn!(queue = %delivery.routing_key, "a message that no hub wrote was removed from its queue");
            shared.metrics.consumed.inc();
            shared.flow_control.on_consumed(target, 1);
            return session.channels.acknowledge(tag);
        };
        let count = batch.count();
        let now = shared.now();
        shared.metrics.consumed.inc_by(count.into());
        shared.flow_control.on_consumed(target, count);
        let tag = session.channels.track_delivery(consumer_id, delivery.delivery_tag, count);
        let MessageBatch { priority, ids, .. } = batch;
        for id in ids {
            if let Some(duplicate) = shared.buffers.push(target, BufferKey::new(priority, id), tag, now) {
                shared.metrics.stale.inc();
                session.channels.acknowledge(duplicate);
            }
        }
        shared.signals.notify_due(target);
    }

    /// Parks unwanted messages, and acknowledges those whose claims have expired.
    fn clean_up(&self, session: &mut ConsumerSession) {
        let shared = &self.shared;
        for tag in shared.buffers.remove_expired(shared.ports.clock.now()) {
            session.channels.acknowledge(tag);
        }
        self.park_unwanted(session);
        for target in session.unusable.drain(..) {
            shared.buffers.mark_changed(&target);
        }
        let (waiting, held) = shared.buffers.counts();
        shared.metrics.waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        shared.metrics.held.set(i64::try_from(held).unwrap_or(i64::MAX));
    }

    /// Parks the rows of messages that this node does not want, and acknowledges their copies at the broker.
    fn park_unwanted(&self, session: &ConsumerSession) {
        let shared = &self.shared;
        for unwanted in shared.buffers.evict_idle(shared.now(), shared.options.prefetch_idle_timeout) {
            let Evicted { target, ids, tags } = unwanted;
            shared.metrics.parked.inc_by(ids.len() as u64);
            let shared = Arc::clone(shared);
            let rows = Arc::clone(&self.rows);
            let task = async move {
                // Acknowledge in any case: a row that could not be parked becomes overdue sooner or later.
                match rows.park(ids).await {
                    Ok(()) => shared.notify_parked(&target),
                    Err(error) => tracing::debug!(%error, "cannot park rows; the sweeper will find them"),
                }
                shared.acknowledge(tags);
            };
            session.background.push(task.boxed());
        }
    }
}

/// Handles a consumer that is gone, or may be: it is created again shortly, if its target is still wanted.
fn on_consumer_lost(target: ServiceName, session: &mut ConsumerSession) {
    if let Some(active) = session.active.get(&target)
        && session.channels.cancel_handle(active.consumer_id).is_none()
    {
        session.active.remove(&target);
    }
    session.unusable.push(target);
}
