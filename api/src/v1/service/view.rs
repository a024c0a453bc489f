//! Services as the API shows them. Only the two responses that create a secret include one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::access::Principal;
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::port::{Backlog, BacklogSize};
use hub_core::registry::{CheckKind, Instance, Service};
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_json::value::RawValue;
use utoipa::ToSchema;

use super::headers;
use super::health_view::{HealthView, ServicePause, ServiceStatus, health_since};
use crate::v1::circuit_breaker::BreakerSettings;
use crate::v1::message::AttemptView;

/// A service.
#[derive(Debug, Serialize, ToSchema)]
pub struct ServiceView {
    /// Its unique name.
    #[schema(example = "inventory")]
    pub name: String,
    /// Version of the service.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// Its health: that of its healthiest instances.
    pub status: ServiceStatus,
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
    #[schema(value_type = Option<Object>)]
    pub metadata: Option<Box<RawValue>>,
    /// Tags for filters.
    pub tags: Vec<String>,
    /// Names the manifest that manages it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub label: Option<String>,
    /// Log index of its last change; also sent as `ETag`.
    pub revision: u64,
    /// When it was first registered.
    #[schema(value_type = String, format = DateTime)]
    pub created_at: Timestamp,
    /// When it last changed, apart from its health.
    #[schema(value_type = String, format = DateTime)]
    pub updated_at: Timestamp,
}

/// An instance of a service.
#[derive(Debug, Serialize, ToSchema)]
pub struct InstanceView {
    /// Unique within the service.
    pub id: String,
    /// Base URL.
    pub url: String,
    /// Share of the deliveries.
    pub weight: u16,
    /// The result of the checks.
    pub health: HealthView,
    /// Whether an operator has put it into maintenance.
    pub maintenance: bool,
    /// When `health` last changed.
    #[schema(value_type = String, format = DateTime)]
    pub health_since: Timestamp,
    /// When it was first registered.
    #[schema(value_type = String, format = DateTime)]
    pub registered_at: Timestamp,
}

impl From<&Instance> for InstanceView {
    fn from(instance: &Instance) -> Self {
        Self {
            id: instance.id.to_string(),
            url: instance.url.to_string(),
            weight: instance.weight,
            health: instance.health.into(),
            maintenance: instance.maintenance,
            health_since: instance.health_since,
            registered_at: instance.registered_at,
        }
    }
}

/// How messages are delivered.
#[derive(Debug, Serialize, ToSchema)]
pub struct DeliveryView {
    /// `push`, `pull`, or `topic` for a topic.
    #[schema(value_type = crate::enums::ServiceMode)]
    pub mode: &'static str,
    /// Appended to the instance's URL.
    pub path: String,
    /// Timeout of a delivery attempt, in milliseconds.
    pub timeout_ms: u32,
    /// Most concurrent attempts from one node.
    pub max_concurrency: u16,
    /// Additional headers for every delivery. Others than the service itself and operators see `(hidden)` instead of the
    /// values.
    pub headers: BTreeMap<String, String>,
    /// Seconds after which an undelivered message becomes a dead letter; the hub's setting if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_age_s: Option<u32>,
    /// Most deliveries a second, from all nodes together; unlimited if absent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate_per_second: Option<u32>,
    /// How the `Idempotency-Key` header is written: `bare` or `quoted`.
    #[schema(value_type = crate::enums::KeyForm)]
    pub idempotency_key: &'static str,
    /// What the body of a pushed message holds: `envelope` or `content`.
    #[schema(value_type = crate::enums::BodyFormat, required = false)]
    pub body: &'static str,
    /// What a dead letter does to its ordering key: `skip_dead_letters` or `strict`.
    #[schema(value_type = crate::enums::KeyOrdering, required = false)]
    pub ordering: &'static str,
}

