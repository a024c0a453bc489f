//! Reads batches from an application's queue, and acks them. It never requeues a message, which a quorum
//! queue would count towards its delivery limit.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use futures::channel::mpsc::{self, UnboundedReceiver};
use futures::stream::TryReadyChunksError;
use futures::{StreamExt as _, TryStreamExt as _};
use hub_core::time::Timestamp;
use lapin::Channel;
use lapin::options::{BasicAckOptions, BasicCancelOptions};
use lapin::types::ShortString;
use tokio::time::sleep;

use super::session::find_queue;
use super::{Delivery, ShortText};
use crate::rabbitmq::Error;
use crate::rabbitmq::connection::with_timeout;

/// A consumer of one queue.
pub struct Consumer {
    channel: Channel,
    tag: ShortString,
    /// The prefetch limits how many there are.
    deliveries: UnboundedReceiver<lapin::Result<Delivery>>,
    queue: ShortText,
    /// Why the channel has closed, until the messages that arrived before are returned.
    failure: Option<lapin::Error>,
}

impl Consumer {
    /// The future passes each message to the consumer, also while that is busy. A message's `expiration` goes
    /// on from its arrival.
    pub(super) fn new(
        channel: Channel,
        source: lapin::Consumer,
        queue: ShortText,
        now: fn() -> Timestamp,
    ) -> (Self, impl Future<Output = Infallible>) {
        let (sender, deliveries) = mpsc::unbounded();
        let consumer = Self { channel, tag: source.tag(), deliveries, queue, failure: None };

        let receiving = async move {
            let mut source = source.map_ok(|delivery| Delivery(delivery, Some(now())));
            while let Some(next) = source.next().await
                && sender.unbounded_send(next).is_ok()
            {}
            drop(sender);
            pending().await
        };
        (consumer, receiving)
    }

    /// Whether its messages can still be acked.
    pub fn is_open(&self) -> bool {
        self.channel.status().connected()
    }

    /// Waits for a message, and returns up to `max` that have arrived; `None` once the consumer is cancelled.
    /// After the channel has closed, it returns all buffered messages before it fails.
    pub async fn next_batch(&mut self, max: usize) -> Result<Option<Vec<Delivery>>, Error> {
        let failed = Error::during("consume a queue");
        if let Some(failure) = self.failure.take() {
            return Err(failed(failure));
        }

        let batch = match (&mut self.deliveries).try_ready_chunks(max).next().await {
            None => return Ok(None),
            Some(Ok(batch)) => batch,
            Some(Err(TryReadyChunksError(batch, failure))) if batch.is_empty() => {
                return Err(failed(failure));
            }
            Some(Err(TryReadyChunksError(batch, failure))) => {
                self.failure = Some(failure);
                batch
            }
        };
        Ok(Some(batch))
    }

    /// Adds the messages that arrive within `wait`, until the batch has `size`.
    pub async fn fill(&mut self, batch: &mut Vec<Delivery>, size: usize, wait: Duration) {
        let deadline = sleep(wait);
        tokio::pin!(deadline);

        while batch.len() < size && self.failure.is_none() {
            tokio::select! {
                biased;
                next = self.deliveries.next() => match next {
                    Some(Ok(delivery)) => batch.push(delivery),
                    Some(Err(failure)) => self.failure = Some(failure),
                    None => return,
                },
                () = &mut deadline => return,
            }
        }
    }

    /// Asks the broker to deliver no more, unless the channel has closed. What has arrived can still be read
    /// and acked. The future does not borrow the consumer, so it can run beside `next_batch`.
    pub fn cancel(&self) -> impl Future<Output = Result<(), Error>> + use<> {
        let (channel, tag) = (self.channel.clone(), self.tag.clone());

        async move {
            let cancel = channel.basic_cancel(tag, BasicCancelOptions::default());
            match with_timeout("cancel a consumer", cancel).await {
                Err(_) if !channel.status().connected() => Ok(()),
                result => result,
            }
        }
    }

    /// How many consumers its queue has, including this one.
    pub async fn consumer_count(&self) -> Result<u32, Error> {
        Ok(find_queue(&self.channel, &self.queue).await?.consumer_count())
    }

    /// Acks one message, unless the channel has closed.
    pub async fn ack(&self, delivery: &Delivery) -> Result<(), Error> {
        self.send_ack(delivery, BasicAckOptions { multiple: false }).await
    }

    /// Acks a message and all before it, unless the channel has closed.
    pub async fn ack_up_to(&self, delivery: &Delivery) -> Result<(), Error> {
        self.send_ack(delivery, BasicAckOptions { multiple: true }).await
    }

    async fn send_ack(&self, delivery: &Delivery, options: BasicAckOptions) -> Result<(), Error> {
        match with_timeout("ack", self.channel.basic_ack(delivery.0.delivery_tag, options)).await {
            // The broker has requeued the message, and `next_batch` reports why.
            Err(_) if !self.is_open() => Ok(()),
            result => result,
        }
    }
}
