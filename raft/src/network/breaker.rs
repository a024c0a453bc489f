//! Calls between nodes about targets: each node reports how it currently sees one.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::breaker::{Cause, Counts, WindowSnapshot};
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::outlier::{Cooldown, CooldownCause};
use hub_core::port::{BreakerPeers, BreakerView, CheckResult, LiveBreaker, PeerQueryError, PeerWindow};
use hub_core::time::Timestamp;
use tonic::Status;

use super::health;
use super::transport::Transport;
use crate::proto as pb;
use crate::proto::rest::Cause as WhyRest;
use crate::proto::window::Verdict;

/// Asks other nodes. Cheap to clone.
#[derive(Clone)]
pub struct BreakerRpc(Transport);

impl BreakerRpc {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }
}

#[async_trait]
impl BreakerPeers for BreakerRpc {
    async fn window(&self, node: NodeId, service: &ServiceName, limit: Duration) -> PeerWindow {
        let client = self.0.inner.client(node);
        let call = client.see_window(pb::WindowRequest { service: service.to_string() });
        match tokio::time::timeout(limit, call).await {
            Ok(response) => window_from_reply(response),
            Err(_) => PeerWindow::Unreachable,
        }
    }

    async fn last_checks(
        &self,
        node: NodeId,
        service: &ServiceName,
        limit: Duration,
    ) -> Result<BTreeMap<InstanceId, CheckResult>, PeerQueryError> {
        let client = self.0.inner.client(node);
        let call = client.see_checks(pb::ChecksRequest { service: service.to_string() });
        match tokio::time::timeout(limit, call).await {
            Ok(response) => health::checks_from_reply(response),
            Err(_) => Err(PeerQueryError::Unreachable),
        }
    }
}

fn window_from_reply(response: Result<pb::WindowReply, Status>) -> PeerWindow {
    match response {
        Ok(pb::WindowReply { window: Some(window) }) => PeerWindow::Reported(window_from_proto(&window)),
        Ok(pb::WindowReply { window: None }) => PeerWindow::Unused,
        Err(_) => PeerWindow::Unreachable,
    }
}

/// Answers another node's question.
pub(super) fn handle_window_request(
    breakers: &dyn BreakerView,
    request: &pb::WindowRequest,
) -> pb::WindowReply {
    let live = request.service.parse().ok().and_then(|service| breakers.live(&service));
    pb::WindowReply { window: live.as_ref().map(window_to_proto) }
}

fn cooldown_to_proto(instance: Option<&InstanceId>, cooldown: Cooldown) -> pb::Rest {
    let cause = match cooldown.cause {
        CooldownCause::Throttled => WhyRest::Asked,
        CooldownCause::HubFault => WhyRest::HubFault,
    };
    pb::Rest {
        instance: instance.map(ToString::to_string).unwrap_or_default(),
        until_ms: cooldown.until.as_millis(),
        cause: cause.into(),
    }
}

fn cooldown_from_proto(rest: &pb::Rest) -> Cooldown {
    let cause = match rest.cause() {
        WhyRest::Asked => CooldownCause::Throttled,
        WhyRest::HubFault => CooldownCause::HubFault,
    };
    Cooldown { until: Timestamp::from_millis(rest.until_ms), cause }
}

fn window_to_proto(live: &LiveBreaker) -> pb::Window {
    let millis = |time: Option<Timestamp>| time.map(Timestamp::as_millis);
    let verdict = match live.verdict {
        None => Verdict::Healthy,
        Some(Cause::Consecutive) => Verdict::Consecutive,
        Some(Cause::FailureRate) => Verdict::FailureRate,
        Some(Cause::SlowRate) => Verdict::SlowRate,
    };
    let WindowSnapshot { counts, streak_began, bad_since, last_success, last_failure } = live.window;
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
            .map(|(instance, cooldown)| cooldown_to_proto(Some(instance), *cooldown))
            .collect(),
        rest: live.cooldown.map(|cooldown| cooldown_to_proto(None, cooldown)),
    }
}

fn window_from_proto(window: &pb::Window) -> LiveBreaker {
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
        window: WindowSnapshot {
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
            .filter_map(|rest| Some((rest.instance.parse().ok()?, cooldown_from_proto(rest))))
            .collect(),
        cooldown: window.rest.as_ref().map(cooldown_from_proto),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_arrives_as_it_was() {
        let at = |millis| Some(Timestamp::from_millis(millis));
        let counts = Counts { calls: 9, failures: 5, slow: 2, consecutive: 3 };
        let full = WindowSnapshot {
            counts,
            streak_began: at(-1),
            bad_since: at(2),
            last_success: at(0),
            last_failure: at(1_800_000_000_000),
        };
        let verdicts = [None, Some(Cause::Consecutive), Some(Cause::FailureRate), Some(Cause::SlowRate)];
        for (verdict, window) in verdicts.into_iter().zip([WindowSnapshot::default(), full, full, full]) {
            let cooldown = |millis, cause| Cooldown { until: Timestamp::from_millis(millis), cause };
            let live = LiveBreaker {
                verdict,
                since: window.bad_since,
                window,
                limit: 200,
                cooldowns: vec![("a".parse().unwrap(), cooldown(7, CooldownCause::HubFault))],
                cooldown: verdict.map(|_| cooldown(8, CooldownCause::Throttled)),
            };
            let reply = pb::WindowReply { window: Some(window_to_proto(&live)) };
            assert_eq!(window_from_reply(Ok(reply)), PeerWindow::Reported(live));
        }
    }

    #[test]
    fn a_missing_window_is_reported_with_its_reason() {
        assert_eq!(window_from_reply(Ok(pb::WindowReply { window: None })), PeerWindow::Unused);
        for status in [Status::unavailable("starting"), Status::cancelled("gone"), Status::internal("broken")]
        {
            assert_eq!(window_from_reply(Err(status)), PeerWindow::Unreachable);
        }
    }
}
