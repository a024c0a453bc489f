//! Statistics as the API shows them.

use std::time::Duration;

use hub_core::id::ServiceName;
use hub_core::stats::Counts;
use hub_core::time::Timestamp;
use hub_types::access::{AccessMode, DenialCount};
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use super::outboxes::OutboxView;
use crate::enums::ServiceStatus;
use crate::v1::circuit_breaker::EffectiveState;
use crate::v1::limited_by::LimitedBy;
use crate::v1::severity::Severity;

/// The traffic of a period.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct StatsView {
    /// The period, and the nodes that have counted.
    pub coverage: StatsCoverage,
    /// The whole period. A publication and each of its copies are messages of their own.
    pub traffic: TrafficStats,
    /// Each minute, or each half hour for `24h`; the oldest first.
    pub series: Vec<StatsPoint>,
    /// Who sends to whom, with all subscriptions: first those that fail, then the busiest; at most 100.
    pub flows: Vec<FlowStats>,
    /// How many flows there are.
    pub flows_total: usize,
    /// What access rules have not allowed, the most frequent first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub denials: Vec<DenialCount>,
    /// The senders and targets in `flows`, by name.
    pub services: Vec<ServiceStats>,
}

/// What statistics cover.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct StatsCoverage {
    /// The start of the range, or of the node that has run longest if that is later.
    pub start: Timestamp,
    /// Now.
    pub end: Timestamp,
    /// All nodes.
    pub nodes: Vec<NodeCoverage>,
    /// True if there were more flows or backlogs than a node keeps. The figures of a single service may then
    /// be too low.
    pub truncated: bool,
}

/// A node's part in the statistics.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct NodeCoverage {
    /// The node.
    pub id: u64,
    /// When it started. What it did before is missing.
    #[schema(required = true)]
    pub started_at: Option<Timestamp>,
    /// The free space for its data folder.
    #[schema(required = true)]
    pub free_disk_bytes: Option<u64>,
    /// Why all its counts are missing.
    #[schema(required = true, example = "does not answer")]
    pub error: Option<String>,
}

/// Messages and attempts.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct TrafficStats {
    /// New messages.
    pub accepted: u64,
    /// Attempts that succeeded.
    pub delivered: u64,
    /// Attempts that failed. A lease that expires is not counted.
    pub failed: u64,
    /// New messages a second.
    pub rate: f64,
    /// The share of the attempts that failed, 0 to 1; null without attempts.
    #[schema(required = true)]
    pub error_ratio: Option<f64>,
    /// The 95th percentile of the attempts' durations, estimated from a histogram, and at most the longest;
    /// null without attempts.
    #[schema(required = true)]
    pub p95_ms: Option<f64>,
}

impl TrafficStats {
    pub(super) fn new(counts: &Counts, period: Duration) -> Self {
        Self {
            accepted: counts.accepted,
            delivered: counts.delivered,
            failed: counts.failed,
            rate: counts.accepted as f64 / period.as_secs_f64().max(1.0),
            error_ratio: counts.error_ratio(),
            p95_ms: counts.p95_ms(),
        }
    }
}

/// One step of a series.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct StatsPoint {
    /// When it began.
    pub start: Timestamp,
    /// Its length. The first and the last step may be shorter than the others.
    pub seconds: f64,
    /// Its messages and attempts.
    pub traffic: TrafficStats,
    /// Open messages: the largest sample, or the present number in the last step; null without a sample.
    #[schema(required = true)]
    pub backlog: Option<u64>,
    /// With `service`: its deliveries in flight. The sum of each node's highest sample; a node takes one each
    /// second.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_flight: Option<u32>,
    /// The same for its adaptive limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_limit: Option<u32>,
}

/// The messages from one sender to one target.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct FlowStats {
    /// A service or, for the copies of publications, their topic.
    #[schema(value_type = String)]
    pub sender: ServiceName,
    /// A service or a topic.
    #[schema(value_type = String)]
    pub target: ServiceName,
    /// True if 5 % of the attempts of this minute and the last failed, or if the target is critical, has an
    /// open breaker, or has a backlog but no registration.
    pub failing: bool,
    /// Set if it is `failing`: `warning` if the only reason is that some attempts failed, fewer than half;
    /// otherwise `critical`.
    pub severity: Option<Severity>,
    /// Set if an access rule has not allowed some of it: `enforce` if it has refused any.
    pub denied: Option<AccessMode>,
    /// The whole period.
    pub traffic: TrafficStats,
}

/// A service or a topic, and the messages to it.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ServiceStats {
    /// Its name.
    #[schema(value_type = String)]
    pub name: ServiceName,
    /// `push`, `pull` or `topic`; absent if it is not registered.
    pub mode: Option<&'static str>,
    /// Its health; absent if it is not registered.
    pub status: Option<ServiceStatus>,
    /// Whether it has a health check.
    pub checked: bool,
    /// Whether its deliveries are paused.
    pub paused: bool,
    /// The state of its circuit breaker; absent unless the hub pushes to it.
    pub breaker: Option<EffectiveState>,
    /// True if the name is that of a topic that was deleted.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub deleted_topic: bool,
    /// As for a flow, but with the messages of all senders.
    pub failing: bool,
    /// As for a flow, but with the messages of all senders.
    pub severity: Option<Severity>,
    /// Set if it pulls and has due messages, but no consumer holds one or has polled in the last 30 seconds:
    /// since when nobody has polled.
    pub unpolled_since: Option<Timestamp>,
    /// Set if a limit keeps its due messages waiting.
    pub limited_by: Option<LimitedBy>,
    /// Set if a relay has reported its outbox.
    pub outbox: Option<OutboxView>,
    /// The whole period.
    pub traffic: TrafficStats,
    /// Its open messages now; null while the store does not answer.
    #[schema(required = true)]
    #[serialize_always]
    pub backlog: Option<u64>,
    /// How long its oldest due message has waited; null if none is due.
    #[schema(required = true)]
    #[serialize_always]
    pub oldest_due_seconds: Option<u64>,
    /// Its dead letters now; null while the store does not answer.
    #[schema(required = true)]
    #[serialize_always]
    pub dead_letters: Option<u64>,
    /// New messages a second, in up to 16 parts of the period; empty if there were none.
    pub sparkline: Vec<f64>,
}

/// A page of services with their traffic.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ServiceStatsPage {
    /// The period, and the nodes that have counted.
    pub coverage: StatsCoverage,
    /// The services and topics.
    pub items: Vec<ServiceStats>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
}
