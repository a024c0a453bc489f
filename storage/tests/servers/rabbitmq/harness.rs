//! The store and broker parts of a hub, with a dispatcher that delivers everything it gets, and the database
//! behind them.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hub_core::backlog::BacklogLimits;
use hub_core::delivery::{Claim, SettleOutcome, Settlement};
use hub_core::id::{MessageId, NodeId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, NewMessage};
use hub_core::port::{AcceptMode, Clock, DeliveryQueue, FreeSlots, IdSource, MessageStore, QueueSignal};
use hub_core::time::Timestamp;
use hub_storage::postgres::{self, Store};
use hub_storage::rabbitmq::internals::QueueState;
use hub_storage::rabbitmq::{Options, Ports, Prefix, Queue};
use hub_storage::suite::{RealClock, SequentialIds, TestSlots, plain_message};
use hub_test_servers::{Kind as Server, Namespace};
use parking_lot::Mutex;
use secrecy::SecretString;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

pub(super) const LEASE: Duration = Duration::from_secs(20);

/// A new database, migrated.
pub(super) async fn database() -> String {
    let url = Namespace::on_shared(Server::Postgres).await.unwrap().url().to_owned();
    postgres::prepare(SecretString::from(url.clone()), deadline()).await.unwrap();
    url
}

/// Creates a database with the tables of this one. Nothing may be connected to this one meanwhile.
pub(super) async fn clone_database(database: &str, number: usize) -> String {
    let (server, name) = database.rsplit_once('/').unwrap();
    let copy = format!("CREATE DATABASE {name}_{number} TEMPLATE {name}");
    sql(&format!("{server}/postgres"), &copy).await;
    format!("{database}_{number}")
}

/// A new virtual host on the shared broker.
pub(super) async fn broker() -> Namespace {
    Namespace::on_shared(Server::RabbitMq).await.unwrap()
}

/// The URL of a new virtual host on the shared broker.
pub(super) async fn virtual_host() -> String {
    broker().await.url().to_owned()
}

pub(super) async fn query_i64(database: &str, query: &str) -> i64 {
    let mut connection = PgConnection::connect(database).await.unwrap();
    sqlx::query(AssertSqlSafe(query)).fetch_one(&mut connection).await.unwrap().get(0)
}

pub(super) async fn sql(database: &str, text: &str) {
    PgConnection::connect(database).await.unwrap().execute(AssertSqlSafe(text)).await.unwrap();
}

pub(super) fn options(broker: &str) -> Options {
    Options::new(SecretString::from(broker.to_owned()), Prefix::default())
}

/// Long enough for a loaded machine.
pub(super) fn deadline() -> Instant {
    RealClock.instant() + Duration::from_secs(60)
}

pub(super) fn service(name: &str) -> ServiceName {
    name.parse().unwrap()
}

