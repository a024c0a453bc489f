//! Frozen shapes that several kinds share.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::breaker::ConfigV1;
use super::frozen::frozen;
use crate::breaker::Config;
use crate::control::Member;
use crate::delivery::RetryPolicy;
use crate::id::NodeId;
use crate::registry::{
    BodyFormat, CheckKind, DeliveryMode, DeliverySettings, Health, HealthCheck, KeyFormat,
};
use crate::time::Timestamp;

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum HealthV1 {
    Passing,
    Warning,
    Critical,
}

impl From<Health> for HealthV1 {
    fn from(health: Health) -> Self {
        match health {
            Health::Passing => Self::Passing,
            Health::Warning => Self::Warning,
            Health::Critical => Self::Critical,
        }
    }
}

impl From<HealthV1> for Health {
    fn from(health: HealthV1) -> Self {
        match health {
            HealthV1::Passing => Self::Passing,
            HealthV1::Warning => Self::Warning,
            HealthV1::Critical => Self::Critical,
        }
    }
}

#[derive(Serialize, Deserialize)]
enum CheckKindV1 {
    Http,
    None,
}

#[derive(Serialize, Deserialize)]
pub(super) struct HealthCheckV1 {
    kind: CheckKindV1,
    path: Arc<str>,
    interval_s: u32,
    timeout_s: u32,
    healthy: u8,
    unhealthy: u8,
}

impl From<&HealthCheck> for HealthCheckV1 {
    fn from(check: &HealthCheck) -> Self {
        let kind = match check.kind {
            CheckKind::Http => CheckKindV1::Http,
            CheckKind::Tcp | CheckKind::Ttl | CheckKind::None => CheckKindV1::None,
        };
        Self {
            kind,
            path: check.path.clone(),
            interval_s: check.interval_s,
            timeout_s: check.timeout_s,
            healthy: check.healthy,
            unhealthy: check.unhealthy,
        }
    }
}

impl From<HealthCheckV1> for HealthCheck {
    fn from(check: HealthCheckV1) -> Self {
        let kind = match check.kind {
            CheckKindV1::Http => CheckKind::Http,
            CheckKindV1::None => CheckKind::None,
        };
        Self {
            kind,
            path: check.path,
            interval_s: check.interval_s,
            timeout_s: check.timeout_s,
            healthy: check.healthy,
            unhealthy: check.unhealthy,
            ..Self::default()
        }
    }
}

#[derive(Serialize, Deserialize)]
enum CheckKindV2 {
    Http,
    None,
    Tcp,
    Ttl,
}

/// Adds checks by TCP and by heartbeat, and the removal of critical instances.
#[derive(Serialize, Deserialize)]
pub(super) struct HealthCheckV2 {
    kind: CheckKindV2,
    path: Arc<str>,
    interval_s: u32,
    timeout_s: u32,
    healthy: u8,
    unhealthy: u8,
    deregister_after_s: Option<u32>,
}

impl From<&HealthCheck> for HealthCheckV2 {
    fn from(check: &HealthCheck) -> Self {
        let kind = match check.kind {
            CheckKind::Http => CheckKindV2::Http,
            CheckKind::Tcp => CheckKindV2::Tcp,
            CheckKind::Ttl => CheckKindV2::Ttl,
            CheckKind::None => CheckKindV2::None,
        };
        Self {
            kind,
            path: check.path.clone(),
            interval_s: check.interval_s,
            timeout_s: check.timeout_s,
            healthy: check.healthy,
            unhealthy: check.unhealthy,
            deregister_after_s: check.deregister_after_s,
        }
    }
}

