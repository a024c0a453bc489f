//! Targets that snooze a message.

use hub_core::control::Formats;

use super::target::{Action, Target};
use super::*;

/// Sends a message with three retries to a target that snoozes it five times, and then takes it.
async fn snooze_five_times(formats: Formats, end: Status) -> (Harness, queue::Row) {
    let respond = |number| {
        if number < 5 { Action::With(423, "hub-snooze", "1".to_owned()) } else { Action::Status(200) }
    };
    let target = Target::start(respond).await;
    let harness = Harness::start(Options::default()).await;
    harness.registry.send_modify(|state| state.formats = formats);
    harness.register(service("shop", &[&target.url]));

    let id = harness.send(harness.message("shop"));
    let row = harness.wait_status(id, end).await;
    (harness, row)
}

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
    harness.registry.send_modify(|state| state.formats = Formats::NEWEST);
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
    let (harness, row) = snooze_five_times(Formats::V0_6, Status::Delivered).await;

    assert_eq!((row.retry_count, count_snoozes(&row)), (0, 5));
    assert!(harness.clock.now().since(row.message.created_at) >= Duration::from_secs(5));
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_snooze_uses_a_retry_until_the_upgrade_is_finished() {
    let (harness, row) = snooze_five_times(Formats::V0_5, Status::DeadLetter).await;

    assert_eq!((row.retry_count, count_snoozes(&row)), (3, 0));
    harness.finish().await;
}
