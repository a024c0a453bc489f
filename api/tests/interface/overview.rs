//! The overview names each cause once, the worst first, with its next step.

use hub_core::message::{Record, Status};
use hub_core::port::{CheckStatus, StoreError, Trouble};
use hub_core::registry::Health;
use hub_core::time::Timestamp;
use hub_core::transaction::BranchEnd;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};
use crate::watches::health;
use crate::{breakers, transactions};

const OVERVIEW: &str = "/api/v1/overview";

/// Sends a message to `target`. `update` then changes its record in the store.
async fn send(harness: &Harness, target: &str, update: fn(&mut Record)) {
    *harness.fakes.store.on_accept.lock() = Some(update);
    let body = json!({"sender_service": "shop", "target_service": target, "message_type": "t", "content": 1});
    let call = Call::post("/api/v1/messages?allow_unregistered=true").admin().json(&body);
    harness.call(call).await.expect(202);
}

async fn overview(harness: &Harness) -> Value {
    harness.read(OVERVIEW).await
}

/// Kind, service and number of messages of each finding.
fn findings(overview: &Value) -> Vec<(String, String, u64)> {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let findings = overview["findings"].as_array().unwrap().iter();
    findings
        .map(|found| (text(&found["kind"]), text(&found["service"]), found["messages"].as_u64().unwrap()))
        .collect()
}

#[tokio::test]
async fn a_group_without_a_leader_is_all_that_is_wrong() {
    let harness = Harness::new();
    harness.register("stock").await;
    let seen = overview(&harness).await;
    assert_eq!(findings(&seen), [("no_leader".to_owned(), String::new(), 0)]);
    assert_eq!((&seen["services"], &seen["messages"]["open"]), (&json!(1), &json!(0)));
}

#[tokio::test]
async fn what_is_wrong_with_a_node_is_named_by_every_node() {
    let harness = Harness::new();
    let trouble =
        |check: &str, failing| Trouble { check: check.into(), detail: "too little".into(), failing };
    let troubles = vec![trouble("disk", true), trouble("messages", true), trouble("clock", false)];
    harness.fakes.cluster.troubles.lock().insert(3, troubles);
    harness.fakes.cluster.set_check(CheckStatus::Degraded);
    let seen = overview(&harness).await;
    let checks = seen["findings"].as_array().unwrap().iter().filter(|found| found["kind"] == "node_check");
    let checks: Vec<_> =
        checks.map(|found| (&found["node"], &found["severity"], &found["explanation"])).collect();
    let expected = [
        (json!(3), json!("critical"), json!("node 3: disk: too little")),
        (json!(1), json!("warning"), json!("node 1: store: as the test wants it")),
        (json!(3), json!("warning"), json!("node 3: clock: too little")),
    ];
    assert_eq!(checks, expected.each_ref().map(|(node, severity, text)| (node, severity, text)));
}

