//! The state of the whole hub at a glance: what is wrong, how much waits, and how much passed in the last
//! hour.

mod access;
mod dead_letter_limit;
mod failures;
mod findings;
mod other_teams;
mod refusals;
mod sagas;
mod shared_limits;
mod snoozes;
mod tenants;
mod undecided;
mod unknown_transactions;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use hub_core::access::Scope;
use hub_core::backlog::Backlog;
use hub_core::delivery::status_error_message;
use hub_core::id::ServiceName;
use hub_core::message::{Filter, Status};
use hub_core::port::{Check, CheckStatus, ClusterStatus, Consistency, Readiness, StoreError};
use hub_types::overview::{Finding, MessageCounts, OverviewView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::findings::{
    Inputs, backlog_full_finding, blocked_keys_finding, find, is_fully_redundant, is_gone, is_within,
    outbox_findings, set_culprit, sort,
};
use super::backlogs::read_backlogs;
use super::control::read;
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::problem::Problem;

/// Maximum number of findings shown.
const MAX_FINDINGS: usize = 100;

/// Maximum number of services whose messages are examined.
const MAX_RETRYING_SERVICES: usize = 20;

/// How many messages of a service are examined to find the one that was answered with 410.
const MAX_GONE_CANDIDATES: u32 = 20;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(overview))
}

fn message_counts(backlogs: &BTreeMap<ServiceName, Backlog>) -> MessageCounts {
    let sum = |part: fn(&Backlog) -> u64| backlogs.values().map(part).sum();
    MessageCounts {
        open: sum(|backlog| backlog.depth),
        in_flight: sum(|backlog| backlog.in_flight),
        dead_letters: sum(|backlog| backlog.dead_letters),
        accepted_total: sum(|backlog| backlog.accepted_total),
        delivered_total: sum(|backlog| backlog.delivered_total),
    }
}

/// Show what is wrong
///
/// One finding for each cause, with its next step. Also the number of messages, and the traffic of the last
/// hour.
#[utoipa::path(
    get,
    path = "/api/v1/overview",
    operation_id = "getOverview",
    tag = "cluster",
    responses((status = 200, description = "The overview.", body = OverviewView)),
)]
async fn overview(State(hub): State<Arc<Hub>>, caller: Caller, params: Params) -> Result<Response, Problem> {
    let reach = caller.reach(&[Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin])?;
    params.finish()?;
    // It has to answer while there is no leader, and while the message store does not answer.
    let control = read(&hub, Consistency::Stale).await?;
    let mut readiness = hub.cluster.readiness();
    let stored = read_backlogs(&hub).await.inspect_err(|error| add_store_failure(&mut readiness, error)).ok();
    let has_store = stored.is_some();
    let (backlogs, waits) = stored.unwrap_or_default();
    let (backlogs, other_backlogs): (BTreeMap<_, _>, _) =
        backlogs.into_iter().partition(|(name, _)| reach.includes(name));
    let messages = has_store.then(|| message_counts(&backlogs));
    let cluster = hub.cluster.status();
    let (current, is_fragile) = tokio::join!(hub.read_stats(), is_fragile(&hub, &cluster));
    let mut findings = find(&Inputs {
        state: &control.state,
        backlogs: &backlogs,
        waits: &waits,
        polls: &current.polls,
        bottlenecks: &current.bottlenecks,
        cluster: &cluster,
        is_fragile,
        readiness: &readiness,
        now: hub.clock.now(),
    });
    find_gone_culprits(&hub, &mut findings).await;
    tenants::add_findings(&hub, &caller, (&control.state, &current), &backlogs, &mut findings).await;
    findings.extend(failures::retry_findings(&hub, &caller, &backlogs, &findings).await);
    findings.extend(blocked_key_findings(&hub, &backlogs).await);
    findings.extend(snoozes::findings(&hub, &control.state, &backlogs).await);
    if has_store {
        findings.extend(undecided::findings(&hub).await);
        findings.extend(unknown_transactions::finding(&hub, &control.state).await);
    }
    findings.extend(outbox_findings(&current.outboxes, hub.clock.now()));
    findings.extend(refusals::findings(current.refusals, hub.clock.now()));
    findings.extend(dead_letter_limit::findings(&hub.dead_letter_limit.status().load));
    findings.extend(shared_limits::findings(&hub, &control.state));
    for (name, backlog) in &backlogs {
        findings.extend(full_backlog(&hub, name, backlog, waits.get(name).copied()).await);
    }

    // The findings below know their reach themselves, because they are not about one managed service.
    findings.retain(|finding| is_within(finding, reach));
    findings.extend(access::findings(&control.state, reach));
    findings.extend(sagas::findings(&hub, &caller, reach, &control.state, has_store).await);
    findings.extend(other_teams::findings(&hub, &caller, &control.state, &other_backlogs, &waits).await);
    sort(&mut findings);
    let findings_total = findings.len();
    findings.truncate(MAX_FINDINGS);
    if has_store && let Err(error) = failures::add_causes(&hub, &caller, &mut findings).await {
        tracing::debug!(%error, "the overview lacks the last errors");
    }

    let view = OverviewView {
        findings,
        findings_total,
        services: control.state.services.keys().filter(|name| reach.includes(name)).count(),
        messages,
        minutes: if reach.is_all() { hub.traffic.minutes() } else { Vec::new() },
    };
    Ok(control.respond(&hub, Json(view)))
}