/// How failed deliveries are retried.
#[derive(Debug, Serialize, ToSchema)]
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
#[derive(Debug, Serialize, ToSchema)]
pub struct HealthCheckView {
    /// `http`, `tcp`, `ttl` or `none`.
    #[schema(value_type = crate::enums::HealthCheckKind)]
    pub kind: &'static str,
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
#[derive(Debug, Serialize, ToSchema)]
pub struct TransactionsView {
    /// Appended to the instance's URL; `/prepare`, `/commit`, `/abort` and `/status` follow it.
    pub path: String,
}

impl ServiceView {
    /// The service as `caller` may see it.
    pub(super) fn new(service: &Service, state: &control::State, caller: &Principal) -> Self {
        let delivery = &service.delivery;
        let retry = &service.retry;
        let check = &service.health_check;
        let values = headers::may_see(caller, &service.name);
        Self {
            name: service.name.to_string(),
            version: service.version.as_deref().map(str::to_owned),
            label: service.label.as_deref().map(str::to_owned),
            status: ServiceStatus::of(service, state),
            paused: service.paused,
            pause: service.pause.as_ref().map(ServicePause::from),
            protected: service.is_protected(),
            instances: service
                .instances
                .values()
                .map(|instance| InstanceView {
                    health: HealthView::of(instance, service, state),
                    health_since: health_since(instance, service, state),
                    ..instance.into()
                })
                .collect(),
            delivery: DeliveryView {
                mode: delivery.mode.as_str(),
                path: delivery.path.to_string(),
                timeout_ms: delivery.timeout_ms,
                max_concurrency: delivery.max_concurrency,
                headers: headers::to_view(&delivery.headers, values),
                max_age_s: delivery.max_age_s,
                rate_per_second: delivery.rate_per_second,
                idempotency_key: delivery.idempotency_key.as_str(),
                body: delivery.body.as_str(),
                ordering: delivery.ordering.as_str(),
            },
            retry: RetryView {
                base_ms: retry.base_ms,
                cap_ms: retry.cap_ms,
                max_retries: retry.max_retries,
                retry_on: retry.retry_on.clone(),
                never_on: retry.never_on.clone(),
            },
            health_check: HealthCheckView {
                kind: match check.kind {
                    CheckKind::Http => "http",
                    CheckKind::Tcp => "tcp",
                    CheckKind::Ttl => "ttl",
                    CheckKind::None => "none",
                },
                path: check.path.to_string(),
                interval_s: check.interval_s,
                timeout_s: check.timeout_s,
                healthy: check.healthy,
                unhealthy: check.unhealthy,
                deregister_after_s: check.deregister_after_s,
                headers: check.headers.as_ref().map(|headers| headers::to_view(headers, values)),
            },
            transactions: TransactionsView {
                path: service.transactions_path.as_deref().unwrap_or(Service::TRANSACTIONS_PATH).to_owned(),
            },
            breaker: service.breaker.map(BreakerSettings::from),
            message_types: service.message_types.iter().map(ToString::to_string).collect(),
            metadata: service.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
            tags: service.tags.iter().map(ToString::to_string).collect(),
            revision: service.revision,
            created_at: service.created_at,
            updated_at: service.updated_at,
        }
    }
}

/// A service that was registered or updated.
#[derive(Debug, Serialize, ToSchema)]
pub struct RegisteredView {
    /// The service as it is now.
    pub service: ServiceView,
    /// Its revision, for `If-Match`.
    pub revision: u64,
    /// Signs its deliveries (Standard Webhooks). Shown only in this answer, and only if the hub made it for a new service.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, example = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")]
    pub secret: Option<Arc<str>>,
    /// One sentence for each setting that was accepted, but cannot take effect.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schema(required = false)]
    pub warnings: Vec<String>,
}

/// A page of services, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub struct ServicePage {
    /// The services.
    pub items: Vec<ServiceView>,
    /// The `delivery.max_concurrency` of a registration that names none.
    #[schema(required = false)]
    pub default_max_concurrency: u16,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
}

/// A new signing secret.
#[derive(Debug, Serialize, ToSchema)]
pub struct SecretView {
    /// The secret. Shown only in this answer.
    #[schema(value_type = String, example = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")]
    pub secret: Arc<str>,
    /// Until when deliveries are also signed with the previous secrets; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub previous_valid_until: Option<Timestamp>,
    /// The service's revision.
    pub revision: u64,
}

/// The instances that may be called.
#[derive(Debug, Serialize, ToSchema)]
pub struct RoutesView {
    /// The service.
    pub service: String,
    /// Whether so few instances look healthy that all are shown.
    pub protected: bool,
    /// The instances, healthy ones first.
    pub instances: Vec<Route>,
}

/// An instance that may be called.
#[derive(Debug, Serialize, ToSchema)]
pub struct Route {
    /// The instance.
    pub id: String,
    /// Its base URL.
    pub url: String,
    /// Its share of the calls.
    pub weight: u16,
    /// The result of the checks.
    pub health: HealthView,
}

