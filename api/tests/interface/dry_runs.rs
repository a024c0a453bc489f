//! Dry runs of messages, batches and registrations.

use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness};

#[tokio::test]
async fn a_dry_run_stores_nothing_and_leaves_its_key_free() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let message =
        |content: u32| json!({"target_service": "stock", "idempotency_key": "k", "content": content});
    harness.send("?dry_run=true", message(1)).await.expect(204);
    assert!(harness.fakes.store.records.lock().is_empty());
    harness.send("", message(2)).await.expect(202);
    harness.send("?dry_run=true", message(2)).await.expect(204);
    harness.send("?dry_run=true", message(1)).await.rejected(code::KEY_REUSED);
}

#[tokio::test]
async fn a_dry_run_gets_the_refusal_of_a_send_with_its_cure() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness
        .send("?dry_run=true", json!({"topic": "orders", "priority": 10}))
        .await
        .rejected(code::INVALID_FIELDS);
    let unknown = harness
        .send("?dry_run=true", json!({"target_service": "nobody"}))
        .await
        .rejected(code::UNKNOWN_TARGET);
    assert!(unknown.json()["cure"].as_str().unwrap().starts_with("Register the service"));
}

#[tokio::test]
async fn a_dry_run_of_a_batch_counts_the_keys_and_the_backlog_of_its_own_messages() {
    let harness = Harness::with_all_modes(|options| options.backlog.count = 2).await;
    let messages = [("a", 1), ("a", 1), ("b", 1), ("a", 2), ("c", 1)].map(|(key, content)| {
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": content, "idempotency_key": key})
    });
    let batch = |count: usize| {
        Call::post("/api/v1/messages/batch?dry_run=true")
            .admin()
            .json(&json!({"messages": messages[..count]}))
    };
    harness.call(batch(3)).await.expect(204);
    let problem = harness.call(batch(5)).await.rejected(code::BATCH_REFUSED).json();
    let codes: Vec<_> = problem["results"].as_array().unwrap().iter().map(|result| &result["code"]).collect();
    assert_eq!(codes, ["HUB-1209", "HUB-1209", "HUB-1209", "HUB-1204", "HUB-1206"]);
    assert!(harness.fakes.store.records.lock().is_empty());
}

#[tokio::test]
async fn a_dry_run_of_a_registration_shows_the_service_but_registers_none() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let register = |name: &str| {
        Call::post("/api/v1/services/register?dry_run=true")
            .admin()
            .json(&json!({"name": name, "delivery": {"body": "content"}}))
    };
    let preview = harness.call(register("new")).await.expect(200).json();
    assert_eq!(preview["service"]["delivery"]["body"], "content");
    assert_eq!(preview.get("secret"), None);
    harness.call(Call::get("/api/v1/services/new").admin()).await.rejected(code::NO_SERVICE);
    harness.call(register("orders")).await.rejected(code::WRONG_MODE);
}
