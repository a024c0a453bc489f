//! A service as the API shows it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::ServiceSettings;
use crate::breaker::BreakerSettings;
use crate::id::ServiceName;
use crate::time::Timestamp;

/// A service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceView {
    /// Its unique name.
    #[cfg_attr(feature = "openapi", schema(example = "inventory"))]
    pub name: String,
    /// Version of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its health: that of its healthiest instances.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ServiceStatus))]
    pub status: String,
    /// Whether deliveries are paused.
    pub paused: bool,
    /// Why; absent if they are not, or if an older version did not write it down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<ServicePause>,
    /// Whether so few instances look healthy that all are used: the fault may be the hub's.
    pub protected: bool,
    /// Its instances.
    pub instances: Vec<InstanceView>,
    /// How messages are delivered.
    pub delivery: DeliveryView,
    /// How failed deliveries are retried.
    pub retry: RetryView,
    /// How instances are checked.
    pub health_check: HealthCheckView,
    /// How it takes part in transactions.
    pub transactions: TransactionsView,
    /// The circuit breaker settings that it registered with; absent if it uses the cluster's defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breaker: Option<BreakerSettings>,
    /// The message types it accepts; all if empty.
    pub message_types: Vec<String>,
    /// Any information for users and tools.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// Tags for filters.
    pub tags: Vec<String>,
    /// Names the manifest that manages it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Who has set each setting, such as `retry.max_retries`: `registration`, `manifest` or `operator`. Any
    /// other has its default, or was set before version 0.6.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub owners: Option<BTreeMap<String, String>>,
    /// By owner: the values that another owner overrides, in the form of a registration's settings. They
    /// apply again when the other unsets its own.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(value_type = Object, required = false))]
    pub overridden: BTreeMap<String, ServiceSettings>,
    /// Log index of its last change; also sent as `ETag`.
    pub revision: u64,
    /// When it was first registered.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub created_at: Timestamp,
    /// When it last changed, apart from its health.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub updated_at: Timestamp,
}

/// An instance of a service.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceView {
    /// Unique within the service.
    pub id: String,
    /// Base URL.
    pub url: String,
    /// Share of the deliveries.
    pub weight: u16,
    /// The weight that each owner has given it. That of the highest owner applies.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub weights: BTreeMap<String, u16>,
    /// The result of the checks.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::HealthView))]
    pub health: String,
    /// Whether an operator has put it into maintenance.
    pub maintenance: bool,
    /// When `health` last changed.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub health_since: Timestamp,
    /// When it was first registered.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub registered_at: Timestamp,
}

/// Why deliveries to a service are paused.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServicePause {
    /// `asked`: somebody paused them. `gone`: an instance answered 410; they go on when the service registers
    /// again.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::PauseReason))]
    pub reason: String,
    /// Who paused them, or the instance that answered 410.
    pub by: String,
    /// What they said about it (`Hub-Reason`), or the message that got the 410.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comment: Option<String>,
    /// Since when.
    #[cfg_attr(feature = "openapi", schema(value_type = String, format = DateTime))]
    pub since: Timestamp,
}

/// How messages are delivered.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeliveryView {
    /// `push`, `pull`, or `topic` for a topic.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::ServiceMode))]
    pub mode: String,
    /// Appended to the instance's URL.
    pub path: String,
    /// Timeout of a delivery attempt, in milliseconds.
    pub timeout_ms: u32,
    /// Most concurrent attempts from one node.
    pub max_concurrency: u16,
    /// The lowest adaptive limit on one node; 1 if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min_concurrency: Option<u16>,
    /// Additional headers for every delivery. Others than the service itself and operators see `(hidden)`
    /// instead of the values.
    pub headers: BTreeMap<String, String>,
    /// Seconds after which an undelivered message becomes a dead letter; the hub's setting if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_s: Option<u32>,
    /// Most deliveries a second, from all nodes together; unlimited if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    /// Most messages of one tenant that are in progress at a time, in the whole cluster; unlimited if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant_concurrency: Option<u16>,
    /// How the `Idempotency-Key` header is written: `bare` or `quoted`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::KeyForm))]
    pub idempotency_key: String,
    /// What the body of a pushed message holds: `envelope` or `content`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::BodyFormat, required = false))]
    pub body: String,
    /// What a dead letter does to its ordering key: `skip_dead_letters` or `strict`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::KeyOrdering, required = false))]
    pub ordering: String,
}

