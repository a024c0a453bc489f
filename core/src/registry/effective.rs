//! Between the settings that somebody has named, and the complete values that a service works with.
//!
//! A stored service holds only what was named. So the defaults here are part of its format: to change one is
//! a change of the state machine.

use std::sync::Arc;

use hub_types::enums;
use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, Metadata, RetryInput, ServiceSettings, Setting,
    TransactionsInput,
};
use serde_json::value::RawValue;

use super::{
    BodyFormat, CheckKind, DeliveryMode, DeliverySettings, HealthCheck, KeyFormat, KeyOrdering,
    OwnedSettings, Registration, Service,
};
use crate::breaker;
use crate::delivery::RetryPolicy;

/// Converts both ways between an enum of the API and its twin in the registry.
macro_rules! twins {
    ($($api:ident, $own:ident { $($variant:ident),+ })+) => {$(
        impl From<enums::$api> for $own {
            fn from(value: enums::$api) -> Self {
                match value { $(enums::$api::$variant => Self::$variant,)+ }
            }
        }

        impl From<$own> for enums::$api {
            fn from(value: $own) -> Self {
                match value { $($own::$variant => Self::$variant,)+ }
            }
        }
    )+};
}

twins! {
    KeyOrdering, KeyOrdering { SkipDeadLetters, Strict }
    BodyFormat, BodyFormat { Envelope, Content }
    KeyForm, KeyFormat { Bare, Quoted }
    HealthCheckKind, CheckKind { Http, Tcp, Ttl, None }
}

impl Registration {
    /// The registration with the values that apply among `owned`, and the defaults for all others.
    #[must_use]
    pub fn with_settings(self, owned: &OwnedSettings) -> Self {
        let applied = owned.applied();
        // Without settings of its own, a breaker follows the cluster's defaults when they change.
        let has_breaker = Setting::of_section("breaker").any(|setting| applied.has(setting));

        let mut settings = owned.defaults.clone();
        settings.merge(&applied);
        let ServiceSettings {
            version,
            delivery,
            retry,
            health_check,
            transactions,
            breaker,
            message_types,
            metadata,
            tags,
        } = settings;

        Self {
            version: version.map(Arc::from),
            delivery: delivery.into(),
            retry: retry.into(),
            health_check: health_check.into(),
            breaker: has_breaker.then(|| breaker::Config::default().with(&breaker)),
            transactions_path: transactions.path.map(Arc::from),
            message_types: message_types.into_iter().flatten().map(Arc::from).collect(),
            metadata: metadata.map(|json| json.0.get().into()),
            tags: tags.into_iter().flatten().map(Arc::from).collect(),
            ..self
        }
    }
}

impl From<DeliveryInput> for DeliverySettings {
    fn from(input: DeliveryInput) -> Self {
        let defaults = Self::default();

        Self {
            mode: match input.mode {
                None | Some(enums::DeliveryMode::Push) => DeliveryMode::Push,
                Some(enums::DeliveryMode::Pull) => DeliveryMode::Pull,
            },
            path: input.path.map_or(defaults.path, Arc::from),
            timeout_ms: input.timeout_ms.unwrap_or(defaults.timeout_ms),
            max_concurrency: input.max_concurrency.unwrap_or(defaults.max_concurrency),
            min_concurrency: input.min_concurrency.filter(|floor| *floor != 1),
            headers: input.headers.map(shared_pairs).unwrap_or_default(),
            max_age_s: input.max_age_s,
            rate_per_second: input.rate_per_second.filter(|rate| *rate != 0),
            tenant_concurrency: input.tenant_concurrency.filter(|limit| *limit != 0),
            idempotency_key: input.idempotency_key.map_or(defaults.idempotency_key, Into::into),
            body: input.body.map_or(defaults.body, Into::into),
            ordering: input.ordering.map_or(defaults.ordering, Into::into),
        }
    }
}

impl From<RetryInput> for RetryPolicy {
    fn from(input: RetryInput) -> Self {
        let defaults = Self::default();

        Self {
            base_ms: input.base_ms.unwrap_or(defaults.base_ms),
            cap_ms: input.cap_ms.unwrap_or(defaults.cap_ms),
            max_retries: input.max_retries,
            retry_on: input.retry_on.unwrap_or_default(),
            never_on: input.never_on.unwrap_or_default(),
        }
    }
}

