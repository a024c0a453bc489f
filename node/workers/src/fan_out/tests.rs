//! The fan-out, over the embedded store.

use hub_core::access::AccessRule;
use hub_core::backfill::{Backfill, BackfillPhase};
use hub_core::backlog::BacklogLimits;
use hub_core::control::State;
use hub_core::formats::Formats;
use hub_core::id::{MessageId, SagaId};
use hub_core::job::JobId;
use hub_core::message::{Extras, Filter, NewMessage, Priority, Record, SagaExtras, Status};
use hub_core::origin::{SagaOrigin, SagaPhase};
use hub_core::port::{CancelOutcome, Leadership, ProposeError, ReadError, Submitted};
use hub_core::registry::{DeliveryMode, KeyOrdering, Service};
use hub_core::stats::Recorder;
use hub_core::topic::{Subscription, copies_of};
use hub_storage::sqlite;
use hub_storage::suite::{FakeLog, FakeReplicator, Fault, Written};
use tokio::sync::watch;

use super::batch::{LEASE, RETRY_DELAY};
use super::*;
use crate::delivery::tests::service;
use crate::testing::embedded_store::EmbeddedStore;

const TOPIC: &str = "orders";
const DAY: Duration = Duration::from_secs(86_400);

/// The control group of a node that learns of changes only through a read barrier.
struct LaggingControl {
    /// The leader's state; `None` while there is no majority.
    leader: Mutex<Option<State>>,
    local: watch::Sender<State>,
}

#[async_trait]
impl FakeLog for LaggingControl {
    type Command = Command;
    type Reply = Reply;

    async fn write(&self, _: u64, _: Vec<Submitted<Command>>) -> Written<Reply> {
        Err(ProposeError::Unsupported)
    }

    async fn catch_up(&self) -> Result<u64, ReadError> {
        self.local.send_replace(self.leader.lock().clone().ok_or(ReadError::NoLeader)?);
        Ok(0)
    }
}

struct Harness {
    embedded: EmbeddedStore,
    control: Arc<FakeReplicator<LaggingControl>>,
    fan_out: FanOut,
    metrics: prometheus::Registry,
}

fn topic() -> Service {
    let mut topic = service(TOPIC, &[]);
    topic.delivery.mode = DeliveryMode::Topic;
    topic
}

impl Harness {
    async fn new(backlog: BacklogLimits) -> Self {
        let embedded = EmbeddedStore::open(backlog).await;
        let mut state = State::default();
        state.services.insert(topic().name, Arc::new(topic()));
        let log =
            LaggingControl { leader: Mutex::new(Some(state.clone())), local: watch::Sender::new(state) };
        let leadership = Leadership { term: 1, leader: Some(NodeId(2)), ready: false };
        let control = Arc::new(FakeReplicator::over(log, watch::Sender::new(leadership)));
        let metrics = prometheus::Registry::new();
        let ports = Ports {
            stats: Recorder::new(embedded.clock.clone()),
            node: NodeId(1),
            queue: embedded.store.clone(),
            store: embedded.store.clone(),
            backfills: embedded.store.clone(),
            control: control.clone(),
            control_state: control.local.subscribe(),
            is_delivering: Arc::new(|| true),
            max_age: (7 * DAY).into(),
            clock: embedded.clock.clone(),
        };
        Self { fan_out: ports.build(&metrics).unwrap(), embedded, control, metrics }
    }

    /// Changes the state of the leader alone.
    fn change(&self, change: impl FnOnce(&mut State)) {
        change(self.control.leader.lock().as_mut().unwrap());
    }

    fn subscribe_with(&self, subscriber: Service, subscription: Subscription) {
        self.change(|state| {
            state
                .subscriptions
                .entry(topic().name)
                .or_default()
                .insert(subscriber.name.clone(), Arc::new(subscription));
            state.services.insert(subscriber.name.clone(), Arc::new(subscriber));
        });
    }

    fn subscribe(&self, name: &str) {
        self.subscribe_with(service(name, &[]), Subscription::default());
    }

    async fn publish(&self) -> MessageId {
        self.embedded.accept(self.embedded.message(TOPIC)).await
    }

    async fn run_batch(&self) -> bool {
        let FanOut { ports, metrics, .. } = &self.fan_out;
        BatchRunner { ports, metrics, dead: unbounded_channel().0 }.run(&topic().name).await
    }

