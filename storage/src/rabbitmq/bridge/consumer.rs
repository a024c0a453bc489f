//! Reads batches from an application's queue, and acks them. It never requeues a message, which a quorum queue would count towards
//! its delivery limit.

use futures::StreamExt as _;
use lapin::Channel;
use lapin::options::BasicAckOptions;

use super::session::find_queue;
use super::{Delivery, ShortText};
use crate::rabbitmq::Error;
use crate::rabbitmq::connection::with_timeout;

/// A consumer of one queue.
pub struct Consumer {
    pub(super) channel: Channel,
    pub(super) deliveries: lapin::Consumer,
    pub(super) queue: ShortText,
}

impl Consumer {
    /// Whether its messages can still be acked.
    pub fn is_open(&self) -> bool {
        self.channel.status().connected()
    }

    /// Waits for a message, and returns up to `max` that have arrived; `None` if the broker has ended the consumer.
    pub async fn next_batch(&mut self, max: usize) -> Result<Option<Vec<Delivery>>, Error> {
        let Some(batch) = (&mut self.deliveries).ready_chunks(max).next().await else { return Ok(None) };
        let batch: Result<_, _> = batch.into_iter().map(|delivery| delivery.map(Delivery)).collect();
        batch.map(Some).map_err(Error::during("consume a queue"))
    }

    /// How many consumers its queue has, including this one.
    pub async fn consumer_count(&self) -> Result<u32, Error> {
        Ok(find_queue(&self.channel, &self.queue).await?.consumer_count())
    }

    /// Acks one message.
    pub async fn ack(&self, delivery: &Delivery) -> Result<(), Error> {
        with_timeout(
            "ack",
            self.channel.basic_ack(delivery.0.delivery_tag, BasicAckOptions { multiple: false }),
        )
        .await
    }

    /// Acks a message and all before it.
    pub async fn ack_up_to(&self, delivery: &Delivery) -> Result<(), Error> {
        with_timeout(
            "ack",
            self.channel.basic_ack(delivery.0.delivery_tag, BasicAckOptions { multiple: true }),
        )
        .await
    }
}
