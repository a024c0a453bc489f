//! One connection to the applications' broker. It does not reconnect: the bridge opens a new one.

use futures::StreamExt as _;
use lapin::options::{
    BasicConsumeOptions, BasicQosOptions, ConfirmSelectOptions, ExchangeDeclareOptions, QueueDeclareOptions,
};
use lapin::types::FieldTable;
use lapin::uri::AMQPUri;
use lapin::{Channel, Connection, ExchangeKind, Queue};

use super::escape::escaping;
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

/// Where the broker is.
pub struct Endpoint {
    url: ServerUrl,
    authorities: Option<String>,
}

impl Endpoint {
    /// With `authorities` (PEM), certificates that one of them has signed are also accepted.
    pub fn new(url: ServerUrl, authorities: Option<String>) -> Result<Self, Error> {
        parse_uri(&url)?;
        Ok(Self { url, authorities })
    }

    /// Opens a connection with this name. A refused login reads the URL's file again for the next call.
    pub async fn connect(&self, name: String) -> Result<Session, Error> {
        let opened =
            connection::connect(parse_uri(&self.url)?, self.authorities.clone(), name, escaping).await;
        if matches!(opened, Err(Error::Credentials(_) | Error::VirtualHost(_))) {
            self.url.reload(|url| url.parse::<AMQPUri>().ok()).await;
        }
        opened.map(Session)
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
        let quoted = parse_uri(&self.url)?.vhost + name.as_str();
        Ok(!quoted.is_ascii() && quoted.len() <= MAX_QUOTED_BYTES)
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
    pub async fn consume(&self, queue: &ShortText, prefetch: u16) -> Result<Consumer, Error> {
        let channel = channel(&self.0).await?;
        with_timeout("set the prefetch", channel.basic_qos(prefetch, BasicQosOptions::default())).await?;

        let consume = channel.basic_consume(
            queue.0.clone(),
            "".into(),
            BasicConsumeOptions::default(),
            FieldTable::default(),
        );
        let deliveries = with_timeout("consume a queue", consume).await?.fuse();
        Ok(Consumer { channel, deliveries, queue: queue.clone(), failure: None })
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
