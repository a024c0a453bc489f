//! The consumers of one connection, each on its own channel, and their deliveries that are not acknowledged
//! yet. A problem with one queue ends only its channel.

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, Stream, StreamExt};
use hub_core::id::ServiceName;
use lapin::message::Delivery;
use lapin::options::{BasicAckOptions, BasicCancelOptions, BasicConsumeOptions, BasicQosOptions};
use lapin::types::FieldTable;
use lapin::{Channel, Connection, Consumer};
use tokio::sync::Mutex;

use super::connection::channel;
use super::error::Error;
use super::prefetch::AckTag;

/// A consumer. After it has ended, it stays here until all its envelopes are acknowledged.
struct ConsumerChannel {
    channel: Channel,
    shared: bool,
    /// Number of its unacknowledged envelopes.
    unacked_count: u32,
    active: bool,
}

/// An unacknowledged envelope.
struct Unacked {
    consumer_id: u64,
    /// Its delivery tag on its channel.
    delivery_tag: u64,
    /// Messages in it, and how many of them are not acknowledged yet.
    total: u32,
    remaining: u32,
}

/// The consumers of one connection, and their unacknowledged envelopes.
pub(super) struct ConsumerChannels {
    epoch: u64,
    /// The channel shared by consumers for which the broker allows no channel of their own.
    shared_channel: Arc<Mutex<Channel>>,
    consumers: HashMap<u64, ConsumerChannel>,
    unacked: HashMap<u64, Unacked>,
    last_id: u64,
    pending_acks: FuturesUnordered<BoxFuture<'static, lapin::Result<u32>>>,
}

pub(super) struct StartedConsumer {
    channel: Channel,
    shared: bool,
    consumer: Consumer,
}

/// An event of one consumer; `delivery` is `None` when the consumer has ended.
pub(super) struct ConsumerEvent {
    pub(super) target: ServiceName,
    pub(super) consumer_id: u64,
    pub(super) delivery: Option<lapin::Result<Delivery>>,
}

/// Everything needed to cancel a consumer.
pub(super) struct CancelHandle {
    channel: Channel,
    consumer_tag: String,
}

impl CancelHandle {
    pub(super) async fn run(self) -> Result<(), Error> {
        let cancel = self.channel.basic_cancel(self.consumer_tag.into(), BasicCancelOptions::default());
        cancel.await.map_err(Error::during("stop consuming"))
    }
}

/// Consumes a queue with this prefetch. However long that takes, no other queue waits for it.
pub(super) async fn consume(
    connection: &Connection,
    shared_channel: Arc<Mutex<Channel>>,
    queue: &str,
    (consumer_id, prefetch): (u64, u16),
) -> Result<StartedConsumer, Error> {
    match channel(connection).await {
        Ok(channel) => {
            let consumer = start_consumer(&channel, queue, consumer_id, prefetch).await?;
            Ok(StartedConsumer { channel, shared: false, consumer })
        }
        Err(error) if error.is_out_of_channels() => {
            let channel = shared_channel.lock().await;
            let consumer = start_consumer(&channel, queue, consumer_id, prefetch).await?;
            Ok(StartedConsumer { channel: channel.clone(), shared: true, consumer })
        }
        Err(error) => Err(error),
    }
}

async fn start_consumer(
    channel: &Channel,
    queue: &str,
    consumer_id: u64,
    prefetch: u16,
) -> Result<Consumer, Error> {
    // This applies to consumers created after it on the channel.
    let qos = channel.basic_qos(prefetch, BasicQosOptions::default()).await;
    qos.map_err(|source| Error::with_queue("read from", queue, source))?;
    let tag = consumer_tag(consumer_id).into();
    let options = BasicConsumeOptions::default();
    let started = channel.basic_consume(queue.into(), tag, options, FieldTable::default()).await;
    started.map_err(|source| Error::with_queue("read from", queue, source))
}

impl ConsumerChannels {
    /// Starts without consumers on this connection.
    pub(super) async fn open(connection: &Connection, epoch: u64) -> Result<Self, Error> {
        Ok(Self {
            epoch,
            shared_channel: Arc::new(Mutex::new(channel(connection).await?)),
            consumers: HashMap::new(),
            unacked: HashMap::new(),
            last_id: 0,
            pending_acks: FuturesUnordered::new(),
        })
    }

