//! Compares rate limits with plain token buckets, and checks what must hold in any history.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::limit::{DemandResult, Gcra, LimitKey, LimitOutcome, LimitRequest, PermitDemand, Rate, decide};
use proptest::prelude::*;

/// A token bucket: it fills by one drop a nanosecond, and `interval` drops make a token.
#[derive(Clone)]
struct Bucket {
    interval: i128,
    burst: i128,
    drops: i128,
    seen: u64,
}

impl Bucket {
    fn new(interval: u64, burst: u32) -> Self {
        let interval = i128::from(interval);
        let burst = i128::from(burst);
        Self { interval, burst, drops: interval * burst, seen: 0 }
    }

    fn refill(&mut self, now: u64) {
        self.drops = (self.drops + i128::from(now - self.seen)).min(self.interval * self.burst);
        self.seen = now;
    }

    fn has(&self, tokens: u32) -> bool {
        let wanted = i128::from(tokens).min(self.burst);
        self.drops >= wanted * self.interval
    }

    fn take(&mut self, tokens: u32) {
        self.drops -= i128::from(tokens) * self.interval;
    }

    fn check(&self, result: &DemandResult, tokens: u32) {
        assert_eq!(i128::from(result.remaining), (self.drops / self.interval).max(0));
        assert_eq!(result.reset_after.as_nanos(), (self.interval * self.burst - self.drops) as u128);
        let lacking = i128::from(tokens).min(self.burst) * self.interval - self.drops;
        let wait = if result.outcome == LimitOutcome::Rejected { lacking } else { 0 };
        assert_eq!(result.retry_after.as_nanos(), wait as u128);
    }
}

/// One request: time since the last one, permits for each of two targets (0: not asked), whether it is all or
/// none, and whether the caller is limited.
type Step = (u64, u32, u32, bool, bool);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let permits = || prop_oneof![3 => 0_u32..6, 1 => 0_u32..40, 1 => Just(1_000)];
    let pause = prop_oneof![0_u64..2_000, 0_u64..200_000];
    prop::collection::vec((pause, permits(), permits(), any::<bool>(), any::<bool>()), 1..80)
}

fn rate() -> impl Strategy<Value = (u64, u32)> {
    (1_u64..5_000, 1_u32..20)
}

fn key(number: usize) -> LimitKey {
    let name: ServiceName = format!("target-{number}").parse().unwrap();
    if number == 0 { LimitKey::Caller("caller".into()) } else { LimitKey::Target(name) }
}

fn demand(number: usize, rates: &[(u64, u32)], permits: u32) -> PermitDemand {
    let (interval, burst) = rates[number];
    PermitDemand { key: key(number), rate: Rate::every(Duration::from_nanos(interval), burst), permits }
}

/// The result according to the buckets: which demands get their tokens.
fn expected(
    buckets: &[Bucket],
    request: &LimitRequest,
    asked: &[usize],
) -> (Option<LimitOutcome>, Vec<LimitOutcome>) {
    let fits: Vec<bool> =
        asked.iter().zip(&request.targets).map(|(at, one)| buckets[*at].has(one.permits)).collect();
    let every = fits.iter().all(|fits| *fits);
    let wanted: u32 = request
        .targets
        .iter()
        .zip(&fits)
        .filter(|(_, fits)| **fits || request.atomic)
        .map(|(one, _)| one.permits)
        .sum();
    let caller_fits = request.caller.is_none() || wanted == 0 || buckets[0].has(wanted);
    let goes = caller_fits && (every || !request.atomic);
    let fate = |fits| match (fits, goes) {
        (false, _) => LimitOutcome::Rejected,
        (true, true) => LimitOutcome::Granted,
        (true, false) => LimitOutcome::NotTaken,
    };
    let caller = match (caller_fits, wanted) {
        (true, 0) => LimitOutcome::NotTaken,
        (fits, _) => fate(fits),
    };
    (request.caller.as_ref().map(|_| caller), fits.into_iter().map(fate).collect())
}

