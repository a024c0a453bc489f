//! The dispatcher over a queue and HTTP targets in memory, with paused time.

mod breakers;
mod capacity;
mod failing_instances;
mod flow;
mod gone;
mod instances;
mod isolation;
pub(crate) mod log_capture;
mod queue;
mod rate_limit;
mod recovery;
mod responses;
mod settling;
mod snooze;
mod stop;
mod target;
mod unreadable;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use hub_core::breaker::Config;
use hub_core::control::State;
use hub_core::id::{MessageId, ServiceName};
use hub_core::message::{Message, Status};
use hub_core::port::{Clock, IdSource, QueueSignal};
use hub_core::registry::{Instance, Service};
use hub_core::stats::Recorder;
use hub_core::time::Timestamp;
use hub_storage::memory::LocalCache;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::queue::{FakeQueue, NODE};
use super::*;
use crate::breaker;
use crate::clock::HubClock;
use crate::ids::Ids;
use crate::lifecycle::{ShutdownTokens, Worker};
use crate::testing::fake_control::{FakeControl, control_group};
use crate::testing::fake_network;

/// The node's clock, which a test can set ahead.
struct TestClock {
    clock: HubClock,
    ahead_ms: AtomicU64,
}

impl TestClock {
    fn advance(&self, time: Duration) {
        self.ahead_ms.fetch_add(u64::try_from(time.as_millis()).unwrap(), Ordering::SeqCst);
    }
}

impl Clock for TestClock {
    fn now(&self) -> Timestamp {
        self.clock.now().plus(Duration::from_millis(self.ahead_ms.load(Ordering::SeqCst)))
    }

    fn wall(&self) -> Timestamp {
        self.clock.wall()
    }

    fn instant(&self) -> Instant {
        self.clock.instant()
    }

    fn since_boot(&self) -> Duration {
        self.clock.since_boot()
    }
}

/// A running dispatcher, and everything that it needs.
struct Harness {
    queue: Arc<FakeQueue>,
    handle: Handle,
    breakers: breaker::Handle,
    control_state: watch::Sender<State>,
    /// The control group, which pauses services. Each command that it applies replaces what a test wrote to
    /// the state directly.
    control: Arc<FakeControl>,
    clock: Arc<TestClock>,
    ids: Arc<Ids>,
    metrics: prometheus::Registry,
    stats: Recorder,
    tokens: ShutdownTokens,
    dispatcher: JoinSet<()>,
}

impl Harness {
    async fn start(options: Options) -> Self {
        let harness = Self::start_following(options);
        harness.queue.signal(QueueSignal::Started);
        let delivering = async {
            while !harness.handle.is_delivering() {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), delivering).await.unwrap();
        harness
    }

    /// The same, on a node that does not lead.
    fn start_following(options: Options) -> Self {
        let clock = Arc::new(TestClock { clock: HubClock::paused(), ahead_ms: AtomicU64::new(0) });
        let ids = Arc::new(Ids::new());
        // Targets may fail often in these tests without opening a breaker.
        let patient = Config { failure_threshold: 1_000, min_calls: 10_000, ..Config::default() };
        let control = control_group(NODE, &Arc::new(HubClock::paused()));
        let control_state = control.state.clone();
        control_state.send_replace(State { breaker_defaults: patient, ..State::default() });
        let queue = FakeQueue::new(clock.clone());
        let metrics = prometheus::Registry::new();
        let breakers = breaker::tests::handle(control_state.subscribe(), clock.clone());
        let handle = options.handle(control_state.subscribe(), clock.clone(), breakers.clone());
        let stats = Recorder::new(clock.clone());
        let ports = Ports {
            stats: stats.clone(),
            queue: queue.clone(),
            control: control.clone(),
            outbound: fake_network::client(),
            permits: Arc::new(LocalCache::new(clock.clone(), Arc::new(|| 1))),
            ids: ids.clone(),
            node: NODE,
            tracer: None,
            metrics: metrics.clone(),
        };
        let service = options.build(&handle, ports).unwrap();
        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        let mut dispatcher = JoinSet::new();
        dispatcher.spawn(service.run(tokens.clone()));
        Self {
            queue,
            handle,
            breakers,
            control_state,
            control,
            clock,
            ids,
            metrics,
            stats,
            tokens,
            dispatcher,
        }
    }

