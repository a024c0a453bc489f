//! What generated clients and receivers rely on: examples that are accepted, values that exist, and webhooks
//! that arrive as documented.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::http::Method;
use hub_core::id::ServiceName;
use hub_core::message::{Extras, HoldKind};
use hub_core::port::{Clock, HeldMessage};
use hub_core::registry::{Instance, Service};
use hub_core::transaction::{self, Transaction};
use hub_outbound::delivery::Delivery;
use hub_outbound::participant::{Callback, check_back_request};
use hub_types::webhook::{DeliveredMessage, ParticipantCall};
use serde_json::{Value, json};

use crate::harness::{Call, Harness};

const TRACE: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-vendor=value";

pub fn document() -> Value {
    serde_json::from_str(&hub_api::document("0.0.0")).unwrap()
}

/// The schema behind a reference.
pub fn resolve_ref<'a>(document: &'a Value, schema: &'a Value) -> &'a Value {
    let pointer = schema["$ref"].as_str().and_then(|text| text.strip_prefix('#'));
    pointer.map_or(schema, |pointer| document.pointer(pointer).unwrap())
}

/// Every operation with its method, path and id.
pub fn operations(document: &Value) -> impl Iterator<Item = (Method, &str, &str, &Value)> {
    document["paths"].as_object().unwrap().iter().flat_map(|(path, item)| {
        item.as_object().unwrap().iter().map(move |(method, operation)| {
            let method = method.to_uppercase().parse().unwrap();
            (method, path.as_str(), operation["operationId"].as_str().unwrap(), operation)
        })
    })
}

/// A cluster where the service of the examples exists.
async fn harness() -> Harness {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.register("demo").await;
    harness
}

/// Fills a path with names and ids that exist.
async fn fill_path(harness: &Harness, path: &str) -> String {
    let path = path.replace("topics/{name}", "topics/orders").replace("{name}/receive", "printer/receive");
    let mut path = path.replace("{name}", "demo").replace("{service}", "demo").replace("{branch}", "demo");
    if path.contains("/instances/{id}") {
        path = path.replace("{id}", "demo.test-9000");
    }
    if path.contains("/messages/{id}/") {
        let sent = harness.send("", json!({"target_service": "printer"})).await.expect(202).json();
        harness.call(Call::post("/api/v1/services/printer/receive").admin()).await.expect(200);
        path = path.replace("{id}", sent["id"].as_str().unwrap());
    }
    if path.contains("/sagas/")
        && ["/signal", "/expire", "/sagas/abort"].iter().any(|end| path.ends_with(end))
    {
        let steps = ["approve", "pay"].map(|name| json!({"name": name, "wait": {"timeout_seconds": 60}}));
        let start = Call::post("/api/v1/sagas").admin().json(&json!({"key": "order-7", "steps": steps}));
        path = path.replace("{id}", harness.call(start).await.expect(202).json()["id"].as_str().unwrap());
    }
    if path.contains("/sagas/{id}") {
        path = path.replace("{id}", &crate::sagas::stuck_at_pivot(harness).await.to_string());
    }
    if path.contains("/jobs/{id}") {
        let folder = path.split("/{id}").next().unwrap();
        let action = if folder.contains("dead-letters") { "replay" } else { "cancel" };
        let body = json!({"action": action, "filter": {"service": "demo"}});
        let begun = harness.call(Call::post(folder).admin().json(&body)).await.expect(202).json();
        path = path.replace("{id}", &begun["id"].to_string());
    }
    if path.contains("/transactions/{id}") {
        let body = json!({"participants": [{"service": "demo"}]});
        let begun =
            harness.call(Call::post("/api/v1/transactions").admin().json(&body)).await.expect(201).json();
        path = path.replace("{id}", begun["id"].as_str().unwrap());
    }
    path
}