proptest! {
    #[test]
    fn decides_as_buckets_of_tokens_do(rates in prop::array::uniform3(rate()), steps in steps()) {
        let mut buckets: Vec<Bucket> =
            rates.iter().map(|(interval, burst)| Bucket::new(*interval, *burst)).collect();
        let mut meters = [Gcra::default(); 3];
        let mut now = 0;
        for (pause, first, second, atomic, limited) in steps {
            now += pause;
            let asked: Vec<usize> =
                [(1, first), (2, second)].iter().filter(|(_, permits)| *permits > 0).map(|(at, _)| *at).collect();
            let permits = |at: usize| if at == 1 { first } else { second };
            let total = (first + second).min(1_000);
            if first + second > 1_000 { continue; }
            let request = LimitRequest {
                caller: limited.then(|| demand(0, &rates, total)),
                targets: asked.iter().map(|at| demand(*at, &rates, permits(*at))).collect(),
                atomic,
            };
            for bucket in &mut buckets { bucket.refill(now); }
            let (caller, targets) = expected(&buckets, &request, &asked);
            let order: Vec<usize> = limited.then_some(0).into_iter().chain(asked.iter().copied()).collect();
            let mut own: Vec<Gcra> = order.iter().map(|at| meters[*at]).collect();
            let verdict = decide(&request, &mut own, now);
            for (at, meter) in order.iter().zip(own) { meters[*at] = meter; }
            prop_assert_eq!(verdict.caller.map(|one| one.outcome), caller);
            prop_assert_eq!(verdict.targets.iter().map(|one| one.outcome).collect::<Vec<_>>(), &targets[..]);
            let mut paid = 0;
            for (at, fate) in asked.iter().zip(&targets) {
                if *fate == LimitOutcome::Granted {
                    buckets[*at].take(permits(*at));
                    paid += permits(*at);
                }
            }
            if caller == Some(LimitOutcome::Granted) { buckets[0].take(paid); }
            let wanted: u32 = if atomic { total } else {
                asked.iter().zip(&targets).filter(|(_, fate)| **fate != LimitOutcome::Rejected).map(|(at, _)| permits(*at)).sum()
            };
            if let Some(result) = &verdict.caller { buckets[0].check(result, wanted); }
            for (at, result) in asked.iter().zip(&verdict.targets) { buckets[*at].check(result, permits(*at)); }
        }
    }

    /// In any history, no more passes than what was saved and what was added since, except for one overdraft.
    #[test]
    fn the_rate_holds((interval, burst) in rate(), steps in prop::collection::vec((0_u64..20_000, 1_u32..30), 1..200)) {
        let rate = Rate::every(Duration::from_nanos(interval), burst);
        let mut meter = [Gcra::default()];
        let mut now = 0;
        let mut passed = 0_u64;
        let mut largest = 0_u32;
        for (pause, permits) in steps {
            now += pause;
            let demand = PermitDemand { key: key(0), rate, permits };
            let request = LimitRequest { caller: Some(demand), ..LimitRequest::default() };
            let verdict = decide(&request, &mut meter, now);
            if verdict.caller.unwrap().outcome == LimitOutcome::Granted {
                passed += u64::from(permits);
                largest = largest.max(permits);
            }
            prop_assert!(passed <= u64::from(burst.max(largest)) + now / interval);
        }
    }

    /// A caller that waits as long as it was told gets its permits.
    #[test]
    fn the_wait_is_enough_and_no_longer((interval, burst) in rate(), taken in 1_u32..60, permits in 1_u32..60) {
        let rate = Rate::every(Duration::from_nanos(interval), burst);
        let meter = Gcra::default().take(taken, rate, 0);
        let wait = meter.wait_nanos(permits, rate, 0);
        prop_assert!(meter.has(permits, rate, wait));
        prop_assert!(wait == 0 || !meter.has(permits, rate, wait - 1));
    }

    /// A clock that was set back blocks for at most as long as the largest demand.
    #[test]
    fn a_clock_set_back_shuts_nobody_out((interval, burst) in rate(), back in 0_u64..1_000_000_000) {
        let rate = Rate::every(Duration::from_nanos(interval), burst);
        let meter = Gcra::default().take(1, rate, back);
        let debt = meter.debt(rate, 0);
        prop_assert!(debt <= interval * 1_000);
        prop_assert!(back <= interval * 1_000 || meter.has(burst, rate, 0));
    }
}
