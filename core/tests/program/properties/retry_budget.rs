//! The retry budget: the bounds that always hold, and the values it settles at.

use hub_core::delivery::RetryBudget;
use proptest::prelude::*;

proptest! {
    /// In any history, the retries whose turn has come are at most what was saved, what was added since, and
    /// a fifth of the traffic. Each waits no longer than time alone takes to cover it and those before it.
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

/// Many messages fail again and again while nothing else goes out. Each gets its turn, at ten retries a
/// second in all.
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
