//! Targets that snooze a message.

use super::target::{Action, Target};
use super::*;

fn count_snoozes(row: &queue::Row) -> usize {
    row.ends.iter().filter_map(|end| end.attempt.as_ref()).filter(|attempt| attempt.is_snooze()).count()
}

#[tokio::test(start_paused = true)]
async fn a_push_says_how_often_its_message_was_snoozed() {
    let target = Target::start(|number| match number {
        0 | 2 => Action::With(423, "hub-snooze", "1".to_owned()),
        1 => Action::Status(500),
        _ => Action::Status(200),
    })
    .await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("shop", &[&target.url]));

    let id = harness.send(harness.message("shop"));
    harness.wait_status(id, Status::Delivered).await;

    let requests = target.requests();
    let snoozes: Vec<_> = requests
        .iter()
        .map(|got| got.headers.get("hub-snoozes").map(|value| value.to_str().unwrap()))
        .collect();
    assert_eq!(snoozes, [None, Some("1"), Some("1"), Some("2")]);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_can_be_snoozed_more_often_than_it_has_retries() {
    let respond = |number| {
        if number < 5 { Action::With(423, "hub-snooze", "1".to_owned()) } else { Action::Status(200) }
    };
    let target = Target::start(respond).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("shop", &[&target.url]));

    // It has three retries.
    let id = harness.send(harness.message("shop"));
    let row = harness.wait_status(id, Status::Delivered).await;

    assert_eq!((row.retry_count, count_snoozes(&row)), (0, 5));
    assert!(harness.clock.now().since(row.message.created_at) >= Duration::from_secs(5));
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_snooze_of_a_test_message_uses_a_retry() {
    let target = Target::start(|_| Action::With(423, "hub-snooze", "1".to_owned())).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("shop", &[&target.url]));

    let message = harness.message("shop");
    let id = harness.send(Message { id: message.id.for_test(), ..message });
    let row = harness.wait_status(id, Status::DeadLetter).await;

    assert_eq!((row.retry_count, count_snoozes(&row)), (3, 0));
    harness.finish().await;
}
