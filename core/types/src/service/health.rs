//! The health of services and their instances, as the API shows it.

use serde::{Deserialize, Serialize};
use serde_with::skip_serializing_none;

use super::ServicePause;
use crate::message::AttemptView;
use crate::time::Timestamp;

/// Health of a service and each of its instances.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceHealth {
    /// The service.
    pub service: String,
    /// Its health.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ServiceStatus))]
    pub status: String,
    /// Whether it has a health check. If not, `passing` says only that its circuit breaker has not opened.
    /// Absent before 0.6.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub checked: bool,
    /// The state of its circuit breaker. Only a service that the hub pushes to has one.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::breaker::EffectiveState>))]
    pub breaker: Option<String>,
    /// When an attempt last succeeded; absent if no running node remembers one.
    pub last_delivery_at: Option<Timestamp>,
    /// When an attempt last failed; absent if no running node remembers one.
    pub last_failure_at: Option<Timestamp>,
    /// When a consumer last asked for messages; absent if no running node remembers that.
    pub last_poll_at: Option<Timestamp>,
    /// Whether so few instances look healthy that all are used, except those under maintenance.
    pub protected: bool,
    /// Deliveries are paused.
    pub paused: bool,
    /// Why; absent if they are not, or if an older version did not write it down.
    pub pause: Option<ServicePause>,
    /// The instances.
    pub instances: Vec<InstanceHealth>,
}

/// Health of an instance.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceHealth {
    /// The instance.
    pub id: String,
    /// Its base URL.
    pub url: String,
    /// The result of the checks. Without checks, `critical` while the circuit breaker is open.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::HealthView))]
    pub health: String,
    /// Whether an operator has put it into maintenance.
    pub maintenance: bool,
    /// When `health` changed last.
    pub health_since: Timestamp,
    /// The node that checks it; absent when the service has no check, or while no node does.
    pub checked_by: Option<u64>,
    /// The last check; absent before the first one, or if it is not known.
    pub last_check: Option<InstanceCheck>,
    /// Why the last check is not known: the node that makes the checks did not report it.
    #[cfg_attr(feature = "openapi", schema(example = "node 2 does not answer"))]
    pub last_check_missing: Option<String>,
    /// Present if it gets no deliveries for a while, although it may be healthy.
    pub resting: Option<InstanceRest>,
}

/// Why an instance gets no deliveries for a while. To end that, reset the circuit breaker.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceRest {
    /// Until when.
    pub until: Timestamp,
    /// `retry_after`: the instance asked for a pause. `hub_fault`: a node could not call it because of a
    /// fault of its own.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::RestReason))]
    pub reason: String,
}

/// One check of an instance.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceCheck {
    /// When it ended.
    pub at: Timestamp,
    /// How long it took, in milliseconds.
    pub took_ms: u32,
    /// The result of this check alone, before thresholds; absent if the check failed because of the hub
    /// itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<crate::enums::HealthView>))]
    pub result: Option<String>,
    /// The status code, or why there was none.
    #[cfg_attr(feature = "openapi", schema(example = "answered 200"))]
    pub detail: String,
}

/// Summary of a service's health.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthSummary {
    /// The service.
    pub service: String,
    /// Its health.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ServiceStatus))]
    pub status: String,
    /// Whether so few instances look healthy that all are used.
    pub protected: bool,
    /// Deliveries are paused.
    pub paused: bool,
    /// Why; absent if they are not, or if an older version did not write it down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<ServicePause>,
    /// How it gets its messages. Only with `push` does it have instances.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ServiceMode))]
    pub mode: String,
    /// Whether its instances are checked. If not, only the circuit breaker shows whether they work.
    pub checked: bool,
    /// Instances that may get deliveries.
    pub available: usize,
    /// All instances.
    pub total: usize,
}

/// Health of the services, sorted by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthSummaryPage {
    /// The services.
    pub items: Vec<HealthSummary>,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}

/// The instances that may be called.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RoutesView {
    /// The service.
    pub service: String,
    /// Whether so few instances look healthy that all are shown.
    pub protected: bool,
    /// The instances, healthy ones first.
    pub instances: Vec<Route>,
}

/// An instance that may be called.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Route {
    /// The instance.
    pub id: String,
    /// Its base URL.
    pub url: String,
    /// Its share of the calls.
    pub weight: u16,
    /// The result of the checks.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::HealthView))]
    pub health: String,
}

/// The result of a test message.
#[skip_serializing_none]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TestView {
    /// The test message.
    pub message_id: String,
    /// Its state when the wait ended.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::MessageStatus))]
    pub status: String,
    /// The attempt; absent if there was none, because deliveries are paused or no instance can get them.
    pub attempt: Option<AttemptView>,
    /// Why there was no attempt, or what was wrong with it.
    pub error: Option<String>,
}
