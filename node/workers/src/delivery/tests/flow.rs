//! Which target gets how much, and when: claims, slots, slow and paused targets, connections.

use std::sync::atomic::Ordering;

use hub_core::delivery::SettleOutcome;
use hub_core::port::DeliverySlots;

use super::target::{Action, Target};
use super::*;

impl Harness {
    /// Sends a message to a separate target, and waits for it: by then, the dispatcher has done whatever it
    /// was about to do when this was called.
    pub(super) async fn send_and_wait_elsewhere(&self) {
        let target = Target::start(|_| Action::Status(200)).await;
        self.register(service("elsewhere", &[&target.url]));
        let id = self.send(self.message("elsewhere"));
        self.wait_status(id, Status::Delivered).await;
    }
}

fn all(status: Status, count: usize) -> impl Fn(&[queue::Row]) -> bool {
    move |rows| rows.iter().filter(|row| row.status == status).count() == count
}

#[tokio::test(start_paused = true)]
async fn a_backlog_is_delivered_in_batches_over_few_connections() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start_following(Options::default());
    let mut combat = service("combat", &[&target.url]);
    combat.delivery.max_concurrency = 20;
    harness.register(combat);
    for _ in 0..1_000 {
        harness.queue.put(harness.message("combat"), harness.clock.now());
    }
    harness.queue.signal(QueueSignal::Started);
    harness.queue.wait("all delivered", all(Status::Delivered, 1_000)).await;
    assert_eq!(target.requests().len(), 1_000, "each once");
    assert!(harness.queue.claims().len() < 800, "claims are batched");
    assert!(harness.queue.claims().iter().flatten().all(|want| want.count <= 20));
    assert!(harness.queue.settles().len() < 1_000, "settles are batched");
    assert!(target.connections() < 100, "{} connections for 1000 requests", target.connections());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_target_takes_its_share_of_slots_and_no_more() {
    // These successes raise the adaptive limit above the target's share.
    const WARM_UP: usize = 20;
    let work = Action::Work(Arc::new(tokio::sync::Semaphore::new(WARM_UP)), Duration::from_millis(100));
    let slow =
        Target::start(move |number| if number < WARM_UP { work.clone() } else { Action::WhenOpened }).await;
    let quick = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options { slots: 8, ..Options::default() }).await;
    let mut dead = service("slow", &[&slow.url]);
    dead.delivery.max_concurrency = 200;
    harness.register(dead);
    harness.register(service("quick", &[&quick.url]));
    for _ in 0..50 {
        harness.send(harness.message("slow"));
    }
    slow.wait_for(WARM_UP + 6).await;
    let sent: Vec<_> = (0..50).map(|_| harness.send(harness.message("quick"))).collect();
    for id in sent {
        harness.wait_status(id, Status::Delivered).await;
    }
    assert_eq!(slow.requests().len(), WARM_UP + 6, "three quarters of 8");
    harness.handle.resize(12, Options::default().max_bytes);
    slow.wait_for(WARM_UP + 9).await;
    assert_eq!(slow.requests().len(), WARM_UP + 9, "three quarters of 12");
    slow.open();
    harness.queue.wait("the rest", all(Status::Delivered, 100)).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn paused_and_unregistered_targets_wait_and_go_on_by_themselves() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    let mut paused = service("paused", &[&target.url]);
    paused.paused = true;
    harness.register(paused);
    let first = harness.send(harness.message("paused"));
    let second = harness.send(harness.message("later"));
    harness.send_and_wait_elsewhere().await;
    assert_eq!(harness.queue.row(first).status, Status::Pending);
    assert_eq!(harness.queue.row(second).status, Status::Pending);
    harness.change("paused", |service| service.paused = false);
    harness.wait_status(first, Status::Delivered).await;
    harness.register(service("later", &[&target.url]));
    harness.wait_status(second, Status::Delivered).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_scheduled_message_wakes_the_dispatcher_when_it_is_due() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    harness.send_and_wait_elsewhere().await;
    let message = harness.message("combat");
    let id = message.id;
    let due = harness.clock.now().plus(Duration::from_millis(300));
    harness.queue.put(message, due);
    harness.queue.signal(QueueSignal::Later(due));
    let row = harness.wait_status(id, Status::Delivered).await;
    assert!(row.ends[0].attempt.as_ref().unwrap().started_at >= due);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_message_goes_to_another_instance_next() {
    let bad = Target::start(|_| Action::Status(500)).await;
    let good = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&bad.url, &good.url]));
    let sent: Vec<_> = (0..30).map(|_| harness.send(harness.message("combat"))).collect();
    for id in sent {
        let row = harness.wait_status(id, Status::Delivered).await;
        assert!(row.retry_count <= 1, "the second attempt went to the good one");
    }
    assert!(!bad.requests().is_empty());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn an_expired_message_is_not_sent() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("silent", &[&target.url]));
    let mut over = harness.message("silent");
    over.expires_at = Some(harness.clock.now());
    let over = harness.send(over);
    let row = harness.wait_status(over, Status::Expired).await;
    assert!(row.ends[0].attempt.is_none());
    assert!(target.requests().is_empty());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_claim_that_is_too_short_is_given_back_and_claimed_anew() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let message = harness.message("combat");
    let id = message.id;
    harness.queue.hand_over(message, harness.clock.now().plus(Duration::from_secs(5)));
    let row = harness.wait_status(id, Status::Delivered).await;
    let ends: Vec<_> = row.ends.iter().map(|end| &end.outcome).collect();
    assert_eq!(ends, [&SettleOutcome::Released, &SettleOutcome::Delivered]);
    assert_eq!(target.requests().len(), 1);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn settles_are_repeated_until_they_are_known_and_claims_until_they_work() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    harness.queue.refuse_settles.store(3, Ordering::SeqCst);
    let first = harness.send(harness.message("combat"));
    harness.wait_status(first, Status::Delivered).await;
    harness.queue.lose_settle_responses.store(1, Ordering::SeqCst);
    let second = harness.send(harness.message("combat"));
    harness.wait_status(second, Status::Delivered).await;
    harness.queue.refuse_claims.store(2, Ordering::SeqCst);
    harness.queue.put(harness.message("combat"), harness.clock.now());
    harness.queue.signal(QueueSignal::Due("combat".parse().unwrap()));
    harness.queue.wait("three", all(Status::Delivered, 3)).await;
    assert_eq!(target.requests().len(), 3, "none was sent twice");
    assert_eq!(harness.metric("hub_delivery_late_settles_total"), 0.0);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_result_counts_however_long_the_store_was_away() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let away = [&harness.queue.refuse_settles, &harness.queue.refuse_claims];
    away.iter().for_each(|refusals| refusals.store(u32::MAX, Ordering::SeqCst));
    harness.queue.ends_claims.store(true, Ordering::SeqCst);
    let first = harness.send(harness.message("combat"));
    target.wait_for(1).await;
    // The claim lasts 20 seconds. The store stays away for longer than the longest pause between two tries.
    tokio::time::sleep(Duration::from_millis(100)).await;
    harness.clock.advance(Duration::from_secs(30));
    let due = || harness.queue.signal(QueueSignal::Due("combat".parse().unwrap()));
    harness.queue.put(harness.message("combat"), harness.clock.now());
    due();
    tokio::time::sleep(Duration::from_millis(1_200)).await;
    away.iter().for_each(|refusals| refusals.store(0, Ordering::SeqCst));
    harness.wait_status(first, Status::Delivered).await;
    // Other nodes have a moment to write their results.
    harness.clock.advance(Duration::from_secs(3));
    due();
    harness.queue.wait("both", all(Status::Delivered, 2)).await;
    assert_eq!(target.requests().len(), 2, "none was sent twice");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_settle_after_the_claim_is_over_is_counted() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let id = harness.send(harness.message("combat"));
    target.wait_for(1).await;
    harness.queue.lose_claim(id);
    target.open();
    harness.queue.wait("settled", |_| harness.metric("hub_delivery_late_settles_total") > 0.0).await;
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn slots_are_granted_only_while_delivering_and_only_for_who_may_be_called() {
    let harness = Harness::start_following(Options::default());
    let name: ServiceName = "combat".parse().unwrap();
    harness.register(service("combat", &["http://127.0.0.1:1"]));
    assert_eq!(harness.handle.try_reserve(&name, 1), None, "not leading");
    harness.queue.signal(QueueSignal::Started);
    while harness.handle.try_reserve(&name, 1).is_none() {
        tokio::task::yield_now().await;
    }
    assert_eq!(harness.handle.try_reserve(&name, 1), Some(Duration::from_secs(20)), "timeout and 10 s");
    assert_eq!(harness.handle.try_reserve(&"nobody".parse().unwrap(), 1), None);
    harness.change("combat", |service| service.paused = true);
    assert_eq!(harness.handle.try_reserve(&name, 1), None);
    harness.change("combat", |service| {
        service.paused = false;
        service.delivery.max_concurrency = 2;
    });
    assert_eq!(harness.handle.try_reserve(&name, 1), None, "two of two are held");
    harness.handle.release(&name);
    assert!(harness.handle.try_reserve(&name, 1).is_some());
    harness.handle.release(&name);
    harness.handle.release(&name);
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn a_message_due_later_than_others_of_its_target_is_not_forgotten() {
    let target = Target::start(|_| Action::Status(200)).await;
    let harness = Harness::start_following(Options::default());
    harness.register(service("later", &[&target.url]));
    // Both messages exist before the queue is asked. It names the target, but does not mention the second
    // message.
    let first = harness.message("later");
    let second = harness.message("later");
    let now = harness.clock.now();
    let ids = [first.id, second.id];
    harness.queue.put(first, now);
    harness.queue.put(second, now.plus(Duration::from_millis(700)));
    harness.queue.signal(QueueSignal::Started);
    for id in ids {
        harness.wait_status(id, Status::Delivered).await;
    }
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_answer_to_a_message_that_expires_meanwhile_still_counts() {
    let target = Target::start(|_| Action::WhenOpened).await;
    let harness = Harness::start(Options::default()).await;
    harness.register(service("combat", &[&target.url]));
    let mut message = harness.message("combat");
    let end = harness.clock.now().plus(Duration::from_secs(1));
    message.expires_at = Some(end);
    let id = harness.send(message);
    target.wait_for(1).await;
    while harness.clock.now() <= end.plus(Duration::from_millis(100)) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    target.open();
    harness.wait_status(id, Status::Delivered).await;
    harness.finish().await;
}
