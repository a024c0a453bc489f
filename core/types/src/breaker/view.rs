//! Circuit breakers as the API shows them.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use strum::{Display, EnumString};

use super::{VoteView, WindowView};
use crate::time::Timestamp;

/// The state of a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StateView {
    /// Deliveries go out.
    Closed,
    /// No deliveries go out: messages wait, and use up no attempts.
    Open,
    /// One delivery at a time goes out, from one node.
    HalfOpen,
}

/// Who decides whether deliveries go out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum ModeView {
    /// The cluster, from what its nodes see.
    Auto,
    /// An operator: no deliveries go out.
    ForcedOpen,
    /// An operator: all deliveries go out, whatever nodes see.
    ForcedClosed,
    /// All deliveries go out; the breaker only records what it would have done.
    Observe,
}

/// State and mode combined, at this moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EffectiveState {
    /// Deliveries go out.
    Closed,
    /// No deliveries go out before `retry_at`.
    Open,
    /// `retry_at` has passed: the first node that holds a due message may send it as a probe.
    ProbeDue,
    /// One delivery at a time goes out, from one node.
    HalfOpen,
    /// No deliveries go out: an operator holds the breaker open.
    ForcedOpen,
    /// All deliveries go out: an operator holds the breaker closed.
    ForcedClosed,
    /// All deliveries go out; the breaker only records what it would have done.
    Observe,
}

/// A service's breaker.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerView {
    /// The service.
    #[cfg_attr(feature = "openapi", schema(example = "inventory"))]
    pub service: String,
    /// The state agreed by the cluster.
    #[cfg_attr(feature = "openapi", schema(value_type = StateView))]
    pub state: String,
    /// What applies at this moment, from `state`, `mode` and the time.
    #[cfg_attr(feature = "openapi", schema(value_type = EffectiveState))]
    pub effective_state: String,
    /// When the next delivery may be tried; absent while the breaker is closed.
    pub retry_at: Option<Timestamp>,
    /// When the breaker opened; absent while it is closed.
    pub opened_at: Option<Timestamp>,
    /// Who decides whether deliveries go out.
    #[cfg_attr(feature = "openapi", schema(value_type = ModeView))]
    pub mode: String,
    /// When the mode ends and `auto` applies again.
    pub mode_until: Option<Timestamp>,
    /// The operator who set the current mode.
    pub actor: Option<String>,
    /// Why, in the operator's words.
    pub reason: Option<String>,
    /// Failures in the evidence that decided the last transition.
    pub failure_count: u32,
    /// Openings without a long enough healthy period in between. Each one makes the next last longer.
    pub trip_count: u32,
    /// Newest failure that was reported.
    pub last_failure_time: Option<Timestamp>,
    /// Newest success that was reported.
    pub last_success_time: Option<Timestamp>,
    /// Rises with each change; also sent as `ETag`. 0: the breaker has never changed.
    pub epoch: u64,
}

/// Breakers, by service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerPage {
    /// The breakers.
    pub items: Vec<BreakerView>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}

/// The breakers that have ever changed and match the filter, at one log index.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakersWatch {
    /// The `index` for the next call; also the `id` of an event.
    pub index: u64,
    /// The breakers, sorted by service.
    pub items: Vec<BreakerView>,
}

/// A service's breaker with the evidence behind its state.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerDetail {
    /// The breaker.
    #[serde(flatten)]
    pub breaker: BreakerView,
    /// When the breaker opens, and for how long.
    pub config: BreakerConfigView,
    /// The nodes' votes on the target, while the breaker is closed. A node without traffic to the target has
    /// no vote.
    pub votes: Vec<VoteView>,
    /// When the votes are counted.
    pub decide_at: Option<Timestamp>,
    /// The current probe, while the breaker is half open.
    pub probe: Option<ProbeView>,
    /// Probes that succeeded since the last failure.
    pub successes: u32,
    /// Each node's current view of the target, sorted by node. Nodes that do not answer are listed, too.
    pub windows: Vec<WindowView>,
    /// Failures in the windows of the nodes that answered.
    pub live_failure_count: u32,
    /// The messages for the target; absent while the message store does not answer.
    pub backlog: Option<BreakerBacklog>,
}

/// When a breaker opens, and for how long.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerConfigView {
    /// Whether an operator set these settings.
    pub own: bool,
    /// Whether the service registered with breaker settings. They apply unless an operator set others. If
    /// neither did, the cluster's defaults apply.
    pub registered: bool,
    /// The settings.
    #[serde(flatten)]
    pub settings: BreakerSettings,
}

/// The settings of a breaker.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerSettings {
    /// How long the breaker first stays open, in seconds.
    pub reset_timeout_s: u32,
    /// Consecutive failures that make a node call the target unhealthy. A 500 or a timeout counts once for
    /// each message.
    pub failure_threshold: u32,
    /// Window over which rates are measured, in seconds.
    pub window_s: u32,
    /// Minimum number of calls in the window before rates count.
    pub min_calls: u32,
    /// Share of failed calls in the window that makes a node call the target unhealthy.
    /// A 500, a timeout or a 429 does not count as failed here.
    #[cfg_attr(feature = "openapi", schema(example = 0.5))]
    pub failure_rate: f64,
    /// A call that takes longer than this is slow, in milliseconds. If absent, no call is slow.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slow_ms: Option<u32>,
    /// Share of slow calls in the window that makes a node call the target unhealthy.
    #[cfg_attr(feature = "openapi", schema(example = 0.8))]
    pub slow_rate: f64,
    /// Probes that must succeed before the breaker closes.
    pub success_threshold: u32,
    /// The longest time the breaker stays open, in seconds.
    pub max_open_s: u32,
}

/// The one delivery that a half-open breaker lets through.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ProbeView {
    /// The node that may send it.
    pub node_id: u64,
    /// When the node was allowed to send it.
    pub granted_at: Timestamp,
    /// When its lease ends, whether or not a result was reported.
    pub lease_until: Timestamp,
}

/// The messages for the target, from counters that may lag slightly.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerBacklog {
    /// Messages that wait. Behind an open breaker they use up no attempts.
    pub waiting: u64,
    /// Messages being delivered.
    pub in_flight: u64,
    /// When the oldest of these messages was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Timestamp>,
}
