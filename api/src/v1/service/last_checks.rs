//! The last health checks of a service. Each instance is checked by one node, which keeps the results: the
//! others ask it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use hub_core::id::{InstanceId, NodeId, ServiceName};
use hub_core::port::{CheckReport, PeerQueryError};

use crate::hub::Hub;

/// How long to wait for other nodes: the call must answer promptly even while a node is down.
const PEER_TIMEOUT: Duration = Duration::from_millis(500);

/// The checks of a service, as the nodes that make them report.
pub(super) struct LastChecks {
    reports: BTreeMap<InstanceId, CheckReport>,
    unreported: BTreeMap<NodeId, PeerQueryError>,
}

impl LastChecks {
    /// Asks the nodes that check the service's instances.
    pub(super) async fn fetch(hub: &Hub, service: &ServiceName) -> Self {
        let mut reports = hub.health.reports(service);
        let me = hub.cluster.node_id();
        let checkers = reports.values().filter_map(|report| report.checked_by);
        let others: BTreeSet<NodeId> = checkers.filter(|node| *node != me).collect();
        let queries = others.into_iter().map(|node| async move {
            (node, hub.peer_breakers.last_checks(node, service, PEER_TIMEOUT).await)
        });
        let mut unreported = BTreeMap::new();
        for (node, response) in join_all(queries).await {
            match response {
                Ok(mut results) => {
                    let its = reports.iter_mut().filter(|(_, report)| report.checked_by == Some(node));
                    its.for_each(|(instance, report)| report.last = results.remove(instance));
                }
                Err(why) => {
                    unreported.insert(node, why);
                }
            }
        }
        Self { reports, unreported }
    }

    /// The report about an instance; `None` if it is not checked.
    pub(super) fn report(&self, instance: &InstanceId) -> Option<&CheckReport> {
        self.reports.get(instance)
    }

    /// Why the last check of an instance is not known, if that is so.
    pub(super) fn missing(&self, instance: &InstanceId) -> Option<String> {
        let node = self.report(instance)?.checked_by?;
        let why = self.unreported.get(&node)?;
        Some(format!("node {node} {why}"))
    }
}
