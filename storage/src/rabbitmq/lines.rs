//! The consumers of one connection, each on its own channel, and their deliveries that are not acknowledged yet. A problem
//! with one queue ends only its channel.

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
use super::shelves::Tag;

/// A consumer. After it has ended, it stays here until all its letters are acknowledged.
struct Line {
    channel: Channel,
    shared: bool,
    /// Number of its unacknowledged letters.
    open: u32,
    consumes: bool,
}

/// An unacknowledged letter.
struct Open {
    line: u64,
    /// Its delivery tag on its channel.
    delivery: u64,
    /// Messages in it, and how many of them are still needed.
    all: u32,
    left: u32,
}

/// See the module.
pub(super) struct Lines {
    epoch: u64,
    /// The channel shared by consumers for which the broker allows no channel of their own.
    common: Arc<Mutex<Channel>>,
    lines: HashMap<u64, Line>,
    open: HashMap<u64, Open>,
    numbers: u64,
    acking: FuturesUnordered<BoxFuture<'static, lapin::Result<u32>>>,
}

/// A new consumer.
pub(super) struct Made {
    channel: Channel,
    shared: bool,
    consumer: Consumer,
}

/// An event of one consumer; `delivery` is `None` when the consumer has ended.
pub(super) struct Arrival {
    pub(super) target: ServiceName,
    pub(super) line: u64,
    pub(super) delivery: Option<lapin::Result<Delivery>>,
}

/// Everything needed to end a consumer.
pub(super) struct End {
    channel: Channel,
    tag: String,
}

impl End {
    pub(super) async fn run(self) -> Result<(), Error> {
        let cancel = self.channel.basic_cancel(self.tag.into(), BasicCancelOptions::default());
        cancel.await.map_err(Error::during("stop consuming"))
    }
}

/// Consumes a queue with this prefetch. However long that takes, no other queue waits for it.
pub(super) async fn consume(
    connection: &Connection,
    common: Arc<Mutex<Channel>>,
    queue: &str,
    (line, prefetch): (u64, u16),
) -> Result<Made, Error> {
    match channel(connection).await {
        Ok(channel) => {
            let consumer = begin(&channel, queue, line, prefetch).await?;
            Ok(Made { channel, shared: false, consumer })
        }
        Err(error) if error.is_out_of_channels() => {
            let channel = common.lock().await;
            let consumer = begin(&channel, queue, line, prefetch).await?;
            Ok(Made { channel: channel.clone(), shared: true, consumer })
        }
        Err(error) => Err(error),
    }
}

async fn begin(channel: &Channel, queue: &str, line: u64, prefetch: u16) -> Result<Consumer, Error> {
    // This applies to consumers created after it on the channel.
    let set = channel.basic_qos(prefetch, BasicQosOptions::default()).await;
    set.map_err(|source| Error::with_queue("read from", queue, source))?;
    let tag = tag(line).into();
    let options = BasicConsumeOptions::default();
    let made = channel.basic_consume(queue.into(), tag, options, FieldTable::default()).await;
    made.map_err(|source| Error::with_queue("read from", queue, source))
}

impl Lines {
    /// Starts without consumers on this connection.
    pub(super) async fn open(connection: &Connection, epoch: u64) -> Result<Self, Error> {
        Ok(Self {
            epoch,
            common: Arc::new(Mutex::new(channel(connection).await?)),
            lines: HashMap::new(),
            open: HashMap::new(),
            numbers: 0,
            acking: FuturesUnordered::new(),
        })
    }

    pub(super) fn common(&self) -> Arc<Mutex<Channel>> {
        Arc::clone(&self.common)
    }

    /// A new unique number.
    pub(super) const fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Adds a new consumer and returns its events.
    pub(super) fn add(
        &mut self,
        line: u64,
        target: ServiceName,
        made: Made,
    ) -> impl Stream<Item = Arrival> + Send + 'static {
        let Made { channel, shared, consumer } = made;
        self.lines.insert(line, Line { channel, shared, open: 0, consumes: true });
        let said = consumer.map(Some).chain(futures::stream::iter([None]));
        said.map(move |delivery| Arrival { target: target.clone(), line, delivery })
    }

    /// Everything needed to end this consumer, if it exists.
    pub(super) fn end(&self, line: u64) -> Option<End> {
        let consuming = self.lines.get(&line).filter(|line| line.consumes)?;
        Some(End { channel: consuming.channel.clone(), tag: tag(line) })
    }

    /// Records that a consumer has ended. Its channel stays open until all its letters are acknowledged.
    pub(super) fn ended(&mut self, line: u64) {
        if let Some(ended) = self.lines.get_mut(&line) {
            ended.consumes = false;
            if ended.open == 0 {
                self.lines.remove(&line);
            }
        }
    }

    /// Records that the channel of a consumer has failed. It takes no more acknowledgements, and the broker delivers its
    /// letters again. Returns whether other consumers shared the channel.
    pub(super) fn failed(&mut self, line: u64) -> bool {
        self.lines.remove(&line).is_some_and(|line| line.shared)
    }

    /// Records the arrival of a letter with this many messages.
    pub(super) fn opened(&mut self, line: u64, delivery: u64, count: u32) -> Tag {
        let number = self.number();
        if let Some(line) = self.lines.get_mut(&line) {
            line.open += 1;
        }
        self.open.insert(number, Open { line, delivery, all: count, left: count });
        Tag { epoch: self.epoch, number }
    }

    /// Acknowledges one message of a letter. The letter itself is acknowledged with its last message.
    pub(super) fn acknowledge(&mut self, tag: Tag) {
        if tag.epoch != self.epoch {
            return;
        }
        let Some(open) = self.open.get_mut(&tag.number) else { return };
        open.left = open.left.saturating_sub(1);
        if open.left > 0 {
            return;
        }
        let Some(Open { line: number, delivery, all, .. }) = self.open.remove(&tag.number) else { return };
        let Some(line) = self.lines.get_mut(&number) else { return };
        line.open -= 1;
        let channel = line.channel.clone();
        if line.open == 0 && !line.consumes {
            self.lines.remove(&number);
        }
        let ack = async move { channel.basic_ack(delivery, BasicAckOptions::default()).await.map(|()| all) };
        self.acking.push(ack.boxed());
    }

    /// Waits until the acknowledgement of a letter was sent; returns its number of messages.
    pub(super) async fn acknowledged(&mut self) -> u32 {
        match self.acking.next().await {
            Some(Ok(count)) => count,
            Some(Err(error)) => {
                tracing::debug!(%error, "a letter could not be acknowledged; it will be delivered again");
                0
            }
            None => std::future::pending().await,
        }
    }
}

fn tag(line: u64) -> String {
    format!("hub-{line}")
}
