//! Converts services and their backlogs to their views.

use std::collections::BTreeMap;
use std::time::Duration;

use hub_core::access::Principal;
use hub_core::backlog::{Backlog, BacklogSize};
use hub_core::control;
use hub_core::id::ServiceName;
use hub_core::registry::{Instance, OwnedSettings, Service};
use hub_core::time::Timestamp;
use hub_types::enums::{HealthCheckKind, HealthView};
use hub_types::service::{
    BacklogView, DeliveryView, HealthCheckView, InstanceView, RetryView, Route, RoutesView, ServiceSettings,
    ServiceView, TransactionsView,
};

use super::headers;
use super::health_view::{health_since, instance_health, pause_view, service_status};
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

pub(super) fn routes_view(service: &Service) -> RoutesView {
    let route = |instance: &Instance| Route {
        id: instance.id.to_string(),
        url: instance.url.to_string(),
        weight: instance.weight,
        health: HealthView::from(instance.health).into_str().into(),
    };
    let mut instances: Vec<&Instance> = service.deliverable().collect();
    // In protected mode, the dead ones are among them.
    instances.sort_by_key(|instance| !instance.is_available());
    RoutesView {
        service: service.name.to_string(),
        protected: service.is_protected(),
        instances: instances.into_iter().map(route).collect(),
    }
}

pub(super) fn backlog_view(
    service: &ServiceName,
    backlog: &Backlog,
    due: u64,
    scheduled: BacklogSize,
    state: &control::State,
    now: Timestamp,
) -> BacklogView {
    let age = backlog.oldest.map_or(Duration::ZERO, |oldest| now.since(oldest));
    BacklogView {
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
        let routes = routes_view(&service);
        let ids: Vec<&str> = routes.instances.iter().map(|route| &*route.id).collect();
        assert_eq!((routes.protected, ids), (true, vec!["d", "a", "b", "c"]));
    }
}
