//! One connection to the applications' broker. It does not reconnect: the bridge opens a new one.

use std::convert::Infallible;
use std::sync::atomic::{AtomicUsize, Ordering};

use hub_core::time::Timestamp;
use lapin::options::{
    BasicConsumeOptions, BasicQosOptions, ConfirmSelectOptions, ExchangeDeclareOptions, QueueDeclareOptions,
};
use lapin::types::{AMQPValue, FieldTable};
use lapin::uri::AMQPUri;
use lapin::{Channel, Connection, ExchangeKind, Queue};
use secrecy::{ExposeSecret as _, SecretString};

use super::escape::escaping;
use super::message::STREAM_OFFSET;
use super::queue_check::{QueueCheck, QueueVerdict};
use super::{Consumer, Publisher, ShortText};
use crate::ServerUrl;
use crate::rabbitmq::Error;
use crate::rabbitmq::connection::{self, channel, with_timeout};
use crate::rabbitmq::error::chain;
use crate::rabbitmq::options::parse_uri;

/// Up to this length of a queue's and its virtual host's names together, RabbitMQ does not truncate the error
/// for a missing queue.
const MAX_QUOTED_BYTES: usize = 200;

/// Where the broker is: the URLs of one or more of its nodes.
pub struct Endpoint {
    urls: ServerUrl,
    authorities: Option<String>,
    /// The position of the node that has last accepted a connection.
    preferred: AtomicUsize,
}

impl Endpoint {
    /// With `authorities` (PEM), certificates that one of them has signed are also accepted.
    pub fn new(urls: ServerUrl, authorities: Option<String>) -> Result<Self, Error> {
        parse_uris(urls.get().expose_secret())?;
        Ok(Self { urls, authorities, preferred: AtomicUsize::new(0) })
    }

    /// Opens a connection with this name, at the first node that accepts it. A refused login reads the URL's
    /// file again for the next call.
    pub async fn connect(&self, name: String) -> Result<Session, Error> {
        let mut uris: Vec<_> = parse_uris(self.urls.get().expose_secret())?.into_iter().enumerate().collect();
        let preferred = self.preferred.load(Ordering::Relaxed);
        uris.sort_by_key(|(position, _)| *position < preferred);

        let mut failure = Error::Url("it is empty".to_owned());
        for (position, uri) in uris {
            match connection::connect(uri, self.authorities.clone(), name.clone(), escaping).await {
                Ok(connection) => {
                    self.preferred.store(position, Ordering::Relaxed);
                    return Ok(Session(connection));
                }
                // A refusal says more than a node that is down.
                Err(_) if is_refused_login(&failure) => {}
                Err(error) => failure = error,
            }
        }

        if is_refused_login(&failure) {
            self.urls.reload(|text| parse_uris(text).ok()).await;
        }
        Err(failure)
    }

    /// Whether a queue is a stream, which alone accepts a consumer with an offset. That needs no permission
    /// to configure it. It has a connection of its own, like [`Self::check_queue`].
    pub async fn is_stream(&self, queue: &ShortText) -> Result<bool, Error> {
        let mut offset = FieldTable::default();
        offset.insert(STREAM_OFFSET.into(), AMQPValue::LongString("next".into()));

        let session = self.connect("message-hub bridge: stream check".to_owned()).await?;
        let accepted = session.consume_with(queue, 1, offset).await.map(drop);
        session.close().await;

        match accepted {
            Err(error) if error.refusal_text().is_some() || error.is_internal_error() => Ok(false),
            accepted => accepted.map(|()| true),
        }
    }

    /// Checks whether an existing queue would lose messages. Changes nothing, but the broker logs each
    /// refused declaration.
    ///
    /// It has a connection of its own, which RabbitMQ closes with an internal error if a refusal quotes a
    /// long non-ASCII name.
    pub async fn check_queue(&self, queue: &ShortText) -> Result<QueueVerdict, Error> {
        let check = async {
            let session = self.connect("message-hub bridge: queue check".to_owned()).await?;
            let verdict = session.check_queue(queue).await;
            session.close().await;
            verdict
        };

        match check.await {
            // These would recur, so a retry does not help.
            Err(error)
                if error.is_internal_error() || error.is_unreadable() || matches!(error, Error::Limit(_)) =>
            {
                Ok(QueueVerdict::Unknown(chain(&error)))
            }
            result => result,
        }
    }

