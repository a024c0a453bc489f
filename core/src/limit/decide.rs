//! The decision over all demands of a request.

use std::time::Duration;

use super::gcra::Gcra;
use super::request::{DemandResult, LimitDecision, LimitOutcome, LimitRequest, PermitDemand};

/// Decides at the time `now` (nanoseconds of the clock that the meters use). `meters` are in the order of
/// [`LimitRequest::demands`], and are changed where permits are taken; a missing one counts as full.
pub fn decide(request: &LimitRequest, meters: &mut [Gcra], now: u64) -> LimitDecision {
    let callers = usize::from(request.caller.is_some());
    let meter = |meters: &[Gcra], at: usize| meters.get(at).copied().unwrap_or_default();
    let has: Vec<bool> = request
        .targets
        .iter()
        .enumerate()
        .map(|(at, demand)| meter(meters, callers + at).has(demand.permits, demand.rate, now))
        .collect();
    let refused: u32 =
        request.targets.iter().zip(&has).filter(|(_, has)| !**has).map(|(demand, _)| demand.permits).sum();
    let price = request.caller.as_ref().map_or(0, |demand| {
        if request.atomic { demand.permits } else { demand.permits.saturating_sub(refused) }
    });
    let caller_has = request
        .caller
        .as_ref()
        .is_none_or(|demand| price == 0 || meter(meters, 0).has(price, demand.rate, now));
    let passes = caller_has && !(request.atomic && has.contains(&false));
    let outcome = |has: bool, permits: u32| match (has, passes && permits > 0) {
        (false, _) => LimitOutcome::Rejected,
        (true, true) => LimitOutcome::Granted,
        (true, false) => LimitOutcome::NotTaken,
    };
    let mut rule = |at: usize, demand: &PermitDemand, permits: u32, has: bool| {
        let outcome = outcome(has, permits);
        if outcome == LimitOutcome::Granted
            && let Some(meter) = meters.get_mut(at)
        {
            *meter = meter.take(permits, demand.rate, now);
        }
        let meter = meter(meters, at);
        let wait =
            if outcome == LimitOutcome::Rejected { meter.wait_nanos(permits, demand.rate, now) } else { 0 };
        DemandResult {
            outcome,
            remaining: meter.remaining(demand.rate, now),
            retry_after: Duration::from_nanos(wait),
            reset_after: Duration::from_nanos(meter.debt(demand.rate, now)),
        }
    };
    let caller = request.caller.as_ref().map(|demand| rule(0, demand, price, caller_has));
    let targets = request.targets.iter().zip(&has).enumerate();
    let targets =
        targets.map(|(at, (demand, has))| rule(callers + at, demand, demand.permits, *has)).collect();
    LimitDecision { caller, targets }
}
