//! Batches: as JSON and NDJSON, with messages accepted individually or all together.

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::port::{AcceptMode, StoreError};
use serde_json::{Value, json};

use crate::harness::{Call, Harness, token};

const BATCH: &str = "/api/v1/messages/batch";

pub(crate) fn item(target: &str) -> Value {
    json!({"sender_service": "shop", "target_service": target, "message_type": "t", "content": 1})
}

async fn harness() -> Harness {
    let harness = Harness::new();
    harness.register("stock").await;
    harness.register("full").await;
    harness
}

fn codes(results: &Value) -> Vec<String> {
    let results = results["results"].as_array().unwrap();
    results.iter().map(|result| result["code"].as_str().unwrap_or("ok").to_owned()).collect()
}

#[tokio::test]
async fn one_bad_message_does_not_spoil_the_rest() {
    let rig = harness().await;
    let messages =
        [item("stock"), item("nobody"), json!(7), item("full"), json!({"content": 1}), item("stock")];
    let response = rig.call(Call::post(BATCH).admin().json(&json!({"messages": messages}))).await.expect(422);
    let results = response.rejected(code::BATCH_INCOMPLETE).json();
    assert!(results["detail"].as_str().unwrap().starts_with("accepted 2 of 6 messages"), "{results}");
    assert_eq!(codes(&results), ["ok", "HUB-1202", "HUB-1003", "HUB-1206", "HUB-1003", "ok"]);
    assert_eq!(results["results"][4]["errors"].as_array().unwrap().len(), 2);
    assert_eq!(results["results"][5]["status"], "pending");
    assert_eq!(*rig.fakes.store.calls.lock(), [(3, AcceptMode::Each)], "one call for all");
}

#[tokio::test]
async fn only_a_caller_that_reads_each_result_gets_200_for_a_refused_message() {
    let rig = harness().await;
    let plain = json!({"messages": [item("nobody")]});
    let with_contexts = json!({"messages": [item("nobody")], "contexts": [{}]});

    for (query, body, status) in
        [("", &plain, 422), ("?atomic=false", &plain, 200), ("", &with_contexts, 200)]
    {
        let response = rig.call(Call::post(&format!("{BATCH}{query}")).admin().json(body)).await;
        assert_eq!(codes(&response.expect(status).json()), ["HUB-1202"], "{query} {body}");
    }
}

#[tokio::test]
async fn a_repeat_of_an_incomplete_batch_adds_only_its_refused_messages() {
    let rig = harness().await;
    let body = json!({"messages": [item("stock"), item("late")]});
    let call = || Call::post(BATCH).admin().header("idempotency-key", "k").json(&body);
    let first = rig.call(call()).await.rejected(code::BATCH_INCOMPLETE).json();
    rig.register("late").await;

    let second = rig.call(call()).await.expect(200).json();

    assert_eq!(second["results"][0]["id"], first["results"][0]["id"]);
    assert_eq!(rig.fakes.store.taken.lock().len(), 2);
}

#[tokio::test]
async fn lines() {
    let rig = harness().await;
    let body = format!("{}\n\n{{broken\n{}\r\n", item("stock"), item("stock"));
    let call = Call::post(BATCH).admin().header("content-type", "application/x-ndjson").body(body);
    let response = rig.call(call).await.expect(422);
    assert_eq!(codes(&response.json()), ["ok", "HUB-1001", "ok"]);
    let call = Call::post(BATCH).admin().header("content-type", "application/x-ndjson").body("x\n");
    let response = rig.call(call).await.expect(422);
    assert_eq!(codes(&response.json()), ["HUB-1001"]);
}

#[tokio::test]
async fn all_or_none() {
    let rig = harness().await;
    let path = format!("{BATCH}?atomic=true");
    let good = json!({"messages": [item("stock"), item("stock")]});
    rig.call(Call::post(&path).admin().json(&good)).await.expect(200);
    assert_eq!(rig.fakes.store.taken.lock().len(), 2);
    for (bad, codes_of_both) in [("nobody", ["HUB-1209", "HUB-1202"]), ("full", ["HUB-1209", "HUB-1209"])] {
        let body = json!({"messages": [item("stock"), item(bad)]});
        let response =
            rig.call(Call::post(&path).admin().json(&body)).await.expect(422).rejected(code::BATCH_REFUSED);
        assert_eq!(codes(&response.json()), codes_of_both);
    }
    assert_eq!(rig.fakes.store.taken.lock().len(), 2);
    rig.call(Call::post(&path).admin().json(&json!({"messages": []}))).await.expect(200);
}

