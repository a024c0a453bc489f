//! Consumers, over the embedded store.

use std::future::{pending, ready};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use hub_core::backlog::BacklogLimits;
use hub_core::control::{RestoreHold, State};
use hub_core::delivery::ConsumerLease;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{NewMessage, Status};
use hub_core::port::{AcceptMode, Consistency, MessageStore, ProposeError, StoreListener};
use hub_core::registry::HealthCheck;
use hub_core::stats::{Query, Range, Recorder};
use hub_storage::sqlite::Command;
use hub_storage::suite::{Fault, SequentialIds};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::*;
use crate::control_port::LeaderView;
use crate::delivery::tests::service;
use crate::rescheduler::{self, RetryRescheduler};
use crate::testing::driver_harness::eventually;
use crate::testing::embedded_store::EmbeddedStore;
use crate::testing::fake_control::{FakeControl, control_group};

const LEASE: Duration = Duration::from_secs(30);

struct Listener(Arc<WaitingConsumers>);

impl StoreListener for Listener {
    fn on_due(&self, target: &ServiceName) {
        self.0.on_due(target);
    }

    fn on_ended(&self, _: &[MessageId]) {}
}

/// The service `printer` pulls, and allows three retries.
struct Harness {
    embedded: EmbeddedStore,
    control_state: watch::Sender<State>,
    control: Arc<FakeControl>,
    manager: Arc<ConsumerManager>,
    worker: Option<ConsumerWorker>,
}

impl Harness {
    async fn new() -> Self {
        let embedded = EmbeddedStore::open(BacklogLimits::NONE).await;
        let control_state = watch::Sender::new(State::default());
        let control = control_group(NodeId(1), &embedded.clock);
        let metrics = prometheus::Registry::new();
        let ports = Ports {
            stats: Recorder::new(embedded.clock.clone()),
            queue: embedded.store.clone(),
            control_state: control_state.subscribe(),
            control: control.clone(),
            max_retries: 12.into(),
            clock: embedded.clock.clone(),
            ids: Arc::new(SequentialIds::default()),
            metrics: Arc::new(Metrics::register(&metrics, 10).unwrap()),
        };
        let (manager, worker) = ports.build(&metrics).unwrap();
        embedded.store.listen(Arc::new(Listener(manager.waiting())));
        let harness = Self { embedded, control_state, control, manager, worker: Some(worker) };
        harness.register(|_| {});
        harness
    }

    fn register(&self, change: impl FnOnce(&mut Service)) {
        let mut printer = service("printer", &[]);
        printer.delivery.mode = DeliveryMode::Pull;
        change(&mut printer);
        self.control_state
            .send_modify(|state| drop(state.services.insert(printer.name.clone(), Arc::new(printer))));
    }

    async fn send(&self) -> MessageId {
        self.embedded.accept(self.embedded.message("printer")).await
    }

    async fn receive_until(&self, wait: BoxFuture<'_, ()>) -> Result<Vec<Claimed>, StoreError> {
        self.manager
            .receive(Receive {
                target: "printer".parse().unwrap(),
                count: 1,
                ahead: 0,
                lease: LEASE,
                timeout: LEASE,
                is_long_poll: true,
                wait,
            })
            .await
    }

    /// The id and the attempt of a message that is due now.
    async fn receive(&self) -> Option<(MessageId, u32)> {
        let leased = self.receive_until(Box::pin(ready(()))).await.unwrap().pop();
        leased.map(|one| (one.message.id, one.claim.attempt))
    }

    /// Sends a message and receives it.
    async fn lease_new_message(&self) -> (MessageId, Summary) {
        let id = self.send().await;
        assert_eq!(self.receive().await, Some((id, 1)));

        let summaries =
            self.embedded.store.statuses(&[id], Consistency::Stale, self.embedded.deadline()).await;
        (id, summaries.unwrap().remove(0).unwrap())
    }

    async fn ack_new_message(&self) {
        let (id, summary) = self.lease_new_message().await;
        let outcomes = self.manager.ack(vec![(Ack::new(id), summary)], self.embedded.deadline()).await;
        assert_eq!(outcomes.unwrap(), [AckOutcome::Delivered]);
    }

