//! Second opinions. An instance is called critical only if another live node agrees, so a node with a broken
//! connection takes no instance out of service. This module asks other nodes, and answers them.

use std::collections::BTreeMap;
use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckResult, HealthPeers, HealthReports, HealthResponder, HeartbeatError};
use hub_core::registry::Health;
use hub_outbound::Outbound;
use tokio::sync::Semaphore;

use super::handle::Handle;
use super::probe::probe;
use super::schedule::Suspect;
use crate::StateReceiver;
use crate::heartbeats;

/// The time that a neighbour may need beyond the timeout of its own check.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(2);
/// Maximum neighbours that are asked, one after another, until one has an opinion.
const MAX_NEIGHBOURS: usize = 3;
/// Maximum checks for other nodes in progress.
const MAX_CONCURRENT_CHECKS: usize = 64;

/// The opinion of a second node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Opinion {
    /// Another node finds it critical, too; or there is no other node, and this one is not cut off.
    Agreed,
    /// Another node does not find it critical.
    Disagreed,
    /// No other node had an opinion.
    Unavailable,
}

impl Opinion {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Agreed => "agreed",
            Self::Disagreed => "disagreed",
            Self::Unavailable => "unheard",
        }
    }
}

/// Asks `others` in order, until one has an opinion. Without others, this node's own result is enough only
/// while it `has_leader`: a node that has lost all others and their leader is cut off, and its failed checks
/// only show that.
pub(super) async fn second_opinion(
    neighbours: &dyn HealthPeers,
    others: &[NodeId],
    has_leader: bool,
    suspect: &Suspect,
) -> Opinion {
    if others.is_empty() {
        return if has_leader { Opinion::Agreed } else { Opinion::Unavailable };
    }
    let (service, instance) = &suspect.key;
    let limit = Duration::from_secs(suspect.timeout_s.into()) + TIMEOUT_MARGIN;
    for node in others.iter().take(MAX_NEIGHBOURS) {
        match neighbours.check(*node, service, instance, &suspect.url, limit).await {
            Some(Health::Critical) => return Opinion::Agreed,
            Some(_) => return Opinion::Disagreed,
            None => {}
        }
    }
    Opinion::Unavailable
}

/// Gives opinions and the last results to other nodes, and accepts the heartbeats that they pass on.
pub struct LocalHealthResponder {
    control_state: StateReceiver,
    outbound: Outbound,
    heartbeats: heartbeats::Handle,
    reports: Handle,
    permits: Semaphore,
}

impl LocalHealthResponder {
    /// Answers from the checks and the heartbeats of this node.
    #[must_use]
    pub fn new(
        control_state: StateReceiver,
        outbound: Outbound,
        heartbeats: heartbeats::Handle,
        reports: Handle,
    ) -> Self {
        Self { control_state, outbound, heartbeats, reports, permits: Semaphore::new(MAX_CONCURRENT_CHECKS) }
    }
}

#[async_trait]
impl HealthResponder for LocalHealthResponder {
    fn heartbeat(&self, service: &ServiceName, instance: &InstanceId) -> Result<(), HeartbeatError> {
        self.heartbeats.accept(service, instance)
    }

    fn last_checks(&self, service: &ServiceName) -> BTreeMap<InstanceId, CheckResult> {
        let reports = self.reports.reports(service).into_iter();
        reports.filter_map(|(instance, report)| Some((instance, report.last?))).collect()
    }

    async fn check(&self, service: &ServiceName, instance: &InstanceId, url: &str) -> Option<Health> {
        let found = self.control_state.borrow().services.get(service).cloned()?;
        let registered = found.instances.get(instance).filter(|registered| *registered.url == *url)?;
        if !found.health_check.is_active() {
            return None;
        }
        let _permit = self.permits.acquire().await.ok()?;
        probe(&self.outbound, &registered.url, &found.effective_check()).await.health
    }
}
