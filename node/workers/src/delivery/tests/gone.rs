//! A service that answers that it is gone, and one that asks for keys in quotes.

use hub_core::control::Command;
use hub_core::delivery::SettleOutcome;
use hub_core::message::DeadReason;
use hub_core::port::RetryScope;
use hub_core::registry::{HealthCheck, KeyFormat, PauseCause};

use super::target::{Action, Target};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_service_that_is_gone_is_paused_until_it_registers_again() {
    let target = Target::start(|number| Action::Status(if number == 0 { 410 } else { 200 })).await;
    let harness = Harness::start(Options::default()).await;
    harness.control.register("combat", &target.url, HealthCheck::default());
    let id = harness.send(harness.message("combat"));
    let row = harness.wait_status(id, Status::Retrying).await;
    assert_eq!(row.retry_count, 0, "it is not the message's fault");
    let mut control_state = harness.control_state.subscribe();
    let paused = control_state.wait_for(|state| state.services.values().all(|service| service.paused));
    let pause = {
        let state = tokio::time::timeout(Duration::from_secs(60), paused).await.unwrap().unwrap();
        state.services.values().next().unwrap().pause.clone().unwrap()
    };
    assert_eq!((pause.cause, &*pause.by), (PauseCause::Gone, "i0"));
    harness.clock.advance(Duration::from_secs(10));
    harness.send_and_wait_elsewhere().await;
    assert_eq!(target.requests().len(), 1);
    harness.control.register("combat", &target.url, HealthCheck::default());
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_that_gets_410_again_after_a_resume_lets_the_others_go_first_and_is_given_up() {
    let target = Target::failing_bad(Action::Status(410)).await;
    let harness = Harness::start(Options::default()).await;
    harness.control.register("combat", &target.url, HealthCheck::default());
    let name: ServiceName = "combat".parse().unwrap();
    let bad = harness.send_bad("combat");
    let mut control_state = harness.control_state.subscribe();
    let paused = control_state.wait_for(|state| state.services[&name].paused);
    drop(tokio::time::timeout(Duration::from_secs(60), paused).await.unwrap().unwrap());
    let pause = control_state.borrow().services[&name].pause.clone().unwrap();
    assert_eq!(pause.comment.as_deref(), Some(format!("message {bad}").as_str()));
    harness.wait_status(bad, Status::Retrying).await;

    // A resume counts only if it is later than the message, and timestamps have milliseconds.
    tokio::time::sleep(Duration::from_millis(2)).await;
    harness.control.apply(Command::SetPaused { service: name.clone(), paused: false });
    harness.queue.wait("the second 410", |rows| rows.iter().any(|row| row.ends.len() == 2)).await;
    let good = harness.send(harness.message("combat"));
    harness.wait_status(good, Status::Delivered).await;
    harness.queue.expedite_retries(&name, RetryScope::Planned, 1);
    let row = harness.wait_status(bad, Status::DeadLetter).await;
    assert_eq!(row.ends.last().unwrap().outcome, SettleOutcome::Dead(DeadReason::Gone));
    assert!(!harness.control_state.borrow().services[&name].paused);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_key_is_in_quotes_where_the_service_asks_for_it() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    let mut registered = service("combat", &[&target.url]);
    registered.delivery.idempotency_key = KeyFormat::Quoted;
    harness.register(registered);
    let id = harness.send(harness.message("combat"));
    harness.wait_status(id, Status::Delivered).await;
    let headers = target.requests().remove(0).headers;
    assert_eq!(headers["idempotency-key"].to_str().unwrap(), format!("\"{id}\""));
    assert_eq!(headers["webhook-id"].to_str().unwrap(), id.to_string());
    harness.finish().await;
}
