//! The history of a breaker: what changed it, when, why, and by whom.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;
use strum::{Display, EnumString};

use crate::time::Timestamp;

/// Why a breaker changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EventWhy {
    /// More nodes voted the target unhealthy than objected.
    Votes,
    /// The same in mode `observe`: the breaker would have opened.
    WouldOpen,
    /// A node was allowed to send the probe.
    ProbeGranted,
    /// Enough probes succeeded.
    ProbesSucceeded,
    /// A probe failed.
    ProbeFailed,
    /// A probe was throttled.
    ProbeThrottled,
    /// The probe's lease ended without a result.
    LeaseEnded,
    /// An operator set `mode`.
    ModeSet,
    /// `mode` expired.
    ModeEnded,
    /// An operator closed the breaker and zeroed its counters.
    Reset,
    /// An operator changed the breaker's settings.
    Configured,
}

/// Who changed a breaker.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Display, EnumString)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "snake_case")]
pub enum EventSource {
    /// The nodes together.
    Cluster,
    /// The node `node_id`.
    Node,
    /// The operator `actor`.
    Operator,
}

/// One change of a breaker.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerEvent {
    /// When it happened.
    pub at: Timestamp,
    /// The breaker's epoch after the change.
    pub epoch: u64,
    /// The state before.
    #[cfg_attr(feature = "openapi", schema(value_type = super::StateView))]
    pub from: String,
    /// The state after.
    #[cfg_attr(feature = "openapi", schema(value_type = super::StateView))]
    pub to: String,
    /// Why.
    #[cfg_attr(feature = "openapi", schema(value_type = EventWhy))]
    pub why: String,
    /// The mode that was set, or that ended.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<super::ModeView>))]
    pub mode: Option<String>,
    /// Number of nodes that voted the target unhealthy.
    pub unhealthy: Option<u32>,
    /// Number of nodes that objected.
    pub objections: Option<u32>,
    /// By whom.
    #[cfg_attr(feature = "openapi", schema(value_type = EventSource))]
    pub by: String,
    /// The node.
    pub node_id: Option<u64>,
    /// The operator.
    pub actor: Option<String>,
    /// Why, in the operator's words.
    pub reason: Option<String>,
}

/// The last changes of a breaker, at most 100, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct BreakerEvents {
    /// The changes.
    pub items: Vec<BreakerEvent>,
}
