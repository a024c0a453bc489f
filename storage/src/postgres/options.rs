//! Settings of the store, and the ports it needs.

use std::sync::Arc;
use std::time::Duration;

use hub_core::id::NodeId;
use hub_core::port::{BacklogLimits, Clock, DeliverySlots, IdSource};
use hub_core::reloadable::Reloadable;
use secrecy::SecretString;

use super::metrics::Metrics;
use super::outbox_port::Outbox;

/// Settings of the store.
#[derive(Clone, Debug)]
pub struct Options {
    /// `postgres://user:password@host:port/database?sslmode=…`
    pub url: SecretString,
    /// Maximum number of connections of this node, at least 4; default 16. A quarter of them serves reads.
    pub connections: u32,
    /// Maximum number of concurrent flushes, 1 to 8; default 4.
    pub flushers: u32,
    /// Limits on the open messages of each target; more are refused.
    pub backlog: Reloadable<BacklogLimits>,
    /// How long a sender is told to wait when a backlog is full; default 5 s.
    pub backlog_retry_after: Duration,
}

/// The ports that the store depends on.
pub struct Ports {
    /// This node: the owner of its claims.
    pub node: NodeId,
    /// This node's clock. All times that the store takes and returns are in the cluster's time. It converts those by which the
    /// database decides, such as when a message is due, to the database's own clock.
    pub clock: Arc<dyn Clock>,
    /// Request ids and jitter.
    pub ids: Arc<dyn IdSource>,
    /// Decides which messages may start immediately.
    pub slots: Arc<dyn DeliverySlots>,
    /// The publisher, if a broker carries the messages. Then messages are not claimed on insert.
    pub outbox: Option<Arc<dyn Outbox>>,
    /// Metrics of the database.
    pub metrics: Metrics,
}

impl Options {
    /// The default settings for this database.
    #[must_use]
    pub fn new(url: SecretString) -> Self {
        Self {
            url,
            connections: 16,
            flushers: 4,
            backlog: BacklogLimits::default().into(),
            backlog_retry_after: Duration::from_secs(5),
        }
    }
}
