//! The driver against the real store. The test is the participant, and pulls its messages.

use hub_core::backlog::BacklogLimits;
use hub_core::control::TransactionCommand;
use hub_core::delivery::{Ack, SettleOutcome, Settlement};
use hub_core::id::{MessageId, SagaId, StepName};
use hub_core::message::{self, DeadReason, Fingerprint, Template};
use hub_core::port::{Claimed, Consistency, ConsumerQueue, MessageStore, ProposeError, Take};
use hub_core::saga::{Cause, Definition, Limits, Outcome, Saga, Status, Step};
use hub_storage::sqlite;
use hub_storage::suite::Fault;

use super::*;
use crate::testing::driver_harness::{DAY, DriverHarness, eventually};

const TIMEOUT: Duration = Duration::from_secs(60);
const LEASE: Duration = Duration::from_secs(100);

/// A saga with the steps `a` and `b`, both with a compensation. Its target's backlog is always full.
struct Fixture {
    harness: DriverHarness,
    id: SagaId,
    retention: Duration,
}

impl Fixture {
    async fn start(retention: Duration) -> Self {
        Self::start_with(retention, |_| {}).await
    }

    async fn start_with(retention: Duration, change: impl FnOnce(&mut [Step])) -> Self {
        let mut harness = DriverHarness::new(BacklogLimits { count: 0, ..BacklogLimits::NONE }).await;
        let ports = harness.ports.clone();
        let (watcher, poller) = Watcher::new(ports.queue.clone(), ports.clock.clone());
        let archive = harness.embedded.store.clone();
        harness.spawn(poller);
        harness.spawn(
            SagaDriver::new(
                ports,
                archive,
                watcher,
                retention.into(),
                Markers::default(),
                &prometheus::Registry::new(),
            )
            .unwrap(),
        );

        let template =
            |kind: String| Template::new("shop".parse().unwrap(), "stock".parse().unwrap(), &kind, "1");
        let step = |name: &str| Step {
            compensation: Some(template(format!("undo {name}"))),
            ..Step::new(name.parse().unwrap(), template(format!("do {name}")))
        };
        let mut steps = vec![step("a"), step("b")];
        change(&mut steps);

        let definition = Arc::new(Definition {
            owner: "shop".into(),
            key: None,
            idempotency_key: Some(("key".into(), Fingerprint([1; 16]))),
            timeout_s: TIMEOUT.as_secs() as u32,
            steps,
            on_end: Some(template("ended".to_owned())),
            traceparent: None,
        });
        let id = SagaId(message::derived_id(harness.ports.clock.now(), &[]).0);
        harness.control.apply(Command::Saga(SagaCommand::Start { id, definition, limits: Limits::DEFAULT }));
        Self { harness, id, retention }
    }

    fn store(&self) -> &sqlite::Store {
        &self.harness.embedded.store
    }

    fn deadline(&self) -> std::time::Instant {
        self.harness.embedded.deadline()
    }

    fn saga(&self) -> Arc<Saga> {
        self.harness.state().sagas.get(self.id).unwrap().clone()
    }

    async fn reaches(&self, status: Status) -> Arc<Saga> {
        eventually(async || Some(self.saga()).filter(|saga| saga.status() == status)).await
    }

    async fn status(&self, id: MessageId) -> Option<message::Status> {
        Some(self.store().get(id, Consistency::Stale, self.deadline()).await.unwrap()?.status)
    }

    /// Waits until the action of `b` is stored.
    async fn second_action(&self) -> MessageId {
        let id = eventually(async || Some(self.saga()).filter(|saga| saga.current.step == 1))
            .await
            .current
            .message;
        eventually(async || self.status(id).await.map(|_| id)).await
    }

    async fn receive(&self, expected: &str) -> Claimed {
        let take = Take::new("stock".parse().unwrap(), 1, LEASE);
        let leased =
            eventually(async || self.store().take(take.clone(), self.deadline()).await.unwrap().pop()).await;
        assert_eq!(&*leased.message.message_type, expected);
        leased
    }

    async fn ack(&self, leased: &Claimed, reply: &str) {
        self.store()
            .ack(vec![Ack { reply: Some(reply.into()), ..Ack::new(leased.message.id) }], self.deadline())
            .await
            .unwrap();
    }

    async fn process(&self, expected: &str) {
        self.ack(&self.receive(expected).await, "").await;
    }

