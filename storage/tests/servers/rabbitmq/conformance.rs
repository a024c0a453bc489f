//! Runs every case of the conformance suite on PostgreSQL with RabbitMQ.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::{StreamExt, stream};
use hub_core::delivery::Settlement;
use hub_core::fairness::TenantKey;
use hub_core::id::ServiceName;
use hub_core::port::{Claimed, Clock, DeliveryQueue, FreeSlots, QueueSignal, StoreError};
use hub_core::time::Timestamp;
use hub_storage::rabbitmq::internals::QueueState;
use hub_storage::rabbitmq::{Prefix, Queue, RowStore};
use hub_storage::suite::{
    self, BACKLOG, Harness, INSTALL_MANUAL_CLOCK, ManualClock, RealClock, database_clock_hook,
    make_partitions,
};
use sqlx::{Connection, PgConnection, Row};
use tokio::sync::Mutex;

use super::harness::{Hub, clone_database, database, options, sql, virtual_host};

const CLAIMABLE: &str = "SELECT count(*) FROM deliveries WHERE target = $1 AND owner IS NULL AND due <= hub_now() \
     AND (expires_at IS NULL OR expires_at > hub_now())";
/// Returns once no other statement is busy with an expired claim.
const AWAIT_EXPIRY_SCAN: &str =
    "SELECT id FROM deliveries WHERE owner IS NOT NULL AND lease_end <= hub_now() FOR UPDATE";

/// A node's queue that waits for messages in transit. The suite expects messages immediately, but a broker
/// takes a moment.
struct WaitingQueue {
    queue: Queue,
    state: QueueState,
    rows: Box<dyn RowStore>,
    database: Mutex<PgConnection>,
}

impl WaitingQueue {
    async fn claimable(&self, target: &ServiceName) -> i64 {
        let query = sqlx::query(CLAIMABLE).bind(target.as_str());
        query.fetch_one(&mut *self.database.lock().await).await.unwrap().get(0)
    }

    /// Waits until all claimable messages have arrived, unless they do not go through the broker.
    async fn wait_for_arrival(&self, want: &FreeSlots, until: Instant) -> Result<(), StoreError> {
        let target = &want.target;
        loop {
            // This registers interest in the target without claiming anything.
            self.queue.claim(vec![FreeSlots { count: 0, ..want.clone() }], until).await?;

            if self.rows.bypasses_broker(target)
                || self.claimable(target).await <= i64::from(self.state.prefetched(target))
            {
                return Ok(());
            }
            assert!(RealClock.instant() < until, "messages of {target} never came through the broker");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

#[async_trait]
impl DeliveryQueue for WaitingQueue {
    async fn next(&self) -> QueueSignal {
        self.queue.next().await
    }

    async fn claim(&self, wants: Vec<FreeSlots>, deadline: Instant) -> Result<Vec<Claimed>, StoreError> {
        // This detects expired claims.
        self.queue.due().await?;
        for want in &wants {
            self.wait_for_arrival(want, deadline).await?;
        }
        let mut claimed = self.queue.claim(wants.clone(), deadline).await?;
        // The id of a message that has ended meanwhile may have passed for one that is still in transit.
        let truncated = FreeSlots::truncated(&wants, &claimed);
        for want in wants.into_iter().filter(|want| !truncated.contains(&want.target)) {
            let count = |claimed: &[Claimed]| {
                claimed.iter().filter(|one| one.message.target == want.target).count() as u32
            };
            while count(&claimed) < want.count
                && !self.rows.bypasses_broker(&want.target)
                && self.claimable(&want.target).await > 0
            {
                self.wait_for_arrival(&want, deadline).await?;
                let rest = FreeSlots { count: want.count - count(&claimed), ..want.clone() };
                claimed.extend(self.queue.claim(vec![rest], deadline).await?);
            }
        }
        Ok(claimed)
    }

    async fn claim_untried(
        &self,
        target: &ServiceName,
        paused_tenant: Option<TenantKey>,
        claim_duration: Duration,
        deadline: Instant,
    ) -> Result<Option<Claimed>, StoreError> {
        self.queue.claim_untried(target, paused_tenant, claim_duration, deadline).await
    }

    async fn settle(&self, settlements: Vec<Settlement>, deadline: Instant) -> Result<Vec<bool>, StoreError> {
        self.queue.settle(settlements, deadline).await
    }

    async fn due(&self) -> Result<(Vec<ServiceName>, Option<Timestamp>), StoreError> {
        let due = self.queue.due().await;
        sqlx::query(AWAIT_EXPIRY_SCAN).execute(&mut *self.database.lock().await).await.unwrap();
        due
    }

    fn waits_for_results(&self) -> bool {
        self.queue.waits_for_results()
    }
}

async fn run_case(number: usize, tables: &str, broker: &str, case: &suite::Case) {
    let database = clone_database(tables, number).await;
    let clock = Arc::new(ManualClock::default());
    let mut options = options(broker);
    options.prefix = format!("case-{number}").parse::<Prefix>().unwrap();
    options.min_prefetch = 200;
    let hub = Hub::start_with(1, &database, options, clock.clone(), BACKLOG);
    hub.wait_until_connected().await;
    let connect = async || PgConnection::connect(&database).await.unwrap();
    let queue = WaitingQueue {
        queue: hub.queue.clone(),
        state: hub.state.clone(),
        rows: Box::new(hub.store.clone()),
        database: Mutex::new(connect().await),
    };
    assert_eq!(clock.now().as_millis(), 1_800_000_000_000, "where the database's clock stands");
    let harness = Harness {
        store: Arc::new(hub.store.clone()),
        transactions: Arc::new(hub.store.clone()),
        backfills: Arc::new(hub.store.clone()),
        audit: Arc::new(hub.store.clone()),
        consumers: Arc::new(hub.store.clone()),
        queue: Arc::new(queue),
        clock,
        slots: Arc::clone(&hub.slots),
        clock_hook: Some(database_clock_hook(connect().await)),
        has_broker: true,
    };
    let outcome = (case.run)(&harness).await;
    drop(harness);
    hub.stop().await;
    if let Err(failure) = outcome {
        panic!("{}: {failure}", case.name);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rabbitmq_before_postgres_passes_every_case() {
    let tables = database().await;
    let broker = virtual_host().await;
    sql(&tables, INSTALL_MANUAL_CLOCK).await;
    make_partitions(PgConnection::connect(&tables).await.unwrap()).await.unwrap();
    let cases = suite::cases();
    let runs = cases.iter().enumerate().map(|(number, case)| run_case(number, &tables, &broker, case));
    stream::iter(runs).buffer_unordered(suite::MAX_CONCURRENT_CASES).collect::<()>().await;
    println!("{} cases of the delivery queue on PostgreSQL and RabbitMQ", cases.len());
}