/// How failed deliveries are retried.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RetryView {
    /// First step in milliseconds.
    pub base_ms: u32,
    /// Longest step in milliseconds.
    pub cap_ms: u32,
    /// Retries after the first attempt; the hub's setting if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_retries: Option<u8>,
    /// Additional status codes that are retried.
    pub retry_on: Vec<u16>,
    /// Status codes that make a dead letter at once.
    pub never_on: Vec<u16>,
}

/// How instances are checked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthCheckView {
    /// `http`, `tcp`, `ttl` or `none`.
    #[cfg_attr(feature = "openapi", schema(value_type = crate::enums::HealthCheckKind))]
    pub kind: String,
    /// Path for `http`.
    pub path: String,
    /// Seconds between checks, or between heartbeats.
    pub interval_s: u32,
    /// Seconds until a check counts as failed.
    pub timeout_s: u32,
    /// Successful checks in a row before it is passing.
    pub healthy: u8,
    /// Failed checks or missing heartbeats in a row before it is critical.
    pub unhealthy: u8,
    /// Seconds after which an instance that stays critical is removed; never if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deregister_after_s: Option<u32>,
    /// Headers of `http` checks; those of deliveries if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<BTreeMap<String, String>>,
}

/// How a service takes part in transactions.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TransactionsView {
    /// Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it.
    pub path: String,
}

/// A service that was registered or updated.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RegisteredView {
    /// The service as it is now.
    pub service: ServiceView,
    /// Its revision, for `If-Match`.
    pub revision: u64,
    /// Signs its deliveries (Standard Webhooks). Shown only in this answer, and only if the hub made it for a
    /// new service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(example = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"))]
    pub secret: Option<String>,
    /// One sentence for each setting that was accepted, but cannot take effect.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub warnings: Vec<String>,
}

/// A page of services, sorted by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServicePage {
    /// The services.
    pub items: Vec<ServiceView>,
    /// The `delivery.max_concurrency` of a registration that names none.
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub default_max_concurrency: u16,
    /// Always true. Without it, `apply` of 0.6 would not claim a manifest's settings. Version 0.8 removes it.
    #[serde(default)]
    #[cfg_attr(feature = "openapi", schema(required = false))]
    pub records_owners: bool,
    /// Where the next page starts; null at the end.
    #[cfg_attr(feature = "openapi", schema(required = true))]
    pub next_cursor: Option<String>,
}

/// The services that match the filter, at one log index.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServicesWatch {
    /// The `index` for the next call; also the `id` of an event.
    pub index: u64,
    /// The services, sorted by name.
    pub items: Vec<ServiceView>,
}

/// What has changed since the event before.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ServiceChanges {
    /// The log index; also the `id` of the event.
    pub index: u64,
    /// Services that are new or have changed, sorted by name.
    pub changed: Vec<ServiceView>,
    /// The names of services that are gone, or no longer match the filter.
    #[cfg_attr(feature = "openapi", schema(value_type = Vec<String>))]
    pub removed: Vec<ServiceName>,
}

/// A new signing secret.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SecretView {
    /// The secret. Shown only in this answer.
    #[cfg_attr(feature = "openapi", schema(example = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"))]
    pub secret: String,
    /// Until when deliveries are also signed with the previous secrets; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous_valid_until: Option<Timestamp>,
    /// The service's revision.
    pub revision: u64,
}
