//! Calls between nodes about instances: forwarded heartbeats, second opinions on health, and the last checks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckResult, HealthPeers, HealthResponder, HeartbeatError, PeerQueryError};
use hub_core::registry::Health;
use hub_core::time::Timestamp;
use tonic::Status;

use super::transport::Transport;
use crate::proto as pb;
use crate::proto::check_reply::Health as ProtoHealth;
use crate::proto::heartbeat_reply::Result as Heard;

/// Asks other nodes. Cheap to clone.
#[derive(Clone)]
pub struct HealthRpc(Transport);

impl HealthRpc {
    /// Creates a client that uses this transport.
    #[must_use]
    pub fn new(transport: &Transport) -> Self {
        Self(transport.clone())
    }
}

#[async_trait]
impl HealthPeers for HealthRpc {
    async fn heartbeat(
        &self,
        node: NodeId,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError> {
        let request = pb::HeartbeatRequest { service: service.to_string(), instance: instance.to_string() };
        let client = self.0.inner.client(node);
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
        let client = self.0.inner.client(node);
        let reply = tokio::time::timeout(limit, client.check(request)).await.ok()?.ok()?;
        health_from_proto(reply.health())
    }
}

/// Reports the last results of this node's checks of a service.
pub(super) fn handle_checks_request(
    responses: &dyn HealthResponder,
    request: &pb::ChecksRequest,
) -> pb::ChecksReply {
    let checks = request.service.parse().map(|service| responses.last_checks(&service)).unwrap_or_default();
    pb::ChecksReply { checks: checks.iter().map(check_to_proto).collect() }
}

fn check_to_proto((instance, check): (&InstanceId, &CheckResult)) -> pb::LastCheck {
    pb::LastCheck {
        instance: instance.to_string(),
        at_ms: check.at.as_millis(),
        took_ms: check.took_ms,
        health: health_to_proto(check.observed).into(),
        detail: check.detail.to_string(),
    }
}

fn check_from_proto(check: &pb::LastCheck) -> Option<(InstanceId, CheckResult)> {
    let result = CheckResult {
        at: Timestamp::from_millis(check.at_ms),
        took_ms: check.took_ms,
        observed: health_from_proto(check.health()),
        detail: check.detail.as_str().into(),
    };
    Some((check.instance.parse().ok()?, result))
}

/// Reads another node's report.
pub(super) fn checks_from_reply(
    response: Result<pb::ChecksReply, Status>,
) -> Result<BTreeMap<InstanceId, CheckResult>, PeerQueryError> {
    match response {
        Ok(reply) => Ok(reply.checks.iter().filter_map(check_from_proto).collect()),
        Err(_) => Err(PeerQueryError::Unreachable),
    }
}

const fn health_to_proto(health: Option<Health>) -> ProtoHealth {
    match health {
        None => ProtoHealth::CannotSay,
        Some(Health::Passing) => ProtoHealth::Passing,
        Some(Health::Warning) => ProtoHealth::Warning,
        Some(Health::Critical) => ProtoHealth::Critical,
    }
}

const fn health_from_proto(reported: ProtoHealth) -> Option<Health> {
    match reported {
        ProtoHealth::CannotSay => None,
        ProtoHealth::Passing => Some(Health::Passing),
        ProtoHealth::Warning => Some(Health::Warning),
        ProtoHealth::Critical => Some(Health::Critical),
    }
}

/// Handles a heartbeat that another node received.
pub(super) fn handle_heartbeat(
    responses: &dyn HealthResponder,
    request: &pb::HeartbeatRequest,
) -> pb::HeartbeatReply {
    let result = match (request.service.parse(), request.instance.parse()) {
        (Ok(service), Ok(instance)) => responses.heartbeat(&service, &instance),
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
pub(super) async fn handle_check_request(
    responses: &dyn HealthResponder,
    request: &pb::CheckRequest,
) -> pb::CheckReply {
    let health = match (request.service.parse(), request.instance.parse()) {
        (Ok(service), Ok(instance)) => responses.check(&service, &instance, &request.url).await,
        _ => None,
    };
    pb::CheckReply { health: health_to_proto(health).into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_checks_arrive_as_they_were() {
        let observed = [None, Some(Health::Passing), Some(Health::Warning), Some(Health::Critical)];
        let check = |(at, observed): (u8, Option<Health>)| {
            let result = CheckResult {
                at: Timestamp::from_millis(i64::from(at)),
                took_ms: 7,
                observed,
                detail: "answered 429".into(),
            };
            (format!("i{at}").parse().unwrap(), result)
        };
        let checks: BTreeMap<InstanceId, CheckResult> = (0..).zip(observed).map(check).collect();
        let reply = pb::ChecksReply { checks: checks.iter().map(check_to_proto).collect() };
        assert_eq!(checks_from_reply(Ok(reply)), Ok(checks));
    }

    #[test]
    fn a_node_that_reports_no_checks_is_not_taken_for_one_without_checks() {
        assert_eq!(checks_from_reply(Err(Status::unavailable("starting"))), Err(PeerQueryError::Unreachable));
    }
}
