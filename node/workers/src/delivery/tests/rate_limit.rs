//! The rate limit of a service: deliveries are spread out, nothing is lost, and waiting costs no attempt.

use std::time::Duration;

use super::target::{Action, Target};
use super::*;

fn limited(url: &str, each_second: u32) -> Service {
    let mut service = service("limited", &[url]);
    service.delivery.rate_per_second = Some(each_second);
    service
}

#[tokio::test(start_paused = true)]
async fn deliveries_keep_to_the_rate_of_their_service() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(limited(&target.url, 20));
    let permit = harness.clock.instant();
    let ids: Vec<_> = (0..30).map(|_| harness.send(harness.message("limited"))).collect();
    for id in ids {
        let row = harness.wait_status(id, Status::Delivered).await;
        assert_eq!((row.attempt, row.ends.len()), (1, 1), "waiting is not an attempt");
    }
    // Two may go out at once, then one every 50 ms.
    let took = harness.clock.instant().saturating_duration_since(permit);
    assert!(took >= Duration::from_millis(28 * 50), "{took:?}");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn rate_limited_messages_block_no_other_service_and_go_once_the_limit_is_lifted() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(limited(&target.url, 1));
    let ids: Vec<_> = (0..200).map(|_| harness.send(harness.message("limited"))).collect();
    target.wait_for(1).await;
    harness.send_and_wait_elsewhere().await;
    let pending = |rows: &[queue::Row]| rows.iter().filter(|row| row.status == Status::Pending).count();
    assert!(pending(&harness.queue.rows()) > 0, "most of them wait");
    harness.change("limited", |service| service.delivery.rate_per_second = None);
    // At the old rate these would take three minutes.
    for id in ids {
        harness.wait_status(id, Status::Delivered).await;
    }
    harness.finish().await;
}
