//! Targets whose release cannot read a message, or that ask for a delay of one.

use hub_core::delivery::{RetryPolicy, SettleOutcome};
use hub_core::message::DeadReason;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::target::{Action, Target};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn no_handler(status: u16) -> Action {
    Action::With(status, "hub-unreadable", "type".to_owned())
}

async fn harness(urls: &[&str]) -> Harness {
    let harness = Harness::with_default_breakers().await;
    harness.register(Service { retry: RetryPolicy::default(), ..service("shop", urls) });
    harness
}

fn count(harness: &Harness, status: Status) -> usize {
    harness.queue.rows().iter().filter(|row| row.status == status).count()
}

#[tokio::test(start_paused = true)]
async fn a_type_that_the_old_instance_lacks_goes_to_the_new_one() {
    let old = Target::start(|_| no_handler(422)).await;
    let new = Target::start(|_| Action::Status(200)).await;
    let harness = harness(&[&old.url, &new.url]).await;

    for _ in 0..50 {
        harness.send(harness.message("shop"));
    }
    sleep(2 * SECOND).await;

    assert!((1..=50).contains(&old.requests().len()), "{} calls", old.requests().len());
    assert_eq!(count(&harness, Status::Delivered), 50);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_unhandled_types_opens_no_breaker_delays_no_other_type_and_ends_as_dead_letters() {
    let work = Action::Work(Arc::new(Semaphore::new(1_000)), SECOND);
    let target = Target::by_request(
        move |_, body| if body.contains("unknown") { no_handler(503) } else { work.clone() },
    )
    .await;
    let harness = harness(&[&target.url]).await;

    let unknown = || Message { message_type: "unknown".into(), ..harness.message("shop") };
    let flood: Vec<_> = (0..200).map(|_| harness.send(unknown())).collect();
    for _ in 0..100 {
        harness.send(harness.message("shop"));
    }

    sleep(8 * SECOND).await;
    assert_eq!(count(&harness, Status::Delivered), 100);

    sleep(500 * SECOND).await;
    assert_eq!(count(&harness, Status::DeadLetter), 0);
    assert!(!harness.would_open_breaker());

    sleep(160 * SECOND).await;
    for id in flood {
        assert_eq!(
            harness.queue.row(id).ends.pop().unwrap().outcome,
            SettleOutcome::Dead(DeadReason::Rejected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_new_type_reaches_one_canary_among_ten_instances_within_ten_attempts() {
    let mut targets = vec![Target::start(|_| Action::Status(200)).await];
    for _ in 0..9 {
        targets.push(Target::start(|_| no_handler(422)).await);
    }
    let harness = harness(&targets.iter().map(|target| &*target.url).collect::<Vec<_>>()).await;

    for _ in 0..50 {
        harness.send(harness.message("shop"));
    }
    sleep(60 * SECOND).await;

    assert_eq!(count(&harness, Status::Delivered), 50);
    assert!(harness.queue.rows().iter().all(|row| row.ends.len() <= 10));
}

#[tokio::test(start_paused = true)]
async fn retries_alone_bring_back_an_ejected_instance_that_has_the_handler() {
    let old = Target::start(|_| no_handler(422)).await;
    let new = Target::start(|call| Action::Status(if call < 6 { 502 } else { 200 })).await;
    let harness = harness(&[&old.url, &new.url]).await;

    for _ in 0..5 {
        harness.send(harness.message("shop"));
    }
    sleep(4 * SECOND).await;
    assert_eq!(count(&harness, Status::Delivered), 0, "the new instance is ejected");

    sleep(90 * SECOND).await;
    assert_eq!(count(&harness, Status::Delivered), 5);
}

#[tokio::test(start_paused = true)]
async fn a_delay_of_single_messages_holds_up_no_others_and_is_no_sign_of_load() {
    let work = Action::Work(Arc::new(Semaphore::new(1_000)), SECOND);
    let delay = Action::With(423, "retry-after", "60".to_owned());
    let target = Target::by_request(
        move |_, body| if body.contains("limited") { delay.clone() } else { work.clone() },
    )
    .await;
    let harness = harness(&[&target.url]).await;

    for _ in 0..200 {
        harness.send(Message { message_type: "limited".into(), ..harness.message("shop") });
        harness.send(harness.message("shop"));
    }

    sleep(10 * SECOND).await;
    assert_eq!(count(&harness, Status::Delivered), 200);
    sleep(45 * SECOND).await;
    assert_eq!(target.requests().len(), 400, "before the delay has passed");
    sleep(20 * SECOND).await;
    assert_eq!(target.requests().len(), 600, "after it");
}