#[tokio::test]
async fn a_store_that_does_not_answer_is_what_is_wrong() {
    let harness = Harness::new();
    harness.register("stock").await;
    *harness.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "the database is away".into(), retryable: true });
    let store = |seen: &Value| {
        let findings = seen["findings"].as_array().unwrap().iter();
        let found = findings.filter(|found| found["kind"] == "node_check");
        found.map(|found| found["explanation"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    let seen = overview(&harness).await;
    assert_eq!(store(&seen), ["node 1: store: message store is not available: the database is away"]);
    assert_eq!((seen.get("messages"), &seen["services"]), (None, &json!(1)));
    // The node has noticed it, too.
    harness.fakes.cluster.set_check(CheckStatus::Failing);
    assert_eq!(store(&overview(&harness).await), ["node 1: store: as the test wants it"]);
}

#[tokio::test]
async fn each_cause_is_named_once_and_the_worst_comes_first() {
    let harness = Harness::new();
    for name in ["stock", "orders", "invoices"] {
        harness.register(name).await;
    }
    let pause = Call::put("/api/v1/services/stock/pause").admin().header("hub-reason", "until noon");
    harness.call(pause).await.expect(200);
    send(&harness, "stock", |_| {}).await;
    send(&harness, "payments", |_| {}).await;
    send(&harness, "payments", |_| {}).await;
    send(&harness, "orders", |record| {
        record.status = Status::DeadLetter;
        record.dead_reason = Some("rejected".into());
        record.processed_at = Some(Timestamp::from_millis(NOW_MS));
    })
    .await;
    send(&harness, "invoices", |record| {
        record.status = Status::Retrying;
        record.error_message = Some("target answered 401".into());
        record.retry_at = Some(Timestamp::from_millis(NOW_MS + 60_000));
    })
    .await;
    let seen = overview(&harness).await;
    let expected = [
        ("registration", "payments", 2),
        ("no_leader", "", 0),
        ("dead_letters", "orders", 1),
        ("retry", "invoices", 1),
        ("service_resume", "stock", 1),
    ];
    let expected = expected.map(|(kind, service, messages)| (kind.to_owned(), service.to_owned(), messages));
    assert_eq!(findings(&seen), expected);
    let retry = &seen["findings"][3];
    assert_eq!(retry["explanation"], "deliveries to invoices fail and are tried again: target answered 401");
    assert_eq!(retry["action"], "message-hub services test invoices");
    assert_eq!(seen["findings"][4]["explanation"], "admin has paused deliveries to stock: until noon");
}

#[tokio::test]
async fn an_open_breaker_is_no_alarm_once_nothing_waits_for_it() {
    let harness = Harness::new();
    breakers::init_cluster(&harness, 3);
    harness.register("stock").await;
    breakers::trip(&harness, "stock");
    let found = |seen: &Value| {
        let finding = seen["findings"].as_array().unwrap().iter().find(|found| found["service"] == "stock");
        finding.map(|found| (found["kind"].clone(), found["severity"].clone())).unwrap()
    };
    let now = overview(&harness).await;
    assert_eq!(found(&now), (json!("circuit_breaker"), json!("critical")));
    harness.fakes.clock.0.store(NOW_MS + 100_000, std::sync::atomic::Ordering::SeqCst);
    let later = overview(&harness).await;
    assert_eq!(found(&later), (json!("circuit_breaker"), json!("notice")));
}

#[tokio::test]
async fn a_service_that_fails_its_health_check_is_a_warning() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "url": "http://stock.test", "health_check": {}});
    harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    health(&harness, "stock", Health::Critical);
    let seen = overview(&harness).await;
    let finding =
        seen["findings"].as_array().unwrap().iter().find(|found| found["service"] == "stock").unwrap();
    assert_eq!((&finding["kind"], &finding["severity"]), (&json!("health_check"), &json!("warning")));
    assert_eq!(finding["action"], "message-hub services health stock");
}

#[tokio::test]
async fn a_pause_hides_no_transaction_that_needs_a_person() {
    let harness = transactions::harness().await;
    let id = transactions::begin(&harness).await;
    transactions::post(&harness, &transactions::at(&id, "/rollback"), json!({})).await.expect(202);
    transactions::ends(&harness, &id, "stock", BranchEnd::Stuck { reason: "answered 400".into() });
    harness.call(Call::post("/api/v1/transactions/pause").admin()).await.expect(200);
    let kinds: Vec<String> = findings(&overview(&harness).await).into_iter().map(|(kind, ..)| kind).collect();
    assert!(kinds.iter().any(|kind| kind == "transactions_paused"), "{kinds:?}");
    assert!(kinds.iter().any(|kind| kind == "transactions_stuck"), "{kinds:?}");
}

#[tokio::test]
async fn the_traffic_of_each_minute_is_shown() {
    let harness = Harness::new();
    harness.hub.sample_traffic().await.unwrap();
    send(&harness, "stock", |_| {}).await;
    harness.hub.sample_traffic().await.unwrap();
    let minutes = overview(&harness).await["minutes"].take();
    assert_eq!(minutes.as_array().unwrap().len(), 1);
    assert_eq!((&minutes[0]["accepted"], &minutes[0]["delivered"]), (&json!(1), &json!(0)));
}

#[tokio::test]
async fn a_sender_that_does_not_answer_its_check_back_is_named() {
    let harness = Harness::with_stock().await;
    harness.send("?hold", json!({"target_service": "stock", "check": {"path": "/check"}})).await.expect(202);
    let undecided = ("undecided".to_owned(), "shop".to_owned(), 0);

    for (seconds, is_named) in [(89, false), (90, true)] {
        harness.fakes.clock.0.store(NOW_MS + seconds * 1_000, std::sync::atomic::Ordering::SeqCst);

        assert_eq!(findings(&overview(&harness).await).contains(&undecided), is_named, "after {seconds} s");
    }
}
