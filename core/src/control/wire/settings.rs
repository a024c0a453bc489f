//! The settings of a service, with [tagged fields](super::tagged). Commands, snapshots and replies share
//! them.

use std::collections::BTreeMap;

use hub_types::breaker::BreakerInput;
use hub_types::service::{
    DeliveryInput, Headers, HealthCheckInput, Metadata, RetryInput, ServiceSettings, TransactionsInput,
};
use prost::Message;
use serde_json::value::RawValue;

use super::tagged::{malformed, narrow, parse};
use crate::codec::CodecError;
use crate::ownership::Owned;
use crate::registry::{OwnedSettings, Weights};

/// An enum is stored as its word in the API.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SettingsV1 {
    #[prost(string, optional, tag = "1")]
    version: Option<String>,
    #[prost(string, optional, tag = "2")]
    mode: Option<String>,
    #[prost(string, optional, tag = "3")]
    path: Option<String>,
    #[prost(uint32, optional, tag = "4")]
    timeout_ms: Option<u32>,
    #[prost(uint32, optional, tag = "5")]
    max_concurrency: Option<u32>,
    #[prost(message, optional, tag = "6")]
    headers: Option<HeaderList>,
    #[prost(uint32, optional, tag = "7")]
    max_age_s: Option<u32>,
    #[prost(uint32, optional, tag = "8")]
    rate_per_second: Option<u32>,
    #[prost(string, optional, tag = "9")]
    idempotency_key: Option<String>,
    #[prost(string, optional, tag = "10")]
    body: Option<String>,
    #[prost(string, optional, tag = "11")]
    ordering: Option<String>,
    #[prost(uint32, optional, tag = "12")]
    base_ms: Option<u32>,
    #[prost(uint32, optional, tag = "13")]
    cap_ms: Option<u32>,
    #[prost(uint32, optional, tag = "14")]
    max_retries: Option<u32>,
    #[prost(message, optional, tag = "15")]
    retry_on: Option<StatusList>,
    #[prost(message, optional, tag = "16")]
    never_on: Option<StatusList>,
    #[prost(string, optional, tag = "17")]
    check_kind: Option<String>,
    #[prost(string, optional, tag = "18")]
    check_path: Option<String>,
    #[prost(uint32, optional, tag = "19")]
    check_interval_s: Option<u32>,
    #[prost(uint32, optional, tag = "20")]
    check_timeout_s: Option<u32>,
    #[prost(uint32, optional, tag = "21")]
    check_healthy: Option<u32>,
    #[prost(uint32, optional, tag = "22")]
    check_unhealthy: Option<u32>,
    #[prost(uint32, optional, tag = "23")]
    check_deregister_after_s: Option<u32>,
    #[prost(message, optional, tag = "24")]
    check_headers: Option<HeaderList>,
    #[prost(string, optional, tag = "25")]
    transactions_path: Option<String>,
    #[prost(uint32, optional, tag = "26")]
    breaker_reset_timeout_s: Option<u32>,
    #[prost(uint32, optional, tag = "27")]
    breaker_failure_threshold: Option<u32>,
    #[prost(uint32, optional, tag = "28")]
    breaker_window_s: Option<u32>,
    #[prost(uint32, optional, tag = "29")]
    breaker_min_calls: Option<u32>,
    #[prost(double, optional, tag = "30")]
    breaker_failure_rate: Option<f64>,
    #[prost(uint32, optional, tag = "31")]
    breaker_slow_ms: Option<u32>,
    #[prost(double, optional, tag = "32")]
    breaker_slow_rate: Option<f64>,
    #[prost(uint32, optional, tag = "33")]
    breaker_success_threshold: Option<u32>,
    #[prost(uint32, optional, tag = "34")]
    breaker_max_open_s: Option<u32>,
    #[prost(message, optional, tag = "35")]
    message_types: Option<TextList>,
    #[prost(string, optional, tag = "36")]
    metadata: Option<String>,
    #[prost(message, optional, tag = "37")]
    tags: Option<TextList>,
    #[prost(uint32, optional, tag = "38")]
    tenant_concurrency: Option<u32>,
    #[prost(uint32, optional, tag = "39")]
    min_concurrency: Option<u32>,
}

