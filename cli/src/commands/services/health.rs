//! Health as people see it: they also learn which instances nobody checks, and why a circuit breaker holds
//! deliveries back. The JSON formats show what the hub sends.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join;
use hub_core::id::ServiceName;
use message_hub_client::{Call, Client, push_query, segment};
use serde_json::{Value, json};

use super::{service_path, show_with_list};
use crate::output::{self, Column};
use crate::{Failure, Output};

/// Stands for `passing` if there are no health checks, as in the console.
const UNCHECKED: &str = "not checked";
/// How long to wait for what the table shows besides.
const DETAILS_TIMEOUT: Duration = Duration::from_secs(5);
const BREAKERS: &str = "/api/v1/circuit-breakers";

const HEALTH: &[Column] = &[
    ("service", "/service"),
    ("status", "/status"),
    ("circuit breaker", "/breaker"),
    ("last delivery", "/last_delivery_at"),
    ("last failure", "/last_failure_at"),
    ("last poll", "/last_poll_at"),
    ("protected", "/protected"),
    ("paused", "/paused"),
    ("paused because", "/pause/reason"),
    ("paused by", "/pause/by"),
    ("comment", "/pause/comment"),
    ("paused since", "/pause/since"),
];

const CHECKS: &[Column] = &[
    ("INSTANCE", "/id"),
    ("URL", "/url"),
    ("HEALTH", "/health"),
    ("SINCE", "/health_since"),
    ("MAINTENANCE", "/maintenance"),
    ("CHECKED BY", "/checked_by"),
    ("LAST CHECK", "/last_check/at"),
    ("RESULT", "/last_check/detail"),
    ("UNKNOWN BECAUSE", "/last_check_missing"),
    ("LEFT ALONE UNTIL", "/resting/until"),
    ("WHY", "/resting/reason"),
];

const ROUTE: &[Column] = &[("service", "/service"), ("protected", "/protected")];

const ROUTES: &[Column] =
    &[("INSTANCE", "/id"), ("URL", "/url"), ("WEIGHT", "/weight"), ("HEALTH", "/health")];

const LIST: &[Column] = &[
    ("SERVICE", "/service"),
    ("STATUS", "/status"),
    ("AVAILABLE", "/available"),
    ("INSTANCES", "/total"),
    ("PAUSED", "/paused"),
    ("WHY", "/why"),
    ("BY", "/pause/by"),
    ("MODE", "/mode"),
];

/// Shows the health of one service.
pub(super) async fn show_one(
    client: &Client,
    output: Output,
    name: &ServiceName,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }
    let mut health = output::parse(body)?;
    let breaker = format!("{BREAKERS}/{}", segment(name.as_str()));
    let (service, breaker) =
        join(fetch_optional(client, service_path(name, "")), fetch_optional(client, breaker)).await;
    set(&mut health, "health_check", service.get("health_check").cloned());
    mark_unchecked(&mut health);

    // An empty field is left out, but here its absence is what the reader needs to see.
    let is_pulled = service["delivery"]["mode"] == "pull";
    for field in std::iter::once("last_delivery_at").chain(is_pulled.then_some("last_poll_at")) {
        if health.get(field).is_none() {
            set(&mut health, field, Some("none known".into()));
        }
    }

    for instance in items(&mut health, "/instances").filter(|instance| instance.get("resting").is_none()) {
        set(instance, "resting", breaker_block_reason(&breaker));
    }
    show_with_list(output, &health.to_string().into(), HEALTH, "/instances", CHECKS)?;

    if is_pulled {
        note_why_waiting(client, name).await;
    }
    Ok(())
}

/// Says so if the messages of a service wait for a limit, or because nobody polls for them.
pub(super) async fn note_why_waiting(client: &Client, name: &ServiceName) {
    let stats = fetch_optional(client, format!("/api/v1/stats?service={}", segment(name.as_str()))).await;
    let own = stats["services"].as_array().into_iter().flatten().find(|one| one["name"] == name.as_str());

    if let Some(limit) = own.and_then(|own| own.get("limited_by")) {
        let text = |field: &str| limit[field].as_str().unwrap_or_default();
        output::note(&format!("{}\nnext: {}", text("explanation"), text("action")));
    }
    if let Some(since) = own.and_then(|own| own["unpolled_since"].as_str()) {
        output::note(&format!(
            "nobody has polled for the messages of {name} since {since}: start its consumer"
        ));
    }
}

/// Shows the health of all services on a page. `cursor` is where it begins.
pub(super) async fn show_list(
    client: &Client,
    output: Output,
    cursor: Option<&str>,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.page(body, LIST);
    }
    let mut page = output::parse(body)?;
    // Both lists are sorted by service, and a page of breakers reaches at least as far.
    let mut path = BREAKERS.to_owned();
    if let Some(cursor) = cursor {
        push_query(&mut path, "cursor", cursor);
    }
    let breakers = fetch_optional(client, path).await;
    let breakers = breakers.get("items").and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default();
    for service in items(&mut page, "/items") {
        mark_unchecked(service);
        let breaker = breakers.iter().find(|breaker| breaker.get("service") == service.get("service"));
        let why = service.pointer("/pause/reason").cloned();
        let why = why.or_else(|| breaker.and_then(breaker_block_reason)?.get("reason").cloned());
        set(service, "why", why);
    }
    output.page(&page.to_string().into(), LIST)
}

