//! One message does not hold up its service, and one service does not hold up the others.

use hub_core::breaker::{Gate, Pass};
use hub_core::delivery::SettleOutcome;
use hub_core::port::BreakerView;

use super::breakers::half_open;
use super::target::{Answer, Target};
use super::*;

const BAD: &str = r#""bad""#;

impl Bench {
    /// A bench whose breakers have the default settings.
    async fn with_default_breakers() -> Self {
        let bench = Self::start(Options::default()).await;
        bench.registry.send_modify(|state| state.breaker_defaults = Config::default());
        bench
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
    pub(super) async fn failing_bad(answer: Answer) -> Self {
        Self::by_request(move |_, body| if body.contains(BAD) { answer.clone() } else { Answer::Status(200) })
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

#[tokio::test]
async fn one_bad_message_neither_stops_nor_slows_its_service() {
    let target = Target::failing_bad(Answer::Status(500)).await;
    let bench = Bench::with_default_breakers().await;
    let shop = persistent("shop", &target);
    bench.register(shop.clone());
    let bad = bench.send_bad("shop");
    bench.wait_attempts(bad, 1).await;
    let after_one = bench.breakers.room(&shop);
    bench.wait_attempts(bad, 30).await;
    assert_eq!(bench.breakers.room(&shop), after_one);
    assert_eq!(after_one.gate, Gate::Go(Pass::Plain));
    assert_eq!(bench.deliver_one("shop").await.attempt, 1);
    bench.finish().await;
}

#[tokio::test]
async fn good_messages_pass_a_burst_of_bad_ones() {
    let target = Target::failing_bad(Answer::Status(500)).await;
    let bench = Bench::with_default_breakers().await;
    bench.register(service("shop", &[&target.url]));
    bench.deliver_one("shop").await;
    let bad: Vec<_> = (0..50).map(|_| bench.send_bad("shop")).collect();
    let good: Vec<_> = (0..20).map(|_| bench.send(bench.message("shop"))).collect();
    // An open breaker would hold them for a minute, and then take a probe that no cluster grants here.
    for id in good {
        bench.wait_status(id, Status::Delivered).await;
    }
    let failed = bad.iter().filter(|id| !bench.queue.row(**id).ends.is_empty()).count();
    assert!(failed >= 5, "only {failed} bad messages were attempted");
    bench.finish().await;
}

#[tokio::test]
async fn good_messages_overtake_bad_ones_that_hang() {
    let target = Target::failing_bad(Answer::WhenOpened).await;
    let bench = Bench::with_default_breakers().await;
    let mut shop = service("shop", &[&target.url]);
    shop.delivery.timeout_ms = 300_000;
    bench.register(shop);
    bench.deliver_one("shop").await;
    let bad: Vec<_> = (0..20).map(|_| bench.send_bad("shop")).collect();
    let good: Vec<_> = (0..5).map(|_| bench.send(bench.message("shop"))).collect();
    for id in good {
        bench.wait_status(id, Status::Delivered).await;
    }
    assert!(bad.iter().all(|id| bench.queue.row(*id).ends.is_empty()), "the bad ones still hang");
    target.open();
    bench.finish().await;
}

#[tokio::test]
async fn the_probe_is_the_newest_message_that_has_not_failed() {
    let target = Target::failing_bad(Answer::Status(500)).await;
    let bench = Bench::start(Options::default()).await;
    let mut shop = service("shop", &[&target.url]);
    shop.paused = true;
    bench.register(shop);
    bench.set_breaker("shop", half_open(&bench, 4, NODE));
    for _ in 0..5 {
        bench.send_bad("shop");
    }
    let good = bench.send(bench.message("shop"));
    bench.change("shop", |shop| shop.paused = false);
    bench.wait_status(good, Status::Delivered).await;
    assert_eq!(target.got().len(), 1);
    bench.finish().await;
}

#[tokio::test]
async fn a_wrong_secret_stops_deliveries_and_leaves_messages_their_retries() {
    let target = Target::start(|_| Answer::Status(401)).await;
    let bench = Bench::with_default_breakers().await;
    let shop = service("shop", &[&target.url]);
    bench.register(shop.clone());
    let id = bench.send(Message { max_retries: Some(1), ..bench.message("shop") });
    let row = bench.wait_attempts(id, 5).await;
    assert_eq!((row.status, row.retry_count), (Status::Retrying, 0));
    assert!(bench.breakers.live(&shop.name).unwrap().verdict.is_some());
    bench.finish().await;
}

#[tokio::test]
async fn an_attempt_gets_its_full_time_although_its_message_expires() {
    let target = Target::start(|_| Answer::WhenOpened).await;
    let bench = Bench::start(Options::default()).await;
    let mut slow = service("slow", &[&target.url]);
    slow.delivery.timeout_ms = 6_000;
    bench.register(slow);
    let expires_at = Some(bench.clock.now().plus(Duration::from_secs(3)));
    let id = bench.send(Message { expires_at, ..bench.message("slow") });
    let end = bench.wait_attempts(id, 1).await.ends.remove(0);
    assert!(matches!(end.outcome, SettleOutcome::RetryAt { .. }), "{end:?}");
    assert!(end.attempt.unwrap().duration_ms >= 6_000);
    bench.finish().await;
}

#[tokio::test]
async fn services_that_never_answer_leave_a_slot_to_a_healthy_one() {
    let hanging = Target::start(|_| Answer::WhenOpened).await;
    let healthy = Target::start(|_| Answer::Status(200)).await;
    let bench = Bench::start(Options { slots: 64, ..Options::default() }).await;
    bench.register(service("healthy", &[&healthy.url]));
    let names: Vec<String> = (0..20).map(|number| format!("hanging-{number}")).collect();
    for name in &names {
        let mut service = service(name, &[&hanging.url]);
        service.delivery.timeout_ms = 300_000;
        bench.register(service);
    }
    bench.deliver_one("healthy").await;
    for name in &names {
        for _ in 0..12 {
            bench.send(bench.message(name));
        }
    }
    hanging.wait_for(43).await;
    bench.deliver_one("healthy").await;
    hanging.open();
    bench.finish().await;
}