impl From<&ServiceSettings> for SettingsV1 {
    fn from(settings: &ServiceSettings) -> Self {
        let ServiceSettings {
            version,
            delivery,
            retry,
            health_check: check,
            transactions,
            breaker,
            message_types,
            metadata,
            tags,
        } = settings.clone();

        Self {
            version,
            mode: delivery.mode.map(|word| word.into_str().into()),
            path: delivery.path,
            timeout_ms: delivery.timeout_ms,
            max_concurrency: delivery.max_concurrency.map(u32::from),
            min_concurrency: delivery.min_concurrency.map(u32::from),
            headers: delivery.headers.map(Into::into),
            max_age_s: delivery.max_age_s,
            rate_per_second: delivery.rate_per_second,
            tenant_concurrency: delivery.tenant_concurrency.map(u32::from),
            idempotency_key: delivery.idempotency_key.map(|word| word.into_str().into()),
            body: delivery.body.map(|word| word.into_str().into()),
            ordering: delivery.ordering.map(|word| word.into_str().into()),
            base_ms: retry.base_ms,
            cap_ms: retry.cap_ms,
            max_retries: retry.max_retries.map(u32::from),
            retry_on: retry.retry_on.map(Into::into),
            never_on: retry.never_on.map(Into::into),
            check_kind: check.kind.map(|word| word.into_str().into()),
            check_path: check.path,
            check_interval_s: check.interval_s,
            check_timeout_s: check.timeout_s,
            check_healthy: check.healthy.map(u32::from),
            check_unhealthy: check.unhealthy.map(u32::from),
            check_deregister_after_s: check.deregister_after_s,
            check_headers: check.headers.map(Into::into),
            transactions_path: transactions.path,
            breaker_reset_timeout_s: breaker.reset_timeout_s,
            breaker_failure_threshold: breaker.failure_threshold,
            breaker_window_s: breaker.window_s,
            breaker_min_calls: breaker.min_calls,
            breaker_failure_rate: breaker.failure_rate,
            breaker_slow_ms: breaker.slow_ms,
            breaker_slow_rate: breaker.slow_rate,
            breaker_success_threshold: breaker.success_threshold,
            breaker_max_open_s: breaker.max_open_s,
            message_types: message_types.map(|items| TextList { items }),
            metadata: metadata.map(|json| json.0.get().into()),
            tags: tags.map(|items| TextList { items }),
        }
    }
}

impl TryFrom<SettingsV1> for ServiceSettings {
    type Error = CodecError;

    fn try_from(stored: SettingsV1) -> Result<Self, CodecError> {
        Ok(Self {
            version: stored.version,
            delivery: DeliveryInput {
                mode: stored.mode.map(parse).transpose()?,
                path: stored.path,
                timeout_ms: stored.timeout_ms,
                max_concurrency: stored.max_concurrency.map(narrow).transpose()?,
                min_concurrency: stored.min_concurrency.map(narrow).transpose()?,
                headers: stored.headers.map(Into::into),
                max_age_s: stored.max_age_s,
                rate_per_second: stored.rate_per_second,
                tenant_concurrency: stored.tenant_concurrency.map(narrow).transpose()?,
                idempotency_key: stored.idempotency_key.map(parse).transpose()?,
                body: stored.body.map(parse).transpose()?,
                ordering: stored.ordering.map(parse).transpose()?,
            },
            retry: RetryInput {
                base_ms: stored.base_ms,
                cap_ms: stored.cap_ms,
                max_retries: stored.max_retries.map(narrow).transpose()?,
                retry_on: stored.retry_on.map(StatusList::statuses).transpose()?,
                never_on: stored.never_on.map(StatusList::statuses).transpose()?,
            },
            health_check: HealthCheckInput {
                kind: stored.check_kind.map(parse).transpose()?,
                path: stored.check_path,
                interval_s: stored.check_interval_s,
                timeout_s: stored.check_timeout_s,
                healthy: stored.check_healthy.map(narrow).transpose()?,
                unhealthy: stored.check_unhealthy.map(narrow).transpose()?,
                deregister_after_s: stored.check_deregister_after_s,
                headers: stored.check_headers.map(Into::into),
            },
            transactions: TransactionsInput { path: stored.transactions_path },
            breaker: BreakerInput {
                reset_timeout_s: stored.breaker_reset_timeout_s,
                failure_threshold: stored.breaker_failure_threshold,
                window_s: stored.breaker_window_s,
                min_calls: stored.breaker_min_calls,
                failure_rate: stored.breaker_failure_rate,
                slow_ms: stored.breaker_slow_ms,
                slow_rate: stored.breaker_slow_rate,
                success_threshold: stored.breaker_success_threshold,
                max_open_s: stored.breaker_max_open_s,
            },
            message_types: stored.message_types.map(|list| list.items),
            metadata: stored
                .metadata
                .map(RawValue::from_string)
                .transpose()
                .map_err(malformed)?
                .map(Metadata),
            tags: stored.tags.map(|list| list.items),
        })
    }
}

