//! What a service can ask for, and why it is paused.

use hub_core::control::{Command, Gone};
use hub_core::error::code;
use hub_core::time::Timestamp;
use serde_json::json;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

const REGISTER: &str = "/api/v1/services/register";
const STOCK: &str = "/api/v1/services/stock";

#[tokio::test]
async fn the_options_of_delivery_retry_and_health_check_are_checked_and_kept() {
    let harness = Harness::new();
    let whole = json!({
        "name": "stock", "url": "http://a.test",
        "delivery": {"idempotency_key": "quoted"},
        "retry": {"never_on": [409, 501]},
        "health_check": {"headers": {"X-Api-Key": "k"}},
    });
    harness.call(Call::post(REGISTER).admin().json(&whole)).await.expect(201);
    let shown = harness.read(STOCK).await;
    assert_eq!(shown["delivery"]["idempotency_key"], "quoted");
    assert_eq!(shown["retry"]["never_on"], json!([409, 501]));
    assert_eq!(shown["health_check"]["headers"], json!({"x-api-key": "k"}));
    let wrong = json!({
        "name": "stock", "url": "http://a.test",
        "delivery": {"idempotency_key": "loud"},
        "retry": {"retry_on": [404], "never_on": [200, 404]},
        "health_check": {"headers": {"host": "x"}},
    });
    let response = harness.call(Call::post(REGISTER).admin().json(&wrong)).await.expect(422);
    let expected =
        ["/delivery/idempotency_key", "/retry/never_on/0", "/retry/never_on/1", "/health_check/headers/host"];
    assert_eq!(response.rejected(code::INVALID_FIELDS).pointers(), expected);
}

#[tokio::test]
async fn a_pause_says_who_asked_for_it_and_why() {
    let harness = Harness::new();
    harness.register("stock").await;
    let pause = || Call::put("/api/v1/services/stock/pause").admin().header("hub-reason", "stocktaking");
    let shown = harness.call(pause()).await.expect(200).json();
    let since = Timestamp::from_millis(NOW_MS).to_string();
    let expected = json!({"reason": "asked", "by": "admin", "comment": "stocktaking", "since": since});
    assert_eq!(shown["pause"], expected);
    assert_eq!(harness.read(&format!("{STOCK}/health")).await["pause"], expected);
    assert_eq!(harness.read("/api/v1/services/health").await["items"][0]["pause"], expected);
    // Only an operator ends an operator's pause. Registering again does not.
    harness.register("stock").await;
    assert_eq!(harness.read(STOCK).await["paused"], true);
    let shown = harness.call(Call::put("/api/v1/services/stock/resume").admin()).await.expect(200).json();
    assert_eq!((&shown["paused"], shown.get("pause")), (&json!(false), None));
}

#[tokio::test]
async fn a_service_that_is_gone_says_so_until_it_registers_again() {
    let harness = Harness::new();
    harness.register("stock").await;
    let gone = |as_of| {
        let shown = harness.fakes.control.view().services.values().next().cloned().unwrap();
        let instance = shown.instances.values().next().cloned().unwrap();
        Gone { service: shown.name.clone(), instance: instance.id, url: instance.url, as_of }
    };
    let now = Timestamp::from_millis(NOW_MS);
    harness.apply(Command::Gone(gone(Timestamp::EPOCH)));
    assert_eq!(harness.read(STOCK).await["paused"], false, "it has changed since that was heard");
    harness.apply(Command::Gone(gone(now)));
    assert_eq!(harness.read(STOCK).await["pause"]["reason"], "gone");
    let tested = harness.call(Call::post("/api/v1/services/stock/test").admin()).await.expect(200).json();
    assert_eq!(tested["status"], "delivered", "a test shows that it is back: {tested}");
    assert_eq!(harness.read(STOCK).await["paused"], true, "a test changes nothing");
    harness.register("stock").await;
    assert_eq!(harness.read(STOCK).await["paused"], false);
}
