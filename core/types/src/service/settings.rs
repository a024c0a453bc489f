//! The settings of a service, as a registration, a manifest, a patch or the flags of a command name them.
//! What is not named is `None`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::value::RawValue;
use serde_with::skip_serializing_none;

use crate::breaker::BreakerInput;
use crate::enums::{BodyFormat, DeliveryMode, HealthCheckKind, KeyForm, KeyOrdering};

/// Settings of a service. Each is optional.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(as = ServiceSettingsInput, example = json!({"delivery": {"max_concurrency": 2}})))]
pub struct ServiceSettings {
    /// Version of the service, for information.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 100))]
    pub version: Option<String>,
    /// How messages are delivered.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<DeliveryInput>))]
    pub delivery: DeliveryInput,
    /// How failed deliveries are retried.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<RetryInput>))]
    pub retry: RetryInput,
    /// How instances are checked.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<HealthCheckInput>))]
    pub health_check: HealthCheckInput,
    /// How it takes part in transactions.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<TransactionsInput>))]
    pub transactions: TransactionsInput,
    /// When its circuit breaker opens, and for how long, unless an operator sets something else. Settings
    /// left out get the cluster's defaults.
    #[serde(default, skip_serializing_if = "is_unset")]
    #[cfg_attr(feature = "openapi", schema(value_type = Option<BreakerInput>))]
    pub breaker: BreakerInput,
    /// The message types it accepts; all if empty.
    #[cfg_attr(feature = "openapi", schema(max_items = 100))]
    pub message_types: Option<Vec<String>>,
    /// Any information for users and tools.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<Object>))]
    pub metadata: Option<Metadata>,
    /// Tags for filters.
    #[cfg_attr(feature = "openapi", schema(max_items = 50))]
    pub tags: Option<Vec<String>>,
}

// The breaker's rates are floats, but JSON has no NaN.
impl Eq for ServiceSettings {}

fn is_unset<T: Default + PartialEq>(section: &T) -> bool {
    *section == T::default()
}

/// How messages are delivered.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct DeliveryInput {
    /// `push` (the default): the hub calls an instance. `pull`: consumers call `receive`, and the service has
    /// no instances, health check, breaker or rate.
    pub mode: Option<DeliveryMode>,
    /// Appended to the instance's URL; default `/messages`.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
    /// Timeout of a delivery attempt, in milliseconds; default 10,000.
    #[cfg_attr(feature = "openapi", schema(minimum = 100, maximum = 300_000))]
    pub timeout_ms: Option<u32>,
    /// Most concurrent attempts from one node. Below this, the hub finds out what the service can take. The
    /// default is the nodes' `delivery.default_max_concurrency`: 10,000, or 200 in a cluster that was founded
    /// before version 0.5.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub max_concurrency: Option<u16>,
    /// Deliveries at a time on one node that the service can always take; default 1. The adaptive limit never
    /// falls below it, but `Retry-After` and the circuit breaker still stop deliveries.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 10_000))]
    pub min_concurrency: Option<u16>,
    /// Additional headers for every delivery. The value `(hidden)` leaves a registered one as it is.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<BTreeMap<String, String>>))]
    pub headers: Option<Headers>,
    /// Seconds after which an undelivered message becomes a dead letter; default 7 days.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_536_000))]
    pub max_age_s: Option<u32>,
    /// Most deliveries a second, from all nodes together; unlimited if left out. Messages above the limit
    /// wait, and use up no attempts. Only a patch may give 0, which lifts the limit that others have set.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100_000))]
    pub rate_per_second: Option<u32>,
    /// Most messages of one tenant that are in progress at a time, in the whole cluster; unlimited if left
    /// out. Its other messages wait. Only a patch may give 0, which lifts the limit that others have set.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 10_000))]
    pub tenant_concurrency: Option<u16>,
    /// How the `Idempotency-Key` header is written: `bare` (the default), or `quoted`, as the IETF's draft
    /// asks for.
    pub idempotency_key: Option<KeyForm>,
    /// `envelope` (the default): the body is the whole message. `content`: it is only the content, and the
    /// other fields are `ce-*` headers, as CloudEvents has them.
    pub body: Option<BodyFormat>,
    /// `skip_dead_letters` (the default of a new service): an ordering key goes on past a dead letter.
    /// `strict`: it waits until that is replayed, replaced or discarded. Applies to messages that are
    /// accepted from now on.
    pub ordering: Option<KeyOrdering>,
}

