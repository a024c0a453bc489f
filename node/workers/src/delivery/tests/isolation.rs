//! One message does not hold up its service, and one service does not hold up the others.

use hub_core::breaker::{CallPermit, Gate};
use hub_core::delivery::SettleOutcome;
use hub_core::port::BreakerView;

use super::breakers::half_open;
use super::target::{Action, Target};
use super::*;

const BAD: &str = r#""bad""#;

impl Harness {
    /// A harness whose breakers have the default settings.
    pub(super) async fn with_default_breakers() -> Self {
        let harness = Self::start(Options::default()).await;
        harness.control_state.send_modify(|state| state.breaker_defaults = Config::default());
        harness
    }

    pub(super) fn send_bad(&self, target: &str) -> MessageId {
        self.send(Message { content: BAD.into(), ..self.message(target) })
    }

    async fn deliver_one(&self, target: &str) -> queue::Row {
        self.wait_status(self.send(self.message(target)), Status::Delivered).await
    }

    /// Waits until a message has this many attempts behind it.
    async fn wait_attempts(&self, id: MessageId, count: usize) -> queue::Row {
        let has_enough = |row: &queue::Row| row.message.id == id && row.ends.len() >= count;
        self.queue.wait("attempts", |rows| rows.iter().any(has_enough)).await;
        self.queue.row(id)
    }
}

impl Target {
    /// A target that takes every message but the bad ones.
    pub(super) async fn failing_bad(response: Action) -> Self {
        Self::by_request(
            move |_, body| if body.contains(BAD) { response.clone() } else { Action::Status(200) },
        )
        .await
    }
}

/// A service whose messages are retried often.
fn persistent(name: &str, target: &Target) -> Service {
    let mut service = service(name, &[&target.url]);
    service.retry.max_retries = Some(100);
    service.retry.cap_ms = 10;
    service
}

#[tokio::test(start_paused = true)]
async fn one_bad_message_neither_stops_nor_slows_its_service() {
    let target = Target::failing_bad(Action::Status(500)).await;
    let harness = Harness::with_default_breakers().await;
    let shop = persistent("shop", &target);
    harness.register(shop.clone());
    let bad = harness.send_bad("shop");
    harness.wait_attempts(bad, 1).await;
    let after_one = harness.breakers.limit(&shop);
    harness.wait_attempts(bad, 30).await;
    assert_eq!(harness.breakers.limit(&shop), after_one);
    assert_eq!(after_one.gate, Gate::Allow(CallPermit::Normal));
    assert_eq!(harness.deliver_one("shop").await.attempt, 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn good_messages_pass_a_burst_of_bad_ones() {
    let target = Target::failing_bad(Action::Status(500)).await;
    let harness = Harness::with_default_breakers().await;
    harness.register(service("shop", &[&target.url]));
    harness.deliver_one("shop").await;
    let bad: Vec<_> = (0..50).map(|_| harness.send_bad("shop")).collect();
    let good: Vec<_> = (0..20).map(|_| harness.send(harness.message("shop"))).collect();
    // An open breaker would hold them for a minute, and then take a probe that no cluster grants here.
    for id in good {
        harness.wait_status(id, Status::Delivered).await;
    }
    let failed = bad.iter().filter(|id| !harness.queue.row(**id).ends.is_empty()).count();
    assert!(failed >= 5, "only {failed} bad messages were attempted");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn good_messages_overtake_bad_ones_that_hang() {
    let target = Target::failing_bad(Action::WhenOpened).await;
    let harness = Harness::with_default_breakers().await;
    let mut shop = service("shop", &[&target.url]);
    shop.delivery.timeout_ms = 300_000;
    harness.register(shop);
    harness.deliver_one("shop").await;
    let bad: Vec<_> = (0..20).map(|_| harness.send_bad("shop")).collect();
    let good: Vec<_> = (0..5).map(|_| harness.send(harness.message("shop"))).collect();
    for id in good {
        harness.wait_status(id, Status::Delivered).await;
    }
    assert!(bad.iter().all(|id| harness.queue.row(*id).ends.is_empty()), "the bad ones still hang");
    target.open();
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_probe_is_the_newest_message_that_has_not_failed() {
    let target = Target::failing_bad(Action::Status(500)).await;
    let harness = Harness::start(Options::default()).await;
    let mut shop = service("shop", &[&target.url]);
    shop.paused = true;
    harness.register(shop);
    harness.set_breaker("shop", half_open(&harness, 4, NODE));
    for _ in 0..5 {
        harness.send_bad("shop");
    }
    let good = harness.send(harness.message("shop"));
    harness.change("shop", |shop| shop.paused = false);
    harness.wait_status(good, Status::Delivered).await;
    assert_eq!(target.requests().len(), 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_wrong_secret_stops_deliveries_and_leaves_messages_their_retries() {
    let target = Target::start(|_| Action::Status(401)).await;
    let harness = Harness::with_default_breakers().await;
    let shop = service("shop", &[&target.url]);
    harness.register(shop.clone());
    let id = harness.send(Message { max_retries: Some(1), ..harness.message("shop") });
    let row = harness.wait_attempts(id, 5).await;
    assert_eq!((row.status, row.retry_count), (Status::Retrying, 0));
    assert!(harness.breakers.live(&shop.name).unwrap().verdict.is_some());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_attempt_gets_its_full_time_although_its_message_expires() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    let mut slow = service("slow", &[&target.url]);
    slow.delivery.timeout_ms = 6_000;
    harness.register(slow);
    let expires_at = Some(harness.clock.now().plus(Duration::from_secs(3)));
    let id = harness.send(Message { expires_at, ..harness.message("slow") });
    let end = harness.wait_attempts(id, 1).await.ends.remove(0);
    assert!(matches!(end.outcome, SettleOutcome::RetryAt { .. }), "{end:?}");
    assert!(end.attempt.unwrap().duration_ms >= 6_000);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn services_that_never_answer_leave_a_slot_to_a_healthy_one() {
    let hanging = Target::start(|_| Action::WhenOpened).await;
    let healthy = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options { slots: 64, ..Options::default() }).await;
    harness.register(service("healthy", &[&healthy.url]));
    let names: Vec<String> = (0..20).map(|number| format!("hanging-{number}")).collect();
    for name in &names {
        let mut service = service(name, &[&hanging.url]);
        service.delivery.timeout_ms = 300_000;
        harness.register(service);
    }
    harness.deliver_one("healthy").await;
    for name in &names {
        for _ in 0..12 {
            harness.send(harness.message(name));
        }
    }
    hanging.wait_for(43).await;
    harness.deliver_one("healthy").await;
    hanging.open();
    harness.finish().await;
}