    async fn nack(&self, lease: ConsumerLease, summary: Summary, nack: Nack) -> Option<SettleOutcome> {
        let returned = ReturnedLease { lease, summary, nack: Some(nack) };
        self.manager.return_leases(vec![returned], self.embedded.deadline()).await.unwrap().remove(0)
    }

    /// The ids of what a consumer gets that starts one message at once, and asks for ten more.
    async fn receive_ahead(&self) -> Vec<MessageId> {
        let (target, wait) = ("printer".parse().unwrap(), Box::pin(ready(())));
        let receive =
            Receive { target, count: 1, ahead: 10, lease: LEASE, timeout: LEASE, is_long_poll: false, wait };
        self.manager.receive(receive).await.unwrap().iter().map(|one| one.message.id).collect()
    }

    async fn nack_new_message(&self, delay: Option<Duration>) -> MessageId {
        let (id, summary) = self.lease_new_message().await;
        let lease = ConsumerLease::find(id, &summary, 1).unwrap();
        let nack = Nack { delay, ..Nack::default() };
        self.nack(lease, summary, nack).await.unwrap();
        id
    }

    /// Runs the worker and the leader's rescheduler until the result is dropped.
    fn start_workers(&mut self) -> (JoinSet<()>, watch::Sender<LeaderView>) {
        let leader =
            watch::Sender::new(LeaderView { leadership: self.control.leadership(), leaderless_since: None });
        let rescheduler = RetryRescheduler::new(rescheduler::Ports {
            state: self.control.state.subscribe(),
            leadership: leader.subscribe(),
            store: self.embedded.store.clone(),
            clock: self.embedded.clock.clone(),
        });

        let tokens = ShutdownTokens { soft: CancellationToken::new(), hard: CancellationToken::new() };
        let mut running = JoinSet::new();
        running.spawn(rescheduler.run(tokens.clone()));
        running.spawn(self.worker.take().unwrap().run(tokens));
        (running, leader)
    }
}

#[tokio::test]
async fn the_last_expired_lease_makes_a_dead_letter_although_nobody_pulls() {
    let harness = Harness::new().await;
    let EmbeddedStore { store, clock, .. } = &harness.embedded;
    let id = harness.send().await;

    for expected in [Status::Retrying, Status::Retrying, Status::Retrying, Status::DeadLetter] {
        harness.receive().await.unwrap();
        clock.advance(LEASE);
        store.sweep(&|_| true, LEASE, 10, harness.embedded.deadline()).await.unwrap();

        harness.manager.end_exhausted().await.unwrap();

        assert_eq!(harness.embedded.record(id).await.status, expected);
    }
}

#[tokio::test]
async fn a_consumer_that_always_dies_leads_to_a_dead_letter_and_holds_up_no_other_message() {
    let harness = Harness::new().await;
    let id = harness.send().await;
    for attempt in 1..=4 {
        assert_eq!(harness.receive().await, Some((id, attempt)));
        harness.embedded.clock.advance(LEASE);
    }
    let next = harness.send().await;
    assert_eq!(harness.receive().await, Some((next, 1)));
    let record = harness.embedded.record(id).await;
    assert_eq!((record.status, record.dead_reason.as_deref()), (Status::DeadLetter, Some("exhausted")));
    assert_eq!(record.attempts.len(), 4);
}

#[tokio::test]
async fn a_take_with_an_unknown_outcome_fails_the_receive_and_leases_nothing_more() {
    let harness = Harness::new().await;
    let ids = [harness.send().await, harness.send().await];
    harness
        .embedded
        .log
        .set_faults(|command| matches!(command, Command::Take { .. }).then_some(Fault::ReplyLost));
    let received = harness.receive_until(Box::pin(ready(()))).await;
    assert!(matches!(received, Err(StoreError::Unknown(_))), "{received:?}");
    assert_eq!(harness.embedded.record(ids[0]).await.status, Status::Delivering);
    assert_eq!(harness.embedded.record(ids[1]).await.status, Status::Pending);
}

