//! The last results of health checks. Kept in memory by the node that checks; only changes of state are
//! replicated.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;

use crate::id::{InstanceId, NodeId, ServiceName};
use crate::registry::Health;
use crate::time::Timestamp;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckResult {
    /// When it ended.
    pub at: Timestamp,
    /// How long it took, in milliseconds.
    pub took_ms: u32,
    /// Its own result, before thresholds; `None` if the check failed through the hub's own fault and says
    /// nothing about the instance.
    pub observed: Option<Health>,
    /// Readable text: the status code or the failure.
    pub detail: Arc<str>,
}

/// Which node checks an instance, and the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckReport {
    /// The node that checks it; `None` while no node does.
    pub checked_by: Option<NodeId>,
    /// The last result, if this node checks it and has done so.
    pub last: Option<CheckResult>,
}

/// Why another node has not reported what it keeps in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerQueryError {
    /// It did not answer in time.
    #[error("does not answer")]
    Unreachable,
}

/// The last results of health checks, as this node knows them.
pub trait HealthReports: Send + Sync + 'static {
    /// One report for each instance of `service` that is checked; empty for a service without checks.
    fn reports(&self, service: &ServiceName) -> BTreeMap<InstanceId, CheckReport>;
}

/// Why a heartbeat was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeartbeatError {
    /// There is no such service or instance: it must register again.
    #[error("the instance is not registered")]
    Unknown,
    /// The service uses another kind of check.
    #[error("the instance is not checked by heartbeats")]
    NotExpected,
    /// No leader accepted it before the deadline.
    #[error("no leader")]
    NoLeader,
}

/// Takes heartbeats on any node; the leader of `control` keeps them in memory.
#[async_trait]
pub trait Heartbeats: Send + Sync + 'static {
    /// Takes a heartbeat of the instance.
    async fn record(
        &self,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError>;
}

/// This node's answers to other nodes about instances.
#[async_trait]
pub trait HealthResponder: Send + Sync + 'static {
    /// Takes a heartbeat that another node received; `NoLeader` if this node does not lead `control`.
    fn heartbeat(&self, service: &ServiceName, instance: &InstanceId) -> Result<(), HeartbeatError>;

    /// The last results of this node's own checks of the service.
    fn last_checks(&self, service: &ServiceName) -> BTreeMap<InstanceId, CheckResult>;

    /// Checks an instance once, if it is known here under this URL; `None` if this node cannot tell.
    async fn check(&self, service: &ServiceName, instance: &InstanceId, url: &str) -> Option<Health>;
}

/// This node's questions to other nodes about instances.
#[async_trait]
pub trait HealthPeers: Send + Sync + 'static {
    /// Forwards a heartbeat to `node`, which is thought to lead.
    async fn heartbeat(
        &self,
        node: NodeId,
        service: &ServiceName,
        instance: &InstanceId,
        deadline: Instant,
    ) -> Result<(), HeartbeatError>;

    /// What `node` sees when it checks the instance once; `None` if it cannot tell within `limit`.
    async fn check(
        &self,
        node: NodeId,
        service: &ServiceName,
        instance: &InstanceId,
        url: &str,
        limit: Duration,
    ) -> Option<Health>;
}