    /// The copies that a publication lists.
    async fn copies(&self, publication: MessageId) -> Vec<Record> {
        let mut records = Vec::new();
        for (subscriber, id) in copies_of(&self.embedded.record(publication).await).unwrap() {
            records.push(self.embedded.record(id).await);
            assert_eq!(records.last().unwrap().message.target, subscriber);
        }
        records
    }

    async fn stored_copies(&self) -> u64 {
        let backlogs = self.embedded.store.backlogs().await.unwrap();
        backlogs
            .iter()
            .filter(|(target, _)| target.as_str() != TOPIC)
            .map(|(_, backlog)| backlog.accepted_total)
            .sum()
    }

    fn counter(&self, name: &str, result: &str) -> f64 {
        let families = self.metrics.gather();
        let series =
            families.iter().filter(|family| family.name() == name).flat_map(|family| family.get_metric());
        let series = series.filter(|series| series.get_label().iter().any(|label| label.value() == result));
        series.map(|series| series.get_counter().get_value()).sum()
    }
}

fn targets(copies: &[Record]) -> Vec<&str> {
    copies.iter().map(|copy| copy.message.target.as_str()).collect()
}

#[tokio::test]
async fn a_node_that_lags_copies_for_every_subscriber_whose_filters_and_types_fit() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let of_type =
        |pattern: &str| Subscription { message_types: vec![pattern.into()], ..Subscription::default() };
    let in_region = |region: &str| Subscription {
        metadata: [("region".into(), vec![region.into()])].into(),
        ..Subscription::default()
    };
    harness.subscribe("all");
    harness.subscribe_with(service("things", &[]), of_type("thing.*"));
    harness.subscribe_with(service("users", &[]), of_type("user.*"));
    harness.subscribe_with(service("eu", &[]), in_region("eu"));
    harness.subscribe_with(service("us", &[]), in_region("us"));
    harness.subscribe_with(
        Service { message_types: vec!["other".into()], ..service("picky", &[]) },
        Subscription::default(),
    );
    let sent = NewMessage {
        metadata: Some(r#"{"region":"eu","correlation_id":"c-1"}"#.into()),
        priority: Priority::new(8).unwrap(),
        expires_at: Some(harness.embedded.clock.now().plus(DAY)),
        max_retries: Some(2),
        traceparent: Some("00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".into()),
        ordering_key: Some("order-7".into()),
        ..harness.embedded.message(TOPIC)
    };
    harness.embedded.accept(sent.clone()).await;
    assert!(harness.run_batch().await);

    let copies = harness.copies(sent.id).await;
    assert_eq!(targets(&copies), ["all", "eu", "things"]);
    for copy in &copies {
        let message = &copy.message;
        assert_eq!(message.publication(), Some((&sent.target, sent.id)));
        let expected = NewMessage {
            id: message.id,
            target: message.target.clone(),
            extras: message.extras.clone(),
            ..sent.clone()
        };
        assert_eq!((message, copy.deliver_at), (&expected.to_message(), None));
    }
    let filter = Filter { correlation_id: Some("c-1".into()), ..Filter::default() };
    assert_eq!(harness.embedded.store.list(&filter, None, 9).await.unwrap().items.len(), 3);
    assert!(!harness.run_batch().await);
}

#[tokio::test]
async fn a_type_that_a_subscription_names_is_copied_although_the_registration_lacks_it() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    for (name, pattern) in [("named", "order.refunded"), ("narrowed", "order.*")] {
        harness.subscribe_with(
            Service { message_types: vec!["order.placed".into()], ..service(name, &[]) },
            Subscription { message_types: vec![pattern.into()], ..Subscription::default() },
        );
    }
    let sent = NewMessage { message_type: "order.refunded".into(), ..harness.embedded.message(TOPIC) };
    harness.embedded.accept(sent.clone()).await;

    assert!(harness.run_batch().await);

    assert_eq!(targets(&harness.copies(sent.id).await), ["named"]);
}

#[tokio::test]
async fn a_publication_without_subscribers_is_delivered_and_counted() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let id = harness.publish().await;
    harness.run_batch().await;
    assert_eq!(harness.embedded.record(id).await.status, Status::Delivered);
    assert_eq!(harness.copies(id).await, []);
    assert_eq!(harness.counter("hub_topic_publications_total", "no_subscriber"), 1.0);
}