#[tokio::test]
async fn a_pause_a_restore_hold_and_the_mode_push_give_no_messages() {
    let harness = Harness::new().await;
    let id = harness.send().await;
    harness.register(|printer| printer.paused = true);
    assert_eq!(harness.receive().await, None);
    harness.register(|printer| printer.delivery.mode = DeliveryMode::Push);
    assert_eq!(harness.receive().await, None);
    harness.register(|_| {});
    harness.control_state.send_modify(|state| {
        state.restore_hold = Some(RestoreHold { backup_at: hub_core::time::Timestamp::from_millis(1) })
    });
    assert_eq!(harness.receive().await, None);
    harness.control_state.send_modify(|state| state.restore_hold = None);
    assert_eq!(harness.receive().await, Some((id, 1)));
}

#[tokio::test]
async fn an_idle_consumer_writes_nothing() {
    let harness = Harness::new().await;
    let id = harness.send().await;
    assert_eq!(harness.receive().await, Some((id, 1)));
    let written = harness.embedded.log.call_count();
    assert_eq!(harness.receive().await, None);
    assert_eq!(harness.embedded.log.call_count(), written);
}

#[tokio::test]
async fn a_poll_is_noted_although_it_finds_nothing() {
    let harness = Harness::new().await;
    let clock = &harness.embedded.clock;
    let printer: ServiceName = "printer".parse().unwrap();
    let poll_age = || {
        let report = harness.manager.ports.stats.report(&Query::new(Range::Hour, None, clock.now()));
        report.poll_ages.unwrap().get(&printer).copied()
    };
    assert_eq!(poll_age(), None);

    assert_eq!(harness.receive().await, None);

    assert!(poll_age().is_some());
}

#[tokio::test]
async fn new_messages_wake_all_waiting_consumers_without_polling() {
    let harness = Harness::new().await;
    let consumers = join_all((0..3).map(|_| harness.receive_until(Box::pin(pending()))));
    let messages: Vec<_> = (0..3).map(|_| harness.embedded.message("printer")).collect();
    let mut sent: Vec<_> = messages.iter().map(|message| message.id).collect();
    let send = async {
        tokio::task::yield_now().await;
        let store = &harness.embedded.store;
        store.accept(messages, AcceptMode::Atomic, harness.embedded.deadline()).await
    };
    let (received, accepted) =
        tokio::time::timeout(LEASE, async { tokio::join!(consumers, send) }).await.unwrap();
    accepted.unwrap();
    for one in received.into_iter().flat_map(Result::unwrap) {
        sent.retain(|id| *id != one.message.id);
    }
    assert_eq!(sent, []);
}

#[tokio::test]
async fn the_poll_wakes_a_consumer_for_a_retry_that_becomes_due() {
    let harness = Harness::new().await;
    let Harness { embedded, manager, .. } = &harness;
    let id = harness.send().await;
    harness.receive().await.unwrap();
    let summary = embedded
        .store
        .statuses(&[id], Consistency::Stale, embedded.deadline())
        .await
        .unwrap()
        .remove(0)
        .unwrap();
    let lease = ConsumerLease::find(id, &summary, 1).unwrap();
    let nack = Nack { delay: Some(LEASE), ..Nack::default() };
    let outcome = harness.nack(lease, summary, nack).await;
    assert_eq!(outcome, Some(SettleOutcome::RetryAt { at: embedded.clock.now().plus(LEASE), counted: true }));

    // The wait is first polled after the consumer has found nothing.
    let pass_time = async {
        embedded.clock.advance(LEASE);
        tokio::time::sleep(LEASE).await;
    };
    let received = tokio::select! {
        received = harness.receive_until(Box::pin(pass_time)) => received.unwrap(),
        () = manager.waiting.poll(&*embedded.store) => Vec::new(),
    };
    assert_eq!(received.iter().map(|one| one.claim.attempt).collect::<Vec<_>>(), [2]);
}

