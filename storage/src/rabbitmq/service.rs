//! The supervisor: connects, runs the parts, and starts again after any failure, with growing pauses.

use std::collections::{HashSet, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hub_core::port::{DeliveryQueue, QueueSignal};
use lapin::Connection;
use tokio_util::sync::CancellationToken;

use super::broker::{Mail, Shared};
use super::connection;
use super::consumers::Consumers;
use super::errand::Errand;
use super::error::{Error, chain};
use super::parking::Parking;
use super::publisher::Publisher;
use super::rows::Rows;
use super::sweeper::{Empty, Sweeper};
use super::topology::Topology;

/// The pause after the first failure.
const FIRST_PAUSE: Duration = Duration::from_millis(250);
/// The longest pause.
const LONGEST_PAUSE: Duration = Duration::from_secs(5);
/// A connection that lasted this long was healthy: the next failure counts as the first.
const GOOD: Duration = Duration::from_secs(10);
/// How long a stopping node waits for its last messages to be published.
const LAST: Duration = Duration::from_secs(2);

/// Runs the client of the broker.
pub struct Service {
    shared: Arc<Shared>,
    store: Arc<dyn DeliveryQueue>,
    publisher: Publisher,
    consumers: Consumers,
    sweeper: Sweeper,
}

/// Two connections: one for publishing, which a broker short of memory blocks entirely, and one for everything else.
struct Pair {
    publishing: Arc<Connection>,
    consuming: Arc<Connection>,
}

impl Service {
    pub(super) fn new(
        shared: Arc<Shared>,
        mail: Mail,
        rows: Arc<dyn Rows>,
        store: Arc<dyn DeliveryQueue>,
    ) -> Self {
        let Mail { letters, burials, acks } = mail;
        let publisher = Publisher {
            shared: Arc::clone(&shared),
            letters,
            burials,
            again: VecDeque::new(),
            parking: Parking::new(Arc::clone(&shared), Arc::clone(&rows)),
        };
        let consumers = Consumers { shared: Arc::clone(&shared), rows: Arc::clone(&rows), acks };
        let sweeper = Sweeper {
            shared: Arc::clone(&shared),
            rows,
            errand: Errand::default(),
            empty: Empty::default(),
            registered: HashSet::new(),
        };
        Self { shared, store, publisher, consumers, sweeper }
    }

    /// Runs until `stop`. After `drain`, nothing more is consumed or taken from the store, and unclaimed messages on this
    /// node go to the other nodes at once. Newly accepted messages are still published.
    pub fn run(mut self, drain: CancellationToken, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let shared = Arc::clone(&self.shared);
            let store = Arc::clone(&self.store);
            let signals = async {
                loop {
                    let signal = store.next().await;
                    if let QueueSignal::Due(target) = &signal {
                        // Rows that the store reports as due are not in the broker.
                        shared.gate.note_parked(target);
                    }
                    shared.signals.pass_on(signal);
                }
            };
            tokio::select! {
                () = signals => {}
                () = self.supervise(&drain, &stop) => {}
            }
        })
    }

    async fn supervise(&mut self, drain: &CancellationToken, stop: &CancellationToken) {
        let shared = Arc::clone(&self.shared);
        let mut pause = FIRST_PAUSE;
        while !stop.is_cancelled() {
            let begun = shared.now();
            let ended = self.session(drain, stop).await;
            shared.gate.forget_depths();
            shared.metrics.disconnected();
            let Err(error) = ended else { return };
            shared.health.ended(&error, shared.now());
            if shared.now().saturating_duration_since(begun) >= GOOD {
                pause = FIRST_PAUSE;
            }
            if pause == FIRST_PAUSE {
                tracing::warn!(error = %chain(&error), "no connection to RabbitMQ; messages are still accepted");
            } else {
                tracing::debug!(error = %chain(&error), "no connection to RabbitMQ");
            }
            tokio::select! {
                () = tokio::time::sleep(shared.jittered(pause)) => {}
                () = self.go_on() => {}
                () = stop.cancelled() => {}
            }
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }

    /// Continues pending store operations while there is no connection.
    async fn go_on(&mut self) {
        let parking = async {
            loop {
                self.publisher.parking.step().await;
            }
        };
        tokio::join!(parking, self.sweeper.errand.end());
    }

    /// Runs one pair of connections. Returns an error when one of them fails, and `Ok` when the node stops.
    async fn session(&mut self, drain: &CancellationToken, stop: &CancellationToken) -> Result<(), Error> {
        let opened = tokio::select! {
            opened = Pair::open(&self.shared) => opened,
            () = stop.cancelled() => return Ok(()),
        };
        let pair = opened?;
        let Self { shared, publisher, consumers, sweeper, .. } = self;
        let publishing = Arc::clone(&pair.publishing);
        let consuming = Arc::clone(&pair.consuming);
        let topology = Arc::new(Topology::new(Arc::clone(shared), publishing, consuming));
        let mut flight = publisher.begin(&pair.publishing, &topology).await?;
        shared.metrics.connected.set(1);
        shared.metrics.sessions.inc();
        tracing::info!("connected to RabbitMQ");
        let ended = {
            let mut publishing = pin!(publisher.run(&pair.publishing, &topology, &mut flight, stop));
            let ended = tokio::select! {
                ended = &mut publishing => Some(ended),
                error = take_in(consumers, sweeper, &pair.consuming, &topology, drain) => Some(Err(error)),
                () = stop.cancelled() => None,
            };
            match ended {
                Some(ended) => ended,
                None => tokio::time::timeout(LAST, publishing).await.unwrap_or(Ok(())),
            }
        };
        tokio::join!(
            connection::close(&pair.publishing),
            connection::close(&pair.consuming),
            publisher.parking.wind_up(),
            sweeper.errand.wind_up(),
        );
        publisher.collect(flight).await;
        ended
    }
}

/// Consumes and sweeps until `drain`, then waits forever.
async fn take_in(
    consumers: &mut Consumers,
    sweeper: &mut Sweeper,
    connection: &Arc<Connection>,
    topology: &Arc<Topology>,
    drain: &CancellationToken,
) -> Error {
    tokio::select! {
        error = consumers.run(connection, topology) => error,
        error = sweeper.run(topology) => error,
        // The consumers' channels close, so the broker gives unacknowledged letters to the other nodes.
        () = drain.cancelled() => {
            sweeper.errand.wind_up().await;
            std::future::pending().await
        }
    }
}

impl Pair {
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
