//! The tenant of a message, the list of flows, and the tenants that are held back.

use std::sync::atomic::Ordering;

use hub_core::error::code;
use hub_core::fairness::PausedTenant;
use hub_core::message::Status;
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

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

/// Sends a message of this tenant to `stock`, and returns what it waits for.
async fn waiting_for(harness: &Harness, tenant: &str) -> Value {
    let sent =
        harness.send("", json!({"target_service": "stock", "tenant": tenant})).await.expect(202).json();
    // Only a message that is overdue makes the node ask for the pauses.
    harness.fakes.clock.0.fetch_add(5_000, Ordering::SeqCst);

    harness.read(&format!("/api/v1/messages/{}", sent["id"].as_str().unwrap())).await["waiting_for"].take()
}

fn register_with_limit(limit: &Value) -> Call {
    let body =
        json!({"name": "stock", "url": "http://stock.test", "delivery": {"tenant_concurrency": limit}});
    Call::post("/api/v1/services/register").admin().json(&body)
}

#[tokio::test]
async fn a_paused_tenant_is_named_by_its_messages_its_flow_and_the_overview() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let pause = PausedTenant { tenant: "down".into(), since: Timestamp::from_millis(NOW_MS) };
    harness.stats.set_paused_tenants([("stock".parse().unwrap(), vec![pause])].into());

    assert_eq!(waiting_for(&harness, "down").await["reason"], "tenant_paused");

    let flows = harness.read("/api/v1/services/stock/flows").await;
    assert_eq!(flows["items"][0]["waiting_for"]["reason"], "tenant_paused");
    let overview = harness.read("/api/v1/overview").await;
    let finding = overview["findings"].as_array().unwrap().iter().find(|one| one["kind"] == "tenant_paused");
    assert!(finding.unwrap()["explanation"].as_str().unwrap().contains(r#""down""#), "{overview}");
    assert_ne!(waiting_for(&harness, "up").await["reason"], "tenant_paused");
}

#[tokio::test]
async fn a_message_waits_for_the_limit_only_while_its_tenant_has_reached_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(register_with_limit(&json!(1))).await.expect(200);
    assert_ne!(waiting_for(&harness, "slow").await["reason"], "tenant_limit");

    harness.fakes.store.records.lock().values_mut().for_each(|record| record.status = Status::Delivering);

    let wait = waiting_for(&harness, "slow").await;
    assert_eq!(wait["reason"], "tenant_limit");
    assert_eq!(wait["action"], "message-hub services limit stock --tenant-concurrency 2");
    assert_ne!(waiting_for(&harness, "other").await["reason"], "tenant_limit");
}

#[tokio::test]
async fn an_invalid_tenant_limit_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;

    for limit in [json!(0), json!(-1), json!(1.5), json!(70_000), json!("many")] {
        let response = harness.call(register_with_limit(&limit)).await;
        assert_eq!(
            response.rejected(code::INVALID_FIELDS).pointers(),
            ["/delivery/tenant_concurrency"],
            "{limit}"
        );
    }
}
