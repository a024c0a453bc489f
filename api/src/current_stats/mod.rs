//! What the nodes know about the present: bottlenecks, paused tenants, polls, attempts, outboxes and
//! refusals.

mod polls;

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join_all;
use hub_core::fairness::PausedTenant;
use hub_core::id::ServiceName;
use hub_core::port::{NodeStats, NodeStatus, PeerQueryError};
use hub_core::stats::{Bottlenecks, NodeReport, Outboxes, PausedTenants, Query, RefusalCount, Report};
use hub_core::time::Timestamp;

pub(crate) use self::polls::Polls;

/// How long to wait for a node's report.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct CurrentStats {
    pub(crate) bottlenecks: Bottlenecks,
    paused_tenants: PausedTenants,
    pub(crate) polls: Polls,
    pub(crate) last_deliveries: HashMap<ServiceName, Timestamp>,
    pub(crate) last_failures: HashMap<ServiceName, Timestamp>,
    pub(crate) outboxes: Outboxes,
    pub(crate) refusals: Vec<RefusalCount>,
}

impl CurrentStats {
    /// Asks all nodes. One that does not answer is left out.
    pub(crate) async fn read(stats: &dyn NodeStats, nodes: &[NodeStatus], now: Timestamp) -> Self {
        let reports = fetch_reports(stats, nodes, &Query::current(now)).await;
        let polls = Polls::of(nodes, &reports, now);
        let outboxes = outboxes(nodes, &reports);
        let refusals =
            RefusalCount::sum(reports.iter().flatten().flat_map(|report| report.traffic.refusals.clone()));

        let mut merged = Report::default();
        for report in reports.into_iter().flatten() {
            merged.merge(report.traffic);
        }

        let to_time = |(service, age)| (service, now.minus(age));
        Self {
            bottlenecks: merged.bottlenecks,
            paused_tenants: merged.paused_tenants,
            polls,
            last_deliveries: merged.delivery_ages.into_iter().map(to_time).collect(),
            last_failures: merged.failure_ages.into_iter().map(to_time).collect(),
            outboxes,
            refusals,
        }
    }

    /// The tenants of a service that any node has paused, the oldest pause first.
    pub(crate) fn paused_tenants(&self, service: &ServiceName) -> &[PausedTenant] {
        self.paused_tenants.get(service).map_or(&[], Vec::as_slice)
    }
}

/// From the report of each node.
pub(crate) fn outboxes(nodes: &[NodeStatus], reports: &[Result<NodeReport, PeerQueryError>]) -> Outboxes {
    let complete_for = nodes.iter().zip(reports).map(|(node, report)| match report {
        Ok(report) if report.traffic.relays.is_some() => report.uptime,
        Err(_) if !node.live => node.last_seen_ago.unwrap_or(Duration::MAX),
        _ => Duration::ZERO,
    });
    let relays = reports.iter().flatten().flat_map(|report| report.traffic.relays.iter().flatten());

    Outboxes::new(relays.cloned().collect(), complete_for.min().unwrap_or_default())
}

/// The report of each node, in their order.
pub(crate) async fn fetch_reports(
    stats: &dyn NodeStats,
    nodes: &[NodeStatus],
    query: &Query,
) -> Vec<Result<NodeReport, PeerQueryError>> {
    join_all(nodes.iter().map(|node| fetch_report(stats, node, query))).await
}

async fn fetch_report(
    stats: &dyn NodeStats,
    node: &NodeStatus,
    query: &Query,
) -> Result<NodeReport, PeerQueryError> {
    if !node.live {
        return Err(PeerQueryError::Unreachable);
    }
    stats.report(node.id, query, REPORT_TIMEOUT).await
}
