//! When the results of attempts are written.

use super::target::{Answer, Target};
use super::*;

/// Delivers a message and waits for its result to be written. The interval that begins with this write outlasts the test.
async fn after_a_write(options: Options) -> (Bench, Target) {
    let target = Target::start(|_| Answer::Status(200)).await;
    let bench = Bench::start(Options { settle_interval: Duration::from_secs(3_600), ..options }).await;
    bench.register(service("combat", &[&target.url]));
    bench.wait_status(bench.send(bench.message("combat")), Status::Delivered).await;
    (bench, target)
}

#[tokio::test]
async fn results_wait_until_half_a_batch_is_there_or_the_node_stops() {
    let (bench, target) = after_a_write(Options { settle_batch: 6, ..Options::default() }).await;
    let mut ids = Vec::new();
    for count in 2..=4 {
        ids.push(bench.send(bench.message("combat")));
        target.wait_for(count).await;
    }
    bench.wait_status(ids[0], Status::Delivered).await;
    bench.send(bench.message("combat"));
    target.wait_for(5).await;
    let queue = Arc::clone(&bench.queue);
    bench.finish().await;
    assert_eq!(queue.settles(), [1, 3, 1]);
}

#[tokio::test]
async fn results_that_the_queue_waits_for_are_written_at_once() {
    let (bench, _target) = after_a_write(Options::default()).await;
    bench.queue.prefetches.store(true, Ordering::SeqCst);
    bench.wait_status(bench.send(bench.message("combat")), Status::Delivered).await;
    assert_eq!(bench.queue.settles(), [1, 1]);
    bench.finish().await;
}

#[tokio::test]
async fn a_result_that_the_store_refuses_is_named_and_holds_up_no_other() {
    let (bench, target) = after_a_write(Options { settle_batch: 8, ..Options::default() }).await;
    let messages: Vec<_> = (0..4).map(|_| bench.message("combat")).collect();
    let refused = messages[1].clone();
    bench.queue.refused_results.lock().push(refused.id);
    for message in messages {
        bench.send(message);
    }
    let is_over = |rows: &[queue::Row]| {
        let delivered = rows.iter().filter(|row| row.status == Status::Delivered);
        delivered.count() == 4 && bench.metric("hub_delivery_lost_settles_total") == 1.0
    };
    bench.queue.wait("the other results are written", is_over).await;
    assert_eq!(target.got().len(), 5);
    let check = bench.handle.results_check().unwrap();
    assert!(
        check.detail.contains(&refused.id.to_string()) && check.detail.ends_with("a constraint"),
        "{check:?}"
    );
    bench.clock.pass(Duration::from_secs(30));
    assert!(!bench.handle.owes_results(), "claims do not wait for it");

    bench.queue.refused_results.lock().clear();
    bench.send(refused);
    target.wait_for(6).await;
    let handle = bench.handle.clone();
    bench.finish().await;
    assert_eq!(handle.results_check(), None, "its next result was written");
}