/// How failed deliveries are retried. The delay is `uniform(0, min(cap, base·2^n))`.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RetryInput {
    /// First step in milliseconds; default 1,000.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3_600_000))]
    pub base_ms: Option<u32>,
    /// Longest step in milliseconds; default 1 h.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 86_400_000))]
    pub cap_ms: Option<u32>,
    /// Retries after the first attempt; default `MAX_RETRIES`.
    #[cfg_attr(feature = "openapi", schema(minimum = 0, maximum = 100))]
    pub max_retries: Option<u8>,
    /// Additional status codes (300 to 499) that are retried.
    #[cfg_attr(feature = "openapi", schema(max_items = 64))]
    pub retry_on: Option<Vec<u16>>,
    /// Status codes (300 to 599) that make a dead letter at once.
    #[cfg_attr(feature = "openapi", schema(max_items = 64))]
    pub never_on: Option<Vec<u16>>,
}

/// How instances are checked.
#[skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthCheckInput {
    /// `http`, `tcp` (a connection is enough), `ttl` (the instance sends heartbeats) or `none`; default
    /// `http` when anything else is given here.
    pub kind: Option<HealthCheckKind>,
    /// Path for `http`; default `/health`.
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
    /// Seconds between checks, or between heartbeats; default 10.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 3600))]
    pub interval_s: Option<u32>,
    /// Seconds until a check counts as failed; default 2.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 60))]
    pub timeout_s: Option<u32>,
    /// Successful checks in a row before it is passing; default 2.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub healthy: Option<u8>,
    /// Failed checks or missing heartbeats in a row before it is critical; default 3.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 100))]
    pub unhealthy: Option<u8>,
    /// Seconds after which an instance that stays critical is removed; never if left out.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 2_592_000))]
    pub deregister_after_s: Option<u32>,
    /// Headers of `http` checks; those of deliveries when left out.
    #[cfg_attr(feature = "openapi", schema(value_type = Option<BTreeMap<String, String>>))]
    pub headers: Option<Headers>,
}

/// How a service takes part in transactions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[cfg_attr(feature = "openapi", schema(example = json!({"path": "/transactions"})))]
pub struct TransactionsInput {
    /// Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it. Default
    /// `/transactions`. Only a service that sets it can vote yes without a `state` in its response.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(min_length = 1, max_length = 1024, pattern = "^/"))]
    pub path: Option<String>,
}

/// Names and values of HTTP headers: an object in JSON, whose order the hub keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Headers(pub Vec<(String, String)>);

impl Serialize for Headers {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, value)| (name, value)))
    }
}

impl<'de> Deserialize<'de> for Headers {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        BTreeMap::deserialize(deserializer).map(|pairs| Self(pairs.into_iter().collect()))
    }
}

/// JSON as it was sent, so that large numbers keep their digits.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Metadata(pub Box<RawValue>);

impl PartialEq for Metadata {
    fn eq(&self, other: &Self) -> bool {
        self.0.get() == other.0.get()
    }
}

/// Declares [`Setting`], each variant with its field in [`ServiceSettings`].
macro_rules! setting_fields {
    ($($variant:ident = $outer:ident $(. $inner:ident)?,)+) => {
        /// A field of [`ServiceSettings`] that has an owner of its own.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        pub enum Setting {
            $(#[doc = concat!("`", stringify!($outer $(. $inner)?), "`")] $variant,)+
        }

        impl Setting {
            /// All settings.
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// Its name in the API, such as `retry.max_retries`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => concat!(stringify!($outer) $(, ".", stringify!($inner))?),)+
                }
            }
        }

        impl ServiceSettings {
            /// Whether both have the same value for the setting, or both have none.
            #[must_use]
            pub fn agrees_on(&self, setting: Setting, other: &Self) -> bool {
                match setting {
                    $(Setting::$variant => self.$outer $(.$inner)? == other.$outer $(.$inner)?,)+
                }
            }

            /// Gives the setting the value that it has in `source`, or none.
            pub fn copy(&mut self, setting: Setting, source: &Self) {
                match setting {
                    $(Setting::$variant => self.$outer $(.$inner)?.clone_from(&source.$outer $(.$inner)?),)+
                }
            }
        }
    };
}

