//! Statistics as the API shows them.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::access::DenialCount;
use crate::id::ServiceName;
use crate::relay::OutboxView;
use crate::time::Timestamp;

/// The traffic of a period.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatsView {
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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub denials: Vec<DenialCount>,
    /// The senders and targets in `flows`, by name.
    pub services: Vec<ServiceStats>,
}

/// What statistics cover.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatsCoverage {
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
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NodeCoverage {
    /// The node.
    pub id: u64,
    /// When it started. What it did before is missing.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub started_at: Option<Timestamp>,
    /// The free space for its data folder.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub free_disk_bytes: Option<u64>,
    /// Why all its counts are missing.
    #[cfg_attr(feature = "openapi", schema(required = true, example = "does not answer"))]
    pub error: Option<String>,
}

/// Messages and attempts.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TrafficStats {
    /// New messages.
    pub accepted: u64,
    /// Attempts that succeeded.
    pub delivered: u64,
    /// Attempts that failed. A lease that expires is not counted.
    pub failed: u64,
    /// New messages a second.
    pub rate: f64,
    /// The share of the attempts that failed, 0 to 1; null without attempts.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub error_ratio: Option<f64>,
    /// The 95th percentile of the attempts' durations, estimated from a histogram, and at most the longest;
    /// null without attempts.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub p95_ms: Option<f64>,
}

/// One step of a series.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct StatsPoint {
    /// When it began.
    pub start: Timestamp,
    /// Its length. The first and the last step may be shorter than the others.
    pub seconds: f64,
    /// Its messages and attempts.
    pub traffic: TrafficStats,
    /// Open messages: the largest sample, or the present number in the last step; null without a sample.
    #[cfg_attr(feature = "openapi", schema(required = true))]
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
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct FlowStats {
    /// A service or, for the copies of publications, their topic.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub sender: ServiceName,
    /// A service or a topic.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub target: ServiceName,
    /// True if 5 % of the attempts of this minute and the last failed, or if the target is critical, has an
    /// open breaker, or has a backlog but no registration.
    pub failing: bool,
    /// Set if it is `failing`: `warning` if the only reason is that some attempts failed, fewer than half;
    /// otherwise `critical`.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::overview::Severity>))]
    pub severity: Option<String>,
    /// Set if an access rule has not allowed some of it: `enforce` if it has refused any.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::AccessMode>))]
    pub denied: Option<String>,
    /// The whole period.
    pub traffic: TrafficStats,
}

/// A service or a topic, and the messages to it.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceStats {
    /// Its name.
    #[cfg_attr(feature = "openapi", schema(value_type = String))]
    pub name: ServiceName,
    /// `push`, `pull` or `topic`; absent if it is not registered.
    pub mode: Option<String>,
    /// Its health; absent if it is not registered.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::ServiceStatus>))]
    pub status: Option<String>,
    /// Whether it has a health check.
    pub checked: bool,
    /// Whether its deliveries are paused.
    pub paused: bool,
    /// The state of its circuit breaker; absent unless the hub pushes to it.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::breaker::EffectiveState>))]
    pub breaker: Option<String>,
    /// True if the name is that of a topic that was deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted_topic: bool,
    /// As for a flow, but with the messages of all senders.
    pub failing: bool,
    /// As for a flow, but with the messages of all senders.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::overview::Severity>))]
    pub severity: Option<String>,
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
    #[cfg_attr(feature = "openapi", schema(required = true))]
    #[serialize_always]
    pub backlog: Option<u64>,
    /// How long its oldest due message has waited; null if none is due.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    #[serialize_always]
    pub oldest_due_seconds: Option<u64>,
    /// Its dead letters now; null while the store does not answer.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    #[serialize_always]
    pub dead_letters: Option<u64>,
    /// New messages a second, in up to 16 parts of the period; empty if there were none.
    pub sparkline: Vec<f64>,
}

/// The limit that keeps due messages of a service waiting.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LimitedBy {
    /// Which limit it is.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::DeliveryLimit))]
    pub limit: String,
    /// The limit and what raises it, in one sentence.
    pub explanation: String,
    /// A command that raises it, or shows more.
    #[cfg_attr(
        feature = "openapi",
        schema(example = "message-hub services limit orders --max-concurrency 400")
    )]
    pub action: String,
}

/// A page of services with their traffic.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceStatsPage {
    /// The period, and the nodes that have counted.
    pub coverage: StatsCoverage,
    /// The services and topics.
    pub items: Vec<ServiceStats>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}