#[tokio::test]
async fn every_example_of_a_request_is_accepted() {
    let document = document();
    let mut tried = 0;
    for (method, path, id, operation) in operations(&document) {
        for (kind, content) in operation["requestBody"]["content"].as_object().into_iter().flatten() {
            let schema = resolve_ref(&document, &content["schema"]);
            let example = content.get("example").or_else(|| schema.get("example"));
            let example = example.unwrap_or_else(|| panic!("{id} has no example"));
            let mut whole = schema.clone();
            whole["components"] = document["components"].clone();
            assert!(jsonschema::is_valid(&whole, example), "{id}: {example}");
            let rig = harness().await;
            let path = fill_path(&rig, path).await;
            let text = example.as_str().map_or_else(|| example.to_string(), ToOwned::to_owned);
            let response = rig
                .call(Call::new(method.clone(), &path).admin().header("content-type", kind).body(text))
                .await;
            // Only resolving a branch needs more than an example can provide: a branch that is stuck.
            let fits = response.status.is_success() || (id == "resolveBranch" && response.status == 409);
            assert!(fits, "{id}: {} {}", response.status, response.text());
            tried += 1;
        }
    }
    assert!(tried > 15, "{tried}");
}

#[tokio::test]
async fn an_optional_body_can_be_left_out_or_null() {
    let document = document();
    for (method, path, id, operation) in operations(&document) {
        let Some(body) = operation.get("requestBody") else { continue };
        if body["required"] != false {
            continue;
        }

        for is_null in [false, true] {
            let rig = harness().await;
            let call = Call::new(method.clone(), &fill_path(&rig, path).await).admin();
            let response = rig.call(if is_null { call.text("null\n") } else { call }).await;
            assert!(response.status.is_success(), "{id}: {} {}", response.status, response.text());
        }
        assert!(body["content"]["application/json"]["schema"]["$ref"].is_string(), "{id}: {body}");
    }
}

#[tokio::test]
async fn the_values_of_requests_are_those_that_the_program_takes() {
    let document = document();
    let values =
        |schema: &Value| resolve_ref(&document, schema)["enum"].as_array().cloned().unwrap_or_default();
    let rig = harness().await;
    for (method, path, id, operation) in operations(&document) {
        for parameter in operation["parameters"].as_array().into_iter().flatten() {
            let values = values(&parameter["schema"]);
            if values.is_empty() {
                continue;
            }
            let name = parameter["name"].as_str().unwrap();
            let names_message = path.ends_with("{id}") || path.ends_with("{id}/replay");
            let path = if names_message && !path.contains("transactions") && !path.contains("jobs") {
                path.replace("{id}", "01a32c73-f50e-772a-9309-a0ae352b5666")
            } else {
                fill_path(&rig, path).await
            };
            for value in values.iter().map(|value| value.as_str().unwrap()) {
                let call = Call::new(method.clone(), &format!("{path}?{name}={value}")).admin();
                let response = rig.call(call).await;
                assert!(response.status != 400, "{id}, {name}={value}: {}", response.text());
            }
            let call = Call::new(method.clone(), &format!("{path}?{name}=other")).admin();
            rig.call(call).await.expect(400);
        }
    }

    // A participant of an open transaction could not change its mode.
    let rig = harness().await;
    for (group, schema, field) in [
        ("delivery", "DeliveryInput", "mode"),
        ("delivery", "DeliveryInput", "idempotency_key"),
        ("health_check", "HealthCheckInput", "kind"),
    ] {
        let schema = &document["components"]["schemas"][schema]["properties"][field];
        let values = values(&schema["anyOf"][0]);
        assert!(!values.is_empty(), "{schema}");
        for value in values.into_iter().chain([json!("other")]) {
            let status = if value == "other" { 422 } else { 200 };
            let url = (value != "pull").then_some("http://demo.test:9000");
            let body = json!({"name": "demo", "url": url, group: {field: value}});
            rig.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(status);
        }
    }
}