#[tokio::test]
async fn publications_that_are_older_than_their_topic_wait_for_a_subscriber_and_are_never_dropped() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let embedded = &harness.embedded;
    let wanted = harness.publish().await;
    let unwanted =
        embedded.accept(NewMessage { message_type: "other".into(), ..embedded.message(TOPIC) }).await;

    embedded.clock.advance(LEASE);
    let again = Service { created_at: embedded.clock.now(), ..topic() };
    harness.change(|state| drop(state.services.insert(topic().name, Arc::new(again))));
    harness.control.read_barrier(embedded.deadline()).await.unwrap();
    assert!(!harness.run_batch().await);
    assert_eq!(embedded.record(wanted).await.status, Status::Pending);

    let things = Subscription { message_types: vec!["thing.*".into()], ..Subscription::default() };
    harness.subscribe_with(service("a", &[]), things);
    harness.control.read_barrier(embedded.deadline()).await.unwrap();
    harness.run_batch().await;
    assert_eq!(targets(&harness.copies(wanted).await), ["a"]);
    assert_eq!(embedded.record(unwanted).await.dead_reason.as_deref(), Some("no_target"));
}

#[tokio::test]
async fn the_message_of_a_saga_is_never_published() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let embedded = &harness.embedded;
    harness.subscribe("a");
    let origin =
        SagaOrigin { id: SagaId(uuid::Uuid::nil()), step: "pay".parse().unwrap(), phase: SagaPhase::Action };
    let extras = Extras { saga: Some(SagaExtras::new(origin, "{}")), ..Extras::default() };
    let id = embedded.accept(NewMessage { extras: Some(Arc::new(extras)), ..embedded.message(TOPIC) }).await;

    harness.run_batch().await;

    assert_eq!((embedded.record(id).await.status, harness.stored_copies().await), (Status::DeadLetter, 0));
}

#[tokio::test]
async fn a_late_message_for_a_service_is_not_published() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let embedded = &harness.embedded;
    harness.subscribe("a");
    harness.change(|state| drop(state.publications_only.insert(topic().name)));
    let late = embedded.accept(embedded.message(TOPIC)).await;
    let mut publication = embedded.message(TOPIC);
    publication.extras_mut().topic_as_of = Some(0);
    let publication = embedded.accept(publication).await;

    harness.run_batch().await;

    assert_eq!(embedded.record(late).await.dead_reason.as_deref(), Some("no_target"));
    assert_eq!(harness.stored_copies().await, 1);
    assert_eq!(harness.copies(publication).await[0].message.topic_as_of(), None);
}

#[tokio::test]
async fn a_crash_after_half_of_the_copies_stores_each_once_even_without_retries_left() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    ["a", "b", "c", "d"].into_iter().for_each(|name| harness.subscribe(name));
    let content = format!("\"{}\"", "x".repeat(1 << 20)).into();
    let id = harness
        .embedded
        .accept(NewMessage { content, max_retries: Some(0), ..harness.embedded.message(TOPIC) })
        .await;
    let mut inserts = 0;
    harness.embedded.log.set_faults(move |command| {
        inserts += u32::from(matches!(command, sqlite::Command::Insert(_)));
        (inserts == 3).then_some(Fault::Crash)
    });
    tokio::select! {
        _ = harness.run_batch() => panic!("the node did not crash"),
        () = harness.embedded.log.crashed.notified() => {}
    }
    assert_eq!(harness.stored_copies().await, 2);

    harness.embedded.log.set_faults(|_| None);
    assert!(!harness.run_batch().await);
    harness.embedded.clock.advance(LEASE);
    assert!(harness.run_batch().await);
    assert_eq!(targets(&harness.copies(id).await), ["a", "b", "c", "d"]);
    assert_eq!(harness.stored_copies().await, 4);
}

#[tokio::test]
async fn a_slow_fan_out_extends_its_lease() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    ["a", "b", "c"].into_iter().for_each(|name| harness.subscribe(name));
    let content = format!("\"{}\"", "x".repeat(1 << 20)).into();
    let id = harness.embedded.accept(NewMessage { content, ..harness.embedded.message(TOPIC) }).await;
    let clock = harness.embedded.clock.clone();
    let mut inserts = 0;
    harness.embedded.log.set_faults(move |command| {
        if matches!(command, sqlite::Command::Insert(_)) {
            clock.advance(LEASE * 6 / 10);
            inserts += 1;
        }
        (inserts == 3).then_some(Fault::Crash)
    });
    tokio::select! {
        _ = harness.run_batch() => panic!("the last write returned"),
        () = harness.embedded.log.crashed.notified() => {}
    }
    assert!(harness.embedded.record(id).await.holder.unwrap().until > harness.embedded.clock.now());
}

