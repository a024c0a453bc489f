//! When the results of attempts are written.

use super::target::{Action, Target};
use super::*;

/// Delivers a message and waits for its result to be written. The interval that begins with this write
/// outlasts the test.
async fn after_a_write(options: Options) -> (Harness, Target) {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options { settle_interval: Duration::from_secs(3_600), ..options }).await;
    harness.register(service("combat", &[&target.url]));
    harness.wait_status(harness.send(harness.message("combat")), Status::Delivered).await;
    (harness, target)
}

#[tokio::test(start_paused = true)]
async fn results_wait_until_half_a_batch_is_there_or_the_node_stops() {
    let (harness, target) = after_a_write(Options { settle_batch: 6, ..Options::default() }).await;
    let mut ids = Vec::new();
    for count in 2..=4 {
        ids.push(harness.send(harness.message("combat")));
        target.wait_for(count).await;
    }
    harness.wait_status(ids[0], Status::Delivered).await;
    harness.send(harness.message("combat"));
    target.wait_for(5).await;
    let queue = Arc::clone(&harness.queue);
    harness.finish().await;
    assert_eq!(queue.settles(), [1, 3, 1]);
}

#[tokio::test(start_paused = true)]
async fn results_that_the_queue_waits_for_are_written_at_once() {
    let (harness, _target) = after_a_write(Options::default()).await;
    harness.queue.prefetches.store(true, Ordering::SeqCst);
    harness.wait_status(harness.send(harness.message("combat")), Status::Delivered).await;
    assert_eq!(harness.queue.settles(), [1, 1]);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_result_that_the_store_refuses_is_named_and_holds_up_no_other() {
    let (harness, target) = after_a_write(Options { settle_batch: 8, ..Options::default() }).await;
    let messages: Vec<_> = (0..4).map(|_| harness.message("combat")).collect();
    let refused = messages[1].clone();
    harness.queue.refused_results.lock().push(refused.id);
    for message in messages {
        harness.send(message);
    }
    let is_over = |rows: &[queue::Row]| {
        let delivered = rows.iter().filter(|row| row.status == Status::Delivered);
        delivered.count() == 4 && harness.metric("hub_delivery_lost_settles_total") == 1.0
    };
    harness.queue.wait("the other results are written", is_over).await;
    assert_eq!(target.requests().len(), 5);
    let check = harness.handle.results_check().unwrap();
    assert!(
        check.detail.contains(&refused.id.to_string()) && check.detail.ends_with("a constraint"),
        "{check:?}"
    );
    harness.clock.advance(Duration::from_secs(30));
    assert!(!harness.handle.has_pending_results(), "claims do not wait for it");

    harness.queue.refused_results.lock().clear();
    harness.send(refused);
    target.wait_for(6).await;
    let handle = harness.handle.clone();
    harness.finish().await;
    assert_eq!(handle.results_check(), None, "its next result was written");
}