    pub(super) fn shared_channel(&self) -> Arc<Mutex<Channel>> {
        Arc::clone(&self.shared_channel)
    }

    /// A new unique number.
    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Adds a new consumer and returns its events.
    pub(super) fn add(
        &mut self,
        consumer_id: u64,
        target: ServiceName,
        started: StartedConsumer,
    ) -> impl Stream<Item = ConsumerEvent> + Send + 'static {
        let StartedConsumer { channel, shared, consumer } = started;
        self.consumers
            .insert(consumer_id, ConsumerChannel { channel, shared, unacked_count: 0, active: true });
        let deliveries = consumer.map(Some).chain(futures::stream::iter([None]));
        deliveries.map(move |delivery| ConsumerEvent { target: target.clone(), consumer_id, delivery })
    }

    /// Everything needed to cancel this consumer, if it is active.
    pub(super) fn cancel_handle(&self, consumer_id: u64) -> Option<CancelHandle> {
        let consumer = self.consumers.get(&consumer_id).filter(|consumer| consumer.active)?;
        Some(CancelHandle { channel: consumer.channel.clone(), consumer_tag: consumer_tag(consumer_id) })
    }

    /// Records that a consumer has ended. Its channel stays open until all its envelopes are acknowledged.
    pub(super) fn on_cancelled(&mut self, consumer_id: u64) {
        if let Some(ended) = self.consumers.get_mut(&consumer_id) {
            ended.active = false;
            if ended.unacked_count == 0 {
                self.consumers.remove(&consumer_id);
            }
        }
    }

    /// Records that the channel of a consumer has failed. It takes no more acknowledgements, and the broker
    /// delivers its envelopes again. Returns whether other consumers shared the channel.
    pub(super) fn on_channel_failed(&mut self, consumer_id: u64) -> bool {
        self.consumers.remove(&consumer_id).is_some_and(|consumer| consumer.shared)
    }

    /// Records the arrival of an envelope with this many messages.
    pub(super) fn track_delivery(&mut self, consumer_id: u64, delivery_tag: u64, count: u32) -> AckTag {
        let number = self.next_id();
        if let Some(consumer) = self.consumers.get_mut(&consumer_id) {
            consumer.unacked_count += 1;
        }
        self.unacked.insert(number, Unacked { consumer_id, delivery_tag, total: count, remaining: count });
        AckTag { epoch: self.epoch, number }
    }

    /// Acknowledges one message of an envelope. The envelope itself is acknowledged with its last message.
    pub(super) fn acknowledge(&mut self, tag: AckTag) {
        if tag.epoch != self.epoch {
            return;
        }
        let Some(unacked) = self.unacked.get_mut(&tag.number) else { return };
        unacked.remaining = unacked.remaining.saturating_sub(1);
        if unacked.remaining > 0 {
            return;
        }
        let Some(Unacked { consumer_id, delivery_tag, total, .. }) = self.unacked.remove(&tag.number) else {
            return;
        };
        let Some(consumer) = self.consumers.get_mut(&consumer_id) else { return };
        consumer.unacked_count -= 1;
        let channel = consumer.channel.clone();
        if consumer.unacked_count == 0 && !consumer.active {
            self.consumers.remove(&consumer_id);
        }
        let ack =
            async move { channel.basic_ack(delivery_tag, BasicAckOptions::default()).await.map(|()| total) };
        self.pending_acks.push(ack.boxed());
    }

    /// Waits until the acknowledgement of an envelope was sent; returns its number of messages.
    pub(super) async fn next_acknowledged(&mut self) -> u32 {
        match self.pending_acks.next().await {
            Some(Ok(count)) => count,
            Some(Err(error)) => {
                tracing::debug!(%error, "a letter could not be acknowledged; it will be delivered again");
                0
            }
            None => std::future::pending().await,
        }
    }
}

fn consumer_tag(consumer_id: u64) -> String {
    format!("hub-{consumer_id}")
}
