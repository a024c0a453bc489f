//! The tenant of a message, and the list of flows.

use hub_core::error::code;
use serde_json::json;

use crate::harness::Harness;

#[tokio::test]
async fn an_invalid_tenant_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;

    for tenant in [json!(""), json!("ä".repeat(129)), json!("a\nb"), json!(7)] {
        let response = harness.send("", json!({"target_service": "stock", "tenant": tenant})).await;
        assert_eq!(response.rejected(code::INVALID_FIELDS).json()["errors"][0]["pointer"], "/tenant");
    }
    harness.send("", json!({"target_service": "stock", "tenant": "ä".repeat(128)})).await.expect(202);
}

#[tokio::test]
async fn a_repeat_may_add_a_tenant() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let mut message = json!({"target_service": "stock", "idempotency_key": "k"});
    let first = harness.send("", message.clone()).await.expect(202).json();

    message["tenant"] = json!("acme");

    assert_eq!(harness.send("", message).await.expect(202).json()["id"], first["id"]);
}

#[tokio::test]
async fn the_largest_flow_is_listed_first() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for tenant in [None, Some("flood"), Some("flood")] {
        let message = json!({"sender_service": "shop", "target_service": "stock", "tenant": tenant});
        harness.send("", message).await.expect(202);
    }

    let flows = harness.read("/api/v1/services/stock/flows").await;

    let items = json!([{"sender_service": "shop", "tenant": "flood", "waiting": 2}, {"sender_service": "shop", "waiting": 1}]);
    assert_eq!(flows, json!({"items": items, "estimated": false}));
}
