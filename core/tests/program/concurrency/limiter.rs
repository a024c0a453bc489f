//! The limiter without a backlog, and under any order of events.

use std::time::Duration;

use hub_core::concurrency::{Bounds, Limiter, LoadSignal};
use hub_core::time::Timestamp;
use proptest::prelude::*;

const BOUNDS: Bounds =
    Bounds { floor: 1, ceiling: 10_000, timeout: Duration::from_secs(10), nodes: 1, instances: 1 };
const SECOND: Duration = Duration::from_secs(1);

struct Node {
    limiter: Limiter,
    now: Timestamp,
}

impl Node {
    fn new() -> Self {
        Self { limiter: Limiter::new(BOUNDS), now: Timestamp::EARLIEST_NOW }
    }

    /// Makes `count` calls at once, which end a second later.
    fn call(&mut self, count: u16, signal: LoadSignal) {
        let tickets: Vec<_> = (0..count).map(|_| self.limiter.begin(count, self.now)).collect();
        self.now = self.now.plus(SECOND);
        tickets.into_iter().for_each(|ticket| self.limiter.finish(ticket, signal, self.now));
        self.limiter.sync(BOUNDS, self.now);
    }

    fn fill(&mut self, rounds: u32) {
        for _ in 0..rounds {
            self.call(self.limiter.limit(), LoadSignal::Completed(SECOND));
        }
    }
}

#[test]
fn a_quiet_time_with_errors_changes_neither_the_limit_nor_the_next_slow_start() {
    let mut node = Node::new();
    for error in [LoadSignal::Failed, LoadSignal::TimedOut, LoadSignal::Rejected, LoadSignal::Throttled] {
        node.call(1, error);
        (0..50).for_each(|_| node.call(1, LoadSignal::Completed(Duration::from_millis(1))));
    }
    node.call(2, LoadSignal::Completed(Duration::from_millis(1)));
    assert_eq!(node.limiter.limit(), 4);

    node.fill(5);
    assert_eq!(node.limiter.limit(), 128);
}

#[test]
fn a_limit_that_was_not_needed_for_minutes_begins_again() {
    let mut node = Node::new();
    node.fill(6);
    assert_eq!(node.limiter.limit(), 256);

    (0..120).for_each(|_| node.call(1, LoadSignal::Completed(SECOND)));
    assert_eq!(node.limiter.limit(), 4);
}

#[test]
fn after_timeouts_the_limit_soon_returns_to_half_of_what_it_was_also_with_slow_handlers() {
    let mut node = Node::new();
    node.fill(5);
    node.call(128, LoadSignal::TimedOut);
    assert_eq!(node.limiter.limit(), 1);

    for _ in 0..7 {
        node.call(node.limiter.limit(), LoadSignal::Completed(6 * SECOND));
    }
    assert_eq!(node.limiter.limit(), 64);
}

#[test]
fn instances_that_return_bring_back_their_share_of_the_limit_and_new_ones_add_nothing() {
    let mut node = Node::new();
    node.fill(5);
    let mut limit_with = |instances| {
        node.limiter.sync(Bounds { instances, ..BOUNDS }, node.now);
        node.limiter.limit()
    };

    assert_eq!([4, 1, 0, 2, 4, 8].map(&mut limit_with), [128, 32, 32, 64, 128, 128]);
}

#[test]
fn the_ceiling_goes_before_the_floor() {
    assert_eq!(Limiter::new(Bounds { floor: 500, ceiling: 2, ..BOUNDS }).limit(), 2);
}

fn signal() -> impl Strategy<Value = LoadSignal> {
    use LoadSignal::{Completed, Failed, Rejected, Throttled, TimedOut, Unknown};
    prop_oneof![
        4 => (0..24_u32).prop_map(|exponent| Completed(Duration::from_micros((1 << exponent) - 1))),
        1 => prop::sample::select(vec![Failed, Rejected, Throttled, TimedOut, Unknown]),
    ]
}

proptest! {
    #[test]
    fn the_limit_keeps_its_bounds_and_recovers_from_any_history(
        steps in prop::collection::vec((1..30_u16, signal(), 1..400_u16), 1..100),
    ) {
        let mut node = Node::new();
        for (count, signal, ceiling) in steps {
            node.call(count, signal);
            node.limiter.sync(Bounds { ceiling, ..BOUNDS }, node.now);
            prop_assert!((1..=ceiling).contains(&node.limiter.limit()));
        }

        let recovers = (0..400).any(|_| {
            node.fill(1);
            node.limiter.limit() >= 500
        });
        prop_assert!(recovers, "{:?}", node.limiter);
    }
}
