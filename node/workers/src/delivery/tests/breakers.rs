//! What a target's breaker holds back, and what it lets through.

use std::sync::Arc;
use std::time::Duration;

use hub_core::breaker::{BreakerOverride, CallPermit, Config, Context, Gate, Phase, Probe, Record};
use hub_core::port::{BreakerView, DeliverySlots};
use hub_core::registry::HealthCheck;
use hub_core::time::Timestamp;

use super::log_capture::LogCapture;
use super::target::{Action, Target};
use super::*;

const HOUR: Duration = Duration::from_secs(3_600);

impl Harness {
    /// A test message as the hub sends it.
    fn test(&self, target: &str) -> Message {
        let message = self.message(target);
        Message {
            id: message.id.for_test(),
            message_type: "hub.test".into(),
            max_retries: Some(0),
            ..message
        }
    }

    pub(super) fn set_breaker(&self, name: &str, record: Record) {
        self.control_state.send_modify(|state| {
            state.breakers.insert(name.parse().unwrap(), Arc::new(record));
        });
    }
}

fn open(epoch: u64, retry_at: Timestamp) -> Record {
    let phase = Phase::Open { opened_at: Timestamp::EPOCH, retry_at, retry_after_until: None };
    Record { epoch, phase, ..Record::default() }
}

fn closed(epoch: u64) -> Record {
    Record { epoch, closed_epoch: epoch, ..Record::default() }
}

pub(super) fn half_open(harness: &Harness, epoch: u64, node: hub_core::id::NodeId) -> Record {
    let now = harness.clock.now();
    let begin_before = now.plus(HOUR);
    let lease_until = now.plus(2 * HOUR);
    let probe = Probe { node, granted_at: now, begin_before, lease_until };
    Record { epoch, phase: Phase::HalfOpen { opened_at: now, probe }, ..Record::default() }
}

