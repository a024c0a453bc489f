//! Concurrency and retry budgets: the bounds that always hold, and the values they settle at.

use hub_core::fairness::{AdaptiveConcurrency, DeliverySeq, LoadSignal, RetryBudget};
use proptest::prelude::*;

#[derive(Clone, Debug)]
enum Step {
    Begin,
    Finish(prop::sample::Index, LoadSignal),
    Ceiling(u16),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let sign = prop_oneof![6 => Just(LoadSignal::Healthy), 2 => Just(LoadSignal::Overloaded), 1 => Just(LoadSignal::Unknown)];
    let step = prop_oneof![
        6 => Just(Step::Begin),
        5 => (any::<prop::sample::Index>(), sign).prop_map(|(which, sign)| Step::Finish(which, sign)),
        1 => (0_u16..400).prop_map(Step::Ceiling),
    ];
    prop::collection::vec(step, 1..400)
}

fn fill(limiter: &mut AdaptiveConcurrency) -> Vec<DeliverySeq> {
    (0..limiter.limit()).map(|_| limiter.begin()).collect()
}

/// One round of deliveries: as many as may begin at once. Those beyond `capacity` are too much for the target.
fn round(limiter: &mut AdaptiveConcurrency, capacity: u16) {
    let marks = fill(limiter);
    let most = u32::try_from(marks.len()).unwrap();
    for (number, mark) in (1..).zip(marks) {
        let sign = if number > capacity { LoadSignal::Overloaded } else { LoadSignal::Healthy };
        limiter.finish(mark, most - u32::from(number) + 1, sign);
    }
}

proptest! {
    /// Never fewer than one, never more than the ceiling.
    #[test]
    fn the_limit_keeps_its_bounds(ceiling in 0_u16..400, steps in steps()) {
        let mut limiter = AdaptiveConcurrency::new(ceiling);
        let mut ceiling = ceiling.clamp(1, 200);
        let mut held: Vec<DeliverySeq> = Vec::new();
        for step in steps {
            let before = limiter.limit();
            match step {
                Step::Begin => held.push(limiter.begin()),
                Step::Finish(which, sign) if !held.is_empty() => {
                    let under_way = u32::try_from(held.len()).unwrap();
                    let mark = held.swap_remove(which.index(held.len()));
                    limiter.finish(mark, under_way, sign);
                    match sign {
                        LoadSignal::Healthy => prop_assert!((before..=before + 1).contains(&limiter.limit())),
                        LoadSignal::Overloaded => prop_assert!(limiter.limit() <= before && limiter.limit() + 1 >= before * 9 / 10),
                        LoadSignal::Unknown => prop_assert_eq!(limiter.limit(), before),
                    }
                }
                Step::Finish(..) => {}
                Step::Ceiling(most) => {
                    ceiling = most.clamp(1, 200);
                    limiter.set_ceiling(most);
                }
            }
            prop_assert!((1..=ceiling).contains(&limiter.limit()));
        }
    }

    /// Wherever it starts, the limit finds what the target can take, and stays near it.
    #[test]
    fn the_limit_settles_at_what_the_target_takes(capacity in 1_u16..150, before in 0_u32..200) {
        let mut limiter = AdaptiveConcurrency::new(200);
        for _ in 0..before { round(&mut limiter, 200); }
        for _ in 0..500 { round(&mut limiter, capacity); }
        for _ in 0..100 {
            round(&mut limiter, capacity);
            let least = u32::from(capacity) * 8 / 10;
            let most = u32::from(capacity) + 1;
            prop_assert!((least.max(1)..=most).contains(&u32::from(limiter.limit())), "{} for {capacity}", limiter.limit());
        }
    }

    /// In any history, the retries whose turn has come are at most what was saved, what was added since, and a fifth of the
    /// traffic. Each waits no longer than time alone takes to cover it and those before it.
    #[test]
    fn retries_keep_to_their_budget(
        nodes in 1_u32..8,
        steps in prop::collection::vec((0_u64..300_000_000, 0_u8..3), 1..400),
    ) {
        const RETRY: i128 = 1_000 * 1_000_000_000;
        let mut budget = RetryBudget::new(nodes, 0);
        let rate = i128::from(10_000 / nodes);
        let most_saved = (100 * RETRY / i128::from(nodes)).max(RETRY);
        let mut now = 0_u64;
        let mut first = 0_i128;
        let mut exact = most_saved;
        let mut turns: Vec<u64> = Vec::new();
        for (pause, kind) in steps {
            now += pause;
            exact = (exact + i128::from(pause) * rate).min(most_saved);
            if kind == 0 {
                budget.first_attempt(now);
                first += 1;
                exact = (exact + RETRY / 5).min(most_saved);
                continue;
            }
            exact -= RETRY;
            let wait = budget.reserve(now);
            prop_assert_eq!(i128::from(wait), (-exact).max(0).div_euclid(rate) + i128::from((-exact).max(0) % rate > 0));
            turns.push(now + wait);
            let due = turns.iter().filter(|turn| **turn <= now + wait).count();
            let most = most_saved + i128::from(now + wait) * rate + first * RETRY / 5;
            prop_assert!(i128::try_from(due).unwrap() * RETRY <= most, "{due} retries");
        }
    }
}

