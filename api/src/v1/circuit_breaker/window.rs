//! A node's window of calls to a target, as the API shows it.

use hub_core::breaker::{Cause, Counts};
use hub_core::id::{InstanceId, NodeId};
use hub_core::outlier::Cooldown;
use hub_core::port::PeerWindow;
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

/// Whether a node's window is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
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
#[derive(Debug, Serialize, ToSchema)]
pub struct WindowView {
    /// The node.
    pub node_id: u64,
    /// Whether the node's window is known.
    pub status: WindowStatus,
    /// Why the node calls the target unhealthy; absent if it does not.
    pub unhealthy: Option<CauseView>,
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
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resting: Vec<RestView>,
}

/// An instance to which a node sends nothing for a while, although the instance may be healthy.
#[derive(Debug, Serialize, ToSchema)]
pub struct RestView {
    /// The instance.
    pub instance: String,
    /// Until when.
    pub until: Timestamp,
    /// `retry_after`: the instance asked for a pause. `hub_fault`: the node could not call it because of a
    /// fault of its own.
    #[schema(value_type = crate::enums::RestReason)]
    pub reason: &'static str,
}

impl RestView {
    fn new((instance, cooldown): &(InstanceId, Cooldown)) -> Self {
        Self { instance: instance.to_string(), until: cooldown.until, reason: cooldown.cause.into_str() }
    }
}

impl WindowView {
    pub(super) fn new(node: NodeId, window: &PeerWindow) -> Self {
        let (status, live) = match window {
            PeerWindow::Reported(live) => (WindowStatus::Seen, Some(live)),
            PeerWindow::Unused => (WindowStatus::Unused, None),
            PeerWindow::Unreachable => (WindowStatus::Unreachable, None),
        };
        Self {
            node_id: node.0,
            status,
            unhealthy: live.and_then(|live| live.verdict).map(CauseView::from),
            since: live.and_then(|live| live.since),
            counts: live.map(|live| live.window.counts.into()),
            last_success_time: live.and_then(|live| live.window.last_success),
            last_failure_time: live.and_then(|live| live.window.last_failure),
            limit: live.map(|live| live.limit),
            resting: live.map_or_else(Vec::new, |live| live.cooldowns.iter().map(RestView::new).collect()),
        }
    }

    /// Its failures in the window, if they are known.
    pub(super) fn failures(&self) -> u32 {
        self.counts.as_ref().map_or(0, |counts| counts.failures)
    }
}

/// Why a node calls a target unhealthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CauseView {
    /// Too many consecutive failures.
    Consecutive,
    /// Too large a share of failed calls.
    FailureRate,
    /// Too large a share of slow calls.
    SlowRate,
}

impl From<Cause> for CauseView {
    fn from(cause: Cause) -> Self {
        match cause {
            Cause::Consecutive => Self::Consecutive,
            Cause::FailureRate => Self::FailureRate,
            Cause::SlowRate => Self::SlowRate,
        }
    }
}

/// Calls in one window, as one node counted them.
#[derive(Debug, Serialize, ToSchema)]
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

impl From<Counts> for CountsView {
    fn from(counts: Counts) -> Self {
        let Counts { calls, failures, slow, consecutive } = counts;
        Self { calls, failures, slow, consecutive }
    }
}
