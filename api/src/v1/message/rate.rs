//! Rate limits on messages: from each caller, and to each target.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::time::Duration;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::Response;
use hub_core::error::code;
use hub_core::id::ServiceName;
use hub_core::limit::{Ask, Demand, Fate, Key, MOST_PERMITS, Rate, Ruling, Verdict};

use crate::extract::Caller;
use crate::hub::Hub;
use crate::problem::Problem;

/// `RateLimit-Policy`: the limits that apply to the request, each for the whole cluster.
const POLICY: HeaderName = HeaderName::from_static("ratelimit-policy");
/// `RateLimit`: what is left of them on this node. Without a cache that the nodes share, each allows only its part of a limit.
const LIMIT: HeaderName = HeaderName::from_static("ratelimit");

/// The names of the two limits, in headers and in labels.
const CALLER: &str = "caller";
const TARGET: &str = "target";

/// The result of the limits for one request.
#[derive(Debug, Default)]
pub(crate) struct Passage {
    headers: HeaderMap,
    /// The targets over their limit, and when they accept messages again.
    refused: BTreeMap<ServiceName, Duration>,
}

/// Takes a permit for every message; `targets` has the target of each. With `whole`, all are accepted or none. An error
/// refuses all messages: the caller is over its limit or, with `whole`, one of the targets is.
pub(super) async fn pass<'a>(
    hub: &Hub,
    caller: &Caller,
    targets: impl Iterator<Item = &'a ServiceName>,
    whole: bool,
) -> Result<Passage, Problem> {
    let rates = hub.options.get().rates;
    if rates.caller.is_none() && rates.target.is_none() {
        return Ok(Passage::default());
    }
    let mut counted: BTreeMap<&ServiceName, u32> = BTreeMap::new();
    for target in targets {
        *counted.entry(target).or_default() += 1;
    }
    let total: u32 = counted.values().sum();
    let key = || Key::Caller(caller.0.subject.as_str().into());
    let ask = Ask {
        caller: rates.caller.filter(|_| total > 0).map(|rate| demand(key(), rate, total)),
        targets: rates.target.map_or_else(Vec::new, |rate| {
            let each = counted.iter().map(|(name, permits)| (Key::Target((*name).clone()), *permits));
            each.map(|(key, permits)| demand(key, rate, permits)).collect()
        }),
        whole,
    };
    if ask.is_empty() {
        return Ok(Passage::default());
    }
    // If a rate cannot be counted, messages are not refused for it.
    match hub.cache.take(&ask).await {
        Ok(verdict) => judge(hub, &ask, &verdict),
        Err(error) => {
            tracing::warn!(%error, "rates are not limited");
            Ok(Passage::default())
        }
    }
}

fn demand(key: Key, rate: Rate, permits: u32) -> Demand {
    Demand { key, rate, permits: permits.min(MOST_PERMITS) }
}

fn judge(hub: &Hub, ask: &Ask, verdict: &Verdict) -> Result<Passage, Problem> {
    let headers = headers(ask, verdict);
    if let (Some(demand), Some(ruling)) = (&ask.caller, &verdict.caller)
        && ruling.fate == Fate::Refused
    {
        hub.metrics.limited(CALLER, demand.permits);
        let detail = format!("this caller sends too fast: {}", told(demand.rate, ruling));
        return Err(problem(CALLER, detail, ruling.wait).headers(headers));
    }
    let mut refused = BTreeMap::new();
    for (demand, ruling) in ask.targets.iter().zip(&verdict.targets) {
        if let Key::Target(name) = &demand.key
            && ruling.fate == Fate::Refused
        {
            hub.metrics.limited(TARGET, demand.permits);
            refused.insert(name.clone(), ruling.wait);
        }
    }
    // If all or none are accepted, the request has to wait for the slowest target.
    let last = refused.iter().max_by_key(|(_, wait)| **wait).filter(|_| ask.whole);
    match last {
        Some((name, wait)) => Err(of_target(name, *wait).headers(headers)),
        None => Ok(Passage { headers, refused }),
    }
}

fn told(rate: Rate, ruling: &Ruling) -> String {
    let quota = rate.burst();
    let window = seconds(rate.window());
    format!("the whole cluster allows {quota} messages in {window} s, and this node has {} left", ruling.left)
}

fn of_target(name: &ServiceName, wait: Duration) -> Problem {
    problem(TARGET, format!("{name} is sent messages too fast"), wait)
}

fn problem(policy: &'static str, detail: String, wait: Duration) -> Problem {
    // Rounded up, since a client that retries slightly too early is refused again.
    let wait = Duration::from_millis(u64::try_from(wait.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX));
    Problem::new(code::RATE_LIMITED, detail).retry_after(wait).violated_policy(policy)
}

impl Passage {
    /// The problem of a message whose target is over its limit.
    pub(super) fn refuses(&self, target: &ServiceName) -> Option<Problem> {
        self.refused.get(target).map(|wait| of_target(target, *wait))
    }

    /// Adds the remaining limits to the answer.
    pub(crate) fn mark(self, answer: Result<Response, Problem>) -> Result<Response, Problem> {
        match answer {
            Ok(mut response) => {
                response.headers_mut().extend(self.headers);
                Ok(response)
            }
            Err(problem) => Err(problem.headers(self.headers)),
        }
    }
}

/// Writes the limits in the form of the newest draft of the IETF's HTTPAPI group, in which each message counts as a request. A
/// bucket of permits becomes a quota for the time that it takes to fill. Of several targets, only the one with the least left is
/// shown.
fn headers(ask: &Ask, verdict: &Verdict) -> HeaderMap {
    let caller = ask.caller.iter().zip(&verdict.caller).map(|pair| (CALLER, pair));
    let scarcest = ask.targets.iter().zip(&verdict.targets).min_by_key(|(_, ruling)| ruling.left);
    let mut policy = String::new();
    let mut limit = String::new();
    for (name, (demand, ruling)) in caller.chain(scarcest.map(|pair| (TARGET, pair))) {
        let comma = if policy.is_empty() { "" } else { ", " };
        let quota = demand.rate.burst();
        let window = seconds(demand.rate.window());
        let _ = write!(policy, "{comma}\"{name}\";q={quota};w={window}");
        let more =
            if ruling.fate == Fate::Refused { ruling.wait } else { more_in(demand.rate, ruling.full_in) };
        let _ = write!(limit, "{comma}\"{name}\";r={};t={}", ruling.left, seconds(more));
    }
    [(POLICY, policy), (LIMIT, limit)]
        .into_iter()
        .filter_map(|(name, text)| Some((name, HeaderValue::from_str(&text).ok()?)))
        .collect()
}

/// How long until there is one more permit, if the bucket is full after `full_in`.
fn more_in(rate: Rate, full_in: Duration) -> Duration {
    let interval = Duration::from_nanos(rate.interval_nanos());
    let rest = Duration::from_nanos((full_in.as_nanos() % interval.as_nanos()) as u64);
    if rest.is_zero() { interval.min(full_in) } else { rest }
}

/// Whole seconds, rounded up.
fn seconds(time: Duration) -> u64 {
    time.as_secs() + u64::from(time.subsec_nanos() > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_permit_comes_before_the_bucket_is_full() {
        let rate = Rate::every(Duration::from_secs(10), 6);
        let more = |full| more_in(rate, Duration::from_secs(full)).as_secs();
        assert_eq!([0, 3, 10, 43, 60].map(more), [0, 3, 10, 3, 10]);
    }
}
