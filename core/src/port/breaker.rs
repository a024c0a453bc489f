//! What this node knows about its targets' circuit breakers in addition to the replicated records, for
//! display.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;

use super::{CheckResult, PeerQueryError};
use crate::breaker::{Cause, WindowSnapshot};
use crate::id::{InstanceId, NodeId, ServiceName};
use crate::outlier::Cooldown;
use crate::time::Timestamp;

/// This node's current view of one target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LiveBreaker {
    /// Why this node calls the target unhealthy; `None` if it does not.
    pub verdict: Option<Cause>,
    /// When the failures began, if it calls the target unhealthy.
    pub since: Option<Timestamp>,
    /// The calls of the window, and the newest success and failure.
    pub window: WindowSnapshot,
    /// Most concurrent deliveries from this node.
    pub limit: u16,
    /// The instances that get no calls from this node for a while, though they may work.
    pub cooldowns: Vec<(InstanceId, Cooldown)>,
    /// Set while these cooldowns stop all calls from this node to the service.
    pub cooldown: Option<Cooldown>,
}

/// The breakers in this node's memory. Cheap to read.
pub trait BreakerView: Send + Sync + 'static {
    /// Until when messages to `service` wait on this node because of its breaker; `None` if they do not. The
    /// time may have passed: the next delivery is then a probe.
    fn retry_at(&self, service: &ServiceName) -> Option<Timestamp>;

    /// This node's view; `None` if it has not called the target since it started.
    fn live(&self, service: &ServiceName) -> Option<LiveBreaker>;
}

/// A node's answer to the question for its view of a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerWindow {
    /// It has called the target since it started, and sees this.
    Reported(LiveBreaker),
    /// It has not called the target since it started.
    Unused,
    /// It did not answer in time, so its view is unknown.
    Unreachable,
}

/// Asks other nodes for their view of a target.
#[async_trait]
pub trait BreakerPeers: Send + Sync + 'static {
    /// What `node` sees of `service` now, if it answers within `limit`.
    async fn window(&self, node: NodeId, service: &ServiceName, limit: Duration) -> PeerWindow;

    /// The last results of the checks that `node` makes of the instances of `service`, if it answers within
    /// `limit`.
    async fn last_checks(
        &self,
        node: NodeId,
        service: &ServiceName,
        limit: Duration,
    ) -> Result<BTreeMap<InstanceId, CheckResult>, PeerQueryError>;
}
