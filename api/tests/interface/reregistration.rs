//! Registering a service that exists, or was removed: what stays as it is.

use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness};
use crate::services::register;

const REGISTER: &str = "/api/v1/services/register";
const STOCK: &str = "/api/v1/services/stock";

#[tokio::test]
async fn another_address_alone_changes_no_settings() {
    let harness = Harness::new();
    let full = json!({
        "name": "stock", "version": "2", "instances": [{"id": "a", "url": "http://a.test", "weight": 7}],
        "delivery": {"path": "/in", "headers": {"x-api-key": "k"}, "max_age_s": 60},
        "breaker": {"failure_threshold": 3}, "retry": {"max_retries": 1},
        "health_check": {"path": "/up"}, "transactions": {"path": "/tx"},
        "message_types": ["a.b"], "metadata": {"z": 1}, "tags": ["blue"],
    });
    register(&harness, full).await.expect(201);
    let before = harness.read(STOCK).await;
    let response =
        register(&harness, json!({"name": "stock", "url": "http://b.test"})).await.expect(200).json();
    let mut after = response["service"].clone();
    assert_eq!(after["instances"].as_array().unwrap().len(), 2);
    for changed in ["instances", "revision", "updated_at"] {
        after[changed] = before[changed].clone();
    }
    assert_eq!(after, before);

    let response = register(&harness, json!({"name": "stock", "tags": []})).await.expect(200).json();
    assert_eq!(response["service"]["delivery"]["path"], "/messages", "settings replace all others");
}

#[tokio::test]
async fn a_service_that_was_removed_comes_back_under_the_same_key() {
    let harness = Harness::new();
    let again = || {
        let call = Call::post(REGISTER).admin().header("idempotency-key", "start");
        call.json(&json!({"name": "stock", "url": "http://a.test"}))
    };
    harness.call(again()).await.expect(201);
    harness.call(Call::delete(STOCK).admin()).await.expect(204);
    harness.call(again()).await.expect(201);
    harness.call(Call::get(STOCK).admin()).await.expect(200);
}

#[tokio::test]
async fn an_instance_that_was_removed_comes_back_under_the_same_key() {
    let harness = Harness::new();
    let again = || {
        let call = Call::post(REGISTER).admin().header("idempotency-key", "start");
        call.json(&json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}]}))
    };
    register(&harness, json!({"name": "stock", "url": "http://b.test"})).await.expect(201);
    harness.call(again()).await.expect(200);
    harness.call(Call::delete(&format!("{STOCK}/instances/a")).admin()).await.expect(204);
    let back = harness.call(again()).await.expect(200).json();
    assert_eq!(back["service"]["instances"].as_array().unwrap().len(), 2, "{back}");
}

#[tokio::test]
async fn an_instance_that_registers_again_has_sent_a_heartbeat() {
    let harness = Harness::new();
    let all = json!([{"id": "a", "url": "http://a.test"}, {"id": "b", "url": "http://b.test"}]);
    let body = json!({"name": "stock", "instances": all, "health_check": {"kind": "ttl"}});
    register(&harness, body).await.expect(201);
    let heard = || harness.fakes.heartbeats.received.lock().clone();
    assert_eq!(heard(), Vec::<String>::new(), "its time has just begun");
    let back = json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}]});
    register(&harness, back.clone()).await.expect(200);
    assert_eq!(heard(), ["stock/a"]);
    // Without a leader, the registration still succeeds: a new leader treats all instances as just heard
    // from.
    *harness.fakes.heartbeats.leaderless.lock() = true;
    register(&harness, back).await.expect(200);
}

#[tokio::test]
async fn a_full_service_names_the_limit() {
    let harness = Harness::new();
    let of = |numbers: std::ops::Range<usize>| {
        let instance = |number| json!({"id": format!("i{number}"), "url": format!("http://i{number}.test")});
        json!({"name": "stock", "instances": numbers.map(instance).collect::<Vec<_>>()})
    };
    register(&harness, of(0..1_000)).await.expect(201);
    let full = register(&harness, of(1_000..1_001)).await.expect(429).rejected(code::REGISTRY_FULL);
    assert!(full.json()["detail"].as_str().unwrap().contains("stock would have more than 1000 instances"));
}

#[tokio::test]
async fn any_revision_is_still_one() {
    let harness = Harness::new();
    let change = || {
        let call = Call::post(REGISTER).admin().header("if-match", "*");
        call.json(&json!({"name": "stock", "url": "http://a.test"}))
    };
    harness.call(change()).await.expect(412).rejected(code::REVISION);
    register(&harness, json!({"name": "stock"})).await.expect(201);
    harness.call(change()).await.expect(200);
}
