//! A message says why it waits, until when, and which command helps.

use hub_core::concurrency::Bottleneck;
use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, ClaimHolder, Record, Status};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

const SEND: &str = "/api/v1/messages";

/// Changes a message's record in the store.
type RecordUpdate = fn(&mut Record);

/// Sends a message with these further fields, and returns what it waits for. `ID` stands for its id.
async fn waiting(harness: &Harness, query: &str, further: &Value) -> Value {
    let mut body =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    body.as_object_mut().unwrap().extend(further.as_object().unwrap().clone());
    let sent =
        harness.call(Call::post(&format!("{SEND}{query}")).admin().json(&body)).await.expect(202).json();
    let id = sent["id"].as_str().unwrap();
    let mut shown = harness.read(&format!("{SEND}/{id}")).await;
    serde_json::from_str(&shown["waiting_for"].take().to_string().replace(id, "ID")).unwrap()
}

#[tokio::test]
async fn for_what_keeps_the_target_from_all_messages() {
    let harness = Harness::new();
    let found = waiting(&harness, "?allow_unregistered=true", &json!({})).await;
    let expected = json!({
        "reason": "registration",
        "explanation": "stock is not registered",
        "action": "message-hub services register stock URL",
    });
    assert_eq!(found, expected);

    harness.register("stock").await;
    let instance =
        harness.call(Call::get("/api/v1/services/stock").admin()).await.json()["instances"][0]["id"].take();
    let path = format!("/api/v1/services/stock/instances/{}/maintenance", instance.as_str().unwrap());
    harness.call(Call::put(&path).admin().json(&json!({"maintenance": true}))).await.expect(200);
    let found = waiting(&harness, "", &json!({})).await;
    assert_eq!(
        (&found["reason"], &found["action"]),
        (&json!("instance"), &json!("message-hub services health stock"))
    );

    harness.call(Call::put("/api/v1/services/stock/pause").admin()).await.expect(200);
    let found = waiting(&harness, "", &json!({})).await;
    assert_eq!(
        (&found["reason"], &found["action"]),
        (&json!("service_resume"), &json!("message-hub services resume stock"))
    );
}

#[tokio::test]
async fn for_a_time() {
    let rig = Harness::with_stock().await;
    let found = waiting(&rig, "", &json!({"delay_seconds": 60})).await;
    let minute = "2026-11-23T08:56:00.123Z";
    let expected =
        json!({"reason": "schedule", "until": minute, "explanation": "its sender scheduled it for later"});
    assert_eq!(found, expected);

    *rig.fakes.breakers.1.lock() = Some(Timestamp::from_millis(NOW_MS + 60_000));
    let found = waiting(&rig, "", &json!({})).await;
    let expected = json!({
        "reason": "circuit_breaker",
        "until": minute,
        "explanation": "the circuit breaker of stock is open: its last deliveries failed",
        "action": "message-hub breakers reset stock",
    });
    assert_eq!(found, expected);
    // The message's own schedule ends later.
    assert_eq!(waiting(&rig, "", &json!({"delay_seconds": 90})).await["reason"], "schedule");

    let force = Call::post("/api/v1/circuit-breakers/stock/force-open").admin();
    rig.call(force.json(&json!({"reason": "migration"}))).await.expect(200);
    let found = waiting(&rig, "", &json!({})).await;
    assert_eq!(found["explanation"], "admin holds the circuit breaker of stock open: migration");
    assert_eq!(found["action"], "message-hub breakers auto stock");
}

/// What a message waits for after each update.
async fn check(cases: impl IntoIterator<Item = (RecordUpdate, Value)>) {
    for (update, expected) in cases {
        let rig = Harness::with_stock().await;
        *rig.fakes.store.on_accept.lock() = Some(update);
        assert_eq!(waiting(&rig, "", &json!({})).await, expected);
    }
}

/// Its only attempt failed, and the next one is in a minute.
fn retrying(record: &mut Record, outcome: AttemptOutcome, error_class: &str) {
    record.status = Status::Retrying;
    record.retry_at = Some(Timestamp::from_millis(NOW_MS + 60_000));
    record.attempts = vec![Attempt {
        number: 1,
        node: NodeId(2),
        instance: None,
        started_at: Timestamp::from_millis(NOW_MS),
        duration_ms: 20_000,
        outcome,
        http_status: None,
        error_class: Some(error_class.into()),
        response: None,
    }];
}

#[tokio::test]
async fn for_a_pause_that_its_target_asked_for() {
    let expected = json!({
        "reason": "retry_after",
        "until": "2026-11-23T08:56:00.123Z",
        "explanation": "stock has asked for a pause",
        "action": "message-hub breakers reset stock",
    });
    let update: RecordUpdate = |record| retrying(record, AttemptOutcome::Failed, Attempt::RETRY_AFTER);
    check([(update, expected)]).await;
}

#[tokio::test]
async fn for_a_pause_that_its_target_asked_for_before_it_began_to_pull() {
    let rig = Harness::with_all_modes(|_| {}).await;
    let update: RecordUpdate = |record| retrying(record, AttemptOutcome::Failed, Attempt::RETRY_AFTER);
    *rig.fakes.store.on_accept.lock() = Some(update);

    let found = waiting(&rig, "", &json!({"target_service": "printer"})).await;

    assert_eq!(
        (&found["reason"], found.get("action")),
        (&json!("retry_after"), Some(&json!("message-hub services retry printer")))
    );
}