impl From<&Service> for RoutesView {
    fn from(service: &Service) -> Self {
        let route = |instance: &Instance| Route {
            id: instance.id.to_string(),
            url: instance.url.to_string(),
            weight: instance.weight,
            health: instance.health.into(),
        };
        let mut instances: Vec<&Instance> = service.deliverable().collect();
        // In protected mode, the dead ones are among them.
        instances.sort_by_key(|instance| !instance.is_available());
        Self {
            service: service.name.to_string(),
            protected: service.is_protected(),
            instances: instances.into_iter().map(route).collect(),
        }
    }
}

/// The backlog of a service, from counters.
#[derive(Debug, Serialize, ToSchema)]
pub struct BacklogView {
    /// The service.
    pub service: String,
    /// Open messages: waiting, retrying or being delivered.
    pub depth: u64,
    /// Bytes of their contents and metadata.
    pub bytes: u64,
    /// Open messages that are being delivered.
    pub in_flight: u64,
    /// Open messages that workers have, or could take now. While the service is paused, only those that they have.
    #[schema(required = false)]
    pub due: u64,
    /// Open messages that their senders have scheduled for later.
    #[schema(required = false)]
    pub scheduled: u64,
    /// When the oldest open message was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = DateTime)]
    pub oldest: Option<Timestamp>,
    /// Age of the oldest open message, in seconds; 0 if there is none.
    pub oldest_age_s: f64,
    /// Messages accepted since the store was created.
    pub accepted_total: u64,
    /// Messages delivered since the store was created.
    pub delivered_total: u64,
    /// Current number of dead letters.
    pub dead_letters: u64,
    /// Open sagas that may still send it an action or a compensation.
    #[schema(required = false)]
    pub open_sagas: usize,
    /// The schedules that send to it.
    #[schema(required = false)]
    pub schedules: Vec<String>,
}

impl BacklogView {
    /// The backlog of `service` at `now`.
    #[must_use]
    pub fn new(
        service: &ServiceName,
        backlog: &Backlog,
        due: u64,
        scheduled: BacklogSize,
        state: &control::State,
        now: Timestamp,
    ) -> Self {
        let age = backlog.oldest.map_or(Duration::ZERO, |oldest| now.since(oldest));
        Self {
            service: service.to_string(),
            depth: backlog.depth,
            bytes: backlog.bytes,
            in_flight: backlog.in_flight,
            due: if state.withholds_messages(service) { backlog.in_flight } else { due },
            scheduled: scheduled.count,
            oldest: backlog.oldest,
            oldest_age_s: age.as_secs_f64(),
            accepted_total: backlog.accepted_total,
            delivered_total: backlog.delivered_total,
            dead_letters: backlog.dead_letters,
            open_sagas: state.sagas.needing(service).count(),
            schedules: state.schedules_to(service).map(|schedule| schedule.name.to_string()).collect(),
        }
    }
}

/// The result of a test message.
#[derive(Debug, Serialize, ToSchema)]
pub struct TestView {
    /// The test message.
    pub message_id: String,
    /// Its state when the wait ended.
    #[schema(value_type = crate::enums::MessageStatus)]
    pub status: String,
    /// The attempt; absent if there was none, because deliveries are paused or no instance can get them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempt: Option<AttemptView>,
    /// Why there was no attempt, or what was wrong with it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use hub_core::id::InstanceId;
    use hub_core::registry::Health;

    use super::*;
    use crate::v1::tests::with_stock;

    #[test]
    fn in_protected_mode_healthy_instances_come_first() {
        let state = with_stock(CheckKind::Http, Vec::new());
        let mut service = Service::clone(state.services.values().next().unwrap());
        let only = service.instances.values().next().unwrap().clone();
        let healths = [Health::Critical, Health::Critical, Health::Critical, Health::Passing];
        for (id, health) in ["a", "b", "c", "d"].into_iter().zip(healths) {
            let id: InstanceId = id.parse().unwrap();
            service.instances.insert(id.clone(), Instance { id, health, ..only.clone() });
        }
        let routes = RoutesView::from(&service);
        let ids: Vec<&str> = routes.instances.iter().map(|route| &*route.id).collect();
        assert_eq!((routes.protected, ids), (true, vec!["d", "a", "b", "c"]));
    }
}
