//! Settings of the store, the ports it needs, and its construction from both.

use std::sync::Arc;
use std::time::Duration;

use hub_core::backlog::BacklogLimits;
use hub_core::id::NodeId;
use hub_core::port::{Clock, ControlReader, DeliverySlots, IdSource};
use hub_core::reloadable::Reloadable;
use parking_lot::Mutex;

use super::accept::WriteQueue;
use super::backlog::CounterShards;
use super::broker_publisher::BrokerPublisher;
use super::claim::ExpiryScanner;
use super::connector::Connector;
use super::flow_index::FlowIndex;
use super::inner::Inner;
use super::load::LoadTracker;
use super::metrics::Metrics;
use super::pool::Pool;
use super::pool_handle::PoolHandle;
use super::queue_reader::LaterRetries;
use super::retention;
use super::service::Service;
use super::setup::SetupError;
use super::signals::Signals;
use super::store::Store;
use super::unpublished::Unpublished;
use super::write_health::WriteHealth;
use crate::ScheduledLimit;
use crate::ServerUrl;
use crate::backlog_rooms::BacklogRooms;
use crate::schedulers::Schedulers;

/// Settings of the store.
#[derive(Clone, Debug)]
pub struct Options {
    /// `postgres://user:password@host:port/database?sslmode=…`
    pub url: ServerUrl,
    /// The id of a database that may be used even if its server is a former primary.
    pub accepted_database: Option<uuid::Uuid>,
    /// Maximum number of connections of this node, at least 4; default 16. A quarter of them serves reads.
    pub connections: u32,
    /// Maximum number of concurrent flushes, 1 to 8; default 4.
    pub flushers: u32,
    /// Limits on the open messages of each target; more are refused.
    pub backlog: Reloadable<BacklogLimits>,
    /// The limit on its scheduled messages.
    pub scheduled_limit: ScheduledLimit,
    /// How long a sender is told to wait when a backlog is full; default 5 s.
    pub backlog_retry_after: Duration,
}

/// The ports that the store depends on.
pub struct Ports {
    /// This node: the owner of its claims.
    pub node: NodeId,
    /// This node's clock. All times that the store takes and returns are in the cluster's time. It converts
    /// those by which the database decides, such as when a message is due, to the database's own clock.
    pub clock: Arc<dyn Clock>,
    /// Request ids and jitter.
    pub ids: Arc<dyn IdSource>,
    /// Decides which messages may start immediately.
    pub slots: Arc<dyn DeliverySlots>,
    /// The publisher, if a broker carries the messages. Then messages are not claimed on insert.
    pub publisher: Option<Arc<dyn BrokerPublisher>>,
    /// The control state, which decides whether the message of a saga may be delivered. Without it, all may.
    pub control: Option<Arc<dyn ControlReader>>,
    pub metrics: Metrics,
}

impl Options {
    /// The default settings for this database.
    #[must_use]
    pub fn new(url: impl Into<ServerUrl>) -> Self {
        Self {
            url: url.into(),
            accepted_database: None,
            connections: 16,
            flushers: 4,
            backlog: BacklogLimits::default().into(),
            scheduled_limit: ScheduledLimit::default(),
            backlog_retry_after: Duration::from_secs(5),
        }
    }
}

impl Options {
    /// Builds the store and the service that has to run for it. Connects to nothing yet.
    ///
    /// # Errors
    /// [`SetupError::Url`].
    pub fn build(self, ports: Ports) -> Result<(Service, Store), SetupError> {
        let connector =
            Connector::new(self.url.clone())?.with_control(ports.control.clone(), self.accepted_database);
        let connections = self.connections.max(4);
        let reads = (connections / 4).max(1);
        // Where this process keeps its own counters.
        let first = i64::try_from(ports.ids.random_below(1 << 40)).unwrap_or(0);
        let first = (first << 22) + i64::try_from(ports.node.0 % 1_021).unwrap_or(0) * 4_096 + 1;
        let pool = Arc::new(Pool::new(connector.clone(), connections, Arc::clone(&ports.clock)));
        let (promotions, promotion_requests) = tokio::sync::mpsc::unbounded_channel();
        let floors = Arc::default();
        let inner = Arc::new(Inner {
            work: PoolHandle::new(&pool, connections - reads - 1).with_metrics(ports.metrics.for_use("work")),
            probes: PoolHandle::new(&pool, 1).for_reads(),
            reads: PoolHandle::new(&pool, reads).for_reads().with_metrics(ports.metrics.for_use("reads")),
            write_health: WriteHealth::default(),
            unpublished: Unpublished::default(),
            queue: WriteQueue::default(),
            signals: Signals::default(),
            promotions,
            shards: CounterShards::new(first),
            loads: LoadTracker::new(Arc::clone(&floors)),
            floors,
            old_snapshot: Mutex::default(),
            rooms: BacklogRooms::default(),
            schedulers: Schedulers::new(Arc::clone(&ports.slots)),
            flow_index: FlowIndex::default(),
            later_retries: LaterRetries::default(),
            expiry_scanner: ExpiryScanner::default(),
            retention: retention::Progress::default(),
            connector,
            options: self,
            ports,
        });
        Ok((Service::new(Arc::clone(&inner), promotion_requests), Store::new(inner)))
    }
}