    /// Whether to ask [`Self::is_locked`] before [`Session::try_lock`]. RabbitMQ's refusal of a lock is long,
    /// and closes the connection with an internal error if it quotes a non-ASCII name. With very long names,
    /// so does the error for a free lock.
    pub fn needs_lock_check(&self, name: &ShortText) -> Result<bool, Error> {
        let mut quoted =
            parse_uris(self.urls.get().expose_secret())?.into_iter().map(|uri| uri.vhost + name.as_str());
        Ok(quoted.any(|quoted| !quoted.is_ascii() && quoted.len() <= MAX_QUOTED_BYTES))
    }

    /// Whether somebody has a lock. Asks on a connection of its own, and does not take the lock: the broker
    /// would release it only some time after that connection has closed.
    pub async fn is_locked(&self, name: &ShortText) -> Result<bool, Error> {
        let session = self.connect("message-hub bridge: lock check".to_owned()).await?;
        let found = session.consumer_count(name).await;
        session.close().await;

        match found {
            Err(error) if error.is_locked_queue() || error.is_internal_error() => Ok(true),
            Err(error) if error.is_missing_queue() => Ok(false),
            found => found.map(|_| false),
        }
    }
}

/// A connection. Each call has a channel of its own, because a refusal closes its channel.
pub struct Session(Connection);

impl Session {
    /// Whether the broker has stopped reading from it, because of a resource alarm.
    pub fn is_blocked(&self) -> bool {
        self.0.status().blocked()
    }

    /// Whether it is still connected.
    pub fn is_open(&self) -> bool {
        self.0.status().connected()
    }

    /// Closes it. The broker requeues what was not acked.
    pub async fn close(self) {
        connection::close(&self.0).await;
    }

    /// Fails if the queue does not exist.
    pub async fn consumer_count(&self, queue: &ShortText) -> Result<u32, Error> {
        Ok(find_queue(&channel(&self.0).await?, queue).await?.consumer_count())
    }

    async fn check_queue(&self, queue: &ShortText) -> Result<QueueVerdict, Error> {
        let mut check = QueueCheck::new();
        loop {
            let Err(error) = self.declare(queue, check.options, check.arguments.clone()).await else {
                return Ok(QueueVerdict::Suitable);
            };
            let Some(refusal) = error.refusal_text() else { return Err(error) };
            if let Some(verdict) = check.record_refusal(refusal) {
                return Ok(verdict);
            }
        }
    }

    /// Creates a durable queue, unless one of this name exists, with whatever arguments.
    pub async fn ensure_queue(&self, queue: &ShortText) -> Result<(), Error> {
        match self.consumer_count(queue).await {
            Err(error) if error.is_missing_queue() => {
                let durable = QueueDeclareOptions { durable: true, ..QueueDeclareOptions::default() };
                self.declare(queue, durable, FieldTable::default()).await
            }
            found => found.map(drop),
        }
    }

    /// Takes a lock that ends with this connection, by declaring an exclusive queue. Returns `false` if
    /// another has it.
    pub async fn try_lock(&self, name: &ShortText) -> Result<bool, Error> {
        let exclusive = QueueDeclareOptions { exclusive: true, ..QueueDeclareOptions::default() };
        match self.declare(name, exclusive, FieldTable::default()).await {
            Err(error) if error.is_locked_queue() => Ok(false),
            declared => declared.map(|()| true),
        }
    }

    async fn declare(
        &self,
        queue: &ShortText,
        options: QueueDeclareOptions,
        arguments: FieldTable,
    ) -> Result<(), Error> {
        let channel = channel(&self.0).await?;
        with_timeout("declare a queue", channel.queue_declare(queue.0.clone(), options, arguments))
            .await
            .map(drop)
    }

