//! The requests about services.

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;

use crate::breaker::BreakerInput;
use crate::enums::{BodyFormat, DeliveryMode, HealthCheckKind, KeyForm, KeyOrdering};
use crate::id::InstanceId;

/// A service to register, or to update. `{"name", "url"}` is enough.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"name": "inventory", "url": "http://10.0.0.5:9000"})))]
pub struct RegistrationInput {
    /// Its unique name.
    #[cfg_attr(
        feature = "openapi",
        schema(min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$")
    )]
    pub name: String,
    /// Short form for a single instance with this URL.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 2048))]
    pub url: Option<String>,
    /// Version of the service, for information.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub version: Option<String>,
    /// Its instances; those not named here stay as they are.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 1000))]
    pub instances: Vec<InstanceInput>,
    /// How messages are delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delivery: Option<DeliveryInput>,
    /// How failed deliveries are retried.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryInput>,
    /// How instances are checked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health_check: Option<HealthCheckInput>,
    /// How it takes part in transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<TransactionsInput>,
    /// When its circuit breaker opens, and for how long, unless an operator sets something else. Settings left out get the
    /// cluster's defaults.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub breaker: Option<BreakerInput>,
    /// The message types it accepts; all if empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 100))]
    pub message_types: Vec<String>,
    /// Any information for users and tools.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Box<RawValue>>,
    /// Tags for filters.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 50))]
    pub tags: Vec<String>,
    /// Names the manifest that manages it. If left out, an existing service keeps its label.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub label: Option<String>,
    /// Base64 of 24 to 64 bytes, with or without `whsec_` before it. A new service gets this secret instead of a random one. For
    /// an existing service, it must be one of its valid secrets.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
}

/// An instance of a service.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct InstanceInput {
    /// Unique within the service; derived from the URL if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<String>, min_length = 1, max_length = 100, pattern = "^[a-z0-9][a-z0-9._-]*$"))]
    pub id: Option<InstanceId>,
    /// Base URL: `http` or `https`, without credentials, query or fragment.
    #[cfg_attr(
        feature = "openapi",
        schema(example = "http://10.0.0.5:9000", min_length = 1, max_length = 2048)
    )]
    pub url: String,
    /// Share of the deliveries; default 100.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 1000))]
    pub weight: Option<u16>,
}

/// How messages are delivered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeliveryInput {
    /// `push` (the default): the hub calls an instance. `pull`: consumers call `receive`, and the service has no instances, health
    /// check, breaker or rate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mode: Option<DeliveryMode>,
    /// Appended to the instance's URL; default `/messages`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
    /// Timeout of a delivery attempt, in milliseconds; default 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 100, maximum = 300_000))]
    pub timeout_ms: Option<u32>,
    /// Most concurrent attempts from one node. Below this, the hub finds out what the service can take. The default is the nodes'
    /// `delivery.default_max_concurrency`: 10,000, or 200 in a cluster that was founded before version 0.5.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub max_concurrency: Option<u16>,
    /// Additional headers for every delivery. The value `(hidden)` leaves a registered one as it is.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = BTreeMap<String, String>, required = false))]
    pub headers: Option<Headers>,
    /// Seconds after which an undelivered message becomes a dead letter; default 7 days.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_536_000))]
    pub max_age_s: Option<u32>,
    /// Most deliveries a second, from all nodes together; unlimited if left out. Messages above the limit wait, and use up no
    /// attempts.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100_000))]
    pub rate_per_second: Option<u32>,
    /// How the `Idempotency-Key` header is written: `bare` (the default), or `quoted`, as the IETF's draft asks for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<KeyForm>,
    /// `envelope` (the default): the body is the whole message. `content`: it is only the content, and the other fields are `ce-*`
    /// headers, as CloudEvents has them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub body: Option<BodyFormat>,
    /// `skip_dead_letters` (the default of a new service): an ordering key goes on past a dead letter. `strict`: it waits until that
    /// is replayed, replaced or discarded. Applies to messages that are accepted from now on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ordering: Option<KeyOrdering>,
}

/// Names and values of HTTP headers: an object in JSON, whose order the hub keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(pub Vec<(String, String)>);

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

/// How failed deliveries are retried. The delay is `uniform(0, min(cap, base·2^n))`.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RetryInput {
    /// First step in milliseconds; default 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3_600_000))]
    pub base_ms: Option<u32>,
    /// Longest step in milliseconds; default 1 h.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86_400_000))]
    pub cap_ms: Option<u32>,
    /// Retries after the first attempt; default `MAX_RETRIES`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub max_retries: Option<u8>,
    /// Additional status codes (300 to 499) that are retried.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 64))]
    pub retry_on: Vec<u16>,
    /// Status codes (300 to 599) that make a dead letter at once.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "openapi", schema(required = false, max_items = 64))]
    pub never_on: Vec<u16>,
}

/// How instances are checked.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthCheckInput {
    /// `http`, `tcp` (a connection is enough), `ttl` (the instance sends heartbeats) or `none`; default `http` when anything
    /// else is given here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<HealthCheckKind>,
    /// Path for `http`; default `/health`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
    /// Seconds between checks, or between heartbeats; default 10.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3600))]
    pub interval_s: Option<u32>,
    /// Seconds until a check counts as failed; default 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 60))]
    pub timeout_s: Option<u32>,
    /// Successful checks in a row before it is passing; default 2.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub healthy: Option<u8>,
    /// Failed checks or missing heartbeats in a row before it is critical; default 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub unhealthy: Option<u8>,
    /// Seconds after which an instance that stays critical is removed; never if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 2_592_000))]
    pub deregister_after_s: Option<u32>,
    /// Headers of `http` checks; those of deliveries when left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<BTreeMap<String, String>>))]
    pub headers: Option<Headers>,
}

/// How a service takes part in transactions.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"path": "/transactions"})))]
pub struct TransactionsInput {
    /// Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it. Default `/transactions`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
}

/// The next signing secret.
#[derive(Clone, Debug, Default, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({})))]
pub struct SecretInput {
    /// Base64 of 24 to 64 bytes, with or without `whsec_` before it; a random one if left out.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_secret: Option<String>,
}

/// Whether an instance is under maintenance.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"maintenance": true})))]
pub struct MaintenanceInput {
    /// True: no deliveries, whatever the checks say.
    pub maintenance: bool,
}