/// A service for a table: says `not checked` if it has no health check. The hub calls it passing until
/// deliveries fail.
pub(super) fn mark_unchecked(service: &mut Value) {
    if service["checked"] == false || service["health_check"]["kind"] == "none" {
        relabel(service.get_mut("status"));
        items(service, "/instances").for_each(|instance| relabel(instance.get_mut("health")));
    }
}

/// A response with a service, or with a page of them. Only a table says `not checked`: programs rely on
/// `passing`.
pub(super) fn for_output(output: Output, body: &Bytes) -> Result<Bytes, Failure> {
    if !output.is_table() {
        return Ok(body.clone());
    }

    let mut document = output::parse(body)?;
    mark_unchecked(&mut document);
    items(&mut document, "/items").for_each(mark_unchecked);
    Ok(document.to_string().into())
}

/// Shows the routes of a service. They do not say whether it has a health check.
pub(super) async fn show_routes(
    client: &Client,
    output: Output,
    name: &ServiceName,
    body: &Bytes,
) -> Result<(), Failure> {
    if !output.is_table() {
        return output.raw(body);
    }

    let mut routes = output::parse(body)?;
    let service = fetch_optional(client, service_path(name, "")).await;
    set(&mut routes, "health_check", service.get("health_check").cloned());
    mark_unchecked(&mut routes);
    show_with_list(output, &routes.to_string().into(), ROUTE, "/instances", ROUTES)
}

fn relabel(health: Option<&mut Value>) {
    if let Some(health) = health
        && health.as_str() == Some("passing")
    {
        *health = UNCHECKED.into();
    }
}

/// Why the circuit breaker holds deliveries back, and until when; `None` if it lets them through.
fn breaker_block_reason(breaker: &Value) -> Option<Value> {
    let text = |field: &str| breaker.get(field).and_then(Value::as_str);
    let (reason, until) = match text("effective_state")? {
        "forced_open" => {
            let who = text("actor").unwrap_or("an operator");
            let why = text("reason").map(|reason| format!(": {reason}")).unwrap_or_default();
            (format!("{who} holds the circuit breaker open{why}"), text("mode_until"))
        }
        "open" => ("the circuit breaker is open: deliveries failed".to_owned(), text("retry_at")),
        "probe_due" | "half_open" => {
            ("the circuit breaker is open: the next message tests the service".to_owned(), None)
        }
        _ => return None,
    };
    Some(json!({ "reason": reason, "until": until }))
}

/// The answer to a further call; null if there is none. What the command was asked for is known without it.
async fn fetch_optional(client: &Client, path: String) -> Value {
    let response = client.within(DETAILS_TIMEOUT).send(Call::get(path)).await;
    response.and_then(|response| output::parse(&response.body)).unwrap_or_default()
}

fn items<'a>(document: &'a mut Value, list: &str) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    document.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten()
}

/// Sets a field, if there is a value for it.
fn set(document: &mut Value, field: &str, value: Option<Value>) {
    if let (Some(fields), Some(value)) = (document.as_object_mut(), value) {
        fields.insert(field.to_owned(), value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passing_means_that_somebody_checks() {
        let marked = |kind: &str, health: &str| {
            let mut service = json!({
                "status": health, "health_check": {"kind": kind}, "instances": [{"health": health}],
            });
            mark_unchecked(&mut service);
            (service["status"].clone(), service["instances"][0]["health"].clone())
        };
        assert_eq!(marked("none", "passing"), (json!(UNCHECKED), json!(UNCHECKED)));
        assert_eq!(marked("tcp", "passing"), (json!("passing"), json!("passing")));
        // Its circuit breaker is open.
        assert_eq!(marked("none", "critical"), (json!("critical"), json!("critical")));
    }

    #[test]
    fn an_open_breaker_has_its_reason() {
        let open = json!({"effective_state": "open", "retry_at": "2026-12-20T05:38:44Z"});
        let reason = breaker_block_reason(&open).unwrap();
        assert_eq!(reason["until"], open["retry_at"]);
        assert_eq!(reason["reason"], "the circuit breaker is open: deliveries failed");
        let forced = json!({"effective_state": "forced_open", "actor": "ada", "reason": "an audit"});
        assert_eq!(
            breaker_block_reason(&forced).unwrap()["reason"],
            "ada holds the circuit breaker open: an audit"
        );
        assert_eq!(breaker_block_reason(&json!({"effective_state": "closed"})), None);
        assert_eq!(breaker_block_reason(&Value::Null), None);
    }
}
