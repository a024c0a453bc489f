//! Health as people see it: they also learn which instances nobody checks, and why a circuit breaker holds
//! deliveries back. The JSON formats show what the hub sends.

use bytes::Bytes;
use futures::future::join;
use hub_core::id::ServiceName;
use hub_core::time::Timestamp;
use hub_types::breaker::{BreakerPage, BreakerView, EffectiveState};
use hub_types::enums::ServiceMode;
use hub_types::service::{
    HealthSummary, HealthSummaryPage, InstanceHealth, Route, RoutesView, ServiceHealth, ServiceView,
};
use message_hub_client::{Client, push_query, segment};

use super::backlog::note_why_waiting;
use super::view::{is_checked, shown_health};
use super::{fetch_optional, service_path};
use crate::output::{self, Column, optional};
use crate::{Failure, Output};

const BREAKERS: &str = "/api/v1/circuit-breakers";

struct ServiceRow {
    health: ServiceHealth,
    is_pulled: bool,
}

struct InstanceRow {
    instance: InstanceHealth,
    is_checked: bool,
    hold: Option<Hold>,
}

struct SummaryRow {
    summary: HealthSummary,
    /// Why it gets no deliveries.
    reason: Option<String>,
}

/// Why deliveries are held back, and until when.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Hold {
    reason: String,
    until: Option<Timestamp>,
}

const HEALTH: &[Column<ServiceRow>] = &[
    ("service", |row| row.health.service.clone()),
    ("status", |row| shown_health(&row.health.status, row.health.checked)),
    ("circuit breaker", |row| optional(row.health.breaker.as_ref())),
    ("last delivery", |row| expected_time(row.health.last_delivery_at)),
    ("last failure", |row| optional(row.health.last_failure_at)),
    ("last poll", |row| {
        let time = row.health.last_poll_at;
        if row.is_pulled { expected_time(time) } else { optional(time) }
    }),
    ("protected", |row| row.health.protected.to_string()),
    ("paused", |row| row.health.paused.to_string()),
    ("paused because", |row| optional(row.health.pause.as_ref().map(|pause| &pause.reason))),
    ("paused by", |row| optional(row.health.pause.as_ref().map(|pause| &pause.by))),
    ("comment", |row| optional(row.health.pause.as_ref().and_then(|pause| pause.comment.as_ref()))),
    ("paused since", |row| optional(row.health.pause.as_ref().map(|pause| pause.since))),
];

const CHECKS: &[Column<InstanceRow>] = &[
    ("INSTANCE", |row| row.instance.id.clone()),
    ("URL", |row| row.instance.url.clone()),
    ("HEALTH", |row| shown_health(&row.instance.health, row.is_checked)),
    ("SINCE", |row| row.instance.health_since.to_string()),
    ("MAINTENANCE", |row| row.instance.maintenance.to_string()),
    ("CHECKED BY", |row| optional(row.instance.checked_by)),
    ("LAST CHECK", |row| optional(row.instance.last_check.as_ref().map(|check| check.at))),
    ("RESULT", |row| optional(row.instance.last_check.as_ref().map(|check| &check.detail))),
    ("UNKNOWN BECAUSE", |row| optional(row.instance.last_check_missing.as_ref())),
    ("LEFT ALONE UNTIL", |row| optional(row.hold.as_ref().and_then(|hold| hold.until))),
    ("WHY", |row| optional(row.hold.as_ref().map(|hold| &hold.reason))),
];

const ROUTE: &[Column<RoutesView>] =
    &[("service", |routes| routes.service.clone()), ("protected", |routes| routes.protected.to_string())];

const ROUTES: &[Column<Route>] = &[
    ("INSTANCE", |route| route.id.clone()),
    ("URL", |route| route.url.clone()),
    ("WEIGHT", |route| route.weight.to_string()),
    ("HEALTH", |route| route.health.clone()),
];

const LIST: &[Column<SummaryRow>] = &[
    ("SERVICE", |row| row.summary.service.clone()),
    ("STATUS", |row| shown_health(&row.summary.status, row.summary.checked)),
    ("AVAILABLE", |row| row.summary.available.to_string()),
    ("INSTANCES", |row| row.summary.total.to_string()),
    ("PAUSED", |row| row.summary.paused.to_string()),
    ("WHY", |row| optional(row.reason.as_ref())),
    ("BY", |row| optional(row.summary.pause.as_ref().map(|pause| &pause.by))),
    ("MODE", |row| row.summary.mode.clone()),
];

