//! What each node has seen of a breaker's target, and how it has voted.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use strum::{Display, EnumString};

use crate::time::Timestamp;

/// Whether a node's window is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum WindowStatus {
    /// Known.
    Seen,
    /// The node has not called the target since it started.
    Unused,
    /// Unknown: the node did not answer in time.
    Unreachable,
}

/// One node's view of the target, from its own calls. A node stops sending as soon as it calls the target
/// unhealthy. Unless `status` is `seen`, only `node_id` and `status` are present.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WindowView {
    /// The node.
    pub node_id: u64,
    /// Whether the node's window is known.
    #[cfg_attr(feature = "openapi", schema(value_type = WindowStatus))]
    pub status: String,
    /// Why the node calls the target unhealthy; absent if it does not.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<CauseView>))]
    pub unhealthy: Option<String>,
    /// Since when the node has seen failures, if it calls the target unhealthy.
    pub since: Option<Timestamp>,
    /// The node's calls in the window.
    pub counts: Option<CountsView>,
    /// Its newest success.
    pub last_success_time: Option<Timestamp>,
    /// Its newest failure.
    pub last_failure_time: Option<Timestamp>,
    /// Most concurrent deliveries from this node.
    pub limit: Option<u16>,
    /// Instances to which the node sends nothing for a while. To end that, reset the breaker.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resting: Vec<RestView>,
}

/// An instance to which a node sends nothing for a while, although the instance may be healthy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RestView {
    /// The instance.
    pub instance: String,
    /// Until when.
    pub until: Timestamp,
    /// `retry_after`: the instance asked for a pause. `hub_fault`: the node could not call it because of a
    /// fault of its own.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::RestReason))]
    pub reason: String,
}

/// Why a node calls a target unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum CauseView {
    /// Too many consecutive failures.
    Consecutive,
    /// Too large a share of failed calls.
    FailureRate,
    /// Too large a share of slow calls.
    SlowRate,
}

/// Calls in one window, as one node counted them.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CountsView {
    /// All calls whose result says something about the target.
    pub calls: u32,
    /// Calls that failed or were throttled.
    pub failures: u32,
    /// Calls that took too long.
    pub slow: u32,
    /// Failures since the last success.
    pub consecutive: u32,
}

/// A vote for or against opening the breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum StandView {
    /// The target is unhealthy.
    Unhealthy,
    /// The target is healthy: the node objects to opening.
    Healthy,
}

/// One node's vote on the target.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct VoteView {
    /// The node.
    pub node_id: u64,
    /// A vote for or against opening the breaker.
    #[cfg_attr(feature = "openapi", schema(value_type = StandView))]
    pub stand: String,
    /// Why the node votes for opening.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<CauseView>))]
    pub cause: Option<String>,
    /// When the node voted.
    pub at: Timestamp,
    /// The first failure behind a vote for opening, or the newest success behind a vote against it.
    pub since: Option<Timestamp>,
    /// The calls behind the vote.
    pub counts: CountsView,
}
