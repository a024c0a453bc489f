//! Calls between nodes about targets: each node reports how it currently sees one.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::breaker::{Cause, Counts, Sight};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::outlier::{Cooldown, CooldownCause};
use hub_core::port::{BreakerNeighbours, BreakerView, CheckResult, LiveBreaker, Unreported, Window};
use hub_core::time::Timestamp;
use tonic::{Code, Status};

use super::health;
use super::transport::Transport;
use crate::proto as pb;
use crate::proto::rest::Cause as WhyRest;
use crate::proto::window::Verdict;

/// Asks other nodes. Cheap to clone.
#[derive(Clone)]
pub struct BreakerCalls(Transport);

impl BreakerCalls {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }
}

#[async_trait]
impl BreakerNeighbours for BreakerCalls {
    async fn window(&self, node: NodeId, service: &ServiceName, limit: Duration) -> Window {
        let client = self.0.inner.calls(node);
        let call = client.see_window(pb::WindowRequest { service: service.to_string() });
        match tokio::time::timeout(limit, call).await {
            Ok(answer) => told(answer),
            Err(_) => Window::Unreachable,
        }
    }

    async fn last_checks(
        &self,
        node: NodeId,
        service: &ServiceName,
        limit: Duration,
    ) -> Result<BTreeMap<InstanceId, CheckResult>, Unreported> {
        let client = self.0.inner.calls(node);
        let call = client.see_checks(pb::ChecksRequest { service: service.to_string() });
        match tokio::time::timeout(limit, call).await {
            Ok(answer) => health::told(answer),
            Err(_) => Err(Unreported::Unreachable),
        }
    }
}

fn told(answer: Result<pb::WindowReply, Status>) -> Window {
    match answer {
        Ok(pb::WindowReply { window: Some(window) }) => Window::Seen(window_from(&window)),
        Ok(pb::WindowReply { window: None }) => Window::Unused,
        Err(status) if status.code() == Code::Unimplemented => Window::Unsaid,
        Err(_) => Window::Unreachable,
    }
}

/// Answers another node's question.
pub(super) fn seen(breakers: &dyn BreakerView, request: &pb::WindowRequest) -> pb::WindowReply {
    let live = request.service.parse().ok().and_then(|service| breakers.live(&service));
    pb::WindowReply { window: live.as_ref().map(window_to) }
}

fn cooldown_to(instance: Option<&InstanceId>, cooldown: Cooldown) -> pb::Rest {
    let cause = match cooldown.cause {
        CooldownCause::Asked => WhyRest::Asked,
        CooldownCause::HubFault => WhyRest::HubFault,
    };
    pb::Rest {
        instance: instance.map(ToString::to_string).unwrap_or_default(),
        until_ms: cooldown.until.as_millis(),
        cause: cause.into(),
    }
}

fn cooldown_from(rest: &pb::Rest) -> Cooldown {
    let cause = match rest.cause() {
        WhyRest::Asked => CooldownCause::Asked,
        WhyRest::HubFault => CooldownCause::HubFault,
    };
    Cooldown { until: Timestamp::from_millis(rest.until_ms), cause }
}

fn window_to(live: &LiveBreaker) -> pb::Window {
    let millis = |time: Option<Timestamp>| time.map(Timestamp::as_millis);
    let verdict = match live.verdict {
        None => Verdict::Healthy,
        Some(Cause::Consecutive) => Verdict::Consecutive,
        Some(Cause::FailureRate) => Verdict::FailureRate,
        Some(Cause::SlowRate) => Verdict::SlowRate,
    };
    let Sight { counts, streak_began, bad_since, last_success, last_failure } = live.sight;
    pb::Window {
        verdict: verdict.into(),
        since_ms: millis(live.since),
        calls: counts.calls,
        failures: counts.failures,
        slow: counts.slow,
        consecutive: counts.consecutive,
        streak_began_ms: millis(streak_began),
        bad_since_ms: millis(bad_since),
        last_success_ms: millis(last_success),
        last_failure_ms: millis(last_failure),
        limit: live.limit.into(),
        rests: live
            .cooldowns
            .iter()
            .map(|(instance, cooldown)| cooldown_to(Some(instance), *cooldown))
            .collect(),
        rest: live.cooldown.map(|cooldown| cooldown_to(None, cooldown)),
    }
}

fn window_from(window: &pb::Window) -> LiveBreaker {
    let time = |millis: Option<i64>| millis.map(Timestamp::from_millis);
    let verdict = match window.verdict() {
        Verdict::Healthy => None,
        Verdict::Consecutive => Some(Cause::Consecutive),
        Verdict::FailureRate => Some(Cause::FailureRate),
        Verdict::SlowRate => Some(Cause::SlowRate),
    };
    let &pb::Window { calls, failures, slow, consecutive, .. } = window;
    LiveBreaker {
        verdict,
        since: time(window.since_ms),
        sight: Sight {
            counts: Counts { calls, failures, slow, consecutive },
            streak_began: time(window.streak_began_ms),
            bad_since: time(window.bad_since_ms),
            last_success: time(window.last_success_ms),
            last_failure: time(window.last_failure_ms),
        },
        limit: u16::try_from(window.limit).unwrap_or(u16::MAX),
        cooldowns: window
            .rests
            .iter()
            .filter_map(|rest| Some((rest.instance.parse().ok()?, cooldown_from(rest))))
            .collect(),
        cooldown: window.rest.as_ref().map(cooldown_from),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_arrives_as_it_was() {
        let at = |millis| Some(Timestamp::from_millis(millis));
        let counts = Counts { calls: 9, failures: 5, slow: 2, consecutive: 3 };
        let full = Sight {
            counts,
            streak_began: at(-1),
            bad_since: at(2),
            last_success: at(0),
            last_failure: at(1_800_000_000_000),
        };
        let verdicts = [None, Some(Cause::Consecutive), Some(Cause::FailureRate), Some(Cause::SlowRate)];
        for (verdict, sight) in verdicts.into_iter().zip([Sight::default(), full, full, full]) {
            let cooldown = |millis, cause| Cooldown { until: Timestamp::from_millis(millis), cause };
            let live = LiveBreaker {
                verdict,
                since: sight.bad_since,
                sight,
                limit: 200,
                cooldowns: vec![("a".parse().unwrap(), cooldown(7, CooldownCause::HubFault))],
                cooldown: verdict.map(|_| cooldown(8, CooldownCause::Asked)),
            };
            let reply = pb::WindowReply { window: Some(window_to(&live)) };
            assert_eq!(told(Ok(reply)), Window::Seen(live));
        }
    }

    #[test]
    fn a_missing_window_is_reported_with_its_reason() {
        assert_eq!(told(Ok(pb::WindowReply { window: None })), Window::Unused);
        assert_eq!(told(Err(Status::unimplemented("an older version"))), Window::Unsaid);
        for status in [Status::unavailable("starting"), Status::cancelled("gone"), Status::internal("broken")]
        {
            assert_eq!(told(Err(status)), Window::Unreachable);
        }
    }
}