pub(super) async fn show_one(
    client: &Client,
    output: Output,
    name: &ServiceName,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let health: ServiceHealth = output::deserialize(body)?;
    let (service, breaker) = join(
        fetch_optional::<ServiceView>(client, service_path(name, "")),
        fetch_optional::<BreakerView>(client, format!("{BREAKERS}/{}", segment(name.as_str()))),
    )
    .await;
    let is_pulled = service.is_some_and(|service| service.delivery.mode == ServiceMode::Pull.into_str());
    let breaker_hold = breaker.as_ref().and_then(breaker_hold);

    let row = |instance: &InstanceHealth| {
        let rest = instance.resting.clone().map(|rest| Hold { reason: rest.reason, until: Some(rest.until) });
        InstanceRow {
            instance: instance.clone(),
            is_checked: health.checked,
            hold: rest.or_else(|| breaker_hold.clone()),
        }
    };
    let instances: Vec<_> = health.instances.iter().map(row).collect();
    output::print_item(&ServiceRow { health, is_pulled }, HEALTH)?;
    output::print_list(&instances, CHECKS)?;

    if is_pulled {
        note_why_waiting(client, name).await;
    }
    Ok(())
}

/// Shows the health of all services on a page. `cursor` is where it begins.
pub(super) async fn show_list(
    client: &Client,
    output: Output,
    cursor: Option<&str>,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw_page(body);
    }

    let page: HealthSummaryPage = output::deserialize(body)?;
    // Both lists are sorted by service, and a page of breakers reaches at least as far.
    let mut path = BREAKERS.to_owned();
    if let Some(cursor) = cursor {
        push_query(&mut path, "cursor", cursor);
    }
    let breakers =
        fetch_optional::<BreakerPage>(client, path).await.map(|page| page.items).unwrap_or_default();

    let row = |summary: HealthSummary| {
        let breaker = breakers.iter().find(|breaker| breaker.service == summary.service);
        let reason = match &summary.pause {
            Some(pause) => Some(pause.reason.clone()),
            None => breaker.and_then(breaker_hold).map(|hold| hold.reason),
        };
        SummaryRow { summary, reason }
    };
    output::print_table(&page.items.into_iter().map(row).collect::<Vec<_>>(), LIST)?;
    output::note_cursor(page.next_cursor.as_deref());
    Ok(())
}

pub(super) async fn show_routes(
    client: &Client,
    output: Output,
    name: &ServiceName,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let mut routes: RoutesView = output::deserialize(body)?;
    // The routes do not say whether the service has a health check.
    if let Some(service) = fetch_optional::<ServiceView>(client, service_path(name, "")).await {
        for route in &mut routes.instances {
            route.health = shown_health(&route.health, is_checked(&service));
        }
    }
    output::print_item(&routes, ROUTE)?;
    output::print_list(&routes.instances, ROUTES)
}

/// An empty line is left out, but the absence of this time is what the reader needs to see.
fn expected_time(time: Option<Timestamp>) -> String {
    time.map_or_else(|| "none known".to_owned(), |time| time.to_string())
}

/// `None` if the circuit breaker lets deliveries through.
fn breaker_hold(breaker: &BreakerView) -> Option<Hold> {
    let (reason, until) = match breaker.effective_state.parse::<EffectiveState>().ok()? {
        EffectiveState::ForcedOpen => {
            let who = breaker.actor.as_deref().unwrap_or("an operator");
            let why = breaker.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
            (format!("{who} holds the circuit breaker open{why}"), breaker.mode_until)
        }
        EffectiveState::Open => {
            ("the circuit breaker is open: deliveries failed".to_owned(), breaker.retry_at)
        }
        EffectiveState::ProbeDue | EffectiveState::HalfOpen => {
            ("the circuit breaker is open: the next message tests the service".to_owned(), None)
        }
        EffectiveState::Closed | EffectiveState::ForcedClosed | EffectiveState::Observe => return None,
    };
    Some(Hold { reason, until })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::testing::breaker_view;

    #[test]
    fn an_open_breaker_has_its_reason() {
        let open = breaker_view(&json!({"effective_state": "open", "retry_at": "2026-12-20T05:38:44Z"}));
        let hold = breaker_hold(&open).unwrap();
        assert_eq!(hold.until, open.retry_at);
        assert_eq!(hold.reason, "the circuit breaker is open: deliveries failed");

        let forced =
            breaker_view(&json!({"effective_state": "forced_open", "actor": "ada", "reason": "an audit"}));
        assert_eq!(breaker_hold(&forced).unwrap().reason, "ada holds the circuit breaker open: an audit");

        for state in ["closed", "of_a_later_version"] {
            assert_eq!(breaker_hold(&breaker_view(&json!({"effective_state": state}))), None);
        }
    }
}