/// Checks a call that a service gets against what the document says about it.
fn check(document: &Value, webhook: &str, call: &hub_outbound::Call) {
    let method = call.method.as_str().to_lowercase();
    let operation = &document["webhooks"][webhook][&method];
    assert!(operation.is_object(), "{webhook} is not documented");
    let parameters = operation["parameters"].as_array().unwrap();
    let headers = |optional: bool| -> BTreeSet<String> {
        let headers = parameters.iter().filter(|parameter| parameter["in"] == "header");
        let wanted = headers.filter(|header| optional || header["required"] == true);
        wanted.map(|header| header["name"].as_str().unwrap().to_lowercase()).collect()
    };
    let sent = call.headers.keys().map(ToString::to_string).filter(|name| name != "content-type");
    let sent: BTreeSet<String> = sent.collect();
    assert!(sent.is_subset(&headers(true)), "{webhook}: {sent:?}");
    assert!(sent.is_superset(&headers(false)), "{webhook}: {sent:?}");
    let Some(body) = operation.get("requestBody") else { return assert!(call.body.is_empty(), "{webhook}") };
    let mut schema = resolve_ref(document, &body["content"]["application/json"]["schema"]).clone();
    let fields: BTreeSet<String> = schema["properties"].as_object().unwrap().keys().cloned().collect();
    schema["components"] = document["components"].clone();
    let sent: Value = serde_json::from_slice(&call.body).unwrap();
    assert!(jsonschema::is_valid(&schema, &sent), "{webhook}: {sent}");
    assert_eq!(sent.as_object().unwrap().keys().cloned().collect::<BTreeSet<_>>(), fields, "{webhook}");
}

#[tokio::test]
async fn services_get_the_calls_that_the_document_describes() {
    let document = document();
    let rig = harness().await;

    let message = json!({
        "sender_service": "demo", "target_service": "demo", "message_type": "greeting", "content": {"text": "hello"},
        "metadata": {"correlation_id": "order-7"}, "ordering_key": "7",
    });
    rig.call(Call::post("/api/v1/messages").admin().json(&message)).await.expect(202);
    let participant = json!({"service": "demo", "metadata": {"amount": 5}});
    let body = json!({"participants": [participant], "metadata": {"order": 7}});
    rig.call(Call::post("/api/v1/transactions").admin().json(&body)).await.expect(201);

    let state = rig.fakes.control.subscribe().borrow().clone();
    let now = rig.fakes.clock.moment();
    let patience = Duration::ZERO;
    let name: ServiceName = "demo".parse().unwrap();
    let service: &Service = state.services.get(&name).unwrap();
    let instance: &Instance = service.instances.values().next().unwrap();
    let mut record = rig.fakes.store.records.lock().values().next().unwrap().clone();
    let id = record.message.id;
    let extras = json!({
        "topic": name,
        "tenant": "acme",
        "publication_id": id,
        "delivery_key": id,
        "saga": {"origin": {"id": id, "step": "pay", "phase": "action"}, "replies": r#"{"reserve":7}"#},
        "schedule": {"name": "nightly", "scheduled_at": "2027-01-01T02:30:00+01:00"},
    });
    record.message.extras = Some(Extras::from_json(&extras.to_string()).unwrap());
    let delivery = Delivery {
        message: &record.message,
        attempt: 1,
        snoozes: 1,
        service,
        instance,
        now,
        context: Some(TRACE),
    };
    let call = delivery.to_call(patience).unwrap();
    check(&document, "message", &call);
    let received: DeliveredMessage = serde_json::from_slice(&call.body).unwrap();
    assert_eq!((received.content, received.attempt), (json!({"text": "hello"}), 1));
    assert_eq!(received.saga.unwrap()["replies"], json!({"reserve": 7}));
    assert_eq!(json!(received.schedule), extras["schedule"]);

    let transaction: &Transaction = state.transactions.all().values().next().unwrap();
    let callback = |call| Callback {
        transaction,
        participant: &transaction.branches[0].participant,
        call,
        service,
        instance,
        epoch: 1,
        deadline: now.time,
        now,
        context: TRACE,
    };
    for call in [transaction::Call::Prepare, transaction::Call::Commit, transaction::Call::Abort] {
        let sent = callback(Some(call)).request(patience).unwrap();
        check(&document, call.into_str(), &sent);
        let received: ParticipantCall = serde_json::from_slice(&sent.body).unwrap();
        assert_eq!((received.phase.as_str(), &received.own_metadata["amount"]), (call.into_str(), &json!(5)));
    }
    check(&document, "status", &callback(None).request(patience).unwrap());

    let hold = HoldKind::Transaction(transaction.id);
    let held = HeldMessage {
        id: record.message.id,
        sender: service.name.clone(),
        key: None,
        hold,
        created_at: now.time,
    };
    let asked = check_back_request(&held, "/outbox/check", (service, instance), now, patience).unwrap();
    check(&document, "held-message", &asked);
}
