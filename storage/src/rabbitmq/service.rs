//! The supervisor: connects, runs the parts, and starts again after any failure, with backoff.

use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hub_core::backoff::Backoff;
use hub_core::port::{DeliveryQueue, QueueSignal};
use lapin::Connection;
use lapin::uri::AMQPUri;
use tokio_util::sync::CancellationToken;

use super::broker::{Receivers, Shared};
use super::cancel_safe::CancelSafeOp;
use super::connection;
use super::consumers::Consumers;
use super::error::{Error, chain};
use super::fallback;
use super::parking::Parker;
use super::publisher::Publisher;
use super::row_store::RowStore;
use super::sweeper::{EmptyReports, Sweeper};
use super::topology::Topology;

/// The backoff after the first failure.
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(5);
/// A connection that lasted this long was healthy: the next failure counts as the first.
const BACKOFF_RESET_AFTER: Duration = Duration::from_secs(10);
/// How long a stopping node waits for its last messages to be published.
const SHUTDOWN_FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the client of the broker.
pub struct Service {
    shared: Arc<Shared>,
    store: Arc<dyn DeliveryQueue>,
    publisher: Publisher,
    consumers: Consumers,
    sweeper: Sweeper,
}

/// Two connections: one for publishing, which a broker short of memory blocks entirely, and one for
/// everything else.
struct Connections {
    publishing: Arc<Connection>,
    consuming: Arc<Connection>,
}

impl Service {
    pub(super) fn new(
        shared: Arc<Shared>,
        receivers: Receivers,
        rows: Arc<dyn RowStore>,
        store: Arc<dyn DeliveryQueue>,
    ) -> Self {
        let Receivers { envelopes, dead_letters, acks } = receivers;
        let publisher = Publisher {
            shared: Arc::clone(&shared),
            envelopes,
            dead_letters,
            retries: VecDeque::new(),
            parker: Parker::new(Arc::clone(&shared), Arc::clone(&rows)),
        };
        let consumers = Consumers { shared: Arc::clone(&shared), rows: Arc::clone(&rows), acks };
        let sweeper = Sweeper {
            shared: Arc::clone(&shared),
            rows,
            operation: CancelSafeOp::default(),
            empty: EmptyReports::default(),
            registered: HashSet::new(),
        };
        Self { shared, store, publisher, consumers, sweeper }
    }

    /// Runs until `stop`. After `drain`, nothing more is consumed or taken from the store, and unclaimed
    /// messages on this node go to the other nodes at once. Newly accepted messages are still published.
    pub async fn run(mut self, drain: CancellationToken, stop: CancellationToken) {
        let shared = Arc::clone(&self.shared);
        let store = Arc::clone(&self.store);
        let rows = Arc::clone(&self.sweeper.rows);
        let signals = async {
            loop {
                let signal = store.next().await;
                if let QueueSignal::Due(target) = &signal {
                    // Rows that the store reports as due are not in the broker.
                    shared.flow_control.mark_parked(target);
                }
                shared.signals.forward(signal);
            }
        };
        tokio::select! {
            () = signals => {}
            () = fallback::watch(&shared, &*rows) => {}
            () = self.supervise(&drain, &stop) => {}
        }
    }

    async fn supervise(&mut self, drain: &CancellationToken, stop: &CancellationToken) {
        let shared = Arc::clone(&self.shared);
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        while !stop.is_cancelled() {
            let started = shared.now();
            let ended = self.run_session(drain, stop).await;
            shared.flow_control.reset_depths();
            shared.metrics.on_disconnect();
            let Err(error) = ended else { return };
            shared.health.record_disconnect(&error, shared.now());
            if matches!(error, Error::Credentials(_) | Error::VirtualHost(_)) {
                shared.options.url.reload(|url| url.parse::<AMQPUri>().ok()).await;
            }

            if shared.now().saturating_duration_since(started) >= BACKOFF_RESET_AFTER {
                backoff.reset();
            }
            if backoff.is_first() {
                tracing::warn!(error = %chain(&error), "no connection to RabbitMQ; delivering from PostgreSQL meanwhile");
            } else {
                tracing::debug!(error = %chain(&error), "no connection to RabbitMQ");
            }
            tokio::select! {
                () = tokio::time::sleep(shared.jittered(backoff.next_delay())) => {}
                () = self.drive_pending() => {}
                () = stop.cancelled() => {}
            }
        }
    }

    /// Continues pending store operations while there is no connection.
    async fn drive_pending(&mut self) {
        let parker = async {
            loop {
                self.publisher.parker.step().await;
            }
        };
        tokio::join!(parker, self.sweeper.operation.join());
    }

    /// Runs one pair of connections. Returns an error when one of them fails, and `Ok` when the node stops.
    async fn run_session(
        &mut self,
        drain: &CancellationToken,
        stop: &CancellationToken,
    ) -> Result<(), Error> {
        let opened = tokio::select! {
            opened = Connections::open(&self.shared) => opened,
            () = stop.cancelled() => return Ok(()),
        };
        let connections = opened?;
        let Self { shared, publisher, consumers, sweeper, .. } = self;
        let publishing = Arc::clone(&connections.publishing);
        let consuming = Arc::clone(&connections.consuming);
        let topology = Arc::new(Topology::new(Arc::clone(shared), publishing, consuming));
        let mut session = publisher.open_session(&connections.publishing, &topology).await?;
        shared.metrics.connected.set(1);
        shared.metrics.sessions.inc();
        tracing::info!("connected to RabbitMQ");
        let ended = {
            let mut publishing = pin!(publisher.run(&connections.publishing, &topology, &mut session, stop));
            let ended = tokio::select! {
                ended = &mut publishing => Some(ended),
                error = consume_and_sweep(consumers, sweeper, &connections.consuming, &topology, drain) => Some(Err(error)),
                () = stop.cancelled() => None,
            };
            match ended {
                Some(ended) => ended,
                None => tokio::time::timeout(SHUTDOWN_FLUSH_TIMEOUT, publishing).await.unwrap_or(Ok(())),
            }
        };
        tokio::join!(
            connection::close(&connections.publishing),
            connection::close(&connections.consuming),
            publisher.parker.finish(),
            sweeper.operation.join_with_timeout(),
        );
        publisher.close_session(session).await;
        ended
    }
}

/// Consumes and sweeps until `drain`, then waits forever.
async fn consume_and_sweep(
    consumers: &mut Consumers,
    sweeper: &mut Sweeper,
    connection: &Arc<Connection>,
    topology: &Arc<Topology>,
    drain: &CancellationToken,
) -> Error {
    tokio::select! {
        error = consumers.run(connection, topology) => error,
        error = sweeper.run(topology) => error,
        // The consumers' channels close, so the broker gives unacknowledged envelopes to the other nodes.
        () = drain.cancelled() => {
            sweeper.operation.join_with_timeout().await;
            std::future::pending().await
        }
    }
}

impl Connections {
    async fn open(shared: &Shared) -> Result<Self, Error> {
        let options = &shared.options;
        let node = shared.ports.node;
        let publishing = connection::open(options, format!("message-hub node {node}, publishing")).await?;
        match connection::open(options, format!("message-hub node {node}, consuming")).await {
            Ok(consuming) => Ok(Self { publishing: Arc::new(publishing), consuming: Arc::new(consuming) }),
            Err(error) => {
                connection::close(&publishing).await;
                Err(error)
            }
        }
    }
}