#[tokio::test(start_paused = true)]
async fn an_open_breaker_parks_and_spends_no_attempt_until_it_closes() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("parked", &[&target.url]));
    let retry_at = harness.clock.now().plus(HOUR);
    harness.set_breaker("parked", open(3, retry_at));
    let name = "parked".parse().unwrap();
    assert_eq!(harness.handle.try_reserve(&name, 1), None);
    let ids: Vec<_> = (0..5).map(|_| harness.send(harness.message("parked"))).collect();
    harness.send_and_wait_elsewhere().await;
    for id in &ids {
        let row = harness.queue.row(*id);
        assert_eq!((row.status, row.attempt), (Status::Pending, 0));
    }
    assert!(harness.queue.claims().iter().flatten().all(|want| want.target != name), "nothing is claimed");
    assert!(harness.queue.left().contains(&name), "what was fetched for it goes back");
    assert_eq!(harness.breakers.retry_at(&name), Some(retry_at));
    harness.set_breaker("parked", closed(4));
    for id in ids {
        harness.wait_status(id, Status::Delivered).await;
    }
    assert_eq!(harness.breakers.retry_at(&name), None);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_target_that_asks_for_hours_gets_five_minutes_or_less_after_a_reset() {
    let target = Target::start(|number| match number {
        0 => Action::With(503, "retry-after", "36000".to_owned()),
        _ => Action::Status(200),
    })
    .await;
    let harness = Harness::start(Options::default()).await;
    let mut busy = service("busy", &[&target.url]);
    busy.retry.cap_ms = 3_600_000;
    harness.register(busy);
    let before = harness.clock.now();
    let first = harness.send(harness.message("busy"));
    let due = harness.wait_status(first, Status::Retrying).await.due;
    let minutes = |count: u64| before.plus(Duration::from_secs(60 * count));
    assert!((minutes(5)..minutes(6)).contains(&due), "{due}");
    let second = harness.send(harness.message("busy"));
    harness.send_and_wait_elsewhere().await;
    assert_eq!(harness.queue.row(second).status, Status::Pending);
    let name = "busy".parse().unwrap();
    let live = harness.breakers.live(&name).unwrap();
    assert_eq!(live.cooldowns[0].0.as_str(), "i0");
    assert_eq!(live.cooldown, Some(live.cooldowns[0].1));
    assert!((minutes(5)..minutes(6)).contains(&live.cooldowns[0].1.until));

    let mut record = Record::default();
    let defaults = Config::default();
    let clock = harness.clock.now();
    let cx = Context {
        service: &name,
        clock,
        nodes: 1,
        delivery_timeout: HOUR,
        defaults: &defaults,
        discounts_ambiguous: true,
    };
    record.reset(&cx, &BreakerOverride { actor: "test".into(), reason: None, if_epoch: None }).unwrap();
    harness.set_breaker("busy", record);
    harness.wait_status(second, Status::Delivered).await;
    assert_eq!(harness.breakers.live(&name).unwrap().cooldowns, []);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_breaker_waits_for_no_pause_that_came_with_a_success() {
    let target = Target::start(|number| match number {
        0 => Action::With(202, "retry-after", "3600".to_owned()),
        _ => Action::Status(502),
    })
    .await;
    let harness = Harness::start(Options::default()).await;
    let config = Config { failure_threshold: 1, ..Config::default() };
    harness.control_state.send_modify(|state| state.breaker_defaults = config);
    harness.register(service("combat", &[&target.url]));
    let first = harness.send(harness.message("combat"));
    harness.wait_status(first, Status::Delivered).await;
    let second = harness.send(harness.message("combat"));
    harness.wait_status(second, Status::Retrying).await;
    let state = harness.control_state.borrow().clone();
    assert_eq!(breaker::tests::reported_retry_after(&harness.breakers, &state), None);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_test_is_not_logged_as_a_dead_letter() {
    let log = LogCapture::start();
    let target = Target::start(|_| Action::Status(500)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("tested", &[&target.url]));
    harness.register(service("used", &[&target.url]));
    let message = Message { max_retries: Some(0), ..harness.message("used") };
    for message in [harness.test("tested"), message] {
        let id = harness.send(message);
        harness.wait_status(id, Status::DeadLetter).await;
    }
    harness.finish().await;
    let log = log.text();
    let dead: Vec<_> = log.lines().filter(|line| line.contains("became dead letters")).collect();
    assert!(matches!(dead[..], [line] if line.contains("service=used")), "{log}");
}

#[tokio::test(start_paused = true)]
async fn a_node_stops_by_itself_the_moment_its_verdict_turns() {
    let target = Target::start(|_| Action::Status(502)).await;
    let harness = Harness::start(Options::default()).await;
    harness.control_state.send_modify(|state| {
        state.breaker_defaults = Config { failure_threshold: 3, ..Config::default() };
    });
    let mut failing = service("failing", &[&target.url]);
    failing.delivery.max_concurrency = 1;
    failing.retry.max_retries = Some(100);
    harness.register(failing);
    let id = harness.send(harness.message("failing"));
    target.wait_for(3).await;
    harness
        .queue
        .wait("three attempts", |rows| rows.iter().any(|row| row.message.id == id && row.ends.len() == 3))
        .await;
    harness.send_and_wait_elsewhere().await;
    assert_eq!(target.requests().len(), 3);
    let name = "failing".parse().unwrap();
    let live = harness.breakers.live(&name).unwrap();
    assert_eq!((live.window.counts.consecutive, live.verdict.is_some()), (3, true));
    assert!(harness.breakers.retry_at(&name).is_some());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn failed_tests_of_a_service_never_hold_back_its_messages() {
    let target = Target::start(|number| Action::Status(if number < 20 { 500 } else { 200 })).await;
    let harness = Harness::start(Options::default()).await;
    harness.control_state.send_modify(|state| state.breaker_defaults = Config::default());
    harness.register(service("tested", &[&target.url]));
    let name = "tested".parse().unwrap();
    for _ in 0..20 {
        let id = harness.send(harness.test("tested"));
        harness.wait_status(id, Status::DeadLetter).await;
        let live = harness.breakers.live(&name).unwrap();
        assert_eq!((live.window.counts.consecutive, live.verdict), (0, None));
        assert_eq!(harness.breakers.retry_at(&name), None);
    }
    let id = harness.send(harness.message("tested"));
    assert_eq!(harness.wait_status(id, Status::Delivered).await.attempt, 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn messages_of_the_same_type_from_a_sender_are_no_tests() {
    let target = Target::start(|_| Action::Status(500)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("used", &[&target.url]));
    let id = harness.send(Message { id: harness.message("used").id, ..harness.test("used") });
    harness.wait_status(id, Status::DeadLetter).await;
    let live = harness.breakers.live(&"used".parse().unwrap()).unwrap();
    assert_eq!(live.window.counts.consecutive, 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_answer_to_a_test_pauses_nothing() {
    let target = Target::start(|number| match number {
        0 => Action::Status(410),
        1 => Action::With(429, "retry-after", "600".to_owned()),
        _ => Action::Status(200),
    })
    .await;
    let harness = Harness::start(Options::default()).await;
    harness.control.register("tested", &target.url, HealthCheck::default());
    for status in [410, 429] {
        let id = harness.send(harness.test("tested"));
        let row = harness.wait_status(id, Status::DeadLetter).await;
        assert_eq!(row.ends[0].attempt.as_ref().unwrap().http_status, Some(status));
    }
    let id = harness.send(harness.message("tested"));
    assert_eq!(harness.wait_status(id, Status::Delivered).await.attempt, 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_holder_of_the_probe_sends_one_message_and_the_others_wait() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("probed", &[&target.url]));
    harness.set_breaker("probed", half_open(&harness, 4, queue::NODE));
    let ids: Vec<_> = (0..5).map(|_| harness.send(harness.message("probed"))).collect();
    target.wait_for(1).await;
    harness.send_and_wait_elsewhere().await;
    assert_eq!(target.requests().len(), 1);
    target.open();
    harness
        .queue
        .wait("the probe", |rows| rows.iter().filter(|row| row.status == Status::Delivered).count() == 2)
        .await;
    harness.send_and_wait_elsewhere().await;
    assert_eq!(target.requests().len(), 1, "each grant takes one outcome");
    // Another node's probe is not this one's.
    harness.set_breaker("probed", half_open(&harness, 5, hub_core::id::NodeId(1)));
    harness.send_and_wait_elsewhere().await;
    assert_eq!(target.requests().len(), 1);
    harness.set_breaker("probed", closed(6));
    for id in ids {
        harness.wait_status(id, Status::Delivered).await;
    }
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_test_that_is_the_probe_keeps_the_grant_until_its_answer_and_leaves_it_unused() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    let probed = service("probed", &[&target.url]);
    harness.register(probed.clone());
    harness.set_breaker("probed", half_open(&harness, 4, queue::NODE));
    let may_probe = || matches!(harness.breakers.limit(&probed).gate, Gate::Allow(CallPermit::Probe { .. }));
    assert!(may_probe());
    let id = harness.send(harness.test("probed"));
    target.wait_for(1).await;
    assert!(!may_probe(), "the test is the probe");
    target.open();
    harness.wait_status(id, Status::Delivered).await;
    assert!(may_probe(), "another message may be the probe");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_that_failed_as_the_probe_stays_behind_whatever_its_priority() {
    let target = Target::start(|_| Action::Status(500)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("probed", &[&target.url]));
    let reset = Duration::from_secs(600);
    let config = Config { reset_timeout_s: 600, ..Config::default() };
    harness.control_state.send_modify(|state| state.breaker_defaults = config);
    harness.set_breaker("probed", half_open(&harness, 4, queue::NODE));
    let mut message = harness.message("probed");
    message.priority = hub_core::message::Priority::new(9).unwrap();
    let before = harness.clock.now();
    let id = harness.send(message);
    let row = harness.wait_status(id, Status::Retrying).await;
    // Its own backoff is a few milliseconds, and the breaker opens for its base time at least.
    assert!(row.due > before.plus(reset), "due at {}, probed after {before}", row.due);
    harness.finish().await;
}
