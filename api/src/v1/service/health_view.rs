//! The health of services and instances, as the API shows it.

use std::collections::BTreeMap;
use std::sync::Arc;

use hub_core::breaker;
use hub_core::control;
use hub_core::id::InstanceId;
use hub_core::outlier::Cooldown;
use hub_core::port::CheckResult;
use hub_core::registry::{CheckKind, Health, Instance, Pause, Service};
use hub_core::time::Timestamp;
use hub_types::enums::{HealthView, ServiceStatus};
use hub_types::service_view::ServicePause;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;

use super::last_checks::LastChecks;
use crate::current_stats::CurrentStats;
use crate::v1::circuit_breaker::EffectiveState;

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

/// Health of a service and each of its instances.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct ServiceHealth {
    /// The service.
    pub service: String,
    /// Its health.
    pub status: ServiceStatus,
    /// Whether it has a health check. If not, `passing` says only that its circuit breaker has not opened.
    /// Absent before 0.6.
    #[schema(required = false)]
    pub checked: bool,
    /// The state of its circuit breaker. Only a service that the hub pushes to has one.
    pub breaker: Option<EffectiveState>,
    /// When an attempt last succeeded; absent if no running node remembers one.
    pub last_delivery_at: Option<Timestamp>,
    /// When an attempt last failed; absent if no running node remembers one.
    pub last_failure_at: Option<Timestamp>,
    /// When a consumer last asked for messages; absent if no running node remembers that.
    pub last_poll_at: Option<Timestamp>,
    /// Whether so few instances look healthy that all are used, except those under maintenance.
    pub protected: bool,
    /// Deliveries are paused.
    pub paused: bool,
    /// Why; absent if they are not, or if an older version did not write it down.
    pub pause: Option<ServicePause>,
    /// The instances.
    pub instances: Vec<InstanceHealth>,
}

/// Health of an instance.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct InstanceHealth {
    /// The instance.
    pub id: String,
    /// Its base URL.
    pub url: String,
    /// The result of the checks. Without checks, `critical` while the circuit breaker is open.
    pub health: HealthView,
    /// Whether an operator has put it into maintenance.
    pub maintenance: bool,
    /// When `health` changed last.
    pub health_since: Timestamp,
    /// The node that checks it; absent when the service has no check, or while no node does.
    pub checked_by: Option<u64>,
    /// The last check; absent before the first one, or if it is not known.
    pub last_check: Option<InstanceCheck>,
    /// Why the last check is not known: the node that makes the checks did not report it.
    #[schema(example = "node 2 does not answer")]
    pub last_check_missing: Option<String>,
    /// Present if it gets no deliveries for a while, although it may be healthy.
    pub resting: Option<InstanceRest>,
}

/// Why an instance gets no deliveries for a while. To end that, reset the circuit breaker.
#[derive(Debug, Serialize, ToSchema)]
pub struct InstanceRest {
    /// Until when.
    pub until: Timestamp,
    /// `retry_after`: the instance asked for a pause. `hub_fault`: a node could not call it because of a
    /// fault of its own.
    #[schema(value_type = crate::enums::RestReason)]
    pub reason: &'static str,
}

impl From<&Cooldown> for InstanceRest {
    fn from(cooldown: &Cooldown) -> Self {
        Self { until: cooldown.until, reason: cooldown.cause.into_str() }
    }
}

/// One check of an instance.
#[derive(Debug, Serialize, ToSchema)]
pub struct InstanceCheck {
    /// When it ended.
    pub at: Timestamp,
    /// How long it took, in milliseconds.
    pub took_ms: u32,
    /// The result of this check alone, before thresholds; absent if the check failed because of the hub
    /// itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<HealthView>,
    /// The status code, or why there was none.
    #[schema(example = "answered 200")]
    pub detail: Arc<str>,
}

impl From<&CheckResult> for InstanceCheck {
    fn from(result: &CheckResult) -> Self {
        Self {
            at: result.at,
            took_ms: result.took_ms,
            result: result.observed.map(HealthView::from),
            detail: Arc::clone(&result.detail),
        }
    }
}

impl ServiceHealth {
    /// The service with the last results of its checks, and its resting instances.
    pub(super) fn new(
        (service, state): (&Service, &control::State),
        checks: &LastChecks,
        resting: &BTreeMap<InstanceId, Cooldown>,
        stats: &CurrentStats,
        now: Timestamp,
    ) -> Self {
        let health = |instance: &Instance| {
            let report = checks.report(&instance.id);
            InstanceHealth {
                id: instance.id.to_string(),
                url: instance.url.to_string(),
                health: instance_health(instance, service, state),
                maintenance: instance.maintenance,
                health_since: health_since(instance, service, state),
                checked_by: report.and_then(|report| report.checked_by).map(|node| node.0),
                last_check: report.and_then(|report| report.last.as_ref()).map(InstanceCheck::from),
                last_check_missing: checks.missing(&instance.id),
                resting: resting.get(&instance.id).map(InstanceRest::from),
            }
        };

        let name = &service.name;
        let breaker =
            state.breakers.get(name).map_or(EffectiveState::Closed, |record| EffectiveState::of(record, now));
        // An earlier service may have had the same name.
        let is_own = |at: &Timestamp| *at >= service.created_at;

        Self {
            service: name.to_string(),
            status: service_status(service, state),
            checked: service.health_check.kind != CheckKind::None,
            breaker: service.is_pushed().then_some(breaker),
            last_delivery_at: stats.last_deliveries.get(name).copied().filter(is_own),
            last_failure_at: stats.last_failures.get(name).copied().filter(is_own),
            last_poll_at: stats.polls.last(name).filter(is_own),
            protected: service.is_protected(),
            paused: service.paused,
            pause: service.pause.as_ref().map(pause_view),
            instances: service.instances.values().map(health).collect(),
        }
    }
}

/// Summary of a service's health.
#[derive(Debug, Serialize, ToSchema)]
pub struct HealthSummary {
    /// The service.
    pub service: String,
    /// Its health.
    pub status: ServiceStatus,
    /// Whether so few instances look healthy that all are used.
    pub protected: bool,
    /// Deliveries are paused.
    pub paused: bool,
    /// Why; absent if they are not, or if an older version did not write it down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause: Option<ServicePause>,
    /// How it gets its messages. Only with `push` does it have instances.
    #[schema(value_type = crate::enums::ServiceMode)]
    pub mode: &'static str,
    /// Whether its instances are checked. If not, only the circuit breaker shows whether they work.
    pub checked: bool,
    /// Instances that may get deliveries.
    pub available: usize,
    /// All instances.
    pub total: usize,
}

impl From<(&Service, &control::State)> for HealthSummary {
    fn from((service, state): (&Service, &control::State)) -> Self {
        Self {
            service: service.name.to_string(),
            status: service_status(service, state),
            protected: service.is_protected(),
            paused: service.paused,
            pause: service.pause.as_ref().map(pause_view),
            mode: service.delivery.mode.into_str(),
            checked: service.health_check.kind != CheckKind::None,
            available: if fails_unchecked(service, state) { 0 } else { service.deliverable().count() },
            total: service.instances.len(),
        }
    }
}

/// Health of the services, sorted by name.
#[derive(Debug, Serialize, ToSchema)]
pub struct HealthSummaryPage {
    /// The services.
    pub items: Vec<HealthSummary>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
}

#[cfg(test)]
mod tests {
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
