//! Backfills, with the real fan-out over the embedded store.

use std::sync::atomic::{AtomicU32, Ordering};

use hub_core::backfill::BackfillRequest;
use hub_core::control::{JobCommand, TopicCommand};
use hub_core::delivery::{SettleOutcome, Settlement};
use hub_core::id::{NodeId, ServiceName};
use hub_core::job::{Job, JobCounts, JobId};
use hub_core::message::{HoldKind, NewMessage};
use hub_core::port::{ConsumerQueue, Erasure, ProposeError, Take};
use hub_core::publication::Publication;
use hub_core::registry::{DeliveryMode, Registration};
use hub_core::time::Timestamp;
use hub_core::topic::Subscription;
use hub_storage::memory::LocalCache;
use hub_storage::sqlite;
use hub_storage::suite::Fault;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::fan_out::{self, DueTopics};
use crate::ids::Ids;
use crate::testing::embedded_store::EmbeddedStore;
use crate::testing::fake_control::{FakeControl, control_group};

const TIMEOUT: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
/// A job fills half of it: three messages.
const SMALL: BacklogLimits = BacklogLimits { count: 4, ..BacklogLimits::NONE };

fn name(text: &str) -> ServiceName {
    text.parse().unwrap()
}

/// A node with the topic, and the services `old` and `new`.
struct Hub {
    embedded: EmbeddedStore,
    control: Arc<FakeControl>,
    due: Arc<DueTopics>,
}

/// `backlog` limits only the jobs.
async fn with_hub(backlog: BacklogLimits, test: impl AsyncFnOnce(&Hub)) {
    let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
    let control = control_group(NodeId(1), &embedded.clock);
    for (service, mode) in
        [(TOPIC, DeliveryMode::Topic), ("old", DeliveryMode::Pull), ("new", DeliveryMode::Pull)]
    {
        control.register_as(Registration::new(name(service), mode, "whsec_000000000000000000000000".into()));
    }

    let fan_out = fan_out::Ports {
        node: NodeId(1),
        queue: embedded.store.clone(),
        store: embedded.store.clone(),
        backfills: embedded.store.clone(),
        control: control.clone(),
        control_state: control.state.subscribe(),
        is_delivering: Arc::new(|| true),
        max_age: TIMEOUT.into(),
        clock: embedded.clock.clone(),
        stats: Recorder::new(embedded.clock.clone()),
    };
    let fan_out = fan_out.build(&prometheus::Registry::new()).unwrap();
    let (_leads, leadership) =
        watch::channel(LeaderView { leadership: *control.leadership.borrow(), leaderless_since: None });
    let scheduler = JobScheduler::new(Ports {
        state: control.state.subscribe(),
        leadership,
        control: control.clone(),
        store: embedded.store.clone(),
        backfills: embedded.store.clone(),
        cache: Arc::new(LocalCache::new(embedded.clock.clone(), Arc::new(|| 1))),
        backlog: backlog.into(),
        max_age: TIMEOUT.into(),
        clock: embedded.clock.clone(),
        ids: Arc::new(Ids::new()),
        stats: Recorder::new(embedded.clock.clone()),
    });

    let hub = Hub { embedded, control, due: fan_out.due_topics() };
    let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
    tokio::select! {
        () = scheduler.run_loop() => panic!("the jobs have ended"),
        () = fan_out.run(tokens) => panic!("the fan-out has ended"),
        result = tokio::time::timeout(TIMEOUT, test(&hub)) => result.unwrap(),
    }
}

impl Hub {
    fn event(&self, number: u32) -> NewMessage {
        NewMessage {
            ordering_key: Some("ada".into()),
            content: number.to_string().into(),
            ..self.embedded.message(TOPIC)
        }
    }

