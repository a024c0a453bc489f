//! Services that take time: the adaptive limit together with the breaker, the limit on bytes, and which limit
//! is reported.

use std::sync::atomic::{AtomicBool, Ordering};

use hub_core::concurrency::Bottleneck;
use hub_core::delivery::{RetryPolicy, Settlement};
use hub_core::port::BreakerView;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use super::queue::Row;
use super::target::{Action, Target};
use super::*;

const SECOND: Duration = Duration::from_secs(1);
const UNLIMITED: usize = 100_000;

fn work(workers: usize, time: Duration) -> Action {
    Action::Work(Arc::new(Semaphore::new(workers)), time)
}

async fn always(action: Action) -> Target {
    Target::start(move |_| action.clone()).await
}

impl Harness {
    /// A harness with the service `shop`, all with the defaults of a new cluster.
    async fn with_shop(target: &Target) -> Self {
        let harness = Self::with_default_breakers().await;
        let mut shop = Service { retry: RetryPolicy::default(), ..service("shop", &[&target.url]) };
        shop.delivery.max_concurrency = 10_000;
        harness.register(shop);
        harness
    }

    fn burst(&self, count: usize) {
        for _ in 0..count {
            self.send(self.message("shop"));
        }
    }

    pub(super) fn would_open_breaker(&self) -> bool {
        let state = self.control_state.borrow().clone();
        breaker::tests::has_report(&self.breakers, &state)
    }

    /// Waits until all messages are delivered, with the breaker closed throughout.
    async fn deliver_within(&self, seconds: u32) {
        for _ in 0..4 * seconds {
            sleep(SECOND / 4).await;
            assert!(!self.would_open_breaker(), "the breaker opens");
        }
        let open = self.queue.rows().iter().filter(|row| row.status != Status::Delivered).count();
        assert_eq!(open, 0, "messages left after {seconds} s");
    }

