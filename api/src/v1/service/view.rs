//! Services as the API shows them. Only the two responses that create a secret include one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hub_core::access::Principal;
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::port::{Backlog, BacklogSize};
use hub_core::registry::{Instance, OwnedSettings, Service};
use hub_core::time::Timestamp;
use hub_types::enums::{HealthCheckKind, HealthView};
use hub_types::service_settings::ServiceSettings;
use hub_types::service_view::{
    DeliveryView, HealthCheckView, InstanceView, RetryView, ServiceView, TransactionsView,
};
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use super::headers;
use super::health_view::{health_since, instance_health, pause_view, service_status};
use crate::v1::message::AttemptView;
use crate::v1::owners;

/// The service as `caller` may see it.
pub(super) fn service_view(service: &Service, state: &control::State, caller: &Principal) -> ServiceView {
    let Service { delivery, retry, health_check: check, .. } = service;
    let shows_values = headers::may_see(caller, &service.name);
    let weights = |instance: &Instance| {
        let by_owner = service.owners.iter().flat_map(|owned| &owned.weights.by_owner);
        by_owner.filter_map(|(owner, own)| Some((owner.into_str().into(), *own.get(&instance.id)?))).collect()
    };
    let instance = |instance: &Instance| InstanceView {
        id: instance.id.to_string(),
        url: instance.url.to_string(),
        weight: instance.weight,
        weights: weights(instance),
        health: instance_health(instance, service, state).into_str().into(),
        maintenance: instance.maintenance,
        health_since: health_since(instance, service, state),
        registered_at: instance.registered_at,
    };
    let owners = service.owners.iter().flat_map(|owned| owned.settings.owners());
    let owners = owners.map(|(setting, owner)| (setting.to_string(), owner.into_str().into()));

    ServiceView {
        name: service.name.to_string(),
        version: service.version.as_deref().map(str::to_owned),
        label: service.label.as_deref().map(str::to_owned),
        status: service_status(service, state).into_str().into(),
        paused: service.paused,
        pause: service.pause.as_ref().map(pause_view),
        protected: service.is_protected(),
        instances: service.instances.values().map(instance).collect(),
        delivery: DeliveryView {
            mode: delivery.mode.into_str().into(),
            path: delivery.path.to_string(),
            timeout_ms: delivery.timeout_ms,
            max_concurrency: delivery.max_concurrency,
            min_concurrency: delivery.min_concurrency,
            headers: headers::to_view(&delivery.headers, shows_values),
            max_age_s: delivery.max_age_s,
            rate_per_second: delivery.rate_per_second,
            tenant_concurrency: delivery.tenant_concurrency,
            idempotency_key: delivery.idempotency_key.into_str().into(),
            body: delivery.body.into_str().into(),
            ordering: delivery.ordering.into_str().into(),
        },
        retry: RetryView {
            base_ms: retry.base_ms,
            cap_ms: retry.cap_ms,
            max_retries: retry.max_retries,
            retry_on: retry.retry_on.clone(),
            never_on: retry.never_on.clone(),
        },
        health_check: HealthCheckView {
            kind: HealthCheckKind::from(check.kind).into_str().into(),
            path: check.path.to_string(),
            interval_s: check.interval_s,
            timeout_s: check.timeout_s,
            healthy: check.healthy,
            unhealthy: check.unhealthy,
            deregister_after_s: check.deregister_after_s,
            headers: check.headers.as_ref().map(|headers| headers::to_view(headers, shows_values)),
        },
        transactions: TransactionsView {
            path: service.transactions_path.as_deref().unwrap_or(Service::TRANSACTIONS_PATH).to_owned(),
        },
        breaker: service.breaker.map(Into::into),
        message_types: service.message_types.iter().map(ToString::to_string).collect(),
        metadata: service.metadata.as_deref().and_then(|text| serde_json::from_str(text).ok()),
        tags: service.tags.iter().map(ToString::to_string).collect(),
        owners: Some(owners.collect()),
        overridden: service
            .owners
            .as_deref()
            .map(|owned| overridden(owned, shows_values))
            .unwrap_or_default(),
        revision: service.revision,
        created_at: service.created_at,
        updated_at: service.updated_at,
    }
}

/// The values that do not apply, by owner.
fn overridden(owned: &OwnedSettings, shows_values: bool) -> BTreeMap<String, ServiceSettings> {
    let mut shown = owners::overridden(&owned.settings);
    if !shows_values {
        shown.values_mut().for_each(headers::hide);
    }
    shown
}

/// A new signing secret.
#[derive(Debug, Serialize, ToSchema)]
pub struct SecretView {
    /// The secret. Shown only in this answer.
    #[schema(example = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw")]
    pub secret: Arc<str>,
    /// Until when deliveries are also signed with the previous secrets; absent if there were none.
    #[serde(skip_serializing_if = "Option::is_none")]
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
    /// Open messages that workers have, or could take now. While the service is paused, only those that they
    /// have.
    #[schema(required = false)]
    pub due: u64,
    /// Open messages that their senders have scheduled for later.
    #[schema(required = false)]
    pub scheduled: u64,
    /// When the oldest open message was accepted.
    #[serde(skip_serializing_if = "Option::is_none")]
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
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct TestView {
    /// The test message.
    pub message_id: String,
    /// Its state when the wait ended.
    #[schema(value_type = crate::enums::MessageStatus)]
    pub status: String,
    /// The attempt; absent if there was none, because deliveries are paused or no instance can get them.
    pub attempt: Option<AttemptView>,
    /// Why there was no attempt, or what was wrong with it.
    pub error: Option<String>,
}

#[cfg(test)]
mod tests {
    use hub_core::id::InstanceId;
    use hub_core::registry::{CheckKind, Health};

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
