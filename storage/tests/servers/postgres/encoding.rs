//! Tests with a database whose encoding lacks characters. Earlier versions accepted such a database, so it
//! may be in use.

use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::join_all;
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{NodeId, ServiceName};
use hub_core::message::{Attempt, AttemptOutcome, Fingerprint, IdempotencyKey, NewMessage};
use hub_core::port::{
    AcceptMode, Clock, Consistency, DeliveryQueue, FreeSlots, IdSource, KeyUse, MessageStore,
};
use hub_storage::postgres::{Metrics, Options, Ports, Store, prepare};
use hub_storage::suite::{RealClock, SequentialIds, TestSlots, plain_message};
use hub_test_servers::{Kind, Namespace};
use prometheus::Registry;
use secrecy::SecretString;
use sqlx::{Connection, Executor, PgConnection};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

const LATIN1: &str =
    "UPDATE pg_database SET encoding = pg_char_to_encoding('LATIN1') WHERE datname = current_database()";

fn deadline() -> Instant {
    RealClock.instant() + Duration::from_secs(60)
}

fn target() -> ServiceName {
    "target".parse().unwrap()
}

struct Node {
    store: Store,
    slots: Arc<TestSlots>,
    ids: Arc<SequentialIds>,
    _running: JoinSet<()>,
}

impl Node {
    async fn start() -> Self {
        let namespace = Namespace::on_shared(Kind::Postgres).await.unwrap();
        let url = SecretString::from(namespace.url().to_owned());
        prepare(&url, deadline()).await.unwrap();
        PgConnection::connect(namespace.url()).await.unwrap().execute(LATIN1).await.unwrap();
        let slots = Arc::new(TestSlots::default());
        let ids = Arc::new(SequentialIds::default());
        let ports = Ports {
            node: NodeId(1),
            clock: Arc::new(RealClock),
            ids: ids.clone(),
            slots: slots.clone(),
            publisher: None,
            control: None,
            metrics: Metrics::register(&Registry::new()).unwrap(),
        };
        let (service, store) = Options::new(url).build(ports).unwrap();
        let mut running = JoinSet::new();
        running.spawn(service.run(CancellationToken::new()));
        Self { store, slots, ids, _running: running }
    }

    fn message(&self, text: &str) -> NewMessage {
        let now = RealClock.now();
        let plain = plain_message(self.ids.message_id(now), "sender".parse().unwrap(), target(), now);
        NewMessage { content: format!("{{\"text\":\"{text}\"}}").into(), ..plain }
    }

    /// Whether each message was accepted.
    async fn accept(&self, messages: Vec<NewMessage>, mode: AcceptMode) -> Vec<bool> {
        let results = self.store.accept(messages, mode, deadline()).await.unwrap();
        results.iter().map(Result::is_ok).collect()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_text_that_it_cannot_store_fails_only_its_own_message() {
    let node = Node::start().await;
    node.slots.grant(&target(), 100);
    let plain = || node.message("für");
    let foreign = || node.message("日本");
    assert_eq!(node.accept(vec![foreign()], AcceptMode::Each).await, [false]);
    assert_eq!(node.accept(vec![plain(), foreign(), plain()], AcceptMode::Atomic).await, [false; 3]);
    assert_eq!(node.slots.free(&target()), 100, "the slots of what was refused are free");
    assert_eq!(node.accept(vec![plain(), foreign(), plain()], AcceptMode::Each).await, [true, false, true]);
    let callers = (0..60).map(|number| {
        let message = if number % 10 == 0 { foreign() } else { plain() };
        node.accept(vec![message], AcceptMode::Each)
    });
    for (number, accepted) in join_all(callers).await.into_iter().enumerate() {
        assert_eq!(accepted, [number % 10 != 0], "caller {number}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_idempotency_key_that_it_cannot_store_is_no_repeat() {
    let node = Node::start().await;
    let key = |key: &str| IdempotencyKey {
        caller: "caller".to_owned(),
        key: key.to_owned(),
        fingerprint: Fingerprint([1; 16]),
    };
    let with = |name: &str| NewMessage { idempotency: Some(key(name)), ..node.message("text") };
    assert_eq!(node.accept(vec![with("日本"), with("known")], AcceptMode::Each).await, [false, true]);
    let repeats = node.store.find_repeats(&[key("日本"), key("known")], deadline()).await;
    assert_eq!(repeats.unwrap(), [KeyUse::Unused, KeyUse::SameBody]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_answer_that_it_cannot_store_does_not_undo_the_delivery() {
    let node = Node::start().await;
    assert_eq!(node.accept(vec![node.message("text")], AcceptMode::Each).await, [true]);
    let want = FreeSlots::new(target(), 1, Duration::from_secs(20));
    let claim = node.store.claim(vec![want], deadline()).await.unwrap().remove(0).claim;
    let attempt = Attempt {
        number: claim.attempt,
        node: claim.owner,
        instance: None,
        started_at: RealClock.now(),
        duration_ms: 1,
        outcome: AttemptOutcome::Delivered,
        http_status: Some(200),
        error_class: None,
        response: Some("日本 ok".into()),
    };
    let id = claim.message;
    let end = Settlement {
        claim,
        outcome: SettleOutcome::Delivered,
        attempt: Some(attempt),
        error: None,
        urgent: false,
    };
    assert_eq!(node.store.settle(vec![end], deadline()).await.unwrap(), [true]);
    let record = node.store.get(id, Consistency::Linearizable, deadline()).await.unwrap().unwrap();
    assert_eq!(record.attempts[0].response.as_deref(), Some("?? ok"));
}
