//! Collects the reports of all nodes and the backlogs, and computes figures from them.

use std::collections::HashMap;
use std::time::Duration;

use futures::future::join;
use hub_core::concurrency::Bottleneck;
use hub_core::control::State;
use hub_core::id::ServiceName;
use hub_core::registry::CheckKind;
use hub_core::stats::{Counts, FlowCounts, NodeReport, Outboxes, Query, Range, Report, Step};
use hub_types::breaker::EffectiveState;
use hub_types::overview::Severity;
use hub_types::stats::{NodeCoverage, ServiceStats, StatsCoverage, StatsPoint, TrafficStats};

use super::outboxes::outbox_view;
use crate::current_stats::{self, Polls, fetch_reports};
use crate::enums::ServiceStatus;
use crate::hub::Hub;
use crate::v1::backlogs::{BacklogsAndWaits, read_backlogs};
use crate::v1::circuit_breaker::effective_state;
use crate::v1::limited_by::describe_limit;
use crate::v1::service::service_status;

/// The share of recent attempts that must fail for a flow to be failing.
const FAILING_RATIO: f64 = 0.05;
/// The share from which that is critical.
const CRITICAL_RATIO: f64 = 0.5;

pub(super) struct Snapshot {
    pub(super) state: State,
    pub(super) report: Report,
    pub(super) coverage: StatsCoverage,
    query: Query,
    by_target: HashMap<ServiceName, FlowCounts>,
    /// `None` while the store does not answer.
    backlogs: Option<BacklogsAndWaits>,
    polls: Polls,
    outboxes: Outboxes,
}

impl Snapshot {
    /// Needs no leader, no other node and no store: what is missing is marked.
    pub(super) async fn read(hub: &Hub, range: Range, target: Option<ServiceName>) -> Self {
        let now = hub.clock.now();
        let query = Query::new(range, target, now);
        let members = hub.cluster.status().nodes;
        let (reports, backlogs) =
            join(fetch_reports(&*hub.node_stats, &members, &query), read_backlogs(hub)).await;
        let polls = Polls::of(&members, &reports, now);
        let outboxes = current_stats::outboxes(&members, &reports);

        let mut report = Report::empty(range);
        let mut nodes = Vec::new();
        for (node, result) in members.iter().zip(reports) {
            let id = node.id.0;
            nodes.push(match result {
                Ok(NodeReport { uptime, free_disk_bytes, traffic }) => {
                    report.merge(traffic);
                    NodeCoverage { id, started_at: Some(now.minus(uptime)), free_disk_bytes, error: None }
                }
                Err(error) => NodeCoverage {
                    id,
                    started_at: None,
                    free_disk_bytes: None,
                    error: Some(error.to_string()),
                },
            });
        }
        let mut by_target = HashMap::<_, FlowCounts>::new();
        for (flow, counts) in &report.flows {
            *by_target.entry(flow.target.clone()).or_default() += counts;
        }
        let first_start = nodes.iter().filter_map(|node| node.started_at).min().unwrap_or(now);
        let coverage = StatsCoverage {
            start: query.start_of(0).max(first_start),
            end: now,
            nodes,
            truncated: report.is_truncated,
        };
        Self {
            state: hub.view.current(),
            report,
            coverage,
            query,
            by_target,
            backlogs: backlogs.ok(),
            polls,
            outboxes,
        }
    }

    /// The figures for counts of the whole period.
    pub(super) fn traffic(&self, counts: &Counts) -> TrafficStats {
        traffic_stats(counts, self.coverage.end.since(self.coverage.start))
    }

    /// How much of `count` steps from `first` on was counted.
    fn covered(&self, first: usize, count: usize) -> Duration {
        self.query
            .start_of(first + count)
            .min(self.coverage.end)
            .since(self.query.start_of(first).max(self.coverage.start))
    }

    pub(super) fn series(&self) -> Vec<StatsPoint> {
        let point = |(index, step): (usize, &Step)| {
            let covered = self.covered(index, 1);
            (!covered.is_zero()).then(|| StatsPoint {
                start: self.query.start_of(index).max(self.coverage.start),
                seconds: covered.as_secs_f64(),
                traffic: traffic_stats(&step.counts, covered),
                backlog: step.backlog,
                in_flight: step.concurrency.map(|sample| sample.in_flight),
                concurrency_limit: step.concurrency.map(|sample| sample.limit),
            })
        };
        let mut series: Vec<StatsPoint> = self.report.steps.iter().enumerate().filter_map(point).collect();
        if let (Some(last), Some((backlogs, _))) = (series.last_mut(), &self.backlogs) {
            let chosen = backlogs
                .iter()
                .filter(|(name, _)| self.query.target.as_ref().is_none_or(|target| target == *name));
            last.backlog = Some(chosen.map(|(_, backlog)| backlog.depth).sum());
        }
        series
    }

