//! A service that answers that it is gone, and one that asks for keys in quotes.

use hub_core::control::{Command, Formats};
use hub_core::delivery::{DeadReason, SettleOutcome};
use hub_core::port::Retries;
use hub_core::registry::{HealthCheck, KeyForm, PauseCause};

use super::target::{Answer, Target};
use super::*;

#[tokio::test]
async fn a_service_that_is_gone_is_paused_until_it_registers_again() {
    let target = Target::start(|number| Answer::Status(if number == 0 { 410 } else { 200 })).await;
    let bench = Bench::start(Options::default()).await;
    bench.control.apply(Command::FinishUpgrade(Formats::V0_2));
    bench.control.register("combat", &target.url, HealthCheck::default());
    let id = bench.send(bench.message("combat"));
    let row = bench.wait_status(id, Status::Retrying).await;
    assert_eq!(row.retry_count, 0, "it is not the message's fault");
    let mut registry = bench.registry.subscribe();
    let paused = registry.wait_for(|state| state.services.values().all(|service| service.paused));
    let pause = {
        let state = tokio::time::timeout(Duration::from_secs(60), paused).await.unwrap().unwrap();
        state.services.values().next().unwrap().pause.clone().unwrap()
    };
    assert_eq!((pause.cause, &*pause.by), (PauseCause::Gone, "i0"));
    bench.clock.pass(Duration::from_secs(10));
    bench.send_and_wait_elsewhere().await;
    assert_eq!(target.got().len(), 1);
    bench.control.register("combat", &target.url, HealthCheck::default());
    bench.wait_status(id, Status::Delivered).await;
    bench.finish().await;
}

#[tokio::test]
async fn a_message_that_gets_410_again_after_a_resume_lets_the_others_go_first_and_is_given_up() {
    let target = Target::failing_bad(Answer::Status(410)).await;
    let bench = Bench::start(Options::default()).await;
    bench.control.apply(Command::FinishUpgrade(Formats::V0_3));
    bench.control.register("combat", &target.url, HealthCheck::default());
    let name: ServiceName = "combat".parse().unwrap();
    let bad = bench.send_bad("combat");
    let mut registry = bench.registry.subscribe();
    let paused = registry.wait_for(|state| state.services[&name].paused);
    drop(tokio::time::timeout(Duration::from_secs(60), paused).await.unwrap().unwrap());
    let pause = registry.borrow().services[&name].pause.clone().unwrap();
    assert_eq!(pause.comment.as_deref(), Some(format!("message {bad}").as_str()));
    bench.wait_status(bad, Status::Retrying).await;

    bench.control.apply(Command::SetPaused { service: name.clone(), paused: false });
    bench.queue.wait("the second 410", |rows| rows.iter().any(|row| row.ends.len() == 2)).await;
    let good = bench.send(bench.message("combat"));
    bench.wait_status(good, Status::Delivered).await;
    bench.queue.hasten(&name, Retries::Planned, 1);
    let row = bench.wait_status(bad, Status::DeadLetter).await;
    assert_eq!(row.ends.last().unwrap().outcome, SettleOutcome::Dead(DeadReason::Gone));
    assert!(!bench.registry.borrow().services[&name].paused);
    bench.finish().await;
}

#[tokio::test]
async fn the_key_is_in_quotes_where_the_service_asks_for_it() {
    let target = Target::start(|_| Answer::Status(200)).await;
    let bench = Bench::start(Options::default()).await;
    let mut registered = service("combat", &[&target.url]);
    registered.delivery.idempotency_key = KeyForm::Quoted;
    bench.register(registered);
    let id = bench.send(bench.message("combat"));
    bench.wait_status(id, Status::Delivered).await;
    let headers = target.got().remove(0).headers;
    assert_eq!(headers["idempotency-key"].to_str().unwrap(), format!("\"{id}\""));
    assert_eq!(headers["webhook-id"].to_str().unwrap(), id.to_string());
    bench.finish().await;
}