#[tokio::test]
async fn keys_of_items() {
    let rig = harness().await;
    let mut own = item("stock");
    own["idempotency_key"] = json!("mine");
    let body = json!({"messages": [item("stock"), own]});
    let call = || Call::post(BATCH).admin().header("idempotency-key", "k").json(&body);
    rig.call(call()).await.expect(200);
    let taken = rig.fakes.store.taken.lock().clone();
    let keys: Vec<String> = taken.iter().map(|new| new.idempotency.as_ref().unwrap().key.clone()).collect();
    assert_eq!(keys, ["k#0", "mine"]);
    let again = rig.call(call()).await.expect(200);
    assert_eq!(again.header("idempotent-replayed"), Some("true"));
    assert_eq!(again.json()["results"][1]["replayed"], true);
    let changed = json!({"messages": [item("full")]});
    let call = Call::post(BATCH).admin().header("idempotency-key", "k").json(&changed);
    assert_eq!(codes(&rig.call(call).await.expect(422).json()), ["HUB-1204"]);
}

#[tokio::test]
async fn bodies_that_are_no_batch() {
    let harness = Harness::with(|options| {
        options.max_batch_messages = 2;
        options.max_batch_bytes = 2_000;
        options.max_atomic_bytes = 100;
    });
    for body in ["{}", "7", r#"{"messages":1}"#, r#"{"messages":[],"x":1}"#, r#"{"messages":[1,2,3]}"#] {
        harness.call(Call::post(BATCH).admin().text(body)).await.expect(422).rejected(code::INVALID_FIELDS);
    }
    harness
        .call(Call::post(BATCH).admin().text("{\"messages\":[1,}"))
        .await
        .expect(400)
        .rejected(code::NOT_JSON);
    harness
        .call(Call::post(BATCH).admin().text("x".repeat(2_001)))
        .await
        .expect(413)
        .rejected(code::TOO_LARGE);
    let atomic = format!("{BATCH}?atomic");
    harness
        .call(Call::post(&atomic).admin().text("x".repeat(101)))
        .await
        .expect(413)
        .rejected(code::TOO_LARGE);
    let call = Call::post(BATCH).admin().header("content-type", "text/csv").body("a,b");
    harness.call(call).await.expect(415).rejected(code::MEDIA_TYPE);
    harness.call(Call::post(&format!("{BATCH}?atomic=maybe")).admin().text("{}")).await.expect(400);
}

#[tokio::test]
async fn an_unknown_outcome_names_the_messages() {
    let rig = harness().await;
    *rig.fakes.store.fault.lock() = Some(|| StoreError::Unknown("cut".into()));
    let body = json!({"messages": [item("nobody"), item("stock")]});
    let response =
        rig.call(Call::post(BATCH).admin().json(&body)).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
    let ids = response.json()["message_ids"].clone();
    assert!(ids[0].is_null() && ids[1].is_string(), "{ids}");
}

#[tokio::test]
async fn foreign_senders_are_refused_one_by_one() {
    let rig = harness().await;
    let mut own = item("stock");
    own.as_object_mut().unwrap().remove("sender_service");
    let body = json!({"messages": [item("stock"), own]});
    let call = Call::post(BATCH).token(&token("clerk", &[Scope::MessagesSend])).json(&body);
    assert_eq!(codes(&rig.call(call).await.expect(422).json()), ["HUB-1105", "ok"]);
}

#[tokio::test]
async fn independent_messages_share_no_refusal_key_or_trace() {
    let rig = harness().await;
    let mut ordered = item("stock");
    ordered["ordering_key"] = "tray-1".into();
    let contexts = json!([{}, {}, {"idempotency_key": "k".repeat(256)}, {"correlation_id": "own"}]);
    let body =
        json!({"messages": [ordered, item("nobody"), item("stock"), item("stock")], "contexts": contexts});
    let call = Call::post(&format!("{BATCH}?independent=true"))
        .admin()
        .header("idempotency-key", "shared")
        .header("hub-correlation-id", "shared")
        .header("traceparent", "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01");

    let response = rig.call(call.json(&body)).await.expect(200).json();

    assert_eq!(codes(&response), ["ok", "HUB-1202", "HUB-1003", "ok"]);
    assert!(response["results"][1]["cure"].is_string(), "{response}");
    let stored = rig.fakes.store.taken.lock().clone();
    assert!(stored.iter().all(|message| message.idempotency.is_none() && message.traceparent.is_none()));
    let correlation_ids: Vec<_> = stored.iter().map(|message| message.correlation_id.as_deref()).collect();
    assert_eq!(correlation_ids, [None, Some("own")]);
}

#[tokio::test]
async fn independent_messages_cannot_be_atomic() {
    let call =
        Call::post(&format!("{BATCH}?independent=true&atomic=true")).admin().json(&json!([item("stock")]));

    harness().await.call(call).await.expect(400);
}
