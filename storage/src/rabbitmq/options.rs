//! Settings of the RabbitMQ client, and the construction of its parts.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::{NodeId, ServiceName};
use hub_core::port::{Clock, DeliveryQueue, IdSource};
use lapin::uri::AMQPUri;
use secrecy::ExposeSecret as _;
use url::{Host, Url};

use super::broker::Broker;
use super::error::Error;
use super::metrics::Metrics;
use super::queue::Queue;
use super::queue_name::Prefix;
use super::row_store::RowStore;
use super::service::Service;
use crate::ServerUrl;

/// Settings of the RabbitMQ client.
#[derive(Clone, Debug)]
pub struct Options {
    /// `amqp://user:password@host:5672/vhost`, or `amqps://` for TLS. Never logged.
    pub url: ServerUrl,
    /// Certificate authorities (PEM) trusted for the broker's certificate, in addition to the public ones.
    pub authorities: Option<String>,
    /// The first part of the names of all queues.
    pub prefix: Prefix,
    /// Maximum number of envelopes of one target in the broker, and approximately of ids; the rest waits in
    /// the store. Default 2,000. The queues are declared with this value, so all hubs that share a broker and
    /// a prefix must use the same one.
    pub window: u32,
    /// Maximum number of dead letters in one dead-letter queue; the oldest are dropped first. Default 10,000.
    pub max_dead_letters: u32,
    /// Minimum prefetch of a target on this node; default 10. The node prefetches twice the number of
    /// concurrent deliveries if that is more.
    pub min_prefetch: u16,
    /// Prefetched messages that this node cannot use, because their target is paused or the node is busy, are
    /// returned after this time. Default 15 s.
    pub prefetch_idle_timeout: Duration,
}

impl Options {
    /// The default settings.
    #[must_use]
    pub fn new(url: impl Into<ServerUrl>, prefix: Prefix) -> Self {
        Self {
            url: url.into(),
            authorities: None,
            prefix,
            window: 2_000,
            max_dead_letters: 10_000,
            min_prefetch: 10,
            prefetch_idle_timeout: Duration::from_secs(15),
        }
    }

    /// The parsed URL, with the default heartbeat unless it sets one.
    pub(super) fn uri(&self) -> Result<AMQPUri, Error> {
        parse_uri(&self.url)
    }

    /// Creates the client that the store needs before there is a queue. Nothing is connected yet.
    ///
    /// # Errors
    /// The URL is invalid, or a metric with the same name is already registered.
    pub fn build(self, ports: Ports) -> Result<Broker, BuildError> {
        self.uri()?;
        let metrics = Metrics::register(&ports.metrics)?;
        Ok(Broker::new(self, ports, metrics))
    }
}

/// A silent peer is disconnected after twice this time.
const HEARTBEAT_SECONDS: u16 = 10;

pub(super) fn parse_uri(url: &ServerUrl) -> Result<AMQPUri, Error> {
    let url = url.get();
    let mut uri: AMQPUri = url.expose_secret().parse().map_err(Error::Url)?;
    // The client library ignores an address in brackets and uses localhost instead.
    let host = Url::parse(url.expose_secret()).ok();
    if let Some(Host::Ipv6(address)) = host.as_ref().and_then(Url::host) {
        uri.authority.host = address.to_string();
    }
    // Python's clients read `amqp://host/` as the default virtual host, and the client library as one without
    // a name.
    if uri.vhost.is_empty() {
        "/".clone_into(&mut uri.vhost);
    }
    uri.query.heartbeat.get_or_insert(HEARTBEAT_SECONDS);
    Ok(uri)
}

/// The ports that the RabbitMQ client depends on.
pub struct Ports {
    /// This node's id, for the names of its connections.
    pub node: NodeId,
    pub clock: Arc<dyn Clock>,
    /// The source of randomness, for jitter.
    pub ids: Arc<dyn IdSource>,
    /// Where metrics are registered.
    pub metrics: prometheus::Registry,
    /// The services that the hub pushes to. Each has its queues, and this node consumes them while the
    /// service may be called.
    pub services: Arc<dyn Fn() -> Vec<ServiceName> + Send + Sync>,
    /// Whether a target gets no queues, because it pulls its messages or is a topic.
    pub is_bypassed: Arc<dyn Fn(&ServiceName) -> bool + Send + Sync>,
}

/// The RabbitMQ client could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum BuildError {
    /// The URL is invalid.
    #[error(transparent)]
    Broker(#[from] Error),
    /// A metric with the same name exists.
    #[error("metrics could not be registered")]
    Metrics(#[from] prometheus::Error),
}

impl Broker {
    /// Creates the queue for a store that was built with this broker as its publisher, and the service that
    /// must run for it.
    #[must_use]
    pub fn attach(self, rows: Arc<dyn RowStore>, store: Arc<dyn DeliveryQueue>) -> (Service, Queue) {
        let (shared, receivers) = self.into_parts();
        let queue = Queue::new(Arc::clone(&shared), Arc::clone(&rows), Arc::clone(&store));
        (Service::new(shared, receivers, rows, store), queue)
    }
}
