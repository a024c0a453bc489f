//! Databases and hubs for the tests.

use std::sync::Arc;
use std::time::{Duration, Instant};

use hub_core::id::{MessageId, NodeId, RequestId, ServiceName};
use hub_core::message::NewMessage;
use hub_core::port::{
    AcceptMode, Accepted, Claimed, Clock, DeliveryQueue, FreeSlots, IdSource, MessageStore, QueueSignal,
    StoreError,
};
use hub_core::time::Timestamp;
use hub_storage::postgres::{self, Metrics, Options, Ports, Store};
use hub_storage::suite::{
    INSTALL_MANUAL_CLOCK, ManualClock, RealClock, SequentialIds, TestSlots, plain_message,
};
use hub_test_servers::{Kind, Namespace};
use prometheus::Registry;
use secrecy::SecretString;
use sqlx::postgres::PgConnectOptions;
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, Row};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub(crate) const LEASE: Duration = Duration::from_secs(20);

/// A database that belongs to one test.
pub(crate) struct TestDatabase {
    pub(crate) url: String,
}

impl TestDatabase {
    pub(crate) async fn empty() -> Self {
        Self { url: Namespace::on_shared(Kind::Postgres).await.unwrap().url().to_owned() }
    }

    pub(crate) async fn migrated() -> Self {
        let db = Self::empty().await;
        postgres::prepare(db.secret(), deadline()).await.unwrap();
        db
    }

    /// A migrated database whose clock changes only when the test moves it.
    pub(crate) async fn with_manual_clock() -> Self {
        let db = Self::migrated().await;
        db.sql(INSTALL_MANUAL_CLOCK).await;
        db
    }

    /// Creates a database with the tables of this one. Nothing may be connected to this one meanwhile.
    pub(crate) async fn clone_schema(&self, number: usize) -> Self {
        let (server, name) = self.url.rsplit_once('/').unwrap();
        let beside = Self { url: format!("{server}/postgres") };
        beside.sql(&format!("CREATE DATABASE {name}_{number} TEMPLATE {name}")).await;
        Self { url: format!("{}_{number}", self.url) }
    }

    pub(crate) fn secret(&self) -> SecretString {
        SecretString::from(self.url.clone())
    }

    pub(crate) async fn connect(&self) -> PgConnection {
        // PgBouncer refuses this parameter.
        let options = self.url.parse::<PgConnectOptions>().unwrap().extra_float_digits(None);
        PgConnection::connect_with(&options).await.unwrap()
    }

    pub(crate) async fn sql(&self, text: &str) {
        self.connect().await.execute(AssertSqlSafe(text.to_owned())).await.unwrap();
    }

    /// Runs a query that returns one number.
    pub(crate) async fn query_i64(&self, text: &str) -> i64 {
        let row =
            sqlx::query(AssertSqlSafe(text.to_owned())).fetch_one(&mut self.connect().await).await.unwrap();
        row.get(0)
    }

    pub(crate) async fn set_clock(&self, to: Timestamp) {
        self.sql(&format!("UPDATE hands SET at = hub_time({})", to.as_millis())).await;
    }

    /// Checks that the counters match the actual counts.
    pub(crate) async fn assert_counters_match(&self) {
        let wrong = self
            .query_i64(
                "SELECT count(*) FROM (SELECT target, sum(depth) AS depth, sum(in_flight) AS held, \
                  sum(accepted_total) AS taken FROM backlog GROUP BY target) b FULL JOIN \
                 (SELECT target, count(*) AS depth, count(owner) AS held FROM deliveries GROUP BY target) d \
                  USING (target) FULL JOIN (SELECT target_service AS target, count(*) AS taken FROM messages \
                  GROUP BY target_service) m USING (target) \
                 WHERE coalesce(b.depth, 0) <> coalesce(d.depth, 0) OR coalesce(b.held, 0) <> coalesce(d.held, 0) \
                  OR coalesce(b.taken, 0) <> coalesce(m.taken, 0)",
            )
            .await;
        assert_eq!(wrong, 0, "targets with wrong counters");
    }
}

/// Ids that are unique to one node of the test.
pub(crate) struct NodeIds {
    ids: SequentialIds,
    node: u64,
}

impl IdSource for NodeIds {
    fn message_id(&self, now: Timestamp) -> MessageId {
        MessageId(Uuid::from_u128(self.ids.message_id(now).0.as_u128() | (u128::from(self.node) << 48)))
    }

    fn request_id(&self) -> RequestId {
        RequestId(Uuid::from_u128(self.ids.request_id().0.as_u128() | (u128::from(self.node) << 90)))
    }

