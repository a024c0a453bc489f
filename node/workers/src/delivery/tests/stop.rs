//! Draining, giving up, and losing the leadership.

use hub_core::delivery::SettleOutcome;
use hub_core::message::AttemptOutcome;
use hub_core::port::DeliverySlots;

use super::target::{Action, Target};
use super::*;

#[tokio::test(start_paused = true)]
async fn a_drain_waits_for_attempts_under_way_and_starts_none() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let mut harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let first = harness.send(harness.message("combat"));
    target.wait_for(1).await;
    harness.tokens.soft.cancel();
    while harness.handle.is_delivering() {
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.handle.try_reserve(&"combat".parse().unwrap(), 1), None);
    let second = harness.send(harness.message("combat"));
    // A message that was claimed for this node before the drain began arrives too late, and is given back.
    let third = harness.message("combat");
    harness.queue.hand_over(third.clone(), harness.clock.now().plus(Duration::from_secs(20)));
    harness.wait_status(third.id, Status::Pending).await;
    assert_eq!(harness.queue.row(third.id).ends[0].outcome, SettleOutcome::Released);
    assert_eq!(harness.dispatcher.len(), 1);
    assert!(harness.dispatcher.try_join_next().is_none(), "an attempt is under way");
    target.open();
    tokio::time::timeout(Duration::from_secs(60), harness.dispatcher.join_next()).await.unwrap();
    assert_eq!(harness.queue.row(first).status, Status::Delivered);
    assert_eq!(harness.queue.row(second).status, Status::Pending);
    assert_eq!((target.requests().len(), harness.handle.slots_used()), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn giving_up_leaves_attempts_due_again_and_says_that_they_may_have_arrived() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let mut harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let id = harness.send(harness.message("combat"));
    target.wait_for(1).await;
    harness.tokens.hard.cancel();
    tokio::time::timeout(Duration::from_secs(60), harness.dispatcher.join_next()).await.unwrap();
    let row = harness.queue.row(id);
    assert_eq!((row.status, row.retry_count), (Status::Retrying, 0));
    assert_eq!(row.ends[0].attempt.as_ref().unwrap().outcome, AttemptOutcome::NoAnswer);
    assert_eq!(harness.handle.slots_used(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lost_the_lead_settles_what_runs_and_starts_nothing() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let first = harness.send(harness.message("combat"));
    target.wait_for(1).await;
    harness.queue.signal(QueueSignal::Stopped);
    while harness.handle.is_delivering() {
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.queue.left(), ["combat".parse().unwrap()], "others take what was prefetched");
    let second = harness.send(harness.message("combat"));
    target.open();
    harness.wait_status(first, Status::Delivered).await;
    assert_eq!(harness.queue.row(second).status, Status::Pending);
    harness.queue.signal(QueueSignal::Started);
    harness.wait_status(second, Status::Delivered).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_while_results_are_written_ends_the_dispatcher() {
    let target = Target::start(|_| Action::Status(200)).await;
    let mut harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    harness.queue.panics.store(true, Ordering::SeqCst);
    harness.send(harness.message("combat"));
    let ended = tokio::time::timeout(Duration::from_secs(60), harness.dispatcher.join_next()).await;
    assert!(ended.expect("it ends").unwrap().unwrap_err().is_panic());
}