    /// Waits for the fan-out.
    async fn publish(&self, events: impl IntoIterator<Item = NewMessage>) {
        for event in events {
            self.embedded.accept(event).await;
        }

        self.due.on_due(&name(TOPIC));
        while self.depth(TOPIC).await > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    async fn publish_numbers(&self, numbers: std::ops::Range<u32>) {
        self.publish(numbers.map(|number| self.event(number))).await;
    }

    async fn depth(&self, target: &str) -> u64 {
        self.embedded.store.backlog(&name(target)).await.unwrap().depth
    }

    fn subscribe(&self, service: &str, types: &[&str]) {
        let message_types = types.iter().map(|pattern| (*pattern).into()).collect();
        let subscription = Arc::new(Subscription { message_types, ..Subscription::default() });
        self.control.apply(Command::Topic(TopicCommand::Subscribe {
            topic: name(TOPIC),
            service: name(service),
            subscription,
        }));
    }

    fn subscribe_since(&self, service: &str, since: Timestamp) {
        let request = BackfillRequest {
            since,
            per_second: 1_000,
            by: "ops".into(),
            reason: None,
            at: self.embedded.clock.now(),
        };
        self.control.apply(Command::Topic(TopicCommand::SubscribeSince {
            topic: name(TOPIC),
            service: name(service),
            subscription: Arc::default(),
            request: Box::new(request),
        }));
    }

    async fn job(&self, id: u64, condition: impl Fn(&Job) -> bool) -> JobCounts {
        let mut state = self.control.state.subscribe();
        let state = state.wait_for(|state| condition(state.jobs.get(JobId(id)).unwrap())).await.unwrap();
        state.jobs.get(JobId(id)).unwrap().counts
    }

    async fn job_ends(&self, id: u64) -> JobCounts {
        self.job(id, |job| job.ended_at.is_some()).await
    }

    async fn job_waits(&self) {
        self.job(1, |job| job.waits_for == Some(name("new"))).await;
    }

    /// Takes and acks copies until it has had `last`.
    async fn receive_until(&self, service: &str, last: u32) -> Vec<u32> {
        let store = &self.embedded.store;
        let take = Take::new(name(service), 1, TIMEOUT);

        let mut numbers = Vec::new();
        while numbers.last() != Some(&last) {
            let Some(taken) = store.take(take.clone(), self.embedded.deadline()).await.unwrap().pop() else {
                tokio::time::sleep(Duration::from_millis(5)).await;
                continue;
            };
            let ack = Settlement::without_attempt(taken.claim, SettleOutcome::Delivered);
            store.settle_leases(vec![ack], self.embedded.deadline()).await.unwrap();
            numbers.push(taken.message.content.parse().unwrap());
        }
        numbers
    }
}

#[tokio::test]
async fn a_new_subscriber_gets_the_past_in_the_order_of_the_fan_out_and_then_the_present() {
    with_hub(SMALL, async |hub| {
        hub.subscribe("old", &[]);
        let mut past = Vec::new();
        for number in (0..8).rev() {
            past.push(hub.event(number));
            hub.embedded.clock.advance(Duration::from_millis(5));
        }
        hub.publish(past.into_iter().rev()).await;

        hub.subscribe_since("new", Timestamp::EPOCH);
        hub.job_waits().await;
        hub.publish_numbers(8..14).await;
        assert_eq!((hub.depth("old").await, hub.depth("new").await), (14, 3));

        assert_eq!(hub.receive_until("new", 13).await, Vec::from_iter(0..14));
        hub.publish_numbers(14..15).await;
        assert_eq!(hub.receive_until("new", 14).await, [14]);
        assert_eq!(hub.job_ends(1).await, JobCounts { done: 8, skipped: 0, failed: 0 });
        assert_eq!(hub.depth("old").await, 15);
    })
    .await;
}

#[tokio::test]
async fn what_is_published_after_the_subscription_arrives_although_the_job_is_stopped() {
    with_hub(SMALL, async |hub| {
        hub.publish_numbers(0..8).await;
        hub.subscribe_since("new", Timestamp::EPOCH);
        hub.job_waits().await;
        hub.publish_numbers(8..10).await;

        hub.control.apply(Command::Job(JobCommand::Stop {
            job: JobId(1),
            by: "ops".into(),
            at: Timestamp::EPOCH,
        }));

        assert_eq!(hub.receive_until("new", 9).await, [0, 1, 2, 8, 9]);
    })
    .await;
}

#[tokio::test]
async fn an_existing_subscriber_gets_only_what_it_lacks_and_only_once() {
    with_hub(BacklogLimits::NONE, async |hub| {
        hub.subscribe("new", &["wanted"]);
        let start = hub.embedded.clock.now();
        let of_type = |number, kind: &str| NewMessage { message_type: kind.into(), ..hub.event(number) };
        hub.publish([of_type(0, "other"), of_type(1, "wanted"), of_type(2, "other")]).await;

        // The job stores its first copy, and cannot record it.
        let records = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&records);
        hub.embedded.log.set_faults(move |command| {
            let is_record = matches!(command, sqlite::Command::RecordCopy { .. });
            (is_record && counter.fetch_add(1, Ordering::SeqCst) == 0)
                .then_some(Fault::Refused(ProposeError::Overloaded))
        });
        hub.subscribe_since("new", start);
        assert_eq!((hub.job_ends(1).await.done, records.load(Ordering::SeqCst)), (2, 3));
        assert_eq!(hub.receive_until("new", 2).await, [1, 0, 2]);

        hub.subscribe_since("new", Timestamp::EPOCH);
        assert_eq!(hub.job_ends(2).await, JobCounts::default());
    })
    .await;
}

