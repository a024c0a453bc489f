//! Requests with conditions: `If-Match` and `If-None-Match`.

use hub_core::error::code;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse};

const REGISTER: &str = "/api/v1/services/register";
const STOCK: &str = "/api/v1/services/stock";

async fn register(harness: &Harness, condition: (&'static str, &str), body: &Value) -> TestResponse {
    harness.call(Call::post(REGISTER).admin().header(condition.0, condition.1).json(body)).await
}

#[tokio::test]
async fn what_was_seen_is_not_sent_again() {
    let harness = Harness::new();
    harness.register("stock").await;
    for path in [STOCK, "/api/v1/circuit-breakers/stock/events"] {
        let tag = harness.call(Call::get(path).admin()).await.expect(200).header("etag").unwrap().to_owned();
        let again = |seen: &str| harness.call(Call::get(path).admin().header("if-none-match", seen));
        let unchanged = again(&format!("\"77\", W/{tag}")).await.expect(304);
        assert_eq!((unchanged.header("etag"), unchanged.header("content-type")), (Some(&*tag), None));
        assert_eq!(unchanged.header("cache-control"), Some("no-store"));
        again("\"77\"").await.expect(200);
    }
    // Its backlog and the views of the nodes change all the time.
    let breaker = || Call::get("/api/v1/circuit-breakers/stock").admin();
    let tag = harness.call(breaker()).await.expect(200).header("etag").unwrap().to_owned();
    harness.call(breaker().header("if-none-match", &tag)).await.expect(200);
    let tag = harness.raw(Call::get("/openapi.json")).await.expect(200).header("etag").unwrap().to_owned();
    harness.raw(Call::get("/openapi.json").header("if-none-match", &tag)).await.expect(304);
    let nobody = Call::get(STOCK).header("if-none-match", "*");
    harness.call(nobody).await.expect(401);
}

#[tokio::test]
async fn a_transaction_that_moves_on_is_always_shown() {
    let harness = Harness::new();
    let begun = harness.call(Call::post("/api/v1/transactions").admin()).await.expect(201);
    let path = begun.header("location").unwrap();
    let tag = begun.header("etag").unwrap();
    let look = || harness.call(Call::get(path).admin().header("if-none-match", tag));
    look().await.expect(304);
    harness.call(Call::post(&format!("{path}/rollback")).admin()).await;
    assert_eq!(look().await.expect(200).header("etag"), Some(tag), "no one has joined");
}

#[tokio::test]
async fn only_a_new_service_is_registered() {
    let body = json!({"name": "stock", "url": "http://a.test"});
    let harness = Harness::new();
    let new = || register(&harness, ("if-none-match", "*"), &body);
    new().await.expect(201);
    new().await.expect(412).rejected(code::REVISION);
    register(&harness, ("if-none-match", "\"1\""), &body).await.expect(422).rejected(code::NOT_BUILT);
    harness.call(Call::delete(STOCK).admin()).await.expect(204);
    // No service has revision 0, and it does not stand for a new service.
    let refused = register(&harness, ("if-match", "\"0\""), &body).await.expect(412).rejected(code::REVISION);
    assert_eq!(refused.json()["detail"], "the service is not registered");
    let both = Call::post(REGISTER).admin().header("if-match", "*").header("if-none-match", "*");
    let refused = harness.call(both.json(&body)).await;
    assert!(refused.status.is_client_error());
}

#[tokio::test]
async fn one_of_several_revisions_will_do() {
    let harness = Harness::new();
    harness.register("stock").await;
    let body = json!({"name": "stock", "version": "2"});
    register(&harness, ("if-match", "\"77\", \"78\""), &body).await.expect(412).rejected(code::REVISION);
    register(&harness, ("if-match", "\"77\", \"1\""), &body).await.expect(200);
    let reset = Call::post("/api/v1/circuit-breakers/stock/reset").admin().header("if-match", "\"0\", \"9\"");
    harness.call(reset).await.expect(200);
}

#[tokio::test]
async fn every_change_of_a_service_can_be_guarded() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "instances": [{"id": "a", "url": "http://a.test"}]});
    harness.call(Call::post(REGISTER).admin().json(&body)).await.expect(201);
    let path = |rest: &str| format!("{STOCK}/{rest}");
    let changes: [&dyn Fn() -> Call; 5] = [
        &|| Call::put(&path("pause")),
        &|| Call::put(&path("resume")),
        &|| Call::put(&path("instances/a/maintenance")).json(&json!({"maintenance": true})),
        &|| Call::post(&path("secret/rotate")),
        &|| Call::delete(&path("instances/a")),
    ];
    for change in changes {
        let guarded = |tag: &str| harness.call(change().admin().header("if-match", tag));
        let tag = harness.call(Call::get(STOCK).admin()).await.expect(200).header("etag").unwrap().to_owned();
        guarded("\"77\"").await.expect(412).rejected(code::REVISION);
        assert!(guarded(&tag).await.status.is_success());
    }
}

#[tokio::test]
async fn a_guarded_change_is_made_once_and_answers_its_repeat() {
    let harness = Harness::new();
    harness.register("stock").await;
    let tag = harness.call(Call::get(STOCK).admin()).await.expect(200).header("etag").unwrap().to_owned();
    let rotate = |key: &str| {
        let call = Call::post(&format!("{STOCK}/secret/rotate")).admin();
        harness.call(call.header("if-match", &tag).header("idempotency-key", key))
    };
    let made = rotate("first").await.expect(200).json();
    assert_eq!(rotate("first").await.expect(200).json(), made, "its answer was lost");
    rotate("second").await.expect(412).rejected(code::REVISION);
}

#[tokio::test]
async fn a_guarded_removal() {
    let harness = Harness::new();
    harness.register("stock").await;
    let tag = harness.call(Call::get(STOCK).admin()).await.expect(200).header("etag").unwrap().to_owned();
    let remove = |tag: &str| harness.call(Call::delete(STOCK).admin().header("if-match", tag));
    remove("\"77\"").await.expect(412).rejected(code::REVISION);
    remove(&tag).await.expect(204);
    remove(&tag).await.expect(404).rejected(code::NO_SERVICE);
    harness.register("stock").await;
    remove("*").await.expect(204);
}
