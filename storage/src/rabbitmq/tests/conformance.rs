//! Runs every case of the conformance suite on PostgreSQL with RabbitMQ.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::{StreamExt, stream};
use hub_core::delivery::Settlement;
use hub_core::id::ServiceName;
use hub_core::port::{Claimed, Clock, DeliveryQueue, QueueSignal, StoreError, Want};
use hub_core::time::Timestamp;
use sqlx::{Connection, PgConnection, Row};
use tokio::sync::Mutex;

use super::hub::{Hub, copy_of, database, options, sql, virtual_host};
use crate::rabbitmq::broker::Shared;
use crate::rabbitmq::{Prefix, Queue};
use crate::suite::{self, BACKLOG, HANDS, ManualClock, Stage, make_partitions, turn_hands};

const CLAIMABLE: &str = "SELECT count(*) FROM deliveries WHERE target = $1 AND owner IS NULL AND due <= hub_now() \
     AND (expires_at IS NULL OR expires_at > hub_now())";

/// A node's queue that waits for messages in transit. The suite expects messages immediately, but a broker takes a moment.
struct Patient {
    queue: Queue,
    shared: Arc<Shared>,
    database: Mutex<PgConnection>,
}

impl Patient {
    async fn claimable(&self, target: &ServiceName) -> i64 {
        let query = sqlx::query(CLAIMABLE).bind(target.as_str());
        query.fetch_one(&mut *self.database.lock().await).await.unwrap().get(0)
    }

    /// Waits until all claimable messages have arrived.
    async fn arrived(&self, target: &ServiceName, until: Instant) {
        while self.claimable(target).await > i64::from(self.shared.shelves.waiting(target)) {
            assert!(self.shared.now() < until, "messages of {target} never came through the broker");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[async_trait]
impl DeliveryQueue for Patient {
    async fn next(&self) -> QueueSignal {
        self.queue.next().await
    }

    async fn claim(&self, wants: Vec<Want>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        // This detects expired leases and registers interest in the target without claiming anything.
        self.queue.due().await?;
        for want in &wants {
            self.queue.claim(vec![Want { count: 0, ..want.clone() }], deadline).await?;
            self.arrived(&want.target, deadline).await;
        }
        self.queue.claim(wants, deadline).await
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        lease: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        self.queue.claim_untried(target, lease, deadline).await
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        self.queue.settle(settlements, deadline).await
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        self.queue.due().await
    }

    fn waits_for_results(&self) -> bool {
        self.queue.waits_for_results()
    }
}

async fn on_fresh_stage(number: usize, tables: &str, broker: &str, case: &suite::Case) {
    let database = copy_of(tables, number).await;
    let clock = Arc::new(ManualClock::default());
    let mut options = options(broker);
    options.prefix = format!("case-{number}").parse::<Prefix>().unwrap();
    options.least_prefetch = 200;
    let hub = Hub::start_with(1, &database, options, clock.clone(), BACKLOG);
    hub.is_connected().await;
    let connect = async || PgConnection::connect(&database).await.unwrap();
    let queue = Patient {
        queue: hub.queue.clone(),
        shared: Arc::clone(&hub.shared),
        database: Mutex::new(connect().await),
    };
    assert_eq!(clock.now().as_millis(), 1_800_000_000_000, "where the database's clock stands");
    let stage = Stage {
        store: Arc::new(hub.store.clone()),
        transactions: Arc::new(hub.store.clone()),
        audit: Arc::new(hub.store.clone()),
        queue: Arc::new(queue),
        clock,
        slots: Arc::clone(&hub.slots),
        moved: Some(turn_hands(connect().await)),
        has_broker: true,
    };
    let verdict = (case.run)(&stage).await;
    drop(stage);
    hub.end().await;
    if let Err(failure) = verdict {
        panic!("{}: {failure}", case.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rabbitmq_before_postgres_passes_every_case() {
    let tables = database().await;
    let broker = virtual_host().await;
    sql(&tables, HANDS).await;
    make_partitions(PgConnection::connect(&tables).await.unwrap()).await.unwrap();
    let cases = suite::cases();
    let runs = cases.iter().enumerate().map(|(number, case)| on_fresh_stage(number, &tables, &broker, case));
    stream::iter(runs).buffer_unordered(suite::AT_A_TIME).collect::<()>().await;
    println!("{} cases of the delivery queue on PostgreSQL and RabbitMQ", cases.len());
}
