//! Calls between nodes about instances: forwarded heartbeats, second opinions on health, and the last checks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckResult, HealthAnswers, HealthNeighbours, HeartbeatError, Unreported};
use hub_core::registry::Health;
use hub_core::time::Timestamp;
use tonic::{Code, Status};

use super::transport::Transport;
use crate::proto as pb;
use crate::proto::check_reply::Health as Said;
use crate::proto::heartbeat_reply::Result as Heard;

/// Asks other nodes. Cheap to clone.
#[derive(Clone)]
pub struct HealthCalls(Transport);

impl HealthCalls {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }
}

#[async_trait]
impl HealthNeighbours for HealthCalls {
    async fn heartbeat(
        &self,
        node: NodeId,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError> {
        let request = pb::HeartbeatRequest { service: service.to_string(), instance: instance.to_string() };
        let client = self.0.inner.calls(node);
        let Ok(Ok(reply)) = tokio::time::timeout_at(deadline.into(), client.heartbeat(request)).await else {
            return Err(HeartbeatError::NoLeader);
        };
        match reply.result() {
            Heard::Heard => Ok(()),
            Heard::Unknown => Err(HeartbeatError::Unknown),
            Heard::NotExpected => Err(HeartbeatError::NotExpected),
            Heard::NotLeader | Heard::Unsaid => Err(HeartbeatError::NoLeader),
        }
    }

    async fn check(
        &self,
        node: NodeId,
        service: &ServiceName,
        instance: &InstanceId,
        url: &str,
        limit: Duration,
    ) -> Option<Health> {
        let request = pb::CheckRequest {
            service: service.to_string(),
            instance: instance.to_string(),
            url: url.to_owned(),
        };
        let client = self.0.inner.calls(node);
        let reply = tokio::time::timeout(limit, client.check(request)).await.ok()?.ok()?;
        health(reply.health())
    }
}

/// Reports the last results of this node's checks of a service.
pub(super) fn reported(answers: &dyn HealthAnswers, request: &pb::ChecksRequest) -> pb::ChecksReply {
    let checks = request.service.parse().map(|service| answers.last_checks(&service)).unwrap_or_default();
    pb::ChecksReply { checks: checks.iter().map(check_to).collect() }
}

fn check_to((instance, check): (&InstanceId, &CheckResult)) -> pb::LastCheck {
    pb::LastCheck {
        instance: instance.to_string(),
        at_ms: check.at.as_millis(),
        took_ms: check.took_ms,
        health: said(check.seen).into(),
        detail: check.detail.to_string(),
    }
}

fn check_from(check: &pb::LastCheck) -> Option<(InstanceId, CheckResult)> {
    let result = CheckResult {
        at: Timestamp::from_millis(check.at_ms),
        took_ms: check.took_ms,
        seen: health(check.health()),
        detail: check.detail.as_str().into(),
    };
    Some((check.instance.parse().ok()?, result))
}

/// Reads another node's report.
pub(super) fn told(
    answer: Result<pb::ChecksReply, Status>,
) -> Result<BTreeMap<InstanceId, CheckResult>, Unreported> {
    match answer {
        Ok(reply) => Ok(reply.checks.iter().filter_map(check_from).collect()),
        Err(status) if status.code() == Code::Unimplemented => Err(Unreported::Unsaid),
        Err(_) => Err(Unreported::Unreachable),
    }
}

const fn said(seen: Option<Health>) -> Said {
    match seen {
        None => Said::CannotSay,
        Some(Health::Passing) => Said::Passing,
        Some(Health::Warning) => Said::Warning,
        Some(Health::Critical) => Said::Critical,
    }
}

const fn health(said: Said) -> Option<Health> {
    match said {
        Said::CannotSay => None,
        Said::Passing => Some(Health::Passing),
        Said::Warning => Some(Health::Warning),
        Said::Critical => Some(Health::Critical),
    }
}

/// Handles a heartbeat that another node received.
pub(super) fn heard(answers: &dyn HealthAnswers, request: &pb::HeartbeatRequest) -> pb::HeartbeatReply {
    let result = match (request.service.parse(), request.instance.parse()) {
        (Ok(service), Ok(instance)) => answers.heartbeat(&service, &instance),
        _ => Err(HeartbeatError::Unknown),
    };
    let result = match result {
        Ok(()) => Heard::Heard,
        Err(HeartbeatError::Unknown) => Heard::Unknown,
        Err(HeartbeatError::NotExpected) => Heard::NotExpected,
        Err(HeartbeatError::NoLeader) => Heard::NotLeader,
    };
    pb::HeartbeatReply { result: result.into() }
}

/// Gives another node a second opinion.
pub(super) async fn checked(answers: &dyn HealthAnswers, request: &pb::CheckRequest) -> pb::CheckReply {
    let seen = match (request.service.parse(), request.instance.parse()) {
        (Ok(service), Ok(instance)) => answers.check(&service, &instance, &request.url).await,
        _ => None,
    };
    pb::CheckReply { health: said(seen).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_checks_arrive_as_they_were() {
        let seen = [None, Some(Health::Passing), Some(Health::Warning), Some(Health::Critical)];
        let check = |(at, seen): (u8, Option<Health>)| {
            let result = CheckResult {
                at: Timestamp::from_millis(i64::from(at)),
                took_ms: 7,
                seen,
                detail: "answered 429".into(),
            };
            (format!("i{at}").parse().unwrap(), result)
        };
        let checks: BTreeMap<InstanceId, CheckResult> = (0..).zip(seen).map(check).collect();
        let reply = pb::ChecksReply { checks: checks.iter().map(check_to).collect() };
        assert_eq!(told(Ok(reply)), Ok(checks));
    }

    #[test]
    fn a_node_that_reports_no_checks_is_not_taken_for_one_without_checks() {
        assert_eq!(told(Err(Status::unimplemented("an older version"))), Err(Unreported::Unsaid));
        assert_eq!(told(Err(Status::unavailable("starting"))), Err(Unreported::Unreachable));
    }
}
