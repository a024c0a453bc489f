//! The body of a registration, with the settings that version 0.5 had.
//!
//! These types are released, and a new field would break the programs that name all fields. So they are kept
//! apart from the hub's own, which grow. To send a newer setting, write the body as JSON.
#![expect(missing_docs, reason = "the OpenAPI document describes each field under the same name")]

use hub_types::breaker::BreakerInput;
use hub_types::enums::{BodyFormat, DeliveryMode, HealthCheckKind, KeyForm, KeyOrdering};
use hub_types::service::InstanceInput;
use hub_types::service_settings::{Headers, TransactionsInput};
use serde::Serialize;
use serde_json::value::RawValue;

/// A service to register, or to update. `{"name", "url"}` is enough.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RegistrationInput {
    pub name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub url: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub instances: Vec<InstanceInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<DeliveryInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheckInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionsInput>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breaker: Option<BreakerInput>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub message_types: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub tags: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
}

/// How messages are delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct DeliveryInput {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<DeliveryMode>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_concurrency: Option<u16>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Headers>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<KeyForm>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<BodyFormat>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering: Option<KeyOrdering>,
}

/// How failed deliveries are retried. The delay is `uniform(0, min(cap, base·2^n))`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct RetryInput {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub base_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cap_ms: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_retries: Option<u8>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub retry_on: Vec<u16>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub never_on: Vec<u16>,
}

/// How instances are checked.
#[derive(Clone, Debug, Default, Serialize)]
pub struct HealthCheckInput {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<HealthCheckKind>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub interval_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub healthy: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unhealthy: Option<u8>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deregister_after_s: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<Headers>,
}