setting_fields! {
    Version = version,
    Mode = delivery.mode,
    Path = delivery.path,
    Timeout = delivery.timeout_ms,
    MaxConcurrency = delivery.max_concurrency,
    MinConcurrency = delivery.min_concurrency,
    Headers = delivery.headers,
    MaxAge = delivery.max_age_s,
    Rate = delivery.rate_per_second,
    TenantConcurrency = delivery.tenant_concurrency,
    IdempotencyKey = delivery.idempotency_key,
    Body = delivery.body,
    Ordering = delivery.ordering,
    RetryBase = retry.base_ms,
    RetryCap = retry.cap_ms,
    MaxRetries = retry.max_retries,
    RetryOn = retry.retry_on,
    NeverOn = retry.never_on,
    CheckKind = health_check.kind,
    CheckPath = health_check.path,
    CheckInterval = health_check.interval_s,
    CheckTimeout = health_check.timeout_s,
    CheckHealthy = health_check.healthy,
    CheckUnhealthy = health_check.unhealthy,
    DeregisterAfter = health_check.deregister_after_s,
    CheckHeaders = health_check.headers,
    TransactionsPath = transactions.path,
    BreakerResetTimeout = breaker.reset_timeout_s,
    BreakerFailureThreshold = breaker.failure_threshold,
    BreakerWindow = breaker.window_s,
    BreakerMinCalls = breaker.min_calls,
    BreakerFailureRate = breaker.failure_rate,
    BreakerSlow = breaker.slow_ms,
    BreakerSlowRate = breaker.slow_rate,
    BreakerSuccessThreshold = breaker.success_threshold,
    BreakerMaxOpen = breaker.max_open_s,
    MessageTypes = message_types,
    Metadata = metadata,
    Tags = tags,
}

impl Setting {
    /// Where it is in a registration, a patch or a service.
    #[must_use]
    pub fn pointer(self) -> String {
        format!("/{}", self.name().replace('.', "/"))
    }

    /// The settings inside an object such as `breaker`.
    pub fn of_section(section: &str) -> impl Iterator<Item = Self> {
        let is_inside = move |name: &str| name.split_once('.').is_some_and(|(outer, _)| outer == section);
        Self::ALL.iter().copied().filter(move |setting| is_inside(setting.name()))
    }
}

impl fmt::Display for Setting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A text is not the name of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("is not a setting of a service")]
pub struct UnknownSetting;

impl FromStr for Setting {
    type Err = UnknownSetting;

    fn from_str(name: &str) -> Result<Self, UnknownSetting> {
        Self::ALL.iter().copied().find(|setting| setting.name() == name).ok_or(UnknownSetting)
    }
}

impl ServiceSettings {
    /// Whether the setting has a value.
    #[must_use]
    pub fn has(&self, setting: Setting) -> bool {
        !self.agrees_on(setting, &Self::default())
    }

    /// The settings that have a value.
    pub fn named(&self) -> impl Iterator<Item = Setting> {
        Setting::ALL.iter().copied().filter(|setting| self.has(*setting))
    }

    /// Removes the values of these settings.
    pub fn unset(&mut self, settings: impl IntoIterator<Item = Setting>) {
        let empty = Self::default();
        for setting in settings {
            self.copy(setting, &empty);
        }
    }

    /// Takes over each value that `other` has.
    pub fn merge(&mut self, other: &Self) {
        for setting in other.named() {
            self.copy(setting, other);
        }
    }
}

/// A change of some settings. In JSON, it is a merge patch (RFC 7396).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingsPatch {
    /// The new values.
    pub set: ServiceSettings,
    /// The settings that are `null`.
    pub unset: BTreeSet<Setting>,
}

impl SettingsPatch {
    /// Makes the change.
    pub fn apply_to(&self, settings: &mut ServiceSettings) {
        settings.unset(self.unset.iter().copied());
        settings.merge(&self.set);
    }

    /// The body that asks for it.
    #[must_use]
    pub fn to_json(&self) -> serde_json::Value {
        let mut body = serde_json::json!(self.set);
        for setting in &self.unset {
            // Indexing creates what is missing, as null.
            setting.name().split('.').fold(&mut body, |object, key| &mut object[key]);
        }
        body
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_patch_writes_null_for_what_it_unsets() {
        let mut patch = SettingsPatch::default();
        patch.set.delivery.max_concurrency = Some(2);
        patch.unset.extend([Setting::Rate, Setting::MaxRetries, Setting::Tags]);

        let expected = json!({
            "delivery": {"max_concurrency": 2, "rate_per_second": null},
            "retry": {"max_retries": null},
            "tags": null,
        });
        assert_eq!(patch.to_json(), expected);
    }
}
