//! Refused work shows in the overview and in the metrics, by sender and code.

use std::sync::atomic::Ordering;

use hub_core::access::Scope;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, token};

fn message(target: &str) -> Value {
    json!({"sender_service": "shop", "target_service": target, "message_type": "t", "content": 1})
}

fn send(token: &str, body: &Value) -> Call {
    Call::post("/api/v1/messages").token(token).json(body)
}

async fn findings(harness: &Harness) -> Vec<Value> {
    let overview = harness.read("/api/v1/overview").await;
    overview["findings"]
        .as_array()
        .unwrap()
        .iter()
        .filter(|found| found["kind"] == "refused")
        .cloned()
        .collect()
}

/// The labels and the value of each series.
async fn series(harness: &Harness) -> Vec<String> {
    let metrics = harness.raw(Call::get("/metrics").admin()).await.expect(200).text();
    metrics.lines().filter_map(|line| line.strip_prefix("hub_recent_refusals")).map(str::to_owned).collect()
}

async fn send_after_expiry(harness: &Harness, token: &str) {
    harness.fakes.clock.0.store(NOW_MS + 7_200_000, Ordering::SeqCst);
    harness.call(send(token, &message("stock"))).await.expect(401);
    harness.fakes.clock.0.store(NOW_MS, Ordering::SeqCst);
}

#[tokio::test]
async fn the_overview_names_the_service_whose_token_has_expired() {
    let harness = Harness::with_stock().await;

    send_after_expiry(&harness, &token("shop", &[Scope::MessagesSend])).await;

    let found = &findings(&harness).await[0];
    assert_eq!([&found["service"], &found["code"], &found["severity"]], ["shop", "HUB-1103", "warning"]);
    assert!(found["explanation"].as_str().unwrap().ends_with(": token has expired"), "{found}");
}

#[tokio::test]
async fn a_forged_token_and_one_without_rights_name_nobody_and_raise_no_warning() {
    let harness = Harness::with_stock().await;
    let [claimed, signed] = ["shop", "other"].map(|name| token(name, &[Scope::MessagesSend]));
    let forged = format!("{}.{}", claimed.rsplit_once('.').unwrap().0, signed.rsplit_once('.').unwrap().1);

    send_after_expiry(&harness, &forged).await;
    harness.call(send(&token("shop", &[]), &message("stock"))).await.expect(403);

    let expected = [r#"{code="HUB-1102",sender="(unknown)"} 1"#, r#"{code="HUB-1104",sender="(unknown)"} 1"#];
    assert_eq!(series(&harness).await, expected);
    let severities: Vec<_> = findings(&harness).await.iter().map(|found| found["severity"].clone()).collect();
    assert_eq!(severities, ["notice", "notice"]);
}

#[tokio::test]
async fn each_refused_message_of_a_batch_counts_under_its_own_sender_and_code() {
    for (query, status) in [("", 422), ("?atomic=false", 200), ("?atomic=true", 422)] {
        let harness = Harness::with_stock().await;
        let batch = json!([message("stok"), message("stock"), message("stok")]);

        harness
            .call(Call::post(&format!("/api/v1/messages/batch{query}")).admin().json(&batch))
            .await
            .expect(status);

        assert_eq!(series(&harness).await, [r#"{code="HUB-1202",sender="shop"} 2"#], "{query}");
    }
}

#[tokio::test]
async fn a_service_cannot_have_its_refusals_counted_for_another() {
    let harness = Harness::with_stock().await;

    harness.call(send(&token("blog", &[Scope::MessagesSend]), &message("stock"))).await.expect(403);

    assert_eq!(series(&harness).await, [r#"{code="HUB-1105",sender="blog"} 1"#]);
}

#[tokio::test]
async fn the_finding_lists_the_invalid_fields() {
    let harness = Harness::open();

    harness.send("", json!({"target": "stock"})).await.expect(422);

    let found = &findings(&harness).await[0];
    let fields = "/target: is not a known field; /target_service: is missing";
    assert!(found["explanation"].as_str().unwrap().ends_with(fields), "{found}");
    assert_eq!(found["service"], "shop");
}

#[tokio::test]
async fn reads_dry_runs_and_commands_of_operators_are_not_counted() {
    let harness = Harness::with_stock().await;

    harness.call(Call::get("/api/v1/services/stok").admin()).await.expect(404);
    harness.send("?dry_run=true", message("stok")).await.expect(404);
    harness.call(Call::put("/api/v1/services/stok/pause").admin()).await.expect(404);

    assert_eq!(findings(&harness).await, [Value::Null; 0]);
}

#[tokio::test]
async fn a_send_with_a_wrong_path_or_method_is_counted_if_it_has_a_token() {
    let harness = Harness::new();
    let shop = token("shop", &[Scope::MessagesSend]);

    harness.raw(Call::post("/api/v1/message").token(&shop)).await.expect(404);
    harness.raw(Call::put("/api/v1/messages").token(&shop)).await.expect(405);
    harness.raw(Call::post("/login.php")).await.expect(404);

    assert_eq!(
        series(&harness).await,
        [r#"{code="HUB-1007",sender="shop"} 1"#, r#"{code="HUB-1008",sender="shop"} 1"#]
    );
    assert!(findings(&harness).await[0]["explanation"].as_str().unwrap().contains("POST /api/v1/message:"));
}
