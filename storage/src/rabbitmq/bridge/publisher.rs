//! Publishes as `mandatory`, and waits for the broker's confirms.

use std::collections::HashSet;

use futures::future::try_join_all;
use lapin::options::BasicPublishOptions;
use lapin::{Channel, Confirmation};

use super::Publication;
use crate::rabbitmq::Error;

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
        let Publication { exchange, routing_key, properties, body } = publication;
        let mandatory = BasicPublishOptions { mandatory: true, immediate: false };
        self.0
            .basic_publish(exchange.clone(), routing_key.clone(), mandatory, body, properties.clone())
            .await?
            .await
    }
}
