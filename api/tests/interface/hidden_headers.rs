//! The headers of a service's deliveries may hold its credentials: who sees their values, and who sends them
//! back.

use axum::body::Body;
use axum::http::Request;
use futures::StreamExt;
use hub_core::access::Scope;
use serde_json::{Value, json};
use tower::ServiceExt;

use crate::harness::{Call, Harness, admin, token};

const REGISTER: &str = "/api/v1/services/register";

fn stock(headers: &Value) -> Value {
    json!({"name": "stock", "url": "http://stock.test", "delivery": {"headers": headers}})
}

async fn with_key() -> Harness {
    let harness = Harness::new();
    harness.call(Call::post(REGISTER).admin().json(&stock(&json!({"X-Api-Key": "k1"})))).await.expect(201);
    harness
}

fn key(harness: &Harness) -> String {
    let held = harness.fakes.control.view();
    let (name, value) = &held.services.values().next().unwrap().delivery.headers[0];
    assert_eq!(&**name, "x-api-key");
    value.to_string()
}

#[tokio::test]
async fn only_the_service_and_operators_see_values() {
    let harness = with_key().await;
    let reader = &[Scope::ServicesRead];
    for (who, token, seen) in [
        ("another service", token("shop", reader), "(hidden)"),
        ("another service with nearly all rights", token("shop", &Scope::ALL[..8]), "(hidden)"),
        ("the service", token("stock", reader), "k1"),
        ("an operator", token("ops", &[Scope::ClusterAdmin]), "k1"),
    ] {
        let expected = json!({"x-api-key": seen});
        for (path, pointer) in [
            ("/api/v1/services", "/items/0/delivery/headers"),
            ("/api/v1/services/stock", "/delivery/headers"),
            ("/api/v1/services/watch", "/items/0/delivery/headers"),
        ] {
            let shown = harness.call(Call::get(path).token(&token)).await.expect(200).json();
            assert_eq!(shown.pointer(pointer), Some(&expected), "{who}: {path}");
        }
        let request = Request::get("/api/v1/services/watch")
            .header("accept", "text/event-stream")
            .header("host", "hub")
            .header("authorization", format!("Bearer {token}"));
        let response = harness.router.clone().oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
        let event = response.into_body().into_data_stream().next().await.unwrap().unwrap();
        let event = String::from_utf8(event.to_vec()).unwrap();
        assert!(event.contains(&format!("\"headers\":{expected}")), "{who}: {event}");
    }
}

#[tokio::test]
async fn a_hidden_value_that_comes_back_changes_nothing() {
    let harness = with_key().await;
    let reader = token("shop", &[Scope::ServicesRead]);
    let read = harness.call(Call::get("/api/v1/services/stock").token(&reader)).await.expect(200).json();
    let mut again = stock(&read["delivery"]["headers"]);
    let answer = harness.call(Call::post(REGISTER).token(&admin()).json(&again)).await.expect(200).json();
    assert_eq!((key(&harness).as_str(), &answer["revision"]), ("k1", &json!(1)));

    again["delivery"]["headers"]["x-api-key"] = json!("k2");
    harness.call(Call::post(REGISTER).admin().json(&again)).await.expect(200);
    assert_eq!(key(&harness), "k2");

    let unknown = stock(&json!({"x-other": "(hidden)"}));
    let answer = harness.call(Call::post(REGISTER).admin().json(&unknown)).await.expect(422);
    assert_eq!(answer.pointers(), ["/delivery/headers/x-other"]);
    assert_eq!(key(&harness), "k2");
}