/// A list is a message of its own, so that an empty one differs from none.
#[derive(Clone, PartialEq, Message)]
struct TextList {
    #[prost(string, repeated, tag = "1")]
    items: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
struct StatusList {
    #[prost(uint32, repeated, tag = "1")]
    items: Vec<u32>,
}

impl From<Vec<u16>> for StatusList {
    fn from(statuses: Vec<u16>) -> Self {
        Self { items: statuses.into_iter().map(u32::from).collect() }
    }
}

impl StatusList {
    fn statuses(self) -> Result<Vec<u16>, CodecError> {
        self.items.into_iter().map(narrow).collect()
    }
}

#[derive(Clone, PartialEq, Message)]
struct HeaderList {
    #[prost(message, repeated, tag = "1")]
    items: Vec<Header>,
}

#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

impl From<Headers> for HeaderList {
    fn from(Headers(pairs): Headers) -> Self {
        Self { items: pairs.into_iter().map(|(name, value)| Header { name, value }).collect() }
    }
}

impl From<HeaderList> for Headers {
    fn from(list: HeaderList) -> Self {
        Self(list.items.into_iter().map(|Header { name, value }| (name, value)).collect())
    }
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct OwnedSettingsV1 {
    #[prost(btree_map = "string, message", tag = "1")]
    by_owner: BTreeMap<String, SettingsV1>,
    #[prost(message, required, tag = "2")]
    unowned: SettingsV1,
    #[prost(message, required, tag = "3")]
    defaults: SettingsV1,
    /// By owner.
    #[prost(btree_map = "string, message", tag = "4")]
    weights: BTreeMap<String, WeightsV1>,
}

#[derive(Clone, PartialEq, Message)]
struct WeightsV1 {
    #[prost(btree_map = "string, uint32", tag = "1")]
    by_instance: BTreeMap<String, u32>,
}

impl From<&Weights> for WeightsV1 {
    fn from(weights: &Weights) -> Self {
        Self { by_instance: weights.iter().map(|(id, weight)| (id.to_string(), (*weight).into())).collect() }
    }
}

impl TryFrom<WeightsV1> for Weights {
    type Error = CodecError;

    fn try_from(stored: WeightsV1) -> Result<Self, CodecError> {
        stored.by_instance.into_iter().map(|(id, weight)| Ok((parse(id)?, narrow(weight)?))).collect()
    }
}

impl From<&OwnedSettings> for OwnedSettingsV1 {
    fn from(OwnedSettings { settings, weights, defaults }: &OwnedSettings) -> Self {
        Self {
            by_owner: by_owner_name(settings),
            unowned: (&settings.unowned).into(),
            defaults: defaults.into(),
            weights: by_owner_name(weights),
        }
    }
}

impl TryFrom<OwnedSettingsV1> for OwnedSettings {
    type Error = CodecError;

    fn try_from(stored: OwnedSettingsV1) -> Result<Self, CodecError> {
        Ok(Self {
            settings: read_owned(stored.by_owner, stored.unowned.try_into()?)?,
            weights: read_owned(stored.weights, Weights::new())?,
            defaults: stored.defaults.try_into()?,
        })
    }
}

fn by_owner_name<'a, T, S: From<&'a T>>(owned: &'a Owned<T>) -> BTreeMap<String, S> {
    owned.by_owner.iter().map(|(owner, values)| (owner.into_str().into(), S::from(&**values))).collect()
}

fn read_owned<S, T: TryFrom<S, Error = CodecError>>(
    by_owner: BTreeMap<String, S>,
    unowned: T,
) -> Result<Owned<T>, CodecError> {
    let by_owner =
        by_owner.into_iter().map(|(owner, values)| Ok((parse(owner)?, Box::new(T::try_from(values)?))));
    Ok(Owned { by_owner: by_owner.collect::<Result<_, CodecError>>()?, unowned })
}
