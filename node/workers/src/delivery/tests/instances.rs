//! Some of a service's instances do not work: the others carry its messages, and its breaker stays closed.

use std::sync::atomic::{AtomicBool, Ordering};

use hub_core::id::InstanceId;
use hub_core::port::BreakerView;
use hub_core::registry::Health;

use super::target::{Action, Target};
use super::*;
use crate::testing::fake_network::refusing_url;

const NAME: &str = "combat";

/// Uses the default breaker.
async fn start(urls: &[&str]) -> Harness {
    let harness = Harness::start(Options::default()).await;
    harness.control_state.send_modify(|state| state.breaker_defaults = Config::default());
    let mut service = service(NAME, urls);
    service.retry.max_retries = Some(20);
    harness.register(service);
    harness
}

impl Harness {
    fn send_all(&self, count: usize) -> Vec<MessageId> {
        (0..count).map(|_| self.send(self.message(NAME))).collect()
    }

    /// Sends messages one after the other.
    async fn deliver(&self, count: usize) {
        for _ in 0..count {
            let id = self.send(self.message(NAME));
            self.wait_status(id, Status::Delivered).await;
        }
    }

    fn is_held_back(&self) -> bool {
        let name = NAME.parse().unwrap();
        let verdict = self.breakers.live(&name).and_then(|live| live.verdict);
        verdict.is_some() || self.breakers.retry_at(&name).is_some()
    }

    /// Attempts at an instance that have ended.
    fn attempts_at(&self, instance: &str) -> usize {
        let rows = self.queue.rows();
        let attempts = rows.iter().flat_map(|row| &row.ends).filter_map(|end| end.attempt.as_ref());
        attempts.filter(|attempt| attempt.instance.as_ref().is_some_and(|id| id.as_str() == instance)).count()
    }

    /// Lets enough time pass for the breaker to allow a trial, and for every message to be due.
    fn pass_a_minute(&self) {
        self.clock.advance(Duration::from_secs(62));
        self.queue.signal(QueueSignal::Due(NAME.parse().unwrap()));
    }

    /// All messages arrive, although the only working instance answers late.
    async fn delivers_by(&self, slow: &Target) {
        let sent = self.send_all(50);
        // It holds on to what it receives, so the others are always less busy.
        slow.wait_for(6).await;
        assert!(!self.is_held_back());
        slow.open();
        for id in sent {
            self.wait_status(id, Status::Delivered).await;
        }
        assert!(!self.is_held_back());
        assert_eq!(slow.requests().len(), 50);
    }
}

#[tokio::test(start_paused = true)]
async fn one_that_refuses_connections_costs_a_slow_one_nothing() {
    let dead = refusing_url();
    let slow = Target::start(|_| Action::WhenOpened).await;
    let harness = start(&[&dead, &slow.url]).await;
    harness.delivers_by(&slow).await;
    let failed = harness.attempts_at("i0");
    assert!((1..20).contains(&failed), "{failed} attempts failed");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn the_healthy_one_of_three_gets_the_messages() {
    let one = Target::start(|_| Action::Status(500)).await;
    let other = Target::start(|_| Action::Status(500)).await;
    let slow = Target::start(|_| Action::WhenOpened).await;
    let harness = start(&[&one.url, &other.url, &slow.url]).await;
    harness.delivers_by(&slow).await;
    let failed = (one.requests().len(), other.requests().len());
    assert!((1..20).contains(&failed.0) && (1..20).contains(&failed.1), "{failed:?} attempts failed");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn in_protected_mode_the_one_that_passes_goes_first() {
    let dead = [refusing_url(), refusing_url(), refusing_url()];
    let slow = Target::start(|_| Action::WhenOpened).await;
    let harness = start(&[&dead[0], &dead[1], &dead[2], &slow.url]).await;
    harness.change(NAME, |service| {
        for id in ["i0", "i1", "i2"] {
            let id: InstanceId = id.parse().unwrap();
            service.instances.get_mut(&id).unwrap().health = Health::Critical;
        }
        assert_eq!((service.is_protected(), service.deliverable().count()), (true, 4));
    });
    harness.delivers_by(&slow).await;
    for id in ["i0", "i1", "i2"] {
        let tried = harness.attempts_at(id);
        assert!((1..4).contains(&tried), "{id} got {tried}, not only trials");
    }
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn when_all_fail_the_breaker_opens_and_each_is_probed_in_turn() {
    let is_well = Arc::new(AtomicBool::new(false));
    let well = Arc::clone(&is_well);
    let bad = Target::start(|_| Action::Status(500)).await;
    let back =
        Target::start(move |_| Action::Status(if well.load(Ordering::SeqCst) { 200 } else { 500 })).await;
    let harness = start(&[&bad.url, &back.url]).await;
    let sent = harness.send_all(30);
    harness.queue.wait("the verdict", |_| harness.is_held_back()).await;
    harness.send_and_wait_elsewhere().await;
    // Attempts that were under way when the verdict turned end as well.
    let tried = || harness.attempts_at("i0") + harness.attempts_at("i1");
    assert!(tried() < 30, "{} attempts", tried());

    let trial = async || {
        let before = tried();
        harness.pass_a_minute();
        harness.queue.wait("a trial", |_| tried() > before).await;
    };

    // Chance has spread the failures. The instance with fewer goes first, until five have ejected it as well.
    while harness.attempts_at("i0").min(harness.attempts_at("i1")) < 5 {
        assert!(tried() < 30, "one instance gets no trials");
        trial().await;
    }

    is_well.store(true, Ordering::SeqCst);
    let mut trials = 0;
    while harness.is_held_back() {
        trials += 1;
        assert!(trials < 3, "the one that is back has had its turn by then");
        trial().await;
    }

    harness.pass_a_minute();
    for id in sent {
        harness.wait_status(id, Status::Delivered).await;
    }
    assert!(!harness.is_held_back());
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn one_that_comes_back_gets_its_share_again() {
    let is_well = Arc::new(AtomicBool::new(false));
    let well = Arc::clone(&is_well);
    let back =
        Target::start(move |_| Action::Status(if well.load(Ordering::SeqCst) { 200 } else { 500 })).await;
    let good = Target::start(|_| Action::Status(200)).await;
    let harness = start(&[&back.url, &good.url]).await;
    while back.requests().len() < 5 {
        harness.deliver(1).await;
    }
    harness.deliver(20).await;
    let failed = back.requests().len();
    assert!(failed < 8, "{failed} attempts at an instance that is left out");
    is_well.store(true, Ordering::SeqCst);
    harness.clock.advance(Duration::from_secs(30));
    harness.deliver(1).await;
    assert_eq!(back.requests().len(), failed + 1, "the first message tries it");
    // Warm again.
    harness.clock.advance(Duration::from_secs(30));
    let before = back.requests().len();
    harness.deliver(60).await;
    let share = back.requests().len() - before;
    assert!((10..50).contains(&share), "{share} of 60");
    harness.finish().await;
}

#[tokio::test(start_paused = true)]
async fn retry_after_pauses_only_the_instance_that_sent_it() {
    let busy = Target::start(|_| Action::With(429, "retry-after", "30".to_owned())).await;
    let good = Target::start(|_| Action::Status(200)).await;
    let harness = start(&[&busy.url, &good.url]).await;
    while busy.requests().is_empty() {
        let id = harness.send(harness.message(NAME));
        harness
            .queue
            .wait("an answer", |rows| rows.iter().any(|row| row.message.id == id && !row.ends.is_empty()))
            .await;
    }
    harness.deliver(20).await;
    assert_eq!(busy.requests().len(), 1);
    harness.finish().await;
}
