//! The audit log of operator actions.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::http::HeaderValue;
use axum::response::{IntoResponse, Response};
use hub_core::access::{Actor, Scope};
use hub_core::audit::{Filter, Record};
use hub_core::port::Consistency;
use hub_core::time::Timestamp;
use serde::Serialize;
use serde_with::skip_serializing_none;
use utoipa::ToSchema;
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

/// One action by an operator.
#[skip_serializing_none]
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditView {
    /// Its id.
    #[schema(value_type = String, format = "uuid")]
    pub id: Uuid,
    /// When it happened.
    pub at: Timestamp,
    /// Who: the subject of the token. For a named issuer: `ISSUER#SUB`, and the person's address or name.
    pub actor: Arc<str>,
    /// The part of `actor` that never changes: the subject, or `ISSUER#SUB`.
    #[schema(required = false)]
    pub actor_id: String,
    /// The address or name in `actor`, if it has one.
    pub actor_name: Option<String>,
    /// The action.
    #[schema(example = "breaker.force_open")]
    pub action: Arc<str>,
    /// The affected service, message or node.
    #[schema(example = "inventory")]
    pub target: Arc<str>,
    /// Why, in the operator's words. For `access.rule`, `erasure.end`, `job.start` and `job.end`: the rule,
    /// the filter or the counts.
    pub reason: Option<Arc<str>>,
}

impl From<Record> for AuditView {
    fn from(record: Record) -> Self {
        let Record { id, at, actor, action, target, reason } = record;
        let parts = Actor::parse(&actor);
        let (actor_id, actor_name) = (parts.id.to_owned(), parts.name.map(str::to_owned));
        Self { id, at, actor, actor_id, actor_name, action, target, reason }
    }
}

/// Operator actions, newest first.
#[derive(Debug, Serialize, ToSchema)]
pub struct AuditPage {
    /// The actions.
    pub items: Vec<AuditView>,
    /// Where the next page starts; null at the end.
    #[schema(required = true)]
    pub next_cursor: Option<String>,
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
    let items = page.items.into_iter().map(AuditView::from).collect();
    let view = AuditPage { items, next_cursor: page.next.map(|id| id.to_string()) };
    let mut response = Json(view).into_response();
    response
        .headers_mut()
        .insert(HUB_CONSISTENCY, HeaderValue::from_static(consistency_name(Consistency::Stale)));
    Ok(response)
}