impl From<HealthCheckInput> for HealthCheck {
    fn from(input: HealthCheckInput) -> Self {
        let defaults = Self::default();
        let interval_s = input.interval_s.unwrap_or(defaults.interval_s);

        Self {
            kind: input.kind.map_or(defaults.kind, Into::into),
            path: input.path.map_or(defaults.path, Arc::from),
            interval_s,
            timeout_s: input.timeout_s.unwrap_or_else(|| defaults.timeout_s.min(interval_s)),
            healthy: input.healthy.unwrap_or(defaults.healthy),
            unhealthy: input.unhealthy.unwrap_or(defaults.unhealthy),
            deregister_after_s: input.deregister_after_s,
            headers: input.headers.map(shared_pairs),
        }
    }
}

fn shared_pairs(Headers(pairs): Headers) -> Vec<(Arc<str>, Arc<str>)> {
    pairs.into_iter().map(|(name, value)| (name.into(), value.into())).collect()
}

impl Service {
    /// The values that it works with, defaults included.
    #[must_use]
    pub fn effective_settings(&self) -> ServiceSettings {
        let texts = |texts: &[Arc<str>]| texts.iter().map(ToString::to_string).collect();
        // It was checked before it was stored.
        let metadata = self.metadata.as_deref().and_then(|text| RawValue::from_string(text.into()).ok());

        ServiceSettings {
            version: self.version.as_deref().map(str::to_owned),
            delivery: (&self.delivery).into(),
            retry: (&self.retry).into(),
            health_check: (&self.health_check).into(),
            transactions: TransactionsInput { path: self.transactions_path.as_deref().map(str::to_owned) },
            breaker: self.breaker.map(Into::into).unwrap_or_default(),
            message_types: Some(texts(&self.message_types)),
            metadata: metadata.map(Metadata),
            tags: Some(texts(&self.tags)),
        }
    }
}

/// The [effective settings](Service::effective_settings) of a service of which nobody has set any.
#[must_use]
pub fn default_settings(max_concurrency: Option<u16>) -> ServiceSettings {
    let delivery = DeliverySettings::from(DeliveryInput { max_concurrency, ..DeliveryInput::default() });

    ServiceSettings {
        delivery: (&delivery).into(),
        retry: (&RetryPolicy::default()).into(),
        health_check: (&HealthCheck::default()).into(),
        message_types: Some(Vec::new()),
        tags: Some(Vec::new()),
        ..ServiceSettings::default()
    }
}

impl From<&DeliverySettings> for DeliveryInput {
    fn from(delivery: &DeliverySettings) -> Self {
        Self {
            mode: match delivery.mode {
                DeliveryMode::Push => Some(enums::DeliveryMode::Push),
                DeliveryMode::Pull => Some(enums::DeliveryMode::Pull),
                DeliveryMode::Topic => None,
            },
            path: Some(delivery.path.to_string()),
            timeout_ms: Some(delivery.timeout_ms),
            max_concurrency: Some(delivery.max_concurrency),
            min_concurrency: delivery.min_concurrency,
            headers: Some(owned_pairs(&delivery.headers)),
            max_age_s: delivery.max_age_s,
            rate_per_second: delivery.rate_per_second,
            tenant_concurrency: delivery.tenant_concurrency,
            idempotency_key: Some(delivery.idempotency_key.into()),
            body: Some(delivery.body.into()),
            ordering: Some(delivery.ordering.into()),
        }
    }
}

impl From<&RetryPolicy> for RetryInput {
    fn from(retry: &RetryPolicy) -> Self {
        Self {
            base_ms: Some(retry.base_ms),
            cap_ms: Some(retry.cap_ms),
            max_retries: retry.max_retries,
            retry_on: Some(retry.retry_on.clone()),
            never_on: Some(retry.never_on.clone()),
        }
    }
}

impl From<&HealthCheck> for HealthCheckInput {
    fn from(check: &HealthCheck) -> Self {
        Self {
            kind: Some(check.kind.into()),
            path: Some(check.path.to_string()),
            interval_s: Some(check.interval_s),
            timeout_s: Some(check.timeout_s),
            healthy: Some(check.healthy),
            unhealthy: Some(check.unhealthy),
            deregister_after_s: check.deregister_after_s,
            headers: check.headers.as_deref().map(owned_pairs),
        }
    }
}

fn owned_pairs(pairs: &[(Arc<str>, Arc<str>)]) -> Headers {
    Headers(pairs.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
}