    fn random_below(&self, bound: u64) -> u64 {
        (bound / 2 + self.node * 7_919) % bound.max(1)
    }

    fn fill_secret(&self, bytes: &mut [u8]) {
        bytes.fill(7);
    }
}

/// The store of a hub.
pub(crate) struct Node {
    pub(crate) store: Store,
    pub(crate) slots: Arc<TestSlots>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) ids: Arc<NodeIds>,
    stop: CancellationToken,
    running: JoinHandle<()>,
}

impl Node {
    /// Node `number`, on the real clock.
    pub(crate) fn start(url: &str, number: u64) -> Self {
        Self::start_with(url, number, Arc::new(RealClock), |_| {})
    }

    pub(crate) fn start_with(
        url: &str,
        number: u64,
        clock: Arc<dyn Clock>,
        change: impl FnOnce(&mut Options),
    ) -> Self {
        Self::start_with_ports(|_| {}, url, number, clock, change)
    }

    /// Starts a node with a broker, or with a control state.
    pub(crate) fn start_with_ports(
        change_ports: impl FnOnce(&mut Ports),
        url: &str,
        number: u64,
        clock: Arc<dyn Clock>,
        change: impl FnOnce(&mut Options),
    ) -> Self {
        let mut options = Options::new(SecretString::from(url.to_owned()));
        change(&mut options);
        let slots = Arc::new(TestSlots::default());
        let ids = Arc::new(NodeIds { ids: SequentialIds::default(), node: number });
        let mut ports = Ports {
            node: NodeId(number),
            clock: Arc::clone(&clock),
            ids: ids.clone(),
            slots: slots.clone(),
            publisher: None,
            control: None,
            metrics: Metrics::register(&Registry::new()).unwrap(),
        };
        change_ports(&mut ports);
        let (service, store) = options.build(ports).unwrap();
        let stop = CancellationToken::new();
        #[expect(clippy::disallowed_methods, reason = "the test is the lifecycle")]
        let running = tokio::spawn(service.run(stop.clone()));
        Self { store, slots, clock, ids, stop, running }
    }

    pub(crate) async fn stop(self) {
        self.stop.cancel();
        self.running.await.unwrap();
    }

    pub(crate) fn message(&self, target: &str) -> NewMessage {
        let now = self.clock.now();
        let id = self.ids.message_id(now);
        let content = format!("{{\"id\":\"{id}\"}}").into();
        NewMessage { content, ..plain_message(id, service("sender"), service(target), now) }
    }

    /// A message to `target` with an ordering key.
    pub(crate) fn keyed_message(&self, key: &str) -> NewMessage {
        NewMessage { ordering_key: Some(key.into()), ..self.message("target") }
    }

    pub(crate) async fn accept(&self, message: NewMessage) -> Result<Accepted, StoreError> {
        self.accept_within(message, Duration::from_secs(60)).await
    }

    pub(crate) async fn accept_within(
        &self,
        message: NewMessage,
        within: Duration,
    ) -> Result<Accepted, StoreError> {
        let until = self.clock.instant() + within;
        let mut results = self.store.accept(vec![message], AcceptMode::Each, until).await?;
        Ok(results.pop().unwrap().unwrap())
    }

    pub(crate) async fn claim(&self, target: &str, count: u32) -> Vec<Claimed> {
        let want = FreeSlots::new(service(target), count, LEASE);
        self.store.claim(vec![want], deadline()).await.unwrap()
    }

    /// The next signal that hands messages over.
    pub(crate) async fn next_claimed(&self) -> Vec<Claimed> {
        loop {
            let signal = tokio::time::timeout(Duration::from_secs(60), self.store.next()).await;
            if let QueueSignal::Claimed(claimed) = signal.expect("a message that is handed over") {
                return claimed;
            }
        }
    }
}

pub(crate) fn service(name: &str) -> ServiceName {
    name.parse().unwrap()
}

/// Long enough for a loaded machine.
pub(crate) fn deadline() -> Instant {
    RealClock.instant() + Duration::from_secs(60)
}

/// Waits until the condition holds.
pub(crate) async fn wait_until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let end = deadline();
    while !holds().await {
        assert!(RealClock.instant() < end, "never: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Advances the test's clock, and the database's with it. The database's goes first: the store looks for
/// expired leases once after each step of the test's clock, and must find them then.
pub(crate) async fn advance(db: &TestDatabase, clock: &ManualClock, by: Duration) {
    db.set_clock(clock.now().plus(by)).await;
    clock.advance(by);
}
