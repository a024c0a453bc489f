//! Whole responses of the API. Each takes the fields that matter to a test, and fills in the others.

use serde_json::{Value, json};

pub(crate) const ID: &str = "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10";
pub(crate) const AT: &str = "2026-11-23T08:00:00Z";

/// `base` with these fields added or replaced, also in its objects.
pub(crate) fn with(mut base: Value, fields: Value) -> Value {
    let (Value::Object(_), Value::Object(members)) = (&base, &fields) else { return fields };
    for (name, value) in members {
        base[name] = with(base[name].take(), value.clone());
    }
    base
}

pub(crate) fn session(fields: Value) -> Value {
    with(json!({"subject": "ada", "needs_token": false, "scopes": []}), fields)
}

pub(crate) fn problem(fields: Value) -> Value {
    let base =
        json!({"type": "about:blank", "title": "Refused", "status": 400, "detail": "no", "code": "HUB-1000"});
    with(base, fields)
}

pub(crate) fn message(status: &str, reason: &str) -> Value {
    json!({
        "id": ID, "status": status, "sender_service": "shop", "target_service": "orders", "message_type": "a",
        "content": {}, "priority": 4, "retry_count": 0, "created_at": AT,
        "waiting_for": {"reason": reason, "explanation": "it waits"},
    })
}

/// A first attempt with this result.
pub(crate) fn attempt(result: Value) -> Value {
    with(json!({"number": 1, "node": 1, "started_at": AT, "duration_ms": 5}), result)
}

/// A group of three dead letters.
pub(crate) fn group(reason: &str, target_reason: Option<&str>) -> Value {
    let filter = json!({
        "service": "orders", "message_type": "order.created", "reason": reason, "error": "target answered",
        "target_reason": target_reason.unwrap_or("none"),
    });
    json!({
        "service": "orders", "message_type": "order.created", "reason": reason, "error_message": "target answered",
        "target_reason": target_reason, "count": 3, "example": ID, "oldest": AT, "newest": "2026-11-23T08:55:00Z",
        "filter": filter,
    })
}

pub(crate) fn job_preview(fields: Value) -> Value {
    with(json!({"more": false, "newest": [], "excluded": [], "cutoff": "2026-11-23T09:00:00.000Z"}), fields)
}

pub(crate) fn service(fields: Value) -> Value {
    let base = json!({
        "name": "orders", "status": "passing", "paused": false, "protected": false, "instances": [],
        "delivery": {
            "mode": "push", "path": "/messages", "timeout_ms": 10_000, "max_concurrency": 8, "headers": {},
            "idempotency_key": "quoted", "body": "envelope", "ordering": "strict",
        },
        "retry": {"base_ms": 1_000, "cap_ms": 60_000, "retry_on": [], "never_on": []},
        "health_check": {"kind": "http", "path": "/health", "interval_s": 10, "timeout_s": 2, "healthy": 1, "unhealthy": 3},
        "transactions": {"path": "/transactions"},
        "message_types": [], "tags": [], "revision": 1, "created_at": AT, "updated_at": AT,
    });
    with(base, fields)
}

pub(crate) fn instance(id: &str) -> Value {
    json!({
        "id": id, "url": "http://orders.test", "weight": 1, "health": "passing", "maintenance": false,
        "health_since": AT, "registered_at": AT,
    })
}

pub(crate) fn backlog(depth: u64) -> Value {
    json!({
        "service": "orders", "depth": depth, "bytes": 0, "in_flight": 0, "due": 0, "scheduled": 0, "oldest_age_s": 0,
        "accepted_total": depth, "delivered_total": 0, "dead_letters": 0, "open_sagas": 0, "schedules": [],
    })
}

pub(crate) fn breaker(fields: Value) -> Value {
    let base = json!({
        "service": "orders", "state": "open", "effective_state": "open", "mode": "auto", "failure_count": 0,
        "trip_count": 1, "epoch": 1,
    });
    with(base, fields)
}

/// One message in about ten minutes.
fn traffic() -> Value {
    json!({"accepted": 1, "delivered": 0, "failed": 0, "rate": 0.002})
}

pub(crate) fn flow(sender: &str, target: &str) -> Value {
    json!({"sender": sender, "target": target, "failing": false, "traffic": traffic()})
}

pub(crate) fn service_stats(fields: Value) -> Value {
    let base = json!({
        "name": "orders", "checked": true, "paused": false, "failing": false, "traffic": traffic(), "sparkline": [],
    });
    with(base, fields)
}

pub(crate) fn stats(fields: Value) -> Value {
    let coverage = json!({"start": "2026-11-23T08:50:00Z", "end": "2026-11-23T08:59:00Z", "nodes": [], "truncated": false});
    with(json!({"coverage": coverage, "traffic": traffic(), "series": [], "flows_total": 1}), fields)
}

pub(crate) fn overview(findings: &[Value]) -> Value {
    json!({"findings": findings, "findings_total": findings.len(), "services": 1, "minutes": []})
}

pub(crate) fn cluster(fields: Value) -> Value {
    with(json!(hub_types::cluster::ClusterView::default()), fields)
}

pub(crate) fn node(fields: Value) -> Value {
    with(json!(hub_types::cluster::NodeView::default()), fields)
}

pub(crate) fn saga(fields: Value) -> Value {
    let base = json!({"id": ID, "owner": "checkout", "sender_service": "shop", "abortable": false, "created_at": AT});
    with(base, fields)
}

pub(crate) fn saga_step(fields: Value) -> Value {
    with(json!({"target_service": "shop", "pivot": false, "status": "done", "messages": []}), fields)
}

pub(crate) fn saga_item(fields: Value) -> Value {
    let base = json!({
        "id": ID, "status": "running", "owner": "checkout", "sender_service": "shop", "step": "pay",
        "target_service": "payments", "created_at": AT, "updated_at": AT,
    });
    with(base, fields)
}