#[tokio::test]
async fn a_publication_whose_copies_could_not_be_stored_is_tried_again_and_may_have_arrived() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    harness.subscribe("a");
    let [kept, cancelled] = [harness.publish().await, harness.publish().await];
    harness.embedded.log.set_faults(|command| {
        matches!(command, sqlite::Command::Insert(_)).then_some(Fault::Refused(ProposeError::Overloaded))
    });
    assert!(!harness.run_batch().await);
    let outcome = harness.embedded.store.cancel(cancelled, harness.embedded.deadline()).await.unwrap();
    assert_eq!(outcome, CancelOutcome::Cancelled { may_have_arrived: true });

    harness.embedded.log.set_faults(|_| None);
    harness.embedded.clock.advance(RETRY_DELAY);
    assert!(harness.run_batch().await);
    assert_eq!(targets(&harness.copies(kept).await), ["a"]);
}

#[tokio::test]
async fn publications_wait_without_a_majority_and_while_their_topic_is_paused_or_deleted() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    harness.subscribe("a");
    let id = harness.publish().await;
    let active = harness.control.leader.lock().clone().unwrap();
    let mut paused = active.clone();
    paused.services.insert(topic().name, Arc::new(Service { paused: true, ..topic() }));
    for leader in [None, Some(paused), Some(State::default())] {
        harness.control.local.send_replace(active.clone());
        *harness.control.leader.lock() = leader;
        assert!(!harness.run_batch().await);
        assert_eq!(
            (harness.embedded.record(id).await.status, harness.stored_copies().await),
            (Status::Pending, 0)
        );
    }
    harness.control.local.send_replace(active.clone());
    *harness.control.leader.lock() = Some(active);
    assert!(harness.run_batch().await);
    assert_eq!(targets(&harness.copies(id).await), ["a"]);
}

#[tokio::test]
async fn a_full_subscriber_gets_a_dead_letter_and_delays_no_other() {
    let harness = Harness::new(BacklogLimits { count: 1, ..BacklogLimits::NONE }).await;
    ["full", "free"].into_iter().for_each(|name| harness.subscribe(name));
    harness.embedded.accept(harness.embedded.message("full")).await;
    let id = harness.publish().await;
    harness.run_batch().await;
    let copies = harness.copies(id).await;
    let states: Vec<_> = copies.iter().map(|copy| (copy.status, copy.dead_reason.as_deref())).collect();
    assert_eq!(states, [(Status::Pending, None), (Status::DeadLetter, Some("backlog_full"))]);
    assert_eq!(harness.counter("hub_topic_copies_total", "backlog_full"), 1.0);
}

impl Harness {
    /// Lets nobody send to this service.
    fn close(&self, service: &str, formats: Formats) {
        let rule = AccessRule { senders: Some(Vec::new()), ..AccessRule::default() };
        self.change(|state| {
            state.formats = formats;
            state.access.0.insert(service.parse().unwrap(), Arc::new(rule));
        });
    }
}

#[tokio::test]
async fn a_copy_that_the_rule_of_its_subscriber_denies_is_a_dead_letter_once_the_upgrade_is_finished() {
    for (formats, expected, counted) in [
        (Formats::V0_6, (Status::Pending, None), 0.0),
        (Formats::V0_7, (Status::DeadLetter, Some("access_denied")), 1.0),
    ] {
        let harness = Harness::new(BacklogLimits::NONE).await;
        harness.subscribe("closed");
        harness.subscribe("open");
        harness.close("closed", formats);

        let id = harness.publish().await;
        harness.run_batch().await;

        let copies = harness.copies(id).await;
        let states: Vec<_> = copies.iter().map(|copy| (copy.status, copy.dead_reason.as_deref())).collect();
        assert_eq!(states, [expected, (Status::Pending, None)]);
        assert_eq!(harness.counter("hub_topic_copies_total", "access_denied"), counted);
    }
}