#[test]
fn an_idle_target_does_not_raise_its_limit() {
    let mut limiter = AdaptiveConcurrency::new(200);
    for _ in 0..1_000 {
        let mark = limiter.begin();
        limiter.finish(mark, 1, LoadSignal::Healthy);
    }
    assert_eq!(limiter.limit(), AdaptiveConcurrency::INITIAL_LIMIT);
}

#[test]
fn a_target_that_is_well_soon_gets_all_it_may() {
    let mut limiter = AdaptiveConcurrency::new(200);
    (0..12).for_each(|_| round(&mut limiter, 200));
    assert_eq!(limiter.limit(), 200);
    // After the first overload it grows slowly.
    round(&mut limiter, 100);
    let fallen = limiter.limit();
    round(&mut limiter, 200);
    assert!(limiter.limit() <= fallen + 1, "{} after {fallen}", limiter.limit());
}

#[test]
fn one_bad_round_costs_one_step() {
    let mut limiter = AdaptiveConcurrency::new(200);
    fill(&mut limiter).into_iter().for_each(|mark| limiter.finish(mark, 10, LoadSignal::Overloaded));
    assert_eq!(limiter.limit(), 9);
}

#[test]
fn a_target_without_traffic_gets_ten_retries_a_second() {
    let mut budget = RetryBudget::new(1, 0);
    let waits: Vec<u64> = (0..120).map(|_| budget.reserve(0) / 1_000_000).collect();
    assert!(waits[..100].iter().all(|wait| *wait == 0), "saved retries do not wait");
    assert_eq!(waits[100..], (1..=20).map(|number| number * 100).collect::<Vec<_>>());
}

#[test]
fn a_burst_of_retries_is_shared_by_the_nodes() {
    let mut budget = RetryBudget::new(4, 0);
    assert_eq!((0..100).take_while(|_| budget.reserve(0) == 0).count(), 25);
}

#[test]
fn no_retry_waits_longer_than_the_maximum() {
    for nodes in [1, 2, 4, 10] {
        let mut budget = RetryBudget::new(nodes, 0);
        let waits: Vec<u64> = (0..20_000).map(|_| budget.reserve(0)).collect();
        assert_eq!(waits.last(), Some(&1_000_000_000_000), "{nodes} nodes");
        // The same holds for a node that remains alone after sharing.
        budget.set_node_count(1, 0);
        assert!(budget.reserve(0) <= 1_000_000_000_000, "{nodes} nodes");
    }
}

/// Many messages fail again and again while nothing else goes out. Each gets its turn, at ten retries a second in all.
#[test]
fn retries_go_on_while_everything_fails() {
    const SECOND: u64 = 1_000_000_000;
    let mut budget = RetryBudget::new(1, 0);
    let mut turns: Vec<u64> = (0..500).map(|_| budget.reserve(0)).collect();
    let mut retries = vec![0_u32; turns.len()];
    loop {
        let (which, now) = turns.iter().copied().enumerate().min_by_key(|(_, turn)| *turn).unwrap();
        if now > 200 * SECOND {
            break;
        }
        retries[which] += 1;
        turns[which] = now + budget.reserve(now);
    }
    let total: u32 = retries.iter().sum();
    assert!((2_000..=2_200).contains(&total), "{total} in 200 s, including those saved before");
    assert!(retries.iter().all(|count| *count >= 3), "{retries:?}");
}