impl From<HealthCheckV2> for HealthCheck {
    fn from(check: HealthCheckV2) -> Self {
        let kind = match check.kind {
            CheckKindV2::Http => CheckKind::Http,
            CheckKindV2::Tcp => CheckKind::Tcp,
            CheckKindV2::Ttl => CheckKind::Ttl,
            CheckKindV2::None => CheckKind::None,
        };
        Self {
            kind,
            path: check.path,
            interval_s: check.interval_s,
            timeout_s: check.timeout_s,
            healthy: check.healthy,
            unhealthy: check.unhealthy,
            deregister_after_s: check.deregister_after_s,
            ..Self::default()
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct DeliveryV1 {
    path: Arc<str>,
    timeout_ms: u32,
    max_concurrency: u16,
    headers: Vec<(Arc<str>, Arc<str>)>,
    max_age_s: Option<u32>,
}

impl From<&DeliverySettings> for DeliveryV1 {
    fn from(delivery: &DeliverySettings) -> Self {
        Self {
            path: delivery.path.clone(),
            timeout_ms: delivery.timeout_ms,
            max_concurrency: delivery.max_concurrency,
            headers: delivery.headers.clone(),
            max_age_s: delivery.max_age_s,
        }
    }
}

impl From<DeliveryV1> for DeliverySettings {
    fn from(delivery: DeliveryV1) -> Self {
        Self {
            path: delivery.path,
            timeout_ms: delivery.timeout_ms,
            max_concurrency: delivery.max_concurrency,
            headers: delivery.headers,
            max_age_s: delivery.max_age_s,
            ..Self::default()
        }
    }
}

/// A service's rate limit and breaker settings. Written only if it has any.
#[derive(Serialize, Deserialize)]
pub(super) struct LimitsV1 {
    rate_per_second: Option<u32>,
    breaker: Option<ConfigV1>,
}

impl LimitsV1 {
    pub(super) fn if_needed(delivery: &DeliverySettings, breaker: Option<Config>) -> Option<Self> {
        let rate_per_second = delivery.rate_per_second;
        let needed = rate_per_second.is_some() || breaker.is_some();
        needed.then(|| Self { rate_per_second, breaker: breaker.map(ConfigV1::from) })
    }

    pub(super) fn apply(self, delivery: &mut DeliverySettings, breaker: &mut Option<Config>) {
        delivery.rate_per_second = self.rate_per_second;
        *breaker = self.breaker.map(Config::from);
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct RetryV1 {
    base_ms: u32,
    cap_ms: u32,
    max_retries: Option<u8>,
    retry_on: Vec<u16>,
}

impl From<&RetryPolicy> for RetryV1 {
    fn from(retry: &RetryPolicy) -> Self {
        Self {
            base_ms: retry.base_ms,
            cap_ms: retry.cap_ms,
            max_retries: retry.max_retries,
            retry_on: retry.retry_on.clone(),
        }
    }
}

impl From<RetryV1> for RetryPolicy {
    fn from(retry: RetryV1) -> Self {
        Self {
            base_ms: retry.base_ms,
            cap_ms: retry.cap_ms,
            max_retries: retry.max_retries,
            retry_on: retry.retry_on,
            ..Self::default()
        }
    }
}

/// Settings that version 0.2 added.
#[derive(Serialize, Deserialize)]
pub(super) struct ServiceOptionsV1 {
    pub(super) quoted_key: bool,
    pub(super) never_on: Vec<u16>,
    pub(super) check_headers: Option<Vec<(Arc<str>, Arc<str>)>>,
}

impl ServiceOptionsV1 {
    pub(super) fn new(delivery: &DeliverySettings, retry: &RetryPolicy, check: &HealthCheck) -> Self {
        Self {
            quoted_key: delivery.idempotency_key == KeyFormat::Quoted,
            never_on: retry.never_on.clone(),
            check_headers: check.headers.clone(),
        }
    }

    pub(super) fn apply(
        self,
        delivery: &mut DeliverySettings,
        retry: &mut RetryPolicy,
        check: &mut HealthCheck,
    ) {
        delivery.idempotency_key = if self.quoted_key { KeyFormat::Quoted } else { KeyFormat::Bare };
        retry.never_on = self.never_on;
        check.headers = self.check_headers;
    }
}

#[derive(Serialize, Deserialize)]
pub(super) struct MemberV1 {
    id: NodeId,
    incarnation: u128,
    raft_addr: Arc<str>,
    rest_url: Arc<str>,
    version: Arc<str>,
    draining: bool,
    joined_at: Timestamp,
}

impl From<&Member> for MemberV1 {
    fn from(member: &Member) -> Self {
        Self {
            id: member.id,
            incarnation: member.incarnation,
            raft_addr: member.raft_addr.clone(),
            rest_url: member.rest_url.clone(),
            version: member.version.clone(),
            draining: member.draining,
            joined_at: member.joined_at,
        }
    }
}

impl From<MemberV1> for Member {
    fn from(member: MemberV1) -> Self {
        Self {
            id: member.id,
            incarnation: member.incarnation,
            raft_addr: member.raft_addr,
            rest_url: member.rest_url,
            version: member.version,
            draining: member.draining,
            joined_at: member.joined_at,
        }
    }
}

frozen!(enum DeliveryModeV1 of DeliveryMode { Push {}, Pull {}, Topic {} });
frozen!(enum BodyFormatV1 of BodyFormat { Envelope {}, Content {} });