#[tokio::test]
async fn for_a_topic_that_was_deleted() {
    let rig = Harness::with_all_modes(|_| {}).await;
    rig.call(Call::delete("/api/v1/topics/orders").admin()).await.expect(204);

    let found = waiting(&rig, "?allow_unregistered=true", &json!({"target_service": "orders"})).await;

    assert_eq!(found["action"], "message-hub topics create orders");
}

#[tokio::test]
async fn for_a_node_that_may_be_gone() {
    let cases: [(RecordUpdate, Value); 2] = [
        (
            |record| {
                record.status = Status::Delivering;
                let until = Timestamp::from_millis(NOW_MS + 60_000);
                record.holder = Some(ClaimHolder { node: NodeId(2), until });
            },
            json!({
                "reason": "answer",
                "until": "2026-11-23T08:56:00.123Z",
                "explanation": "node 2 is delivering it; without a word from it, the message is tried again",
            }),
        ),
        (
            |record| retrying(record, AttemptOutcome::NoAnswer, "lease_expired"),
            json!({
                "reason": "retry",
                "until": "2026-11-23T08:56:00.123Z",
                "explanation": "node 2 was delivering it and is gone: the message may have arrived",
                "action": "message-hub services test stock",
            }),
        ),
    ];
    check(cases).await;
}

#[tokio::test]
async fn for_what_its_state_says() {
    let cases: [(RecordUpdate, Value); 3] = [
        (
            |record| {
                record.status = Status::Retrying;
                record.retry_at = Some(Timestamp::from_millis(NOW_MS + 60_000));
                record.error_message = Some("target answered 500".into());
            },
            json!({
                "reason": "retry",
                "until": "2026-11-23T08:56:00.123Z",
                "explanation": "the last attempt failed: target answered 500",
                "action": "message-hub services test stock",
            }),
        ),
        (
            |record| {
                record.status = Status::DeadLetter;
                record.error_message = Some("target answered 422".into());
            },
            json!({
                "reason": "replay",
                "explanation": "the hub has given up: target answered 422",
                "action": "message-hub dead-letters replay ID",
            }),
        ),
        (|record| record.status = Status::Delivered, Value::Null),
    ];
    check(cases).await;
    let found = waiting(&Harness::with_stock().await, "", &json!({})).await;
    assert_eq!(
        (&found["reason"], &found["action"]),
        (&json!("turn"), &json!("message-hub services backlog stock"))
    );
}

#[tokio::test]
async fn for_other_content_if_its_target_refused_it() {
    let expected = json!({
        "reason": "replay",
        "explanation": "the hub has given up: target answered 422; unless its target has changed, the same content would be \
                        refused again, so correct it and send it as a new message",
        "action": "message-hub messages send --sender shop --target stock --type t --replaces ID --priority 4 --content 1",
    });
    let update: RecordUpdate = |record| {
        record.status = Status::DeadLetter;
        record.dead_reason = Some("rejected".into());
        record.error_message = Some("target answered 422".into());
    };
    check([(update, expected)]).await;
}

#[tokio::test]
async fn for_its_sender_to_confirm_it() {
    let rig = Harness::with_stock().await;
    let expected = |more: &str| {
        json!({
            "reason": "sender",
            "explanation": format!("shop sent it with `hold` and has not confirmed it yet{more}"),
            "action": "message-hub messages confirm ID",
        })
    };
    let held = async || waiting(&rig, "?hold=true", &json!({"check": {"path": "/check"}})).await;
    let helps = "register it, or confirm or discard the message";
    let nobody = format!(", and the hub cannot ask, because shop is not registered: {helps}");
    assert_eq!(held().await, expected(&nobody));

    rig.register("shop").await;
    assert_eq!(held().await, expected(""));

    let shop = rig.call(Call::get("/api/v1/services/shop").admin()).await.json();
    let instance = shop["instances"][0]["id"].as_str().unwrap();
    rig.call(Call::delete(&format!("/api/v1/services/shop/instances/{instance}")).admin()).await.expect(204);
    let nowhere = format!(", and the hub cannot ask, because shop has no instance: {helps}");
    assert_eq!(held().await, expected(&nowhere));
}

#[tokio::test]
async fn for_the_limit_that_binds_with_the_command_that_raises_it() {
    let harness = Harness::new();
    let body = json!({"name": "stock", "url": "http://stock.test", "delivery": {"max_concurrency": 8, "rate_per_second": 5}});
    harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await.expect(201);

    for (bottleneck, words, action) in [
        (Bottleneck::Capacity, "is at its capacity", "services register stock URL"),
        (Bottleneck::MaxConcurrency, "`max_concurrency` of 8", "services limit stock --max-concurrency 16"),
        (Bottleneck::Instances, "has lost instances", "services health stock"),
        (Bottleneck::Rejections, "429 or 503", "breakers show stock"),
        (Bottleneck::Timeouts, "timed out after 10000 ms", "services get stock"),
        (Bottleneck::Rate, "`rate_per_second` of 5", "services limit stock --rate 10"),
        (Bottleneck::Slots, "`delivery.slots`", "config show"),
        (Bottleneck::Bytes, "`delivery.max_bytes`", "config show"),
    ] {
        harness.stats.sample_deliveries(&[], [("stock".parse().unwrap(), bottleneck)].into());

        let found = waiting(&harness, "", &json!({})).await;

        assert_eq!(found["reason"], "turn");
        assert!(found["explanation"].as_str().unwrap().contains(words), "{found}");
        assert_eq!(found["action"], format!("message-hub {action}"));
    }
}
