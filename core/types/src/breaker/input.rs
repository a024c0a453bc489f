//! The requests about circuit breakers.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use crate::time::Timestamp;

/// Why to set a mode, and for how long.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"reason": "the provider is down"})))]
pub struct ModeInput {
    /// The reason for the audit log, 1 to 200 bytes.
    #[cfg_attr(feature = "openapi", schema(value_type = String, required = true, min_length = 1, max_length = 200))]
    pub reason: Option<String>,
    /// When the mode ends, at most 30 days from now; default: in an hour.
    pub until: Option<Timestamp>,
}

/// Why to reset a breaker, or to return it to automatic mode.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"reason": "deployed the fix"})))]
pub struct ResetInput {
    /// The reason for the audit log, 1 to 200 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub reason: Option<String>,
}

/// The settings of one service's breaker. Those left out get their current defaults. `{}` (or only a reason)
/// removes the service's own settings.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"failure_threshold": 3, "slow_ms": 2000})))]
pub struct BreakerConfigInput {
    /// The reason for the audit log, 1 to 200 bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 200))]
    pub reason: Option<String>,
    /// The settings.
    #[serde(flatten)]
    #[cfg_attr(feature = "openapi", schema(inline))]
    pub settings: BreakerInput,
}

/// Settings of the service's circuit breaker.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"failure_threshold": 3, "slow_ms": 2000})))]
pub struct BreakerInput {
    /// How long the breaker first stays open, in seconds; default 60.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3_600))]
    pub reset_timeout_s: Option<u32>,
    /// Consecutive failures that make a node call the target unhealthy; default 5. A 500 or a timeout counts
    /// once for each message.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1_000))]
    pub failure_threshold: Option<u32>,
    /// Window over which rates are measured, in seconds; default 30.
    #[cfg_attr(feature = "openapi", schema(minimum = 10, maximum = 600))]
    pub window_s: Option<u32>,
    /// Minimum number of calls in the window before rates count; default 20.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub min_calls: Option<u32>,
    /// Share of failed calls in the window that makes a node call the target unhealthy, in steps of 0.001;
    /// default 0.5. A 500, a timeout or a 429 does not count as failed here.
    #[cfg_attr(feature = "openapi", schema(minimum = 0.001, maximum = 1))]
    pub failure_rate: Option<f64>,
    /// A call that takes longer than this is slow, in milliseconds. By default, no call is slow.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 300_000))]
    pub slow_ms: Option<u32>,
    /// Share of slow calls in the window that makes a node call the target unhealthy, in steps of 0.001;
    /// default 0.8.
    #[cfg_attr(feature = "openapi", schema(minimum = 0.001, maximum = 1))]
    pub slow_rate: Option<f64>,
    /// Probes that must succeed before the breaker closes; default 2.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub success_threshold: Option<u32>,
    /// The longest time the breaker stays open, in seconds, not less than `reset_timeout_s`; default 900.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86_400))]
    pub max_open_s: Option<u32>,
}