/// Whether the cluster would lose its majority with this node. The others are asked now, as for
/// `cluster quorum`: the status still counts a node as live for seconds after its last response.
async fn is_fragile(hub: &Hub, cluster: &ClusterStatus) -> bool {
    is_fully_redundant(cluster)
        && hub.cluster.quorum_without(cluster.node_id).await.is_some_and(|quorum| !quorum.safe)
}

/// Names the messages that have paused their services with a response 410.
async fn find_gone_culprits(hub: &Hub, findings: &mut [Finding]) {
    let gone = status_error_message(410);
    for finding in findings.iter_mut().filter(|finding| is_gone(finding)).take(MAX_RETRYING_SERVICES) {
        let target = finding.service.clone();
        let status = Some(Status::Retrying);
        let filter = Filter { target, status, ..Filter::default() };
        match hub.store_call(hub.deadline(), hub.store.list(&filter, None, MAX_GONE_CANDIDATES)).await {
            Ok(page) => {
                let mut messages = page.items.iter();
                let blamed = messages.find(|record| record.error_message.as_deref() == Some(gone.as_str()));
                if let Some(record) = blamed {
                    set_culprit(finding, record.message.id);
                }
            }
            Err(error) => {
                tracing::debug!(%error, "the overview does not name messages that were answered with 410");
                break;
            }
        }
    }
}

/// Adds the message store to what is wrong with this node, unless its own check has found that already.
fn add_store_failure(readiness: &mut Readiness, error: &StoreError) {
    const STORE: &str = "store";
    if !readiness.checks.iter().any(|check| check.name == STORE && check.status == CheckStatus::Failing) {
        let detail = error.to_string();
        readiness.checks.push(Check { name: STORE, status: CheckStatus::Failing, detail });
    }
}

/// Counts the scheduled messages only if the backlog would be full with them.
async fn full_backlog(
    hub: &Hub,
    name: &ServiceName,
    backlog: &Backlog,
    wait: Option<Duration>,
) -> Option<Finding> {
    let limits = hub.options.get().backlog;
    backlog_full_finding(name, backlog, wait, &limits)?;

    let limits = hub
        .store_call(hub.deadline(), hub.store.limits_with_scheduled(name, limits))
        .await
        .inspect_err(
            |error| tracing::warn!(%error, "the overview counts scheduled messages towards the backlog"),
        )
        .unwrap_or(limits);
    backlog_full_finding(name, backlog, wait, &limits)
}

async fn blocked_key_findings(hub: &Hub, backlogs: &BTreeMap<ServiceName, Backlog>) -> Vec<Finding> {
    if backlogs.values().all(|backlog| backlog.depth == 0) {
        return Vec::new();
    }

    let counts = hub.store_call(hub.deadline(), hub.consumer_queue.blocked_key_counts()).await;
    let counts =
        counts.inspect_err(|error| tracing::warn!(%error, "the overview lacks the blocked ordering keys"));
    let now = hub.clock.now();
    counts
        .iter()
        .flatten()
        .filter_map(|count| Some(blocked_keys_finding(count, backlogs.get(&count.target)?, now)))
        .collect()
}