    fn register(&self, service: Service) {
        self.control_state.send_modify(|state| {
            state.services.insert(service.name.clone(), Arc::new(service));
        });
    }

    fn change(&self, name: &str, change: impl FnOnce(&mut Service)) {
        self.control_state.send_modify(|state| {
            let mut service = Service::clone(&state.services[&name.parse::<ServiceName>().unwrap()]);
            change(&mut service);
            state.services.insert(service.name.clone(), Arc::new(service));
        });
    }

    fn message(&self, target: &str) -> Message {
        let now = self.clock.now();
        Message {
            id: self.ids.message_id(now),
            sender: "sender".parse().unwrap(),
            target: target.parse().unwrap(),
            message_type: "thing.done".into(),
            content: r#"{"b": 1.50, "a": [ ]}"#.into(),
            metadata: None,
            priority: hub_core::message::Priority::default(),
            created_at: now,
            expires_at: None,
            max_retries: None,
            traceparent: None,
            ordering_key: None,
            extras: None,
        }
    }

    /// Accepts a message like a store. Returns its id.
    fn send(&self, message: Message) -> MessageId {
        let id = message.id;
        self.queue.accept(message, &self.handle);
        id
    }

    async fn wait_status(&self, id: MessageId, status: Status) -> queue::Row {
        self.queue
            .wait(&format!("status {status}"), |rows| {
                rows.iter().any(|row| row.message.id == id && row.status == status)
            })
            .await;
        self.queue.row(id)
    }

    /// The value of a metric, summed over its labels.
    fn metric(&self, name: &str) -> f64 {
        let families = self.metrics.gather();
        let family = families.iter().find(|family| family.name() == name).expect("metric exists");
        let value = |metric: &prometheus::proto::Metric| {
            let observed = metric.get_histogram().get_sample_count() as f64;
            metric.get_counter().get_value() + metric.get_gauge().get_value() + observed
        };
        family.get_metric().iter().map(value).sum()
    }

    /// Drains, and asserts that no slot is still in use.
    async fn finish(mut self) {
        self.tokens.soft.cancel();
        tokio::time::timeout(Duration::from_secs(60), self.dispatcher.join_next())
            .await
            .expect("drains in time")
            .unwrap()
            .unwrap();
        assert_eq!(self.handle.slots_used(), 0);
    }
}

/// A service whose instances listen at `urls`, with short retries.
pub(crate) fn service(name: &str, urls: &[&str]) -> Service {
    let instances: BTreeMap<_, _> = urls
        .iter()
        .enumerate()
        .map(|(number, url)| {
            let id: hub_core::id::InstanceId = format!("i{number}").parse().unwrap();
            let instance = Instance {
                id: id.clone(),
                url: (*url).into(),
                weight: 100,
                health: hub_core::registry::Health::Passing,
                maintenance: false,
                health_since: Timestamp::EPOCH,
                registered_at: Timestamp::EPOCH,
            };
            (id, instance)
        })
        .collect();
    Service {
        name: name.parse().unwrap(),
        version: None,
        instances: instances.into_iter().collect(),
        delivery: hub_core::registry::DeliverySettings::default(),
        retry: hub_core::delivery::RetryPolicy {
            base_ms: 1,
            cap_ms: 60_000,
            max_retries: Some(3),
            retry_on: vec![],
            never_on: vec![],
        },
        health_check: hub_core::registry::HealthCheck::default(),
        breaker: None,
        transactions_path: None,
        message_types: Vec::new(),
        metadata: None,
        tags: Vec::new(),
        owners: None,
        label: None,
        paused: false,
        pause: None,
        secrets: Vec::new(),
        revision: 1,
        created_at: Timestamp::EPOCH,
        updated_at: Timestamp::EPOCH,
    }
}
