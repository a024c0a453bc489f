//! Traffic statistics: who sends to whom, how much, and how much of it fails.

mod flows;
mod outboxes;
mod snapshot;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use hub_core::access::Scope;
use hub_core::stats::{Counts, Range};
use hub_types::breaker::EffectiveState;
use hub_types::stats::{ServiceStats, ServiceStatsPage, StatsView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

pub(super) use self::outboxes::outbox_view;
use self::snapshot::Snapshot;
use super::message::NAME;
use super::service::ServiceFilter;
use crate::extract::{Caller, Params, one_of};
use crate::hub::Hub;
use crate::problem::Problem;

/// Most flows in a response.
const MAX_FLOWS: usize = 100;

/// What services can be sorted by. The largest value comes first, and equal ones stay in the order of their
/// names.
type SortKey = fn(&ServiceStats) -> f64;

const SORT_KEYS: [(&str, SortKey); 8] = [
    ("name", |_| 0.0),
    ("rate", |service| service.traffic.rate),
    ("error_ratio", |service| service.traffic.error_ratio.unwrap_or(-1.0)),
    ("p95_ms", |service| service.traffic.p95_ms.unwrap_or(-1.0)),
    ("backlog", |service| service.backlog.unwrap_or(0) as f64),
    ("oldest_due_seconds", |service| service.oldest_due_seconds.map_or(-1.0, |seconds| seconds as f64)),
    ("dead_letters", |service| service.dead_letters.unwrap_or(0) as f64),
    ("breaker", |service| {
        f64::from(service.breaker.as_ref().is_some_and(|state| state.parse() != Ok(EffectiveState::Closed)))
    }),
];

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(stats)).routes(routes!(services)).routes(routes!(outboxes::report))
}

/// Takes a parameter that names one of the `choices`. The first is the default.
fn choice<T: Copy, const COUNT: usize>(params: &mut Params, name: &str, choices: [(&str, T); COUNT]) -> T {
    let word = params.text(name);
    let chosen = choices.iter().find(|(known, _)| word.as_deref().is_none_or(|word| word == *known));
    if chosen.is_none() {
        params.invalid(format!("`{name}` must be {}", one_of(choices.map(|(known, _)| known))));
    }
    chosen.unwrap_or(&choices[0]).1
}

fn range(params: &mut Params) -> Range {
    choice(params, "range", Range::ALL.map(|range| (range.into_str(), range)))
}

/// Show the traffic
///
/// Messages and attempts over time, and between each sender and target. Each node counts its own work in
/// memory, and forgets it when it restarts. `coverage` says what is missing.
#[utoipa::path(
    get,
    path = "/api/v1/stats",
    operation_id = "getStats",
    tag = "cluster",
    params(
        ("range" = Option<String>, Query, description = "`15m` (the default), `1h` or `24h`.", example = "1h"),
        ("service" = Option<String>, Query, description = "Only the messages to this service or topic, and the flows to and from it, also through a topic."),
    ),
    responses((status = 200, description = "The statistics.", body = StatsView)),
)]
async fn stats(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Json<StatsView>, Problem> {
    const READERS: [Scope; 3] = [Scope::ServicesRead, Scope::MessagesAdmin, Scope::ClusterAdmin];
    let reach = caller.reach(&READERS)?;
    let range = range(&mut params);
    let service = params.parsed("service", NAME);
    params.finish()?;
    match &service {
        Some(service) => reach.require(service)?,
        // The series are those of all targets then.
        None => caller.require_any(&READERS)?,
    }
    let snapshot = Snapshot::read(&hub, range, service.clone()).await;
    let mut flows = flows::ranked(&snapshot, service.as_ref());
    flows.retain(|flow| reach.includes(&flow.target) || reach.includes(&flow.sender));
    let mut denials = flows::denials(&snapshot, service.as_ref());
    denials.retain(|count| reach.includes(&count.denial.target));
    let flows_total = flows.len();
    flows.truncate(MAX_FLOWS);
    let names: BTreeSet<_> =
        flows.iter().flat_map(|flow| [&flow.sender, &flow.target]).chain(&service).collect();
    let mut total = Counts::default();
    snapshot.report.steps.iter().for_each(|step| total += &step.counts);
    Ok(Json(StatsView {
        traffic: snapshot.traffic(&total),
        series: snapshot.series(),
        services: names
            .into_iter()
            .filter(|name| reach.includes(name))
            .map(|name| snapshot.service(name))
            .collect(),
        flows,
        flows_total,
        denials,
        coverage: snapshot.coverage,
    }))
}

/// List the traffic of each service
///
/// All registered services and topics, with the messages to them. The order can change between two pages,
/// unless it is by name.
#[utoipa::path(
    get,
    path = "/api/v1/stats/services",
    operation_id = "listServiceStats",
    tag = "cluster",
    params(
        ("range" = Option<String>, Query, description = "`15m` (the default), `1h` or `24h`.", example = "1h"),
        ("sort" = Option<String>, Query, description = "`name` (the default), or the largest first by `rate`, `error_ratio`, `p95_ms`, `backlog`, `oldest_due_seconds` or `dead_letters`. With `breaker`, those that are closed come last.", example = "rate"),
        ("tag" = Option<String>, Query, description = "With this tag."),
        ("status" = Option<String>, Query, description = "With this health.", example = "passing"),
        ("limit" = Option<u32>, Query, description = "1 to 1,000; default 50.", minimum = 1, maximum = 1000),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
    ),
    responses((status = 200, description = "A page.", body = ServiceStatsPage)),
)]
async fn services(
    State(hub): State<Arc<Hub>>,
    caller: Caller,
    mut params: Params,
) -> Result<Json<ServiceStatsPage>, Problem> {
    let reach = caller.reach(&[Scope::ServicesRead, Scope::ClusterAdmin])?;
    let range = range(&mut params);
    let sort_key = choice(&mut params, "sort", SORT_KEYS);
    let filter = ServiceFilter::from_params(&mut params);
    let limit = params.number("limit", 1, 1_000).unwrap_or(50) as usize;
    let offset: usize = params.parsed("cursor", "the `next_cursor` of the previous page").unwrap_or(0);
    params.finish()?;
    let snapshot = Snapshot::read(&hub, range, None).await;
    let matching = snapshot
        .state
        .services
        .values()
        .filter(|service| reach.includes(&service.name) && filter.matches(service, &snapshot.state));
    let mut all: Vec<ServiceStats> = matching.map(|service| snapshot.service(&service.name)).collect();
    all.sort_by(|one, other| sort_key(other).total_cmp(&sort_key(one)));
    let end = offset.saturating_add(limit);
    Ok(Json(ServiceStatsPage {
        next_cursor: (end < all.len()).then(|| end.to_string()),
        items: all.into_iter().skip(offset).take(limit).collect(),
        coverage: snapshot.coverage,
    }))
}
