//! Sending, showing, listing and cancelling single messages.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, Status};
use hub_core::port::{ReadError, StoreError};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::{NOW_MS, StoreFault};
use crate::harness::{Call, Harness, token};

const SEND: &str = "/api/v1/messages";

fn message() -> Value {
    json!({"sender_service": "shop", "target_service": "stock", "message_type": "order.placed", "content": {"n": 1}})
}

fn with(field: &str, value: Value) -> Value {
    let mut message = message();
    message[field] = value;
    message
}

#[tokio::test]
async fn accepted_and_shown_with_its_text_kept() {
    let rig = Harness::with_stock().await;
    let content = r#"{"z":1.0, "a":[1e400,-0],"é":"\u00e9","n":12345678901234567890}"#;
    let body = format!(
        r#" {{"target_service":"stock","message_type":"t","priority":9,"content" : {content} ,"metadata":{{"b":1, "a":2}}}} "#
    );
    let response =
        rig.call(Call::post(SEND).token(&token("shop", &[Scope::MessagesSend])).text(body)).await.expect(202);
    let id = response.json()["id"].as_str().unwrap().to_owned();
    assert_eq!(response.json()["status"], "pending");
    assert_eq!(response.json()["created_at"], "2026-11-23T08:55:00.123Z");
    assert_eq!(response.header("location").unwrap(), format!("{SEND}/{id}"));
    let taken = rig.fakes.store.taken.lock()[0].clone();
    assert_eq!(&*taken.content, content);
    assert_eq!(taken.sender.as_str(), "shop");
    assert_eq!(taken.priority.get(), 9);
    assert_eq!(taken.too_old_at.since(taken.created_at), Duration::from_secs(7 * 24 * 3600));
    // Not checked against the schema: the number is valid JSON, but too large for the schema checker.
    let shown = rig.raw(Call::get(&format!("{SEND}/{id}")).admin()).await.expect(200);
    assert!(shown.text().contains(&format!("\"content\":{content}")), "{}", shown.text());
    assert!(shown.text().contains(r#""metadata":{"b":1, "a":2}"#), "{}", shown.text());
    assert_eq!(shown.header("hub-consistency"), Some("linearizable"));
}

#[tokio::test]
async fn a_message_that_waits_for_its_targets_breaker_says_until_when() {
    let rig = Harness::with_stock().await;
    let response = rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    let path = format!("{SEND}/{}", response.json()["id"].as_str().unwrap());
    let shown = rig.call(Call::get(&path).admin()).await.expect(200);
    assert!(shown.json().get("retry_at").is_none());
    *rig.fakes.breakers.1.lock() = Some(Timestamp::from_millis(NOW_MS + 60_000));
    let shown = rig.call(Call::get(&path).admin()).await.expect(200);
    assert_eq!(shown.json()["retry_at"], "2026-11-23T08:56:00.123Z");
    assert_eq!(shown.json()["held_back_by"], "circuit_breaker");
    let list = rig.call(Call::get(SEND).admin()).await.expect(200);
    assert_eq!(list.json()["items"][0]["retry_at"], "2026-11-23T08:56:00.123Z");
}

#[tokio::test]
async fn a_message_for_a_paused_service_shows_no_attempt_in_the_past() {
    let rig = Harness::with_stock().await;
    *rig.fakes.store.on_accept.lock() = Some(|record| {
        record.status = Status::Retrying;
        record.retry_at = Some(Timestamp::from_millis(NOW_MS - 1_000));
    });
    let response = rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    let path = format!("{SEND}/{}", response.json()["id"].as_str().unwrap());
    let target = message()["target_service"].as_str().unwrap().to_owned();
    rig.call(Call::put(&format!("/api/v1/services/{target}/pause")).admin()).await.expect(200);
    let shown = rig.call(Call::get(&path).admin()).await.expect(200).json();
    assert_eq!((&shown["held_back_by"], shown.get("retry_at")), (&json!("pause"), None));
    let list = rig.call(Call::get(SEND).admin()).await.expect(200).json();
    assert_eq!(list["items"][0].get("retry_at"), None);
}

/// Lets every message be delivered, with a response.
fn deliver_all(harness: &Harness) {
    *harness.fakes.store.on_accept.lock() = Some(|record| {
        record.status = Status::Delivered;
        record.processed_at = Some(record.message.created_at);
        record.attempts.push(Attempt {
            number: 1,
            node: NodeId(2),
            instance: Some("a".parse().unwrap()),
            started_at: record.message.created_at,
            duration_ms: 12,
            outcome: AttemptOutcome::Delivered,
            http_status: Some(200),
            error_class: None,
            response: Some("fine".into()),
        });
    });
}

#[tokio::test]
async fn who_only_tracks_messages_does_not_see_what_they_say() {
    let rig = Harness::with_stock().await;
    deliver_all(&rig);
    let mut sent = message();
    sent["metadata"] = json!({"correlation_id": "order 7", "customer": "Ann"});
    let accepted = rig.call(Call::post(SEND).admin().json(&sent)).await.expect(202);
    let path = format!("{SEND}/{}", accepted.json()["id"].as_str().unwrap());
    let support = token("support", &[Scope::MessagesTrack]);
    let see = async |path: &str, token: &str| rig.call(Call::get(path).token(token)).await.expect(200).json();
    for shown in [see(&path, &support).await, see(SEND, &support).await["items"][0].clone()] {
        assert_eq!((&shown["content"], &shown["contents_hidden"]), (&Value::Null, &json!(true)), "{shown}");
        assert_eq!(shown["metadata"], json!({"correlation_id": "order 7"}));
        assert_eq!(shown["status"], "delivered");
    }
    let attempt = see(&path, &support).await["attempts"][0].clone();
    assert_eq!((&attempt["http_status"], &attempt["response"]), (&json!(200), &Value::Null));
    // The messages of its own service are shown whole, if the token may read them.
    let sender = sent["sender_service"].as_str().unwrap();
    let both = token(sender, &[Scope::MessagesTrack, Scope::MessagesRead]);
    let whole = see(&path, &both).await;
    assert_eq!((&whole["content"], &whole["metadata"]), (&sent["content"], &sent["metadata"]));
    assert_eq!((&whole["attempts"][0]["response"], whole.get("contents_hidden")), (&json!("fine"), None));
    let cancel = rig.call(Call::delete(&path).token(&support)).await;
    cancel.expect(403).rejected(code::SCOPE);
}

#[tokio::test]
async fn attempts_are_shown() {
    let rig = Harness::with_stock().await;
    deliver_all(&rig);
    let sent = rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    let path = format!("{SEND}/{}", sent.json()["id"].as_str().unwrap());
    let shown = rig.call(Call::get(&format!("{path}?consistency=stale")).admin()).await.expect(200);
    assert_eq!(shown.header("hub-consistency"), Some("stale"));
    assert_eq!(shown.json()["attempts"][0]["outcome"], "delivered");
    let list = rig.call(Call::get(SEND).admin()).await.expect(200);
    assert_eq!(list.json()["items"][0].get("attempts"), None);
}

#[tokio::test]
async fn all_bad_fields_are_named() {
    let rig = Harness::with_stock().await;
    let body = r#"{"sender_service":"Shop","message_type":7,"priority":10,"content":1,"content":2,"x/y":1,
        "metadata":[],"ttl_seconds":0,"max_retries":101}"#;
    let response =
        rig.call(Call::post(SEND).admin().text(body)).await.expect(422).rejected(code::INVALID_FIELDS);
    let mut pointers = response.pointers();
    pointers.sort();
    let expected = [
        "/content",
        "/max_retries",
        "/message_type",
        "/metadata",
        "/priority",
        "/sender_service",
        "/target_service",
        "/ttl_seconds",
        "/x~1y",
    ];
    assert_eq!(pointers, expected);
}

#[tokio::test]
async fn preferences_that_are_not_honoured_change_nothing() {
    let rig = Harness::with_stock().await;
    let call = Call::post(SEND).admin().header("prefer", "wait=5, respond-async").json(&message());
    assert_eq!(rig.call(call).await.expect(202).header("preference-applied"), None);
}

#[tokio::test]
async fn numbers_and_nulls_are_read_as_json_has_them() {
    let rig = Harness::with_stock().await;
    rig.call(Call::post(SEND).admin().json(&with("priority", json!(9.0)))).await.expect(202);
    rig.call(Call::post(SEND).admin().json(&with("priority", json!(null)))).await.expect(202);
    for (field, value) in [("priority", json!(8.5)), ("unknown", json!(null))] {
        let response = rig.call(Call::post(SEND).admin().json(&with(field, value))).await.expect(422);
        assert_eq!(response.pointers(), [format!("/{field}")]);
    }
}

#[tokio::test]
async fn malformed_bodies() {
    let rig = Harness::with_stock().await;
    for (body, detail) in
        [("{\n \"content\": tru}", "line 2 column"), ("", "empty"), ("{} x", "line 1 column")]
    {
        let response =
            rig.call(Call::post(SEND).admin().text(body)).await.expect(400).rejected(code::NOT_JSON);
        assert!(response.json()["detail"].as_str().unwrap().contains(detail), "{}", response.text());
    }
    let call =
        Call::post(SEND).admin().header("content-type", "application/json").body(vec![b'"', 0xFF, b'"']);
    rig.call(call).await.expect(400).rejected(code::NOT_JSON);
    for body in ["[]", "7", "null", "\"x\""] {
        rig.call(Call::post(SEND).admin().text(body)).await.expect(422).rejected(code::INVALID_FIELDS);
    }
}

#[tokio::test]
async fn depth_is_refused_not_followed() {
    let harness = Harness::with(|options| options.limits.max_content_bytes = 3 << 20);
    harness.register("stock").await;
    let nested = |depth: usize| format!("{}{}", "[".repeat(depth), "]".repeat(depth));
    let body = |content: &str| {
        format!(r#"{{"sender_service":"a","target_service":"stock","message_type":"t","content":{content}}}"#)
    };
    harness.call(Call::post(SEND).admin().text(body(&nested(128)))).await.expect(202);
    let response = harness.call(Call::post(SEND).admin().text(body(&nested(129)))).await.expect(422);
    assert_eq!(response.pointers(), ["/content"]);
    harness.call(Call::post(SEND).admin().text(body(&nested(1_000_000)))).await.expect(422);
    harness.call(Call::post(SEND).admin().text("[".repeat(1_000_000))).await.expect(400);
    harness.call(Call::post(SEND).admin().text("{\"a\":".repeat(500_000))).await.expect(400);
    harness.call(Call::post(SEND).admin().text(nested(1_000_000))).await.expect(422);
}

#[tokio::test]
async fn sizes_and_types() {
    let harness = Harness::with(|options| options.limits.max_content_bytes = 100);
    harness.register("stock").await;
    let long = with("content", json!("x".repeat(100)));
    let response =
        harness.call(Call::post(SEND).admin().json(&long)).await.expect(413).rejected(code::TOO_LARGE);
    assert_eq!(response.pointers(), ["/content"]);
    let huge = with("content", json!("x".repeat(200_000)));
    harness.call(Call::post(SEND).admin().json(&huge)).await.expect(413).rejected(code::TOO_LARGE);
    let metadata = with("metadata", json!({"a": "x".repeat(17_000)}));
    harness.call(Call::post(SEND).admin().json(&metadata)).await.expect(413).rejected(code::TOO_LARGE);
    for kind in ["text/plain", "application/json; charset=latin1", "application/x-ndjson"] {
        let call = Call::post(SEND).admin().header("content-type", kind).body(message().to_string());
        harness.call(call).await.expect(415).rejected(code::MEDIA_TYPE);
    }
    harness.call(Call::post(SEND).admin().body(message().to_string())).await.expect(415);
    let call = Call::post(SEND).admin().header("content-encoding", "gzip").json(&message());
    harness.call(call).await.expect(415).rejected(code::MEDIA_TYPE);
    let call = Call::post(SEND).admin().header("content-type", "Application/JSON; charset=\"UTF-8\"");
    harness.call(call.body(message().to_string())).await.expect(202);
}

#[tokio::test]
async fn targets() {
    let rig = Harness::with_stock().await;
    let unknown = with("target_service", json!("nobody"));
    let response =
        rig.call(Call::post(SEND).admin().json(&unknown)).await.expect(404).rejected(code::UNKNOWN_TARGET);
    assert!(response.json()["detail"].as_str().unwrap().contains("nobody"));
    let open = format!("{SEND}?allow_unregistered=true");
    rig.call(Call::post(&open).admin().json(&unknown)).await.expect(202);
    *rig.fakes.control.read_fault.lock() = Some(ReadError::NoLeader);
    let response =
        rig.call(Call::post(SEND).admin().json(&unknown)).await.expect(503).rejected(code::NO_LEADER);
    assert_eq!(response.header("retry-after"), Some("1"));
    rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    *rig.fakes.control.read_fault.lock() = None;
    let body = json!({"name": "picky", "url": "http://picky.test", "message_types": ["a"], "delivery": {"max_age_s": 60}});
    rig.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);
    let mut picky = with("target_service", json!("picky"));
    let response =
        rig.call(Call::post(SEND).admin().json(&picky)).await.expect(422).rejected(code::TYPE_REFUSED);
    assert_eq!(response.pointers(), ["/message_type"]);
    picky["message_type"] = json!("a");
    rig.call(Call::post(SEND).admin().json(&picky)).await.expect(202);
    let taken = rig.fakes.store.taken.lock().last().unwrap().clone();
    assert_eq!(taken.too_old_at.since(taken.created_at), Duration::from_secs(60));
}

#[tokio::test]
async fn idempotency() {
    let rig = Harness::with_stock().await;
    let send = |key: &str, body: &Value| keyed_call(key, body);
    let first = rig.call(send("k", &message())).await.expect(202);
    assert_eq!(first.header("idempotent-replayed"), None);
    let again = rig.call(send("\"k\"", &message())).await.expect(202);
    assert_eq!(again.header("idempotent-replayed"), Some("true"));
    assert_eq!(again.json(), first.as_replayed());
    let other = with("content", json!(2));
    rig.call(send("k", &other)).await.expect(422).rejected(code::KEY_REUSED);
    let call = Call::post(SEND).token(&token("shop", &[Scope::MessagesSend])).header("idempotency-key", "k");
    rig.call(call.json(&message())).await.expect(202);
    assert_eq!(rig.fakes.store.taken.lock().len(), 2, "keys belong to their caller");
    rig.call(send(&"x".repeat(256), &message())).await.expect(400).rejected(code::BAD_REQUEST);
    let doubled = keyed_call("a", &message()).header("idempotency-key", "b");
    rig.call(doubled).await.expect(400).rejected(code::BAD_REQUEST);
}

fn keyed_call(key: &str, body: &Value) -> Call {
    Call::post(SEND).admin().header("idempotency-key", key).json(body)
}

#[tokio::test]
async fn failures_of_the_store() {
    let rig = Harness::with_stock().await;
    let faults: [(StoreFault, u16, _); 6] = [
        (
            || StoreError::Unavailable { reason: "no leader".into(), retryable: true },
            503,
            code::STORE_UNAVAILABLE,
        ),
        (|| StoreError::DiskLow, 503, code::DISK_LOW),
        (|| StoreError::Overloaded, 503, code::OVERLOADED),
        (|| StoreError::TooLarge { bytes: 9 }, 413, code::TOO_LARGE),
        (|| StoreError::Unknown("cut".into()), 504, code::UNKNOWN_OUTCOME),
        (|| StoreError::Corrupt("x".into()), 500, code::INTERNAL),
    ];
    for (fault, status, code) in faults {
        *rig.fakes.store.fault.lock() = Some(fault);
        let response =
            rig.call(Call::post(SEND).admin().json(&message())).await.expect(status).rejected(code);
        assert_eq!(response.header("retry-after").is_some(), status == 503, "{code}");
        assert_eq!(response.json()["retry_after_ms"].is_u64(), status == 503, "{code}");
        assert_eq!(response.json().get("message_id").is_some(), status == 504);
        assert_eq!(response.json().get("outcome").is_some(), status == 504);
    }
    *rig.fakes.store.fault.lock() = Some(|| StoreError::Unknown("late".into()));
    rig.call(Call::get(SEND).admin()).await.expect(503).rejected(code::STORE_UNAVAILABLE);
}

#[tokio::test]
async fn a_stuck_or_panicking_store_still_gets_an_answer() {
    let rig = Harness::with_stock().await;
    *rig.fakes.store.stuck.lock() = true;
    let response =
        rig.call(Call::post(SEND).admin().json(&message())).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
    assert!(response.json()["message_id"].is_string());
    *rig.fakes.store.stuck.lock() = false;
    *rig.fakes.store.panics.lock() = true;
    rig.call(Call::post(SEND).admin().json(&message())).await.expect(500).rejected(code::INTERNAL);
    *rig.fakes.store.panics.lock() = false;
    rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
}

#[tokio::test]
async fn a_full_backlog() {
    let rig = Harness::with_stock().await;
    rig.register("full").await;
    let call = Call::post(SEND).admin().json(&with("target_service", json!("full")));
    let response = rig.call(call).await.expect(429).rejected(code::BACKLOG_FULL);
    assert_eq!(response.header("retry-after"), Some("3"));
    assert_eq!(response.json()["retry_after_ms"], 2_500);
}

#[tokio::test]
async fn lists_and_pages() {
    let rig = Harness::with_stock().await;
    for _ in 0..5 {
        rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    }
    let mut seen = Vec::new();
    let mut path =
        format!("{SEND}?limit=2&target_service=stock&status=pending&created_after=2026-01-01T00:00:00Z");
    loop {
        let page = rig.call(Call::get(&path).admin()).await.expect(200);
        assert_eq!(page.header("hub-consistency"), Some("stale"));
        let page = page.json();
        seen.extend(
            page["items"].as_array().unwrap().iter().map(|item| item["id"].as_str().unwrap().to_owned()),
        );
        let Some(cursor) = page["next_cursor"].as_str() else { break };
        path = format!("{SEND}?limit=2&cursor={cursor}");
    }
    assert_eq!(seen.len(), 5);
    assert!(seen.is_sorted_by(|a, b| a > b));
    for query in [
        "limit=0",
        "limit=501",
        "limit=x",
        "status=lost",
        "cursor=1",
        "target_service=A!",
        "created_after=yesterday",
        "color=red",
        "limit=1&limit=2",
    ] {
        rig.call(Call::get(&format!("{SEND}?{query}")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
    }
    let longest = format!("{SEND}?correlation_id={}", "%C3%A9".repeat(255));
    rig.call(Call::get(&longest).admin()).await.expect(200);
    rig.call(Call::get(&format!("{longest}x")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn who_sees_what() {
    let rig = Harness::with_stock().await;
    let sent = rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    let path = format!("{SEND}/{}", sent.json()["id"].as_str().unwrap());
    for (service, status, count) in [("shop", 200, 1), ("stock", 200, 1), ("spy", 404, 0)] {
        let reader = token(service, &[Scope::MessagesRead]);
        rig.call(Call::get(&path).token(&reader)).await.expect(status);
        let list = rig.call(Call::get(SEND).token(&reader)).await.expect(200);
        assert_eq!(list.json()["items"].as_array().unwrap().len(), count, "{service}");
    }
    let nameless = token("Not A Service", &[Scope::MessagesRead]);
    rig.call(Call::get(SEND).token(&nameless)).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let sender = token("shop", &[Scope::MessagesSend]);
    rig.call(Call::get(&path).token(&sender)).await.expect(403).rejected(code::SCOPE);
}

#[tokio::test]
async fn calling_back() {
    let rig = Harness::with_stock().await;
    let sent = rig.call(Call::post(SEND).admin().json(&message())).await.expect(202);
    let path = format!("{SEND}/{}", sent.json()["id"].as_str().unwrap());
    let target = token("stock", &[Scope::MessagesSend]);
    rig.call(Call::delete(&path).token(&target)).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let spy = token("spy", &[Scope::MessagesSend]);
    rig.call(Call::delete(&path).token(&spy)).await.expect(404).rejected(code::NO_MESSAGE);
    rig.call(Call::delete(&path).admin().text("{\"x\":1}")).await.expect(422);
    rig.call(Call::delete(&path).admin().header("if-match", "1")).await.expect(422).rejected(code::NOT_BUILT);
    let sender = token("shop", &[Scope::MessagesSend]);
    let response = rig.call(Call::delete(&path).token(&sender)).await.expect(200);
    assert_eq!(response.json()["may_have_arrived"], false);
    let response =
        rig.call(Call::delete(&path).token(&sender)).await.expect(409).rejected(code::MESSAGE_CONFLICT);
    assert_eq!(response.json()["message_status"], "cancelled");
    let nobody = "00000000-0000-7000-8000-000000000000";
    rig.call(Call::delete(&format!("{SEND}/{nobody}")).admin()).await.expect(404).rejected(code::NO_MESSAGE);
    rig.call(Call::get(&format!("{SEND}/{nobody}")).admin()).await.expect(404).rejected(code::NO_MESSAGE);
    rig.call(Call::get(&format!("{SEND}/x")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn dates_are_true_where_the_cluster_was_founded_a_day_ahead() {
    const DAY: i64 = 86_400_000;
    let rig = Harness::with_stock().await;
    rig.fakes.clock.1.store(DAY, Ordering::SeqCst);
    let at = |seconds: i64| Timestamp::from_millis(NOW_MS + seconds * 1_000).to_string();
    let mut body = with("deliver_at", json!(at(60)));
    body["expires_at"] = json!(at(120));
    let sent = rig.call(Call::post(SEND).admin().json(&body)).await.expect(202).json();
    let taken = rig.fakes.store.taken.lock()[0].clone();
    assert_eq!(taken.created_at.as_millis(), NOW_MS + DAY);
    assert_eq!(taken.deliver_at.unwrap().as_millis(), NOW_MS + DAY + 60_000);
    assert_eq!(taken.expires_at.unwrap().as_millis(), NOW_MS + DAY + 120_000);
    assert_eq!(sent["created_at"], at(0));
}

#[tokio::test]
async fn schedules_expiry_and_traces_reach_the_store() {
    let rig = Harness::with_stock().await;
    let mut body = with("delay_seconds", json!(60));
    body["ttl_seconds"] = json!(120);
    body["metadata"] = json!({"correlation_id": "c1"});
    let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let call =
        Call::post(SEND).admin().header("traceparent", context).header("tracestate", "a=1,b=2").json(&body);
    rig.call(call).await.expect(202);
    let taken = rig.fakes.store.taken.lock()[0].clone();
    assert_eq!(taken.deliver_at.unwrap().as_millis(), NOW_MS + 60_000);
    assert_eq!(taken.expires_at.unwrap().as_millis(), NOW_MS + 120_000);
    assert_eq!(taken.correlation_id.as_deref(), Some("c1"));
    assert_eq!(taken.traceparent.as_deref(), Some(&*format!("{context}-a=1,b=2")));
}

#[tokio::test]
async fn a_delivery_that_comes_back_to_the_hub_is_no_new_message() {
    let rig = Harness::with_stock().await;
    let mut delivery = with("id", json!("019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"));
    delivery["created_at"] = json!("2026-11-23T08:55:00.123Z");
    delivery["attempt"] = json!(1);
    let refused = rig.call(Call::post(SEND).admin().json(&delivery)).await.expect(422);
    let mut unknown = refused.rejected(code::INVALID_FIELDS).pointers();
    unknown.sort();
    assert_eq!(unknown, ["/attempt", "/created_at", "/id"]);
}