#[tokio::test]
async fn a_denied_copy_is_neither_held_for_a_backfill_nor_in_the_way_of_a_strict_key() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    let mut subscriber = service("new", &[]);
    subscriber.delivery.ordering = KeyOrdering::Strict;
    harness.subscribe_with(subscriber, Subscription::default());
    harness.set_backfill_phase(BackfillPhase::Holding);
    harness.close("new", Formats::V0_7);

    let id = harness.publish_keyed().await;
    harness.run_batch().await;

    let copy = harness.copies(id).await.remove(0);
    assert_eq!(copy.status, Status::DeadLetter);
    assert!(!copy.message.extras.unwrap().strict);
}

#[tokio::test]
async fn a_publication_that_was_delayed_for_days_does_not_trip_the_age_limit() {
    let harness = Harness::new(BacklogLimits::default()).await;
    let mut subscriber = service("a", &[]);
    subscriber.delivery.max_age_s = Some(3_600);
    harness.subscribe_with(subscriber, Subscription::default());
    let embedded = &harness.embedded;
    let deliver_at = Some(embedded.clock.now().plus(4 * DAY));
    let id = embedded.accept(NewMessage { deliver_at, ..embedded.message(TOPIC) }).await;
    embedded.clock.advance(4 * DAY);
    harness.run_batch().await;

    embedded.accept(embedded.message("a")).await;
    assert_eq!(embedded.store.sweep(&|_| true, DAY, 10, embedded.deadline()).await.unwrap().dead_lettered, 0);
    assert_eq!(harness.copies(id).await[0].retry_at, deliver_at);
}

impl Harness {
    fn set_backfill_phase(&self, phase: BackfillPhase) {
        self.change(|state| set_backfill_phase(state, phase));
    }

    async fn publish_keyed(&self) -> MessageId {
        self.embedded
            .accept(NewMessage { ordering_key: Some("ada".into()), ..self.embedded.message(TOPIC) })
            .await
    }

    /// The publications whose copies have joined the key at this subscriber.
    async fn key_of(&self, subscriber: &str) -> Vec<MessageId> {
        let key = self.embedded.store.list_key(&subscriber.parse().unwrap(), "ada", None, 10).await.unwrap();
        key.items.iter().map(|copy| copy.message.publication().unwrap().1).collect()
    }
}

fn set_backfill_phase(state: &mut State, phase: BackfillPhase) {
    let backfill = Backfill { job: JobId(1), since: None, phase };
    state.backfills.entry(topic().name).or_default().insert("new".parse().unwrap(), backfill);
}

#[tokio::test]
async fn a_backfill_holds_only_the_keyed_copies_of_its_subscriber_and_no_later_copy_passes_them() {
    let harness = Harness::new(BacklogLimits::NONE).await;
    harness.subscribe("old");
    harness.subscribe("new");
    harness.set_backfill_phase(BackfillPhase::Holding);

    let (first, plain) = (harness.publish_keyed().await, harness.publish().await);
    harness.run_batch().await;
    assert_eq!((harness.key_of("old").await, harness.key_of("new").await), (vec![first], vec![]));
    assert!(harness.copies(plain).await.iter().all(|copy| copy.status == Status::Pending));

    harness.set_backfill_phase(BackfillPhase::Closing);
    let second = harness.publish_keyed().await;
    harness.run_batch().await;
    assert_eq!(harness.key_of("new").await, [first, second]);
}

#[tokio::test]
async fn a_copy_that_is_held_after_the_end_of_a_backfill_is_released_before_the_next_even_after_a_failure() {
    for fault in [None, Some(Fault::ReplyLost)] {
        let harness = Harness::new(BacklogLimits::NONE).await;
        harness.subscribe("new");
        harness.set_backfill_phase(BackfillPhase::Holding);
        let published = [harness.publish_keyed().await, harness.publish_keyed().await];

        // The backfill ends while the fan-out stores the first copy.
        let control = Arc::clone(&harness.control);
        harness.embedded.log.set_faults(move |command| {
            let sqlite::Command::Insert(insert) = command else { return None };
            insert.items[0].message.hold.as_ref()?;
            set_backfill_phase(control.leader.lock().as_mut().unwrap(), BackfillPhase::Done);
            fault.clone()
        });

        for _ in 0..3 {
            harness.run_batch().await;
            harness.embedded.clock.advance(RETRY_DELAY);
        }
        assert_eq!(harness.key_of("new").await, published);
    }
}
