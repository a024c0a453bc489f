//! Rate limits on messages: from each caller, and to each target.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::limit::{DemandResult, LimitDecision, LimitKey, LimitOutcome, LimitRequest, Rate};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

/// `RateLimit-Policy`: the limits that apply to the request, each for the whole cluster.
const RATELIMIT_POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
/// `RateLimit`: what is left of them on this node. Without a cache that the nodes share, each allows only its
/// part of a limit.
const RATELIMIT: HeaderName = HeaderName::from_static("ratelimit");

/// The names of the two limits, in headers and in labels.
const CALLER: &str = "caller";
const TARGET: &str = "target";

/// The result of the limits for one request.
#[derive(Debug, Default)]
pub(crate) struct RateLimitDecision {
    headers: HeaderMap,
    /// The targets over their limit, and when they accept messages again.
    limited_targets: BTreeMap<ServiceName, Duration>,
}

/// Takes a permit for every message; `targets` has the target of each. With `atomic`, all are accepted or
/// none. An error refuses all messages: the caller is over its limit or, with `atomic`, one of the targets
/// is.
pub(crate) async fn check_rate_limits<'a>(
    hub: &Hub,
    caller: &Caller,
    targets: impl Iterator<Item = &'a ServiceName>,
    atomic: bool,
) -> Result<RateLimitDecision, Problem> {
    let request = hub.options.get().rates.request(&caller.0.subject, targets, atomic);
    if request.is_empty() {
        return Ok(RateLimitDecision::default());
    }
    // If a rate cannot be counted, messages are not refused for it.
    match hub.cache.take_permits(&request).await {
        Ok(decision) => decide(hub, &request, &decision),
        Err(error) => {
            tracing::warn!(%error, "rates are not limited");
            Ok(RateLimitDecision::default())
        }
    }
}

fn decide(hub: &Hub, request: &LimitRequest, decision: &LimitDecision) -> Result<RateLimitDecision, Problem> {
    let headers = headers(request, decision);
    if let (Some(demand), Some(result)) = (&request.caller, &decision.caller)
        && result.outcome == LimitOutcome::Rejected
    {
        hub.metrics.rate_limited(CALLER, demand.permits);
        let detail = format!("this caller sends too fast: {}", describe_limit(demand.rate, result));
        return Err(rate_limited(CALLER, detail, result.retry_after).headers(headers));
    }
    let mut limited_targets = BTreeMap::new();
    for (demand, result) in request.targets.iter().zip(&decision.targets) {
        if let LimitKey::Target(name) = &demand.key
            && result.outcome == LimitOutcome::Rejected
        {
            hub.metrics.rate_limited(TARGET, demand.permits);
            limited_targets.insert(name.clone(), result.retry_after);
        }
    }
    // If all or none are accepted, the request has to wait for the slowest target.
    let last = limited_targets.iter().max_by_key(|(_, wait)| **wait).filter(|_| request.atomic);
    match last {
        Some((name, wait)) => Err(target_limited(name, *wait).headers(headers)),
        None => Ok(RateLimitDecision { headers, limited_targets }),
    }
}

fn describe_limit(rate: Rate, result: &DemandResult) -> String {
    let quota = rate.burst();
    let window = ceil_seconds(rate.window());
    format!(
        "the whole cluster allows {quota} messages in {window} s, and this node has {} left",
        result.remaining
    )
}

fn target_limited(name: &ServiceName, wait: Duration) -> Problem {
    rate_limited(TARGET, format!("{name} is sent messages too fast"), wait)
}

fn rate_limited(policy: &'static str, detail: String, wait: Duration) -> Problem {
    // Rounded up, since a client that retries slightly too early is refused again.
    let wait = Duration::from_millis(u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
    Problem::new(code::RATE_LIMITED, detail).retry_after(wait).violated_policy(policy)
}

impl RateLimitDecision {
    /// The problem of a message whose target is over its limit.
    pub(crate) fn problem_for(&self, target: &ServiceName) -> Option<Problem> {
        self.limited_targets.get(target).map(|wait| target_limited(target, *wait))
    }

    /// Adds the remaining limits to the response.
    pub(crate) fn add_headers(self, result: Result<Response, Problem>) -> Result<Response, Problem> {
        match result {
            Ok(mut response) => {
                response.headers_mut().extend(self.headers);
                Ok(response)
            }
            Err(problem) => Err(problem.headers(self.headers)),
        }
    }
}

/// Writes the limits in the form of the newest draft of the IETF's HTTPAPI group, in which each message
/// counts as a request. A bucket of permits becomes a quota for the time that it takes to fill. Of several
/// targets, only the one with the least left is shown.
fn headers(request: &LimitRequest, decision: &LimitDecision) -> HeaderMap {
    let caller = request.caller.iter().zip(&decision.caller).map(|pair| (CALLER, pair));
    let scarcest = request.targets.iter().zip(&decision.targets).min_by_key(|(_, result)| result.remaining);
    let mut policy = String::new();
    let mut limit = String::new();
    for (name, (demand, result)) in caller.chain(scarcest.map(|pair| (TARGET, pair))) {
        let comma = if policy.is_empty() { "" } else { ", " };
        let quota = demand.rate.burst();
        let window = ceil_seconds(demand.rate.window());
        let _ = write!(policy, "{comma}\"{name}\";q={quota};w={window}");
        let more = if result.outcome == LimitOutcome::Rejected {
            result.retry_after
        } else {
            next_permit_in(demand.rate, result.reset_after)
        };
        let _ = write!(limit, "{comma}\"{name}\";r={};t={}", result.remaining, ceil_seconds(more));
    }
    [(RATELIMIT_POLICY, policy), (RATELIMIT, limit)]
        .into_iter()
        .filter_map(|(name, text)| Some((name, HeaderValue::from_str(&text).ok()?)))
        .collect()
}

/// How long until there is one more permit, if the bucket is full after `reset_after`.
fn next_permit_in(rate: Rate, full_in: Duration) -> Duration {
    let interval = Duration::from_nanos(rate.interval_nanos());
    let rest = Duration::from_nanos((full_in.as_nanos() % interval.as_nanos()) as u64);
    if rest.is_zero() { interval.min(full_in) } else { rest }
}

/// Whole seconds, rounded up.
fn ceil_seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_permit_comes_before_the_bucket_is_full() {
        let rate = Rate::every(Duration::from_secs(10), 6);
        let more = |full| next_permit_in(rate, Duration::from_secs(full)).as_secs();
        assert_eq!([0, 3, 10, 43, 60].map(more), [0, 3, 10, 3, 10]);
    }
}
