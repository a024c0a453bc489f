//! The audit log of operator actions.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use hub_core::access::{Actor, Scope};
use hub_core::audit::{Filter, Record};
use hub_core::port::Consistency;
use hub_types::audit::{AuditPage, AuditView};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;
use uuid::Uuid;

use super::control::{HUB_CONSISTENCY, consistency_name};
use crate::extract::{Caller, Params};
use crate::hub::Hub;
use crate::port_errors::read_problem;
use crate::problem::Problem;

const DEFAULT_LIMIT: u32 = 50;
const MAX_LIMIT: u32 = 500;

pub(crate) fn routes() -> OpenApiRouter<Arc<Hub>> {
    OpenApiRouter::new().routes(routes!(list))
}

fn audit_view(record: &Record) -> AuditView {
    let actor = Actor::parse(&record.actor);
    AuditView {
        id: record.id,
        at: record.at,
        actor: record.actor.to_string(),
        actor_id: actor.id.to_owned(),
        actor_name: actor.name.map(str::to_owned),
        action: record.action.to_string(),
        target: record.target.to_string(),
        reason: record.reason.as_deref().map(str::to_owned),
    }
}

/// List operator actions
///
/// Newest first: who, what, when, and why. The list may lag slightly. Every change of a circuit breaker is
/// recorded, even if a node fails meanwhile. Every other action has two records: `ACTION.asked` for the
/// request, then `ACTION` if it succeeded or `ACTION.refused` if not. If neither follows, the outcome is
/// unknown. While the message store does not answer, operators can still act, but only the node's log records
/// it. What a service does for itself is listed only if it concerns an operator's decision, or if a person
/// speaks for the service.
#[utoipa::path(
    get,
    path = "/api/v1/audit",
    operation_id = "listAudit",
    tag = "audit",
    params(
        ("actor" = Option<String>, Query, description = "With this `actor`, `actor_id` or `actor_name`. The name may be in upper or lower case."),
        ("action" = Option<String>, Query, description = "This action, for example `breaker.force_open`."),
        ("target" = Option<String>, Query, description = "On this service, message or node."),
        ("after" = Option<String>, Query, description = "At or after.", format = DateTime),
        ("before" = Option<String>, Query, description = "Before.", format = DateTime),
        ("limit" = Option<u32>, Query, description = "1 to 500; default 50.", minimum = 1, maximum = 500),
        ("cursor" = Option<String>, Query, description = "The `next_cursor` of the previous page."),
    ),
    responses((status = 200, description = "A page.", body = AuditPage)),
)]
async fn list(State(hub): State<Arc<Hub>>, caller: Caller, mut params: Params) -> Result<Response, Problem> {
    caller.require_any(&[Scope::ClusterAdmin, Scope::BreakersAdmin, Scope::MessagesAdmin])?;
    let filter = Filter {
        actor: params.text("actor").map(Arc::from),
        action: params.text("action").map(Arc::from),
        target: params.text("target").map(Arc::from),
        after: params.time("after"),
        before: params.time("before"),
    };
    let cursor = params.parsed::<Uuid>("cursor", "the `next_cursor` of the previous page");
    let limit = params.number("limit", 1, MAX_LIMIT).unwrap_or(DEFAULT_LIMIT);
    params.finish()?;
    let page = hub.audit.page(&filter, cursor, limit);
    let page = hub.store_call(hub.deadline(), page).await.map_err(read_problem)?;
    let items = page.items.iter().map(audit_view).collect();
    let view = AuditPage { items, next_cursor: page.next.map(|id| id.to_string()) };
    let mut response = Json(view).into_response();
    response
        .headers_mut()
        .insert(HUB_CONSISTENCY, HeaderValue::from_static(consistency_name(Consistency::Stale)));
    Ok(response)
}