#[tokio::test]
async fn a_backfill_counts_what_has_expired_apart_from_what_retention_has_deleted() {
    with_hub(SMALL, async |hub| {
        let expires_at = Some(hub.embedded.clock.now().plus(Duration::from_secs(1)));
        hub.publish([NewMessage { expires_at, ..hub.event(0) }]).await;
        hub.publish_numbers(1..6).await;
        hub.embedded.clock.advance(Duration::from_secs(2));

        hub.subscribe_since("new", Timestamp::EPOCH);
        hub.job_waits().await;
        let swept =
            hub.embedded.store.sweep(&|_| true, Duration::from_secs(1), 100, hub.embedded.deadline()).await;
        assert_eq!(swept.unwrap().pruned, 6);

        assert_eq!(hub.job_ends(1).await, JobCounts { done: 3, skipped: 1, failed: 2 });
    })
    .await;
}

#[tokio::test]
async fn a_backfill_skips_what_is_erased_while_it_runs() {
    with_hub(SMALL, async |hub| {
        let events: Vec<_> = (0..6).map(|number| hub.event(number)).collect();
        let messages = events[4..].iter().map(|event| event.id).collect();
        hub.publish(events).await;

        hub.subscribe_since("new", Timestamp::EPOCH);
        hub.job_waits().await;
        hub.embedded.clock.advance(Duration::from_secs(1));
        let erasure =
            Erasure { messages, saga: None, at: hub.embedded.clock.now(), removes_ordering_keys: true };
        hub.embedded.store.erase(erasure, hub.embedded.deadline()).await.unwrap();

        assert_eq!(hub.receive_until("new", 3).await, [0, 1, 2, 3]);
        assert_eq!(hub.job_ends(1).await, JobCounts { done: 4, skipped: 2, failed: 0 });
    })
    .await;
}

#[tokio::test]
async fn a_backfill_waits_for_a_fan_out_that_began_before_the_subscription() {
    with_hub(BacklogLimits::NONE, async |hub| {
        let (store, now) = (&hub.embedded.store, hub.embedded.clock.now());
        hub.embedded.accept(hub.event(0)).await;
        let take = Take::new(name(TOPIC), 1, TIMEOUT);
        let taken = store.take(take, hub.embedded.deadline()).await.unwrap().remove(0);
        let before = hub.control.state.borrow().clone();

        hub.subscribe_since("new", Timestamp::EPOCH);
        assert!(tokio::time::timeout(Duration::from_millis(300), hub.job_ends(1)).await.is_err());
        let fan_out = Publication::new(&taken.message, &before).settlement(taken.claim, NodeId(2), now, now);
        store.settle_leases(vec![fan_out], hub.embedded.deadline()).await.unwrap();

        assert_eq!(hub.receive_until("new", 0).await, [0]);
    })
    .await;
}

#[tokio::test]
async fn a_held_copy_that_the_control_state_does_not_know_of_is_released() {
    with_hub(BacklogLimits::NONE, async |hub| {
        let mut copy = NewMessage { target: name("new"), hold: Some(HoldKind::Backfill), ..hub.event(7) };
        copy.extras_mut().topic = Some(name(TOPIC));
        copy.extras_mut().publication_id = Some(copy.id);
        hub.embedded.accept(copy).await;

        assert_eq!(hub.receive_until("new", 7).await, [7]);
    })
    .await;
}
