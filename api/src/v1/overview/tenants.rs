//! Finds the tenants that are paused, or that wait for their limit.

use std::collections::BTreeMap;

use hub_core::backlog::Backlog;
use hub_core::control::State;
use hub_core::fairness::PausedTenant;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::StoreError;
use hub_core::registry::Service;
use hub_types::command;
use hub_types::overview::{Finding, Severity};

use super::MAX_RETRYING_SERVICES;
use super::findings::blocks_delivery;
use crate::current_stats::CurrentStats;
use crate::extract::Caller;
use crate::hub::Hub;
use crate::v1::held_back_tenants::{HeldBackTenants, paused_sentence};
use crate::v1::service::readable_target;
use crate::v1::target_reason::append_target_reason;

/// How many tenants a finding names.
const MAX_NAMES: usize = 5;

/// Adds the findings about tenants. Each takes the place of a finding `backlog` that has no other cause.
pub(super) async fn add_findings(
    hub: &Hub,
    caller: &Caller,
    (state, current): (&State, &CurrentStats),
    backlogs: &BTreeMap<ServiceName, Backlog>,
    findings: &mut Vec<Finding>,
) {
    let mut found = Vec::new();
    for (name, backlog) in backlogs.iter().filter(|(_, backlog)| backlog.depth > backlog.in_flight) {
        let Some(service) = state.services.get(name).filter(|_| found.len() < MAX_RETRYING_SERVICES) else {
            continue;
        };
        let blocker = findings.iter().find(|one| one.service.as_ref() == Some(name) && blocks_delivery(one));

        // The name of a tenant belongs to the messages, which not every reader of the overview may see.
        let may_name = readable_target(hub, caller, name.as_str()).is_ok();
        let paused = current.paused_tenants(name);
        let finding = match blocker.map(|finding| &*finding.kind) {
            None | Some("backlog") if service.is_pushed() && !paused.is_empty() => {
                paused_finding(hub, caller, name, paused, may_name).await.map(Some)
            }
            Some("backlog") => limited_finding(hub, service, may_name).await,
            _ => Ok(None),
        };

        match finding {
            Ok(finding) => {
                found.extend(finding.map(|finding| Finding { messages: backlog.depth, ..finding }))
            }
            Err(error) => {
                tracing::debug!(%error, "the overview lacks the tenants that are held back");
                break;
            }
        }
    }

    let is_explained = |name: &ServiceName| {
        !current.bottlenecks.contains_key(name) && found.iter().any(|one| one.service.as_ref() == Some(name))
    };
    findings
        .retain(|finding| finding.kind != "backlog" || !finding.service.as_ref().is_some_and(is_explained));
    findings.extend(found);
}

async fn paused_finding(
    hub: &Hub,
    caller: &Caller,
    name: &ServiceName,
    paused: &[PausedTenant],
    may_name: bool,
) -> Result<Finding, StoreError> {
    let mut explanation = match paused {
        [only] if may_name => paused_sentence(name, &format!("the tenant {:?}", only.tenant)),
        [_] => paused_sentence(name, "a tenant"),
        _ => {
            let names = if may_name { list_names(paused) } else { String::new() };
            format!("{} tenants{names} are paused, because {name} keeps failing their messages", paused.len())
        }
    };

    let mut action = command::services_flows(name);
    if let Some(PausedTenant { tenant, .. }) = paused.first().filter(|_| may_name) {
        action = command::messages_retrying_of_tenant(name, tenant);

        let (target, status) = (Some(name.clone()), Some(Status::Retrying));
        let filter = Filter { target, status, tenant: Some((**tenant).into()), ..Filter::default() };
        if let Some(last) =
            hub.store_call(hub.deadline(), hub.store.list(&filter, None, 1)).await?.items.pop()
            && let Some(error) = &last.error_message
        {
            explanation.push_str(&format!("; last error: {error}"));
            append_target_reason(hub, caller, last.message.id, &mut explanation).await;
        }
    }

    let finding = Finding::new("tenant_paused", Severity::Warning, explanation, &action);
    Ok(Finding { service: Some(name.clone()), since: paused.first().map(|pause| pause.since), ..finding })
}

fn list_names(paused: &[PausedTenant]) -> String {
    let names: Vec<_> = paused.iter().take(MAX_NAMES).map(|pause| format!("{:?}", pause.tenant)).collect();
    format!(" ({}{})", names.join(", "), if paused.len() > MAX_NAMES { ", and others" } else { "" })
}

/// `None` unless the largest flow of the service waits for its tenant's limit.
async fn limited_finding(
    hub: &Hub,
    service: &Service,
    may_name: bool,
) -> Result<Option<Finding>, StoreError> {
    let Some(limit) = service.delivery.tenant_concurrency else { return Ok(None) };
    let name = &service.name;

    let tenants = HeldBackTenants::read(hub, service, &[]).await?;
    let largest = hub.store_call(hub.deadline(), hub.store.sample_flows(name)).await?.largest_flows();
    let Some(wait) = largest.first().and_then(|(flow, _)| tenants.explain(flow.tenant.as_deref()?)) else {
        return Ok(None);
    };

    let explanation = if may_name {
        wait.explanation
    } else {
        format!("a tenant is at the `tenant_concurrency` of {name}, which is {limit}")
    };
    let finding = Finding::new("tenant_limit", Severity::Notice, explanation, &command::services_flows(name));
    Ok(Some(Finding { service: Some(name.clone()), ..finding }))
}