/// Waits until the condition holds.
pub(super) async fn wait_until(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    let end = RealClock.instant() + Duration::from_secs(120);
    while !holds().await {
        assert!(RealClock.instant() < end, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Store, broker and queue of one node, running.
pub(super) struct Hub {
    pub(super) store: Store,
    pub(super) queue: Queue,
    pub(super) state: QueueState,
    pub(super) slots: Arc<TestSlots>,
    pub(super) registry: prometheus::Registry,
    node: NodeId,
    clock: Arc<dyn Clock>,
    drain: CancellationToken,
    stop: CancellationToken,
    running: Vec<JoinHandle<()>>,
    delivered: Arc<Mutex<Vec<MessageId>>>,
}

fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
    tokio::spawn(task)
}

impl Hub {
    /// Node `node`, on the real clock.
    pub(super) fn start(node: u64, database: &str, options: Options) -> Self {
        Self::start_with(node, database, options, Arc::new(RealClock), BacklogLimits::default())
    }

    pub(super) fn start_with(
        node: u64,
        database: &str,
        options: Options,
        clock: Arc<dyn Clock>,
        backlog: BacklogLimits,
    ) -> Self {
        let ids = Arc::new(SequentialIds::default());
        let registry = prometheus::Registry::new();
        let node = NodeId(node);
        let ports = Ports {
            node,
            clock: Arc::clone(&clock),
            ids: ids.clone(),
            metrics: registry.clone(),
            services: Arc::new(Vec::new),
            is_bypassed: Arc::new(|target| target.as_str() == "puller"),
        };
        let broker = options.build(ports).unwrap();
        let slots = Arc::new(TestSlots::default());
        let mut settings = postgres::Options::new(SecretString::from(database.to_owned()));
        settings.backlog = backlog.into();
        settings.scheduled_limit = hub_storage::suite::scheduled_limit();
        let ports = postgres::Ports {
            node,
            clock: Arc::clone(&clock),
            ids,
            slots: slots.clone(),
            control: None,
            publisher: Some(Arc::new(broker.publisher_handle())),
            metrics: postgres::Metrics::register(&registry).unwrap(),
        };
        let (store_service, store) = settings.build(ports).unwrap();
        let (service, queue) = broker.attach(Arc::new(store.clone()), Arc::new(store.clone()));
        let drain = CancellationToken::new();
        let stop = CancellationToken::new();
        let running =
            vec![spawn(store_service.run(stop.clone())), spawn(service.run(drain.clone(), stop.clone()))];
        let state = QueueState::of(&queue);
        Self {
            store,
            queue,
            state,
            slots,
            registry,
            node,
            clock,
            drain,
            stop,
            running,
            delivered: Arc::default(),
        }
    }

    /// Starts delivering, `count` messages at a time.
    pub(super) fn deliver(&mut self, count: u32) {
        let worker = Worker {
            queue: self.queue.clone(),
            clock: Arc::clone(&self.clock),
            delivered: Arc::clone(&self.delivered),
            count,
        };
        let stop = self.stop.clone();
        self.running.push(spawn(async move {
            tokio::select! {
                () = worker.run() => {}
                () = stop.cancelled() => {}
            }
        }));
    }

    /// Stops taking messages, and publishes those it has.
    pub(super) fn drain(&self) {
        self.drain.cancel();
    }

    pub(super) async fn stop(self) {
        self.drain.cancel();
        self.stop.cancel();
        for task in self.running {
            task.await.unwrap();
        }
    }

    /// Accepts `count` messages at once.
    pub(super) async fn accept(&self, target: &str, count: usize) -> Vec<MessageId> {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        let now = self.clock.now();
        let messages = (0..count).map(|_| {
            let number = NEXT.fetch_add(1, Ordering::Relaxed) | (self.node.0 << 40);
            message(now, number, target)
        });
        let messages: Vec<NewMessage> = messages.collect();
        let ids = messages.iter().map(|message| message.id).collect();
        for part in messages.chunks(500) {
            let results = self.store.accept(part.to_vec(), AcceptMode::Each, deadline()).await.unwrap();
            assert!(results.iter().all(Result::is_ok));
        }
        ids
    }

    /// The messages delivered so far, in order.
    pub(super) fn delivered(&self) -> Vec<MessageId> {
        self.delivered.lock().clone()
    }

    /// Checks that all of these were delivered exactly once.
    pub(super) async fn assert_delivered_once(&self, ids: &[MessageId]) {
        wait_until("all is delivered", || async { self.delivered().len() >= ids.len() }).await;
        let delivered = self.delivered();
        assert_eq!(delivered.len(), ids.len(), "duplicates");
        assert_eq!(HashSet::<MessageId>::from_iter(delivered), ids.iter().copied().collect());
    }

    /// A counter or gauge without labels.
    pub(super) fn metric(&self, name: &str) -> i64 {
        let families = self.registry.gather();
        let family = families.iter().find(|family| family.name() == format!("hub_rabbitmq_{name}")).unwrap();
        let metric = &family.get_metric()[0];
        #[expect(clippy::cast_possible_truncation, reason = "they count")]
        let value = (metric.get_counter().get_value() + metric.get_gauge().get_value()) as i64;
        value
    }

    pub(super) async fn wait_until_connected(&self) {
        wait_until("connected", || async { self.metric("connected") == 1 && self.state.is_open() }).await;
    }
}

pub(super) fn message(now: Timestamp, number: u64, target: &str) -> NewMessage {
    let id = SequentialIds::default().message_id(now).0.as_u128() | u128::from(number) << 4;
    let content = format!("{{\"number\":{number}}}").into();
    let id = MessageId(uuid::Uuid::from_u128(id));
    NewMessage { content, ..plain_message(id, service("sender"), service(target), now) }
}

/// Builds the settlement of an attempt.
pub(super) fn settlement(claim: Claim, outcome: SettleOutcome) -> Settlement {
    let attempt = Attempt {
        number: claim.attempt,
        node: claim.owner,
        instance: None,
        started_at: claim.lease_end,
        duration_ms: 1,
        outcome: AttemptOutcome::Delivered,
        http_status: Some(204),
        error_class: None,
        response: None,
    };
    Settlement { claim, outcome, attempt: Some(attempt), error: None, urgent: false }
}

/// A dispatcher that delivers everything it gets.
struct Worker {
    queue: Queue,
    clock: Arc<dyn Clock>,
    delivered: Arc<Mutex<Vec<MessageId>>>,
    count: u32,
}

impl Worker {
    async fn run(self) {
        loop {
            match self.queue.next().await {
                QueueSignal::Due(target) => self.drain(&target).await,
                QueueSignal::Started => self.poll().await,
                QueueSignal::Claimed(_) | QueueSignal::Later(_) | QueueSignal::Stopped => {}
            }
        }
    }

    async fn poll(&self) {
        for target in self.queue.due().await.unwrap().0 {
            self.drain(&target).await;
        }
    }

    async fn drain(&self, target: &ServiceName) {
        loop {
            let want = FreeSlots::new(target.clone(), self.count, LEASE);
            let until = self.clock.instant() + Duration::from_secs(30);
            let claimed = self.queue.claim(vec![want], until).await.unwrap();
            if claimed.is_empty() {
                return;
            }
            let claims: Vec<Claim> = claimed.into_iter().map(|one| one.claim).collect();
            let ends =
                claims.iter().map(|claim| settlement(claim.clone(), SettleOutcome::Delivered)).collect();
            let done = self.queue.settle(ends, until).await.unwrap();
            let done = claims.iter().zip(done).filter(|(_, done)| *done).map(|(claim, _)| claim.message);
            self.delivered.lock().extend(done);
        }
    }
}
