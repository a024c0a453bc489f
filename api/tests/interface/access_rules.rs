//! Setting access rules, and how they treat repeats, copies and compensations.

use std::sync::Arc;

use hub_core::error::code;
use hub_core::message::Extras;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse};

const RULE: &str = "/api/v1/services/stock/access";

impl Harness {
    pub async fn set_rule(&self, path: &str, rule: &Value) -> TestResponse {
        self.call(Call::put(&format!("/api/v1/{path}/access")).admin().json(rule)).await
    }

    pub async fn denial_count(&self) -> u64 {
        let stats = self.call(Call::get("/api/v1/stats").admin()).await.expect(200).json();
        stats["denials"].as_array().into_iter().flatten().map(|one| one["count"].as_u64().unwrap()).sum()
    }
}

#[tokio::test]
async fn an_operator_sets_lists_and_deletes_a_rule_on_the_record() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let expected = json!({"senders": [], "mode": "enforce", "label": "a"});

    harness
        .set_rule("services/stock", &json!({"senders": [{"service": "x"}], "label": "a"}))
        .await
        .expect(201);
    assert_eq!(
        harness.set_rule("services/stock", &json!({"senders": []})).await.expect(200).json(),
        expected
    );
    let list = harness.call_as("shop", Call::get("/api/v1/access")).await.json();
    let owners = json!({"senders": "operator", "mode": "operator"});
    assert_eq!(list["items"], json!([{"name": "stock", "rule": expected, "owners": owners}]));

    harness.call_as("stock", Call::put(RULE).json(&expected)).await.rejected(code::SCOPE);
    harness.call_as("stock", Call::delete(RULE)).await.rejected(code::SCOPE);
    harness.call(Call::delete(RULE).admin()).await.expect(204);
    harness.call(Call::delete(RULE).admin()).await.rejected(code::NO_ACCESS_RULE);

    harness.sent_id("stock").await;
    assert_eq!(harness.audit_targets("access.set"), ["stock"; 2]);
    assert_eq!(harness.audit_targets("access.delete"), ["stock"]);
}

#[tokio::test]
async fn a_rule_that_cannot_work_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let sender = |sender| json!({"senders": [sender]});

    for (rule, pointer) in [
        (json!([]), ""),
        (json!({}), "/senders"),
        (json!({"senders": null}), "/senders"),
        (json!({"sender": []}), "/sender"),
        (json!({"subscribers": ["mail"]}), "/subscribers"),
        (json!({"senders": [], "mode": "audit"}), "/mode"),
        (json!({"senders": vec![json!({"service": "a"}); 1_001]}), "/senders"),
        (sender(json!("shop")), "/senders/0"),
        (sender(json!({"service": "Shop"})), "/senders/0/service"),
        (sender(json!({"service": "shop", "types": ["a"]})), "/senders/0/types"),
        (sender(json!({"service": "shop", "message_types": []})), "/senders/0/message_types"),
        (sender(json!({"service": "shop", "message_types": ["a", " b"]})), "/senders/0/message_types/1"),
    ] {
        assert_eq!(
            harness.set_rule("services/stock", &rule).await.expect(422).pointers(),
            [pointer],
            "{rule}"
        );
    }
}

#[tokio::test]
async fn a_repeat_gets_its_first_response_although_a_rule_has_come_since() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let send = |key| harness.send("", json!({"target_service": "stock", "idempotency_key": key}));
    let first = send("first").await.expect(202).json();

    harness.set_rule("services/stock", &json!({"senders": []})).await.expect(201);

    assert_eq!(send("first").await.expect(202).json()["id"], first["id"]);
    assert_eq!(send("second").await.expect(403).json()["detail"], r#"shop may not send "t" to stock"#);
}

#[tokio::test]
async fn a_saga_does_not_start_unless_it_may_compensate() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness
        .set_rule("services/stock", &json!({"senders": [{"service": "shop", "message_types": ["do"]}]}))
        .await
        .expect(201);
    let message = |message_type| json!({"message_type": message_type, "content": 1});
    let saga = json!({"steps": [{"name": "a", "target_service": "stock", "action": message("do"), "compensation": message("undo")}]});

    let refused = harness.call_as("shop", Call::post("/api/v1/sagas").json(&saga)).await.expect(403);

    assert_eq!(refused.pointers(), ["/steps/0/compensation"]);
}

#[tokio::test]
async fn a_copy_is_resent_under_its_topics_rule_but_only_with_its_type_and_to_an_allowed_subscriber() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(Call::put("/api/v1/topics/orders/subscriptions/stock").admin()).await.expect(201);
    let id = harness.sent_id("stock").await.parse().unwrap();
    let extras =
        Extras { topic: Some("orders".parse().unwrap()), publication_id: Some(id), ..Extras::default() };
    harness.fakes.store.records.lock().get_mut(&id).unwrap().message.extras = Some(Arc::new(extras));
    harness.set_rule("services/stock", &json!({"senders": []})).await.expect(201);
    harness.set_rule("topics/orders", &json!({"senders": [{"service": "shop"}]})).await.expect(201);
    let query = format!("?resends={id}");
    let resend =
        |message_type| harness.send(&query, json!({"target_service": "stock", "message_type": message_type}));

    resend("t").await.expect(202);
    resend("other").await.rejected(code::ACCESS_DENIED);

    let closed = json!({"senders": [{"service": "shop"}], "subscribers": []});
    harness.set_rule("topics/orders", &closed).await.expect(200);
    resend("t").await.rejected(code::ACCESS_DENIED);
    assert!(harness.finding("access_denied").await.unwrap().contains("from stock"));
}

#[tokio::test]
async fn a_refused_flow_is_in_the_statistics_and_the_metrics() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.set_rule("services/stock", &json!({"senders": []})).await.expect(201);

    harness.send("", json!({"target_service": "stock"})).await.expect(403);

    let flow = harness.call(Call::get("/api/v1/stats").admin()).await.json()["flows"][0].take();
    assert_eq!([&flow["sender"], &flow["target"], &flow["denied"]], ["shop", "stock", "enforce"]);
    assert!(
        harness
            .raw(Call::get("/metrics"))
            .await
            .text()
            .contains("hub_access_denials_total{mode=\"enforce\"} 1")
    );
}