    /// Fails if the exchange does not exist.
    pub async fn find_exchange(&self, exchange: &ShortText) -> Result<(), Error> {
        // The default exchange always exists, and cannot be declared.
        if exchange.as_str().is_empty() {
            return Ok(());
        }

        let channel = channel(&self.0).await?;
        let passive = ExchangeDeclareOptions { passive: true, ..ExchangeDeclareOptions::default() };
        with_timeout(
            "find an exchange",
            channel.exchange_declare(
                exchange.0.clone(),
                ExchangeKind::Direct,
                passive,
                FieldTable::default(),
            ),
        )
        .await
    }

    /// Begins to consume, with at most `prefetch` messages that are not acked.
    ///
    /// The consumer gets messages only while the returned future runs, which notes when each has arrived.
    pub async fn consume(
        &self,
        queue: &ShortText,
        prefetch: u16,
        now: fn() -> Timestamp,
    ) -> Result<(Consumer, impl Future<Output = Infallible> + use<>), Error> {
        let (channel, source) = self.consume_with(queue, prefetch, FieldTable::default()).await?;
        Ok(Consumer::new(channel, source, queue.clone(), now))
    }

    async fn consume_with(
        &self,
        queue: &ShortText,
        prefetch: u16,
        arguments: FieldTable,
    ) -> Result<(Channel, lapin::Consumer), Error> {
        let channel = channel(&self.0).await?;
        with_timeout("set the prefetch", channel.basic_qos(prefetch, BasicQosOptions::default())).await?;

        let consume =
            channel.basic_consume(queue.0.clone(), "".into(), BasicConsumeOptions::default(), arguments);
        let source = with_timeout("consume a queue", consume).await?;
        Ok((channel, source))
    }

    /// Opens a channel with publisher confirms.
    pub async fn publisher(&self) -> Result<Publisher, Error> {
        let channel = channel(&self.0).await?;
        with_timeout("ask for confirms", channel.confirm_select(ConfirmSelectOptions::default())).await?;
        Ok(Publisher(channel))
    }
}

pub(super) async fn find_queue(channel: &Channel, queue: &ShortText) -> Result<Queue, Error> {
    let passive = QueueDeclareOptions { passive: true, ..QueueDeclareOptions::default() };
    with_timeout("find a queue", channel.queue_declare(queue.0.clone(), passive, FieldTable::default())).await
}

/// A password may have a comma, so one separates URLs only before a scheme.
fn parse_uris(text: &str) -> Result<Vec<AMQPUri>, Error> {
    let is_separator = |sign: char| matches!(sign, ',' | ';') || sign.is_whitespace();
    let mut starts: Vec<_> = (text.match_indices("amqp://").chain(text.match_indices("amqps://")))
        .map(|(start, _)| start)
        .filter(|start| text.split_at(*start).0.ends_with(is_separator))
        .chain([0])
        .collect();
    starts.sort_unstable();

    let mut uris = Vec::new();
    let mut rest = text;
    for start in starts.into_iter().rev() {
        let (before, url) = rest.split_at(start);
        uris.insert(0, parse_uri(&SecretString::from(url).into())?);
        rest = before.trim_end_matches(is_separator);
    }
    Ok(uris)
}

const fn is_refused_login(error: &Error) -> bool {
    matches!(error, Error::Credentials(_) | Error::VirtualHost(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_urls_is_split_between_them_and_not_within_a_password() {
        let uris = parse_uris("amqp://u:a,b;c@one/shop, amqps://two:5000;amqp://three\namqp://four").unwrap();

        assert_eq!(
            Vec::from_iter(uris.iter().map(|uri| &uri.authority.host)),
            ["one", "two", "three", "four"]
        );
        assert_eq!((&*uris[0].authority.userinfo.password, &*uris[0].vhost), ("a,b;c", "shop"));
        assert!(parse_uris("amqp://one:5672,two:5672").is_err());
    }
}
