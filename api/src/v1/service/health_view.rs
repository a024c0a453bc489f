//! Derives the health of services and instances, and converts it to its views.

use std::collections::BTreeMap;

use hub_core::breaker;
use hub_core::control;
use hub_core::id::InstanceId;
use hub_core::outlier::Cooldown;
use hub_core::port::CheckResult;
use hub_core::registry::{CheckKind, Health, Instance, Pause, Service};
use hub_core::time::Timestamp;
use hub_types::breaker::EffectiveState;
use hub_types::enums::{HealthView, ServiceStatus};
use hub_types::service::{
    HealthSummary, InstanceCheck, InstanceHealth, InstanceRest, ServiceHealth, ServicePause,
};

use super::last_checks::LastChecks;
use crate::current_stats::CurrentStats;
use crate::v1::circuit_breaker::effective_state;

/// Derives the status from the instances. If they are not checked, only the circuit breaker knows whether
/// they work.
pub(in crate::v1) fn service_status(service: &Service, state: &control::State) -> ServiceStatus {
    if !service.is_pushed() {
        return ServiceStatus::Passing;
    }
    match status_of_instances(service) {
        ServiceStatus::Passing if fails_unchecked(service, state) => ServiceStatus::Critical,
        status => status,
    }
}

fn status_of_instances(service: &Service) -> ServiceStatus {
    let standing = || service.instances.values().filter(|instance| !instance.maintenance);
    if service.instances.is_empty() {
        return ServiceStatus::Critical;
    }
    if standing().next().is_none() {
        return ServiceStatus::Maintenance;
    }
    if standing().all(|instance| instance.health == Health::Passing) {
        return ServiceStatus::Passing;
    }
    if standing().all(|instance| instance.health == Health::Critical) {
        ServiceStatus::Critical
    } else {
        ServiceStatus::Warning
    }
}

/// Whether the service has no health check, and its circuit breaker has found that deliveries fail.
fn fails_unchecked(service: &Service, state: &control::State) -> bool {
    service.health_check.kind == CheckKind::None
        && state.breakers.get(&service.name).is_some_and(|record| record.is_tripped())
}

/// When the health that [`instance_health`] shows has last changed.
pub(super) fn health_since(instance: &Instance, service: &Service, state: &control::State) -> Timestamp {
    let record = state.breakers.get(&service.name).filter(|_| service.health_check.kind == CheckKind::None);
    let changed_at = record.and_then(|record| last_tripped_or_closed(record));

    changed_at.unwrap_or_default().max(instance.health_since)
}

fn last_tripped_or_closed(record: &breaker::Record) -> Option<Timestamp> {
    if record.is_tripped() {
        return record.opened_at();
    }

    // A breaker that only observes has never made an instance critical.
    let changes = record.transitions.iter().rev().filter(|_| record.mode != breaker::Mode::Observe);
    let mut closings = changes.filter(|change| change.to == breaker::State::Closed);
    closings.find(|change| change.from != change.to).map(|change| change.at)
}

/// The health of an instance. Without a check, it is that of its service.
pub(super) fn instance_health(instance: &Instance, service: &Service, state: &control::State) -> HealthView {
    if fails_unchecked(service, state) { HealthView::Critical } else { instance.health.into() }
}

pub(super) fn pause_view(pause: &Pause) -> ServicePause {
    ServicePause {
        reason: pause.cause.into_str().into(),
        by: pause.by.to_string(),
        comment: pause.comment.as_deref().map(str::to_owned),
        since: pause.since,
    }
}

fn rest_view(cooldown: &Cooldown) -> InstanceRest {
    InstanceRest { until: cooldown.until, reason: cooldown.cause.into_str().into() }
}

fn check_view(result: &CheckResult) -> InstanceCheck {
    InstanceCheck {
        at: result.at,
        took_ms: result.took_ms,
        result: result.observed.map(|health| HealthView::from(health).into_str().into()),
        detail: result.detail.to_string(),
    }
}

/// The service with the last results of its checks, and its resting instances.
pub(super) fn health_view(
    service: &Service,
    state: &control::State,
    checks: &LastChecks,
    resting: &BTreeMap<InstanceId, Cooldown>,
    stats: &CurrentStats,
    now: Timestamp,
) -> ServiceHealth {
    let health = |instance: &Instance| {
        let report = checks.report(&instance.id);
        InstanceHealth {
            id: instance.id.to_string(),
            url: instance.url.to_string(),
            health: instance_health(instance, service, state).into_str().into(),
            maintenance: instance.maintenance,
            health_since: health_since(instance, service, state),
            checked_by: report.and_then(|report| report.checked_by).map(|node| node.0),
            last_check: report.and_then(|report| report.last.as_ref()).map(check_view),
            last_check_missing: checks.missing(&instance.id),
            resting: resting.get(&instance.id).map(rest_view),
        }
    };

    let name = &service.name;
    let breaker =
        state.breakers.get(name).map_or(EffectiveState::Closed, |record| effective_state(record, now));
    // An earlier service may have had the same name.
    let is_own = |at: &Timestamp| *at >= service.created_at;

    ServiceHealth {
        service: name.to_string(),
        status: service_status(service, state).into_str().into(),
        checked: service.health_check.kind != CheckKind::None,
        breaker: service.is_pushed().then(|| breaker.to_string()),
        last_delivery_at: stats.last_deliveries.get(name).copied().filter(is_own),
        last_failure_at: stats.last_failures.get(name).copied().filter(is_own),
        last_poll_at: stats.polls.last(name).filter(is_own),
        protected: service.is_protected(),
        paused: service.paused,
        pause: service.pause.as_ref().map(pause_view),
        instances: service.instances.values().map(health).collect(),
    }
}

pub(super) fn health_summary(service: &Service, state: &control::State) -> HealthSummary {
    HealthSummary {
        service: service.name.to_string(),
        status: service_status(service, state).into_str().into(),
        protected: service.is_protected(),
        paused: service.paused,
        pause: service.pause.as_ref().map(pause_view),
        mode: service.delivery.mode.into_str().into(),
        checked: service.health_check.kind != CheckKind::None,
        available: if fails_unchecked(service, state) { 0 } else { service.deliverable().count() },
        total: service.instances.len(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::v1::tests::{at, with_stock};

    #[test]
    fn an_instance_without_a_check_is_critical_since_its_breaker_opened() {
        for (kind, expected) in [(CheckKind::None, at(450)), (CheckKind::Http, at(0))] {
            let mut state = with_stock(kind, Vec::new());
            let service = Arc::clone(state.services.values().next().unwrap());
            let phase =
                breaker::Phase::Open { opened_at: at(450), retry_at: at(510), retry_after_until: None };
            let record = breaker::Record { phase, ..breaker::Record::default() };
            state.breakers.insert(service.name.clone(), Arc::new(record));

            let instance = service.instances.values().next().unwrap();
            assert_eq!(health_since(instance, &service, &state), expected);
        }
    }
}