    fn bottleneck(&self) -> Option<Bottleneck> {
        self.stats.bottleneck(&"shop".parse().unwrap())
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_for_four_workers_is_delivered_at_their_speed_and_each_message_once() {
    let target = always(work(4, SECOND)).await;
    let harness = Harness::with_shop(&target).await;

    harness.burst(160);

    harness.deliver_within(48).await;
    assert_eq!(target.requests().len(), 160);
}

#[tokio::test(start_paused = true)]
async fn timeouts_in_the_first_round_of_one_slow_worker_open_no_breaker() {
    for time in [SECOND * 3, SECOND * 4, SECOND * 9 / 2] {
        let target = always(work(1, time)).await;
        let harness = Harness::with_shop(&target).await;

        harness.burst(50);

        harness.deliver_within((time * 60).as_secs() as u32).await;
        assert!((51..=56).contains(&target.requests().len()), "{time:?}: {} calls", target.requests().len());
    }
}

#[tokio::test(start_paused = true)]
async fn a_service_that_responds_with_503_above_its_capacity_gets_a_lower_limit_and_no_open_breaker() {
    let target = always(Action::WorkOrReject(Arc::new(Semaphore::new(4)), SECOND)).await;
    let harness = Harness::with_shop(&target).await;

    harness.burst(160);

    harness.deliver_within(50).await;
    assert!((166..200).contains(&target.requests().len()), "{} calls", target.requests().len());
}

#[tokio::test(start_paused = true)]
async fn quick_errors_among_slow_successes_neither_open_the_breaker_nor_end_slow_start() {
    let slow = work(UNLIMITED, SECOND * 7 / 2);
    let target =
        Target::start(move |number| if number % 20 == 7 { Action::Status(500) } else { slow.clone() }).await;
    let harness = Harness::with_shop(&target).await;

    harness.burst(600);

    harness.deliver_within(35).await;
    assert!(target.requests().len() >= 630);
}

#[tokio::test(start_paused = true)]
async fn silence_opens_the_breaker_within_three_timeouts_whatever_the_limit_was() {
    for (workers, time) in [(UNLIMITED, SECOND / 10), (4, SECOND), (1, SECOND)] {
        let healthy = work(workers, time);
        let target =
            Target::start(move |number| if number < 300 { healthy.clone() } else { Action::WhenOpened })
                .await;
        let harness = Harness::with_shop(&target).await;
        harness.burst(400);
        while harness.queue.rows().iter().filter(|row| row.status == Status::Delivered).count() < 280 {
            sleep(time).await;
        }
        target.wait_for(301).await;

        sleep(20 * SECOND).await;
        assert!(!harness.would_open_breaker(), "{workers} workers may only be overloaded");
        // The calls before the first that hangs succeed within five seconds.
        sleep(15 * SECOND).await;
        assert!(harness.would_open_breaker(), "{workers} workers");
    }
}

#[tokio::test(start_paused = true)]
async fn claims_that_find_few_messages_do_not_raise_the_limit() {
    let target = always(Action::Status(200)).await;
    let harness = Harness::with_shop(&target).await;
    let shop: ServiceName = "shop".parse().unwrap();

    for _ in 0..100 {
        harness.queue.put(harness.message("shop"), harness.clock.now());
        harness.queue.signal(QueueSignal::Due(shop.clone()));
        sleep(SECOND / 10).await;
    }

    assert_eq!(target.requests().len(), 100);
    assert_eq!(harness.breakers.live(&shop).unwrap().limit, 4);
}

#[tokio::test(start_paused = true)]
async fn large_messages_stop_at_the_limit_on_bytes_and_hold_up_no_other_service() {
    let target = always(Action::WhenOpened).await;
    let harness = Harness::with_shop(&target).await;
    harness.handle.resize(1_024, 40_000);
    let content: Arc<str> = "1".repeat(10_000).into();

    for _ in 0..30 {
        harness.send(Message { content: content.clone(), ..harness.message("shop") });
    }
    sleep(2 * SECOND).await;

    assert_eq!(target.requests().len(), 3);
    assert_eq!(harness.bottleneck(), Some(Bottleneck::Bytes));
    assert_eq!(harness.metric("hub_delivery_bytes_in_flight"), 30_000.0);
    harness.send_and_wait_elsewhere().await;

    target.open();
    harness.deliver_within(2).await;
    assert!(harness.queue.claims().iter().flatten().all(|want| want.max_bytes <= 30_000));
    assert_eq!(harness.metric("hub_delivery_bytes_in_flight"), 0.0);
}

#[tokio::test(start_paused = true)]
async fn the_limit_that_keeps_messages_waiting_is_reported() {
    let target = always(work(16, SECOND)).await;
    let harness = Harness::with_shop(&target).await;
    let after = async |seconds: u32| {
        sleep(seconds * SECOND + SECOND / 10).await;
        harness.bottleneck()
    };

    harness.burst(1_000);
    assert_eq!(after(1).await, Some(Bottleneck::SlowStart));
    assert_eq!(after(30).await, Some(Bottleneck::Capacity));

    harness.change("shop", |shop| shop.delivery.max_concurrency = 4);
    assert_eq!(after(5).await, Some(Bottleneck::MaxConcurrency));
    assert_eq!(harness.metric("hub_service_concurrency_limit"), 4.0);

    harness.handle.resize(4, Options::default().max_bytes);
    assert_eq!(after(3).await, Some(Bottleneck::Slots));

    harness.change("shop", |shop| shop.delivery.rate_per_second = Some(1));
    assert_eq!(after(5).await, Some(Bottleneck::Rate));

    harness.change("shop", |shop| shop.paused = true);
    assert_eq!(after(3).await, None);
}

#[tokio::test(start_paused = true)]
async fn stray_429s_without_retry_after_neither_pause_the_service_nor_lower_its_limit() {
    let slow = work(UNLIMITED, SECOND / 5);
    let target =
        Target::start(move |number| if number % 100 == 7 { Action::Status(429) } else { slow.clone() }).await;
    let harness = Harness::with_shop(&target).await;

    harness.burst(2_000);

    harness.deliver_within(6).await;
    assert!(target.requests().len() >= 2_020);
}

#[tokio::test(start_paused = true)]
async fn a_service_that_responds_only_with_429_is_paused_and_that_is_reported() {
    let target = always(Action::Status(429)).await;
    let harness = Harness::with_shop(&target).await;

    harness.burst(1_000);

    sleep(SECOND * 11 / 2).await;
    assert!(target.requests().len() < 30, "{} calls", target.requests().len());
    assert_eq!(harness.bottleneck(), Some(Bottleneck::RetryAfter));
}

#[tokio::test(start_paused = true)]
async fn a_minimum_concurrency_begins_at_once_but_yields_to_retry_after() {
    let slow = work(UNLIMITED, 2 * SECOND);
    let pause = Action::With(429, "retry-after", "30".to_owned());
    let target = Target::start(move |number| if number == 199 { pause.clone() } else { slow.clone() }).await;
    let harness = Harness::with_shop(&target).await;
    harness.change("shop", |shop| shop.delivery.min_concurrency = Some(200));

    harness.burst(1_000);

    sleep(SECOND).await;
    assert_eq!(target.requests().len(), 200);
    sleep(20 * SECOND).await;
    assert_eq!(target.requests().len(), 200);
}

#[tokio::test(start_paused = true)]
async fn the_survivor_of_five_instances_gets_only_its_share_of_the_limit() {
    let survivor = always(work(8, 3 * SECOND)).await;
    let are_dead = Arc::new(AtomicBool::new(false));
    let mut others = Vec::new();
    for _ in 0..4 {
        let (are_dead, alive) = (Arc::clone(&are_dead), work(8, 3 * SECOND));
        let respond =
            move |_| if are_dead.load(Ordering::SeqCst) { Action::Status(502) } else { alive.clone() };
        others.push(Target::start(respond).await);
    }
    let urls: Vec<_> = others.iter().chain([&survivor]).map(|target| target.url.as_str()).collect();
    let harness = Harness::with_shop(&survivor).await;
    harness.change("shop", |shop| shop.instances = service("shop", &urls).instances);
    harness.burst(2_000);
    sleep(60 * SECOND).await;
    assert!(harness.metric("hub_service_concurrency_limit") >= 30.0);

    are_dead.store(true, Ordering::SeqCst);
    let before = survivor.requests().len();
    sleep(60 * SECOND).await;

    let has_timed_out = |row: &&Row| row.ends.iter().any(Settlement::is_unanswered);
    assert_eq!(harness.queue.rows().iter().filter(has_timed_out).count(), 0);
    assert!(survivor.requests().len() - before >= 120 && !harness.would_open_breaker());
    assert_eq!(harness.bottleneck(), Some(Bottleneck::Instances));
}