    async fn reject(&self, expected: &str) -> MessageId {
        let Claimed { claim, message, .. } = self.receive(expected).await;
        let settlement = Settlement::without_attempt(claim, SettleOutcome::Dead(DeadReason::Rejected));
        assert_eq!(self.store().settle_leases(vec![settlement], self.deadline()).await.unwrap(), [true]);
        message.id
    }

    async fn pass(&self, time: Duration) {
        self.harness.embedded.clock.advance(time);
        for _ in 0..2 {
            self.store().sweep(&|_| true, self.retention, 100, self.deadline()).await.unwrap();
        }
    }

    fn set_paused(&self, paused: bool) {
        let command =
            if paused { TransactionCommand::Pause { by: "ops".into() } } else { TransactionCommand::Resume };
        self.harness.control.apply(Command::Transaction(command));
    }
}

#[tokio::test]
async fn a_later_step_gets_replies_of_up_to_64_kib() {
    let longest = format!(r#""{}""#, "x".repeat(message::MAX_REPLY_BYTES - 2));
    for (reply, expected) in [("ok", r#""ok""#), ("", "null"), (&longest, &longest)] {
        let fixture = Fixture::start(DAY).await;
        fixture.ack(&fixture.receive("do a").await, reply).await;
        assert_eq!(
            fixture.receive("do b").await.message.saga().unwrap().replies,
            format!(r#"{{"a":{expected}}}"#)
        );
    }
}

#[tokio::test]
async fn a_compensation_learns_that_the_reply_to_its_action_was_dropped() {
    let fixture = Fixture::start(DAY).await;
    let ack = Ack { reply_dropped: true, ..Ack::new(fixture.receive("do a").await.message.id) };
    fixture.store().ack(vec![ack], fixture.deadline()).await.unwrap();
    fixture.reject("do b").await;
    fixture.process("undo b").await;

    let compensation = fixture.receive("undo a").await.message;

    assert_eq!(compensation.saga().unwrap().dropped_replies, ["a".parse::<StepName>().unwrap()]);
}

#[tokio::test]
async fn a_rejected_action_is_discarded_before_the_first_compensation() {
    let fixture = Fixture::start(DAY).await;
    fixture.process("do a").await;
    let action = fixture.reject("do b").await;
    fixture.reaches(Status::Compensating).await;
    assert_eq!(fixture.status(action).await, Some(message::Status::Discarded));
    fixture.process("undo b").await;
    fixture.process("undo a").await;
    assert_eq!(fixture.reaches(Status::Compensated).await.cause, Some(Cause::Rejected));
}

#[tokio::test]
async fn a_replay_that_comes_before_the_discard_lets_the_saga_go_on() {
    let fixture = Fixture::start(DAY).await;
    let log = &fixture.harness.embedded.log;
    log.set_faults(|command| matches!(command, sqlite::Command::Discard(_)).then_some(Fault::Crash));
    let action = fixture.reject("do a").await;
    log.crashed.notified().await;
    fixture.store().replay(action, fixture.deadline()).await.unwrap();
    fixture.harness.elect();
    fixture.process("do a").await;
    fixture.process("do b").await;
    fixture.reaches(Status::Completed).await;
}

#[tokio::test]
async fn after_a_timeout_an_action_that_never_arrived_is_compensated_only_with_a_short_retention() {
    for (retention, first) in [(DAY, "undo a"), (Duration::from_secs(1), "undo b")] {
        let fixture = Fixture::start(retention).await;
        fixture.process("do a").await;
        fixture.second_action().await;
        fixture.pass(TIMEOUT).await;
        fixture.receive(first).await;
        assert_eq!(fixture.saga().cause, Some(Cause::Timeout));
    }
}

#[tokio::test]
async fn a_timeout_waits_for_a_lease_and_then_compensates_its_step() {
    let fixture = Fixture::start(DAY).await;
    let leased = fixture.receive("do a").await;
    fixture.pass(TIMEOUT).await;
    assert_eq!(fixture.status(leased.message.id).await, Some(message::Status::Delivering));
    fixture.pass(LEASE).await;
    fixture.receive("undo a").await;
}

#[tokio::test]
async fn an_abort_cancels_the_action_as_soon_as_nobody_holds_it() {
    let fixture = Fixture::start(DAY).await;
    let Claimed { claim, message, .. } = fixture.receive("do a").await;
    fixture.harness.control.apply(Command::Saga(SagaCommand::Abort { id: fixture.id }));
    let retry = SettleOutcome::RetryAt { at: claim.lease_end, counted: true };
    fixture
        .store()
        .settle_leases(vec![Settlement::without_attempt(claim, retry)], fixture.deadline())
        .await
        .unwrap();
    fixture.receive("undo a").await;
    assert_eq!(fixture.status(message.id).await, Some(message::Status::Cancelled));
}

#[tokio::test]
async fn a_message_that_is_deleted_during_a_pause_is_sent_again_with_the_same_id() {
    let fixture = Fixture::start(Duration::from_secs(1)).await;
    let first = fixture.receive("do a").await;
    fixture.set_paused(true);
    fixture.ack(&first, "").await;
    fixture.pass(Duration::from_secs(2)).await;
    assert_eq!(fixture.status(first.message.id).await, None);
    fixture.set_paused(false);
    assert_eq!(fixture.receive("do a").await.message, first.message);
}

#[tokio::test]
async fn a_stuck_saga_goes_on_when_its_dead_letter_is_replayed() {
    let fixture = Fixture::start(DAY).await;
    fixture.reject("do a").await;
    let compensation = fixture.reject("undo a").await;
    fixture.reaches(Status::Stuck).await;
    fixture.store().replay(compensation, fixture.deadline()).await.unwrap();
    fixture.process("undo a").await;
    fixture.reaches(Status::Compensated).await;
}

#[tokio::test]
async fn a_stuck_saga_whose_dead_letter_is_deleted_sends_nothing_until_it_is_retried() {
    let fixture = Fixture::start(DAY).await;
    fixture.reject("do a").await;
    let message = fixture.reject("undo a").await;
    let stuck = fixture.reaches(Status::Stuck).await;
    fixture.store().drop_dead_letters(Duration::ZERO, 10, fixture.deadline()).await.unwrap();

    // A new leader finds nothing to do.
    let ports = fixture.harness.ports.clone();
    let (watcher, _) = Watcher::new(ports.queue.clone(), ports.clock.clone());
    let moves = Arc::new(MoveRunner::new(ports, watcher, DAY.into(), Markers::default()));
    tokio::select! {
        _ = Arc::clone(&moves).run(stuck.clone()) => {}
        () = moves.observer.run() => unreachable!("it never returns"),
    }
    assert_eq!((fixture.status(message).await, fixture.saga()), (None, stuck));

    fixture.harness.control.apply(Command::Saga(SagaCommand::Retry { id: fixture.id, message }));
    assert_ne!(fixture.receive("undo a").await.message.id, message);
}

#[tokio::test]
async fn a_saga_is_forgotten_only_once_the_archive_has_it() {
    let fixture = Fixture::start(DAY).await;
    let DriverHarness { embedded, control, .. } = &fixture.harness;
    fixture.process("do a").await;
    fixture.process("do b").await;
    let ended = fixture.reaches(Status::Completed).await;
    embedded.log.set_faults(|command| matches!(command, sqlite::Command::Archive(_)).then_some(Fault::Crash));
    embedded.clock.advance(RETENTION);
    embedded.log.crashed.notified().await;
    assert_eq!(fixture.saga(), ended);

    // The next leader writes the rows, but fails before the saga is forgotten.
    embedded.log.set_faults(|_| None);
    control.plan([Fault::Refused(ProposeError::NoLeader)]);
    fixture.harness.elect();
    eventually(async || fixture.harness.state().sagas.ended().is_empty().then_some(())).await;
    assert!(control.is_plan_done());
    assert_eq!(
        fixture.store().archived_saga_by_key("shop", "key", fixture.deadline()).await.unwrap().as_ref(),
        Some(&*ended)
    );
    assert_eq!(
        fixture.store().archived_by_key("shop", "key", fixture.deadline()).await.unwrap(),
        None,
        "a transaction's key"
    );
}

#[tokio::test]
async fn the_end_message_outlives_a_leader_and_is_stored_once_before_the_saga_is_forgotten() {
    let fixture = Fixture::start(DAY).await;
    let embedded = &fixture.harness.embedded;
    fixture.process("do a").await;
    let last = fixture.receive("do b").await;

    embedded
        .log
        .set_faults(|command| format!("{command:?}").contains("ended_saga: Some").then_some(Fault::Crash));
    fixture.ack(&last, "").await;
    embedded.log.crashed.notified().await;
    let id = fixture.saga().end_message_id().unwrap();
    assert_eq!(fixture.status(id).await, None);

    embedded.log.set_faults(|_| None);
    fixture.harness.elect();
    fixture.process("ended").await;

    // A third leader does not know that it was stored.
    fixture.harness.elect();
    embedded.clock.advance(RETENTION);
    eventually(async || fixture.harness.state().sagas.ended().is_empty().then_some(())).await;
    assert_eq!(fixture.status(id).await, Some(message::Status::Delivered));
    assert_eq!(fixture.store().due_targets().await.unwrap(), []);
}

#[tokio::test]
async fn the_end_messages_of_a_key_arrive_one_at_a_time_in_the_order_of_their_sagas() {
    let fixture = Fixture::start(DAY).await;
    let apply = |command| fixture.harness.control.apply(Command::Saga(command));
    let shop = || "shop".parse().unwrap();
    let definition = Arc::new(Definition {
        key: Some("order-7".into()),
        idempotency_key: None,
        steps: vec![Step::new(
            "pay".parse().unwrap(),
            Template::new(shop(), "bank".parse().unwrap(), "pay", "1"),
        )],
        on_end: Some(Template::new(shop(), shop(), "ended", "7")),
        ..Definition::clone(&fixture.saga().definition)
    });

    // Both end before the driver looks, and the later one has the lower id.
    for (id, outcome) in [(2, Outcome::Rejected), (1, Outcome::Delivered)] {
        let id = SagaId(uuid::Uuid::from_u128(id));
        apply(SagaCommand::Start { id, definition: Arc::clone(&definition), limits: Limits::DEFAULT });
        let message = fixture.harness.state().sagas.get(id).unwrap().current.message;
        apply(SagaCommand::Advance { id, message, report: outcome.into() });
    }
    let ends =
        async || fixture.harness.messages().await.iter().filter(|one| one.message.target == shop()).count();
    eventually(async || (ends().await == 2).then_some(())).await;

    for status in ["compensated", "completed"] {
        let take = Take::new(shop(), 2, LEASE);
        let leased = fixture.store().take(take, fixture.deadline()).await.unwrap();
        let [end] = leased.as_slice() else { panic!("{leased:?}") };
        assert!(end.message.content.contains(&format!(r#""status":"{status}""#)), "{end:?}");
        fixture.ack(end, "").await;
    }
}

fn end_with_pivot(steps: &mut [Step]) {
    (steps[1].is_pivot, steps[1].compensation) = (true, None);
}

#[tokio::test]
async fn a_wait_outlasts_the_timeout_of_its_saga_and_compensates_at_its_own() {
    let fixture = Fixture::start_with(DAY, |steps| steps[0].wait_s = Some(3_600)).await;
    fixture.process("do a").await;
    let end = eventually(async || fixture.saga().waits_until()).await;

    fixture.pass(Duration::from_secs(3_600)).await;

    let saga = fixture.reaches(Status::Compensating).await;
    assert_eq!((saga.cause, saga.updated_at >= end), (Some(Cause::Timeout), true));
    fixture.receive("undo a").await;
}

#[tokio::test]
async fn an_abort_withdraws_a_pivot_that_nobody_has_received() {
    let fixture = Fixture::start_with(DAY, end_with_pivot).await;
    fixture.process("do a").await;
    let pivot = fixture.second_action().await;

    fixture.harness.control.apply(Command::Saga(SagaCommand::Abort { id: fixture.id }));

    assert_eq!(fixture.reaches(Status::Compensating).await.cause, Some(Cause::Aborted));
    assert_eq!(fixture.status(pivot).await, Some(message::Status::Cancelled));
}

#[tokio::test]
async fn an_abort_is_refused_once_a_consumer_has_the_pivot_and_the_saga_completes() {
    let fixture = Fixture::start_with(DAY, end_with_pivot).await;
    fixture.process("do a").await;
    let pivot = fixture.receive("do b").await;

    fixture.harness.control.apply(Command::Saga(SagaCommand::Abort { id: fixture.id }));
    assert!(fixture.saga().is_abort_pending);
    eventually(async || (!fixture.saga().is_rolling_back()).then_some(())).await;

    fixture.ack(&pivot, "").await;
    fixture.reaches(Status::Completed).await;
}

#[tokio::test]
async fn neither_a_step_nor_the_end_message_is_sent_before_the_copy_has_the_saga() {
    let fixture = Fixture::start(DAY).await;
    let harness = &fixture.harness;

    for (sent, action) in [(1, "do a"), (2, "do b")] {
        let leased = fixture.receive(action).await;
        let copied = harness.state().revision;
        harness.copy.copied.send_replace(copied);
        fixture.ack(&leased, "1").await;

        harness.copy.is_awaited(copied + 1).await;
        tokio::time::sleep(Duration::from_millis(50)).await;
        assert_eq!(harness.messages().await.len(), sent, "after {action}");
        harness.copy.copied.send_replace(u64::MAX);
    }
    fixture.receive("ended").await;
}
