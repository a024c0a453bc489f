//! Statistics add up the nodes, and say what is missing.

use std::time::Duration;

use async_trait::async_trait;
use hub_core::id::NodeId;
use hub_core::message::{AttemptOutcome, Flow};
use hub_core::port::{NodeStats, PeerQueryError};
use hub_core::stats::{NodeReport, Query, Recorder};
use serde_json::{Value, json};

use crate::harness::{Call, Harness};

/// Nodes 1 and 2 have counted the same for 100 seconds. Node 3 does not answer.
pub struct FakeNodeStats(pub Recorder);

#[async_trait]
impl NodeStats for FakeNodeStats {
    async fn report(&self, node: NodeId, query: &Query, _: Duration) -> Result<NodeReport, PeerQueryError> {
        if node == NodeId(3) {
            return Err(PeerQueryError::Unreachable);
        }
        Ok(NodeReport {
            uptime: Duration::from_secs(100),
            free_disk_bytes: Some(1),
            traffic: self.0.report(query),
        })
    }
}

/// `shop` sends three messages to `stock`, and one to `billing`, which fails.
async fn with_traffic() -> Harness {
    let harness = Harness::new();
    for (target, count) in [("archive", 0), ("billing", 1), ("stock", 3)] {
        harness.register(target).await;
        let body =
            json!({"sender_service": "shop", "target_service": target, "message_type": "t", "content": 1});
        for _ in 0..count {
            harness.call(Call::post("/api/v1/messages").admin().json(&body)).await.expect(202);
        }
    }
    let flow = Flow { sender: "shop".parse().unwrap(), target: "billing".parse().unwrap() };
    harness.stats.count_attempt(&flow, AttemptOutcome::Failed, None);
    harness
}

async fn get(harness: &Harness, rest: &str) -> Value {
    harness.read(&format!("/api/v1/stats{rest}")).await
}

fn column(list: &Value, pointer: &str) -> Value {
    list.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned()).collect()
}

#[tokio::test]
async fn statistics_add_up_the_nodes_and_name_the_one_that_is_missing() {
    let harness = with_traffic().await;
    let stats = get(&harness, "").await;
    assert_eq!((&stats["traffic"]["accepted"], &stats["traffic"]["rate"]), (&json!(8), &json!(0.08)));
    assert_eq!(column(&stats["coverage"]["nodes"], "/error"), json!([null, null, "does not answer"]));
    assert_eq!(column(&stats["flows"], "/target"), json!(["billing", "stock"]));
    assert_eq!(column(&stats["flows"], "/failing"), json!([true, false]));

    let stock = get(&harness, "?service=stock&range=24h").await;
    assert_eq!(stock["traffic"]["accepted"], 6);
    assert_eq!(column(&stock["services"], "/name"), json!(["shop", "stock"]));
}

#[tokio::test]
async fn a_few_failed_attempts_are_a_warning_and_most_are_critical() {
    let harness = with_traffic().await;
    let flow = Flow { sender: "shop".parse().unwrap(), target: "stock".parse().unwrap() };
    harness.stats.count_attempt(&flow, AttemptOutcome::Failed, None);
    for _ in 0..9 {
        harness.stats.count_attempt(&flow, AttemptOutcome::Delivered, None);
    }

    let stats = get(&harness, "").await;

    assert_eq!(column(&stats["flows"], "/failing"), json!([true, true]));
    assert_eq!(column(&stats["flows"], "/severity"), json!(["critical", "warning"]));
}

#[tokio::test]
async fn a_deleted_topic_is_not_taken_for_a_missing_service() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(Call::delete("/api/v1/topics/orders").admin()).await.expect(204);

    let refusal = harness.send("", json!({"target_service": "orders"})).await.expect(404).text();

    assert!(refusal.contains("message-hub topics create orders"), "{refusal}");
    assert_eq!(get(&harness, "?service=orders").await["services"][0]["deleted_topic"], true);
}

#[tokio::test]
async fn services_are_sorted_across_pages() {
    let harness = with_traffic().await;
    let first = get(&harness, "/services?sort=rate&limit=2").await;
    assert_eq!(column(&first["items"], "/name"), json!(["stock", "billing"]));
    let rest =
        get(&harness, &format!("/services?sort=rate&cursor={}", first["next_cursor"].as_str().unwrap()))
            .await;
    assert_eq!((column(&rest["items"], "/name"), &rest["next_cursor"]), (json!(["archive"]), &Value::Null));
    let refused =
        harness.call(Call::get("/api/v1/stats/services?sort=size&range=2h").admin()).await.expect(400).text();
    assert!(refused.contains("one of 15m, 1h, 24h") && refused.contains("one of name, rate"), "{refused}");
}

fn relay_report(service: Option<&str>) -> Call {
    let report = json!({
        "relay_id": "1", "service": service, "rows": 3, "refused_rows": 1, "oldest_seconds": 90, "failing_seconds": 0,
        "stopped": false,
    });
    Call::post("/api/v1/relay-reports").json(&report)
}

#[tokio::test]
async fn a_stuck_outbox_shows_in_the_overview_and_in_the_statistics_of_its_service() {
    let harness = Harness::new();
    harness.call_as("shop", relay_report(None)).await.expect(200);

    let overview = harness.call(Call::get("/api/v1/overview").admin()).await.json();
    let finding = overview["findings"].as_array().unwrap().iter().find(|finding| finding["kind"] == "outbox");
    assert_eq!(finding.unwrap()["service"], "shop");

    let stats = harness.call(Call::get("/api/v1/stats?service=shop").admin()).await.json();
    assert_eq!(stats["services"][0]["outbox"]["status"], "stuck");
    assert_eq!(stats["services"][0]["outbox"]["relays"], 1);
}

#[tokio::test]
async fn a_relay_cannot_report_for_another_service() {
    Harness::new().call_as("blog", relay_report(Some("shop"))).await.expect(403);
}

#[tokio::test]
async fn an_open_breaker_is_named_as_the_limit_of_waiting_messages() {
    let harness = with_traffic().await;
    let force_open = Call::post("/api/v1/circuit-breakers/stock/force-open").admin();
    harness.call(force_open.json(&json!({"reason": "test"}))).await.expect(200);

    let stats = get(&harness, "?service=stock").await;

    assert_eq!(column(&stats["services"], "/limited_by/limit"), json!([null, "breaker"]));
}