    /// How badly messages to `target` with these counts fail now, if they do. An open breaker allows no
    /// attempts that could.
    pub(super) fn severity(&self, target: &ServiceName, counts: &FlowCounts) -> Option<Severity> {
        let is_down = match self.state.services.get(target) {
            Some(service) => {
                service_status(service, &self.state) == ServiceStatus::Critical
                    || self.state.breakers.get(target).is_some_and(|breaker| breaker.is_tripped())
            }
            None => self
                .backlogs
                .as_ref()
                .and_then(|(backlogs, _)| backlogs.get(target))
                .is_some_and(|backlog| backlog.depth > 0),
        };

        let ratio = counts.recent.error_ratio();
        if is_down || ratio >= Some(CRITICAL_RATIO) {
            return Some(Severity::Critical);
        }
        (ratio >= Some(FAILING_RATIO)).then_some(Severity::Warning)
    }

    pub(super) fn service(&self, name: &ServiceName) -> ServiceStats {
        let service = self.state.services.get(name);
        let counts = self.by_target.get(name).copied().unwrap_or_default();
        let backlog =
            self.backlogs.as_ref().map(|(backlogs, _)| backlogs.get(name).copied().unwrap_or_default());
        let breaker = self
            .state
            .breakers
            .get(name)
            .map_or(EffectiveState::Closed, |breaker| effective_state(breaker, self.coverage.end));
        let wait = self.backlogs.as_ref().and_then(|(_, waits)| waits.get(name)).copied();
        let severity = self.severity(name, &counts);
        let bottleneck = match breaker {
            _ if service.is_some_and(|service| service.paused) => None,
            EffectiveState::Closed | EffectiveState::ForcedClosed | EffectiveState::Observe => {
                self.report.bottlenecks.get(name).copied().filter(|_| wait.is_some())
            }
            EffectiveState::Open
            | EffectiveState::ProbeDue
            | EffectiveState::HalfOpen
            | EffectiveState::ForcedOpen => {
                backlog.filter(|backlog| backlog.depth > 0).map(|_| Bottleneck::Breaker)
            }
        };

        ServiceStats {
            name: name.clone(),
            mode: service.map(|service| service.delivery.mode.into_str().to_owned()),
            status: service.map(|service| service_status(service, &self.state).into_str().to_owned()),
            checked: service.is_some_and(|service| service.health_check.kind != CheckKind::None),
            paused: service.is_some_and(|service| service.paused),
            breaker: service.is_some_and(|service| service.is_pushed()).then(|| breaker.to_string()),
            deleted_topic: self.state.deleted_topics.contains_key(name),
            failing: severity.is_some(),
            severity: severity.map(|severity| severity.to_string()),
            unpolled_since: service.and_then(|service| self.polls.unpolled_since(service, &backlog?, wait?)),
            limited_by: bottleneck.zip(service).map(|(limit, service)| describe_limit(limit, service)),
            outbox: self.outboxes.get(name).map(|outbox| outbox_view(name, &outbox, self.coverage.end)),
            traffic: self.traffic(&counts.total),
            backlog: backlog.map(|backlog| backlog.depth),
            oldest_due_seconds: wait.map(|wait| wait.as_secs()),
            dead_letters: backlog.map(|backlog| backlog.dead_letters),
            sparkline: if counts.total.accepted > 0 { self.sparkline(&counts) } else { Vec::new() },
        }
    }

    fn sparkline(&self, counts: &FlowCounts) -> Vec<f64> {
        let steps = self.query.range.steps_per_point();
        let points =
            counts.sparkline.iter().enumerate().map(|(index, accepted)| {
                (*accepted as f64, self.covered(index * steps, steps).as_secs_f64())
            });
        points.filter(|(_, seconds)| *seconds >= 1.0).map(|(accepted, seconds)| accepted / seconds).collect()
    }
}

fn traffic_stats(counts: &Counts, period: Duration) -> TrafficStats {
    TrafficStats {
        accepted: counts.accepted,
        delivered: counts.delivered,
        failed: counts.failed,
        rate: counts.accepted as f64 / period.as_secs_f64().max(1.0),
        error_ratio: counts.error_ratio(),
        p95_ms: counts.p95_ms(),
    }
}