#[tokio::test]
async fn a_publication_waits_while_this_node_lags_and_is_a_dead_letter_once_a_service_is_known_to_have_its_name()
 {
    let harness = Harness::new().await;
    let embedded = &harness.embedded;
    let mut publication = embedded.message("printer");
    publication.extras_mut().topic_as_of = Some(embedded.clock.now().as_millis());
    let id = embedded.accept(publication).await;

    assert_eq!(harness.receive().await, None);
    let record = embedded.record(id).await;
    assert_eq!((record.status.is_open(), record.retry_count), (true, 0));

    embedded.clock.advance(LEASE);
    harness.control_state.send_modify(|state| state.clock = embedded.clock.now());
    assert_eq!(harness.receive().await, None);
    assert_eq!(embedded.record(id).await.dead_reason.as_deref(), Some("no_target"));
}

#[tokio::test]
async fn a_nacked_message_is_retried_before_it_expires_unless_the_consumer_names_a_longer_delay() {
    for (delay, is_in_time) in [(None, true), (Some(Duration::from_secs(200)), false)] {
        let harness = Harness::new().await;
        let embedded = &harness.embedded;
        harness.register(|printer| (printer.retry.base_ms, printer.retry.cap_ms) = (u32::MAX, u32::MAX));
        let expires_at = embedded.clock.now().plus(Duration::from_secs(100));
        let mut message = embedded.message("printer");
        message.expires_at = Some(expires_at);
        let id = embedded.accept(message).await;
        harness.receive().await.unwrap();
        let summaries = embedded.store.statuses(&[id], Consistency::Stale, embedded.deadline()).await;
        let summary = summaries.unwrap().remove(0).unwrap();

        let lease = ConsumerLease::find(id, &summary, 1).unwrap();
        let outcome = harness.nack(lease, summary, Nack { delay, ..Nack::default() }).await;

        let Some(SettleOutcome::RetryAt { at, .. }) = outcome else { panic!("{outcome:?}") };
        assert_eq!(at < expires_at, is_in_time);
    }
}

#[tokio::test]
async fn a_recovery_makes_nacked_messages_due_without_using_a_retry_unless_they_have_a_delay() {
    let mut harness = Harness::new().await;
    harness.register(|printer| (printer.retry.base_ms, printer.retry.cap_ms) = (u32::MAX, u32::MAX));
    // A recent registration would bring the retries forward, too.
    harness.control.register("printer", "http://127.0.0.1:1", HealthCheck::default());
    harness.embedded.clock.advance(Duration::from_secs(3_600));

    let delayed = harness.nack_new_message(Some(LEASE)).await;
    let mut nacked = BTreeSet::new();
    for _ in 0..3 {
        nacked.insert(harness.nack_new_message(None).await);
    }
    // Ends the interval of the failures.
    assert!(harness.manager.recovered_services().is_empty());

    harness.ack_new_message().await;
    harness.ack_new_message().await;
    assert_eq!(harness.receive().await, None);

    harness.control.plan([Fault::Refused(ProposeError::NoLeader)]);
    let _workers = harness.start_workers();

    while !nacked.is_empty() {
        let (id, _) = eventually(async || harness.receive().await).await;
        assert!(nacked.remove(&id));
        assert_eq!(harness.embedded.record(id).await.retry_count, 0);
    }
    assert_eq!(harness.control.call_count(), 2, "the report that failed was repeated");
    assert_eq!(harness.receive().await, None);
    assert_eq!(harness.embedded.record(delayed).await.retry_count, 1);
}

#[tokio::test]
async fn a_message_that_may_not_wait_is_among_those_that_start_at_once() {
    let harness = Harness::new().await;
    let first = harness.send().await;
    let last_attempt = NewMessage { max_retries: Some(0), ..harness.embedded.message("printer") };
    let last_attempt = harness.embedded.accept(last_attempt).await;

    assert_eq!(harness.receive_ahead().await, [last_attempt, first]);
}

#[tokio::test]
async fn a_service_without_retries_or_with_a_limit_for_tenants_gets_nothing_ahead() {
    let changes: [fn(&mut Service); 2] = [
        |printer| printer.retry.max_retries = Some(0),
        |printer| printer.delivery.tenant_concurrency = Some(5),
    ];
    for change in changes {
        let harness = Harness::new().await;
        harness.register(change);
        let ids = [harness.send().await, harness.send().await, harness.send().await];

        assert_eq!(harness.receive_ahead().await, ids[..1]);
        harness.register(|_| {});
        assert_eq!(harness.receive_ahead().await, ids[1..]);
    }
}
