//! The health of this node, for load balancers, users and Prometheus. No token is needed, except for
//! `/metrics` if so configured.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use hub_core::error::code;
use hub_core::port::{CheckStatus, Readiness};
use hub_types::cluster::CheckView;
use hub_types::health::{HealthReport, Leaders};
use prometheus::{Encoder, TextEncoder};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::problem::Problem;

/// How long to wait before checking again whether the node is ready.
const RETRY_AFTER: Duration = Duration::from_secs(1);

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new()
        .routes(routes!(livez))
        .routes(routes!(readyz))
        .routes(routes!(health))
        .routes(routes!(metrics))
}

/// Is the process alive?
///
/// Depends on nothing else: after a failure, restart the process.
#[utoipa::path(
    get,
    path = "/livez",
    operation_id = "livez",
    tag = "health",
    responses((status = 200, description = "It is alive.", body = String, content_type = "text/plain", example = json!("ok"))),
)]
async fn livez() -> &'static str {
    "ok"
}

/// Is this node ready for traffic?
///
/// A node is ready when it has caught up, or can serve from the last known state, but not while it drains.
/// The first line is `ok` or `degraded`; with `verbose`, a line for each check follows.
#[utoipa::path(
    get,
    path = "/readyz",
    operation_id = "readyz",
    tag = "health",
    params(("verbose" = Option<bool>, Query, description = "A line for each check.", allow_reserved)),
    responses((status = 200, description = "It is ready.", body = String, content_type = "text/plain", example = json!("ok"))),
)]
async fn readyz(State(hub): State<Arc<Hub>>, mut params: Params) -> Result<String, Problem> {
    // Ignore all other parameters: probes add some to bypass caches.
    let verbose = params.flag("verbose");
    let readiness = hub.cluster.readiness();
    let lines = check_lines(&readiness);
    if !readiness.is_ready() {
        let failing = readiness.checks.iter().filter(|check| check.status == CheckStatus::Failing);
        let failing: Vec<String> = failing.map(|check| format!("{}: {}", check.name, check.detail)).collect();
        let detail = if verbose { lines.join("\n") } else { failing.join("; ") };
        return Err(Problem::new(code::NOT_READY, detail).retry_after(RETRY_AFTER));
    }
    let word = readiness.status().into_str();
    Ok(if verbose { format!("{word}\n{}\n", lines.join("\n")) } else { word.to_owned() })
}

fn check_lines(readiness: &Readiness) -> Vec<String> {
    let line = |check: &hub_core::port::Check| {
        let mark = match check.status {
            CheckStatus::Ok => '+',
            CheckStatus::Degraded => '~',
            CheckStatus::Failing => '-',
        };
        format!("[{mark}] {} {}: {}", check.name, check.status.into_str(), check.detail)
    };
    readiness.checks.iter().map(line).collect()
}

/// Show this node's health
///
/// A summary for users. The status is always 200; load balancers use `/readyz`.
#[utoipa::path(
    get,
    path = "/health",
    operation_id = "health",
    tag = "health",
    responses((status = 200, description = "The summary.", body = HealthReport)),
)]
async fn health(State(hub): State<Arc<Hub>>) -> Json<HealthReport> {
    let readiness = hub.cluster.readiness();
    let cluster = hub.cluster.status();
    let show = |check: &hub_core::port::Check| {
        (
            check.name.to_owned(),
            CheckView { status: check.status.into_str().to_owned(), detail: check.detail.clone() },
        )
    };
    Json(HealthReport {
        status: readiness.status().into_str().to_owned(),
        node_id: cluster.node_id.0,
        version: hub.options.get().version.clone(),
        leaders: Leaders {
            control: cluster.control.leader.map(|node| node.0),
            messages: cluster.messages.map(|group| group.leader.map(|node| node.0)),
        },
        checks: readiness.checks.iter().map(show).collect(),
    })
}

/// Metrics
///
/// In Prometheus' text format.
#[utoipa::path(
    get,
    path = "/metrics",
    operation_id = "metrics",
    tag = "health",
    responses((status = 200, description = "All metrics of this node.", body = String, content_type = "text/plain; version=0.0.4")),
)]
async fn metrics(State(hub): State<Arc<Hub>>, parts: Parts) -> Result<Response, Problem> {
    if !hub.options.get().open_metrics {
        Caller::authenticate(&parts, &hub).await?.require_grant()?;
    }
    let encoder = TextEncoder::new();
    let mut text = Vec::new();
    encoder.encode(&hub.registry.gather(), &mut text).map_err(|error| {
        tracing::error!(%error, "metrics could not be written");
        Problem::internal()
    })?;
    let kind = axum::http::HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    Ok(([(CONTENT_TYPE, kind)], text).into_response())
}
