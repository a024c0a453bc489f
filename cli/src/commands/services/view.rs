//! A service and its instances as tables.

use bytes::Bytes;
use hub_types::enums::{HealthCheckKind, HealthView};
use hub_types::service::{InstanceView, ServiceView};
use serde_json::json;

use super::owners;
use crate::output::{self, Column, joined, json_cell, optional};
use crate::{Failure, Output};

/// Stands for `passing` if there are no health checks, as in the console.
const UNCHECKED: &str = "not checked";

const LIST: &[Column<ServiceView>] = &[
    ("NAME", |service| service.name.clone()),
    ("STATUS", |service| shown_health(&service.status, is_checked(service))),
    ("VERSION", |service| optional(service.version.as_ref())),
    ("PAUSED", |service| service.paused.to_string()),
    ("TAGS", |service| joined(&service.tags)),
    ("REVISION", |service| service.revision.to_string()),
    ("MODE", |service| service.delivery.mode.clone()),
];

const ITEM: &[Column<ServiceView>] = &[
    ("name", |service| service.name.clone()),
    ("status", |service| shown_health(&service.status, is_checked(service))),
    ("version", |service| optional(service.version.as_ref())),
    ("paused", |service| service.paused.to_string()),
    ("paused because", |service| optional(service.pause.as_ref().map(|pause| &pause.reason))),
    ("paused by", |service| optional(service.pause.as_ref().map(|pause| &pause.by))),
    ("comment", |service| optional(service.pause.as_ref().and_then(|pause| pause.comment.as_ref()))),
    ("paused since", |service| optional(service.pause.as_ref().map(|pause| pause.since))),
    ("delivery", |service| json!(service.delivery).to_string()),
    ("retry", |service| json!(service.retry).to_string()),
    ("health check", |service| json!(service.health_check).to_string()),
    ("message types", |service| joined(&service.message_types)),
    ("tags", |service| joined(&service.tags)),
    ("label", |service| optional(service.label.as_ref())),
    ("metadata", |service| json_cell(service.metadata.as_deref())),
    ("revision", |service| service.revision.to_string()),
    ("created", |service| service.created_at.to_string()),
    ("updated", |service| service.updated_at.to_string()),
];

const INSTANCES: &[Column<InstanceView>] = &[
    ("INSTANCE", |instance| instance.id.clone()),
    ("URL", |instance| instance.url.clone()),
    ("WEIGHT", |instance| instance.weight.to_string()),
    ("HEALTH", |instance| instance.health.clone()),
    ("SINCE", |instance| instance.health_since.to_string()),
    ("MAINTENANCE", |instance| instance.maintenance.to_string()),
];

pub(super) fn show_page(output: Output, body: &Bytes) -> Result<(), Failure> {
    output.page(body, LIST)
}

/// Shows a service with the owners of its settings, and its instances.
pub(super) fn show_one(output: Output, body: &Bytes) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let service: ServiceView = output::deserialize(body)?;
    output::print_item(&service, ITEM)?;
    owners::print_owned(&service)?;
    print_instances(&service)
}

/// Says in one line what has changed. Programs and scripts get the whole service.
pub(super) fn show_change(output: Output, body: &Bytes, summary: &str) -> Result<(), Failure> {
    if output.is_table() {
        output::note(summary);
    }
    if output.is_on_screen() { Ok(()) } else { output.item(body, ITEM) }
}

pub(super) fn print_instances(service: &ServiceView) -> Result<(), Failure> {
    let shown = |instance: &InstanceView| InstanceView {
        health: shown_health(&instance.health, is_checked(service)),
        ..instance.clone()
    };
    output::print_list(&service.instances.iter().map(shown).collect::<Vec<_>>(), INSTANCES)
}

pub(super) fn is_checked(service: &ServiceView) -> bool {
    service.health_check.kind != HealthCheckKind::None.into_str()
}

/// The hub calls a service without a health check passing until deliveries fail. Only a table says
/// `not checked` instead: programs rely on `passing`.
pub(super) fn shown_health(health: &str, is_checked: bool) -> String {
    if !is_checked && health == HealthView::Passing.into_str() { UNCHECKED } else { health }.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing;

    #[test]
    fn passing_means_that_somebody_checks() {
        let shown = |kind: &str, health: &str| {
            let service = testing::service_view(&json!({"health_check": {"kind": kind}}));
            shown_health(health, is_checked(&service))
        };
        assert_eq!(shown("none", "passing"), UNCHECKED);
        assert_eq!(shown("tcp", "passing"), "passing");
        // Its circuit breaker is open.
        assert_eq!(shown("none", "critical"), "critical");
    }
}
