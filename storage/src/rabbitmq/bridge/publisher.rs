//! Publishes messages, waits for the broker's confirms, and receives direct replies.

use std::collections::HashSet;

use futures::future::{ready, try_join_all};
use futures::{Stream, StreamExt as _};
use lapin::options::{BasicConsumeOptions, BasicPublishOptions};
use lapin::types::FieldTable;
use lapin::{Channel, Confirmation};

use super::{DIRECT_REPLY_TO, Delivery, Publication};
use crate::rabbitmq::Error;
use crate::rabbitmq::connection::with_timeout;

/// Why the broker has not taken a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotPublished {
    /// It has returned it.
    #[error("the broker has no queue for the message's routing key")]
    Unroutable,
    /// It has sent a nack. Other queues may have the message.
    #[error("a queue of the broker has refused the message, perhaps because it is full")]
    Refused,
}

/// A channel with publisher confirms.
pub struct Publisher(pub(super) Channel);

impl Publisher {
    /// Whether it can still be used.
    pub fn is_open(&self) -> bool {
        self.0.status().connected()
    }

    /// The replies to the messages that it publishes with [`DIRECT_REPLY_TO`] from now on. They need no ack.
    /// The stream ends when the channel closes.
    pub async fn consume_replies(&self) -> Result<impl Stream<Item = Delivery> + Unpin + use<>, Error> {
        let options = BasicConsumeOptions { no_ack: true, ..BasicConsumeOptions::default() };
        let consume = self.0.basic_consume(DIRECT_REPLY_TO.into(), "".into(), options, FieldTable::default());

        let deliveries = with_timeout("consume replies", consume).await?;
        Ok(deliveries.scan((), |(), delivery| ready(delivery.ok().map(|reply| Delivery(reply, None)))))
    }

    /// Publishes messages in any order, and returns the result of each. Those with the same id count as
    /// returned if one is. After an error, any of them may have arrived.
    ///
    /// There is no timeout: a broker in alarm takes the messages later, so a repeat would double them.
    /// Heartbeats find a dead one.
    pub async fn publish(
        &mut self,
        publications: &[Publication],
    ) -> Result<Vec<Result<(), NotPublished>>, Error> {
        let confirmations = try_join_all(publications.iter().map(|one| self.confirmed(one)))
            .await
            .map_err(Error::during("publish"))?;

        // The client library attaches a returned message to the next confirm, which may be that of another.
        let returned: HashSet<_> = confirmations
            .iter()
            .filter_map(|confirmation| match confirmation {
                Confirmation::Ack(returned) | Confirmation::Nack(returned) => {
                    Some(returned.as_ref()?.properties.message_id())
                }
                Confirmation::NotRequested => None,
            })
            .collect();

        let results = publications.iter().zip(&confirmations).map(|(one, confirmation)| match confirmation {
            _ if returned.contains(one.properties.message_id()) => Err(NotPublished::Unroutable),
            Confirmation::Ack(_) => Ok(()),
            Confirmation::Nack(_) | Confirmation::NotRequested => Err(NotPublished::Refused),
        });
        Ok(results.collect())
    }

    async fn confirmed(&self, publication: &Publication) -> lapin::Result<Confirmation> {
        let Publication { exchange, routing_key, properties, body, is_mandatory } = publication;
        let options = BasicPublishOptions { mandatory: *is_mandatory, immediate: false };
        self.0
            .basic_publish(exchange.clone(), routing_key.clone(), options, body, properties.clone())
            .await?
            .await
    }
}
