//! Requests that are repeated after a lost response, when their messages have moved on, or would be refused
//! if they were new.

use std::sync::atomic::Ordering;

use hub_core::error::code;
use hub_core::message::Status as MessageStatus;
use hub_core::port::StoreError;
use hub_core::time::Timestamp;
use hub_core::transaction::Status;
use serde_json::{Value, json};

use crate::batches::item;
use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse};
use crate::transactions::{ALL, at, begin, shop};

const SEND: &str = "/api/v1/messages";
const BATCH: &str = "/api/v1/messages/batch";

async fn harness() -> Harness {
    let harness = Harness::new();
    for name in ["stock", "gone", "picky"] {
        harness.register(name).await;
    }
    harness
}

/// Messages that are accepted until [`meanwhile`] has run.
fn messages() -> [Value; 3] {
    let mut expires = item("stock");
    expires["expires_at"] = json!(Timestamp::from_millis(NOW_MS + 10_000).to_string());
    [expires, item("gone"), item("picky")]
}

/// The first message expires, the second one's target leaves the registry, and the third one's target takes
/// only other types.
async fn meanwhile(harness: &Harness) {
    harness.fakes.clock.0.store(NOW_MS + 20_000, Ordering::SeqCst);
    harness.call(Call::delete("/api/v1/services/gone").admin()).await.expect(204);
    let picky = json!({"name": "picky", "url": "http://picky.test:9000", "message_types": ["other"]});
    let changed = harness.call(Call::post("/api/v1/services/register").admin().json(&picky)).await;
    assert!(changed.status.is_success(), "{}", changed.text());
}

fn ids(response: &TestResponse, list: &str) -> Vec<Value> {
    response.json()[list].as_array().unwrap().iter().map(|item| item["id"].clone()).collect()
}

#[tokio::test]
async fn a_message_that_would_now_be_refused_gets_its_first_answer() {
    let rig = harness().await;
    let send = |key: &str, body: &Value| {
        rig.call(Call::post(SEND).admin().header("idempotency-key", key).json(body))
    };
    let sent = ["a", "b", "c"].into_iter().zip(messages());
    let mut first = Vec::new();
    for (key, body) in sent.clone() {
        first.push(send(key, &body).await.expect(202));
    }
    meanwhile(&rig).await;
    for ((key, body), first) in sent.zip(&first) {
        let again = send(key, &body).await.expect(202);
        assert_eq!(again.header("idempotent-replayed"), Some("true"));
        assert_eq!(again.json(), first.as_replayed());
    }
    let refusals = [(422, code::INVALID_FIELDS), (404, code::UNKNOWN_TARGET), (422, code::TYPE_REFUSED)];
    for (body, (status, code)) in messages().iter().zip(refusals) {
        send("new", body).await.expect(status).rejected(code);
        rig.call(Call::post(SEND).admin().json(body)).await.expect(status).rejected(code);
    }
    assert_eq!(rig.fakes.store.taken.lock().len(), 3);
    // It is unknown whether this is a repeat.
    *rig.fakes.store.fault.lock() = Some(|| StoreError::Unknown("late".into()));
    send("a", &messages()[0]).await.expect(503).rejected(code::STORE_UNAVAILABLE);
}

#[tokio::test]
async fn a_batch_that_would_now_be_refused_gets_its_first_answer() {
    let body = json!({"messages": messages()});
    for path in [BATCH.to_owned(), format!("{BATCH}?atomic=true")] {
        let rig = harness().await;
        let send = || rig.call(Call::post(&path).admin().header("idempotency-key", "k").json(&body));
        let first = send().await.expect(200);
        meanwhile(&rig).await;
        let again = send().await.expect(200);
        assert_eq!(again.header("idempotent-replayed"), Some("true"), "{}", again.text());
        assert_eq!(ids(&again, "results"), ids(&first, "results"));
    }
}

#[tokio::test]
async fn a_transaction_that_would_now_be_refused_gets_its_first_answer() {
    let rig = harness().await;
    let send = |path: &str, body: &Value| {
        rig.call(Call::post(path).token(&shop()).header("idempotency-key", "k").json(body))
    };
    let whole = json!({"participants": [{"service": "stock"}], "messages": messages()});
    let begun = send(ALL, &whole).await.expect(201);
    let more = (at(&begun.json()["id"], "/messages"), json!({"messages": messages()}));
    let added = send(&more.0, &more.1).await.expect(202);
    meanwhile(&rig).await;
    let again = send(ALL, &whole).await.expect(201);
    assert_eq!(again.header("idempotent-replayed"), Some("true"));
    assert_eq!(again.json()["id"], begun.json()["id"]);
    assert_eq!(ids(&send(&more.0, &more.1).await.expect(202), "messages"), ids(&added, "messages"));
    let other = json!({"messages": messages()});
    send(ALL, &other).await.expect(422).rejected(code::INVALID_FIELDS);
}

#[tokio::test]
async fn a_refused_repeat_ends_what_the_first_request_began() {
    let rig = harness().await;
    let body = json!({"messages": messages()});
    let begin = || rig.call(Call::post(ALL).token(&shop()).header("idempotency-key", "k").json(&body));
    *rig.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    let waits = begin().await.expect(503).json();
    assert_eq!(waits["transaction_status"], "active");
    *rig.fakes.store.fault.lock() = None;
    meanwhile(&rig).await;
    // Otherwise the first request, if it was only slow, could still add the messages and commit.
    let refused = begin().await.expect(422).rejected(code::INVALID_FIELDS).json();
    assert_eq!(
        (&refused["transaction_id"], &refused["outcome"]),
        (&waits["transaction_id"], &json!("aborted"))
    );
    let state = rig.fakes.control.view();
    assert!(state.transactions.all().values().all(|one| one.status() == Status::Aborted));
}

async fn send_keyed(harness: &Harness, path: &str, body: &Value) -> TestResponse {
    harness.call(Call::post(path).token(&shop()).header("idempotency-key", "k").json(body)).await
}

#[tokio::test]
async fn a_repeat_of_a_discarded_message_says_that_it_is_cancelled() {
    let rig = harness().await;
    let mut body = item("stock");
    body["check"] = json!({"path": "/outbox"});
    let send = || send_keyed(&rig, "/api/v1/messages?hold=true", &body);
    let id = send().await.expect(202).json()["id"].as_str().unwrap().to_owned();
    assert_eq!(send().await.expect(202).json()["status"], "held");
    rig.call(Call::post(&format!("{SEND}/{id}/discard")).token(&shop())).await.expect(200);
    let again = send().await.expect(202).json();
    assert_eq!((&again["id"], &again["status"]), (&json!(id), &json!("cancelled")));

    // The key outlives a message with a short retention.
    rig.fakes.store.records.lock().clear();
    let refused = send().await.expect(409).rejected(code::MESSAGE_CONFLICT);
    assert_eq!(refused.json()["message_id"], json!(id));
}

#[tokio::test]
async fn a_repeat_shows_the_present_state_of_each_message() {
    for (list, status) in [("results", 200), ("messages", 202)] {
        let harness = crate::transactions::harness().await;
        let path = if status == 200 { BATCH.to_owned() } else { at(&begin(&harness).await, "/messages") };
        let body = json!({"messages": [item("stock"), item("stock"), item("stock")]});
        send_keyed(&harness, &path, &body).await.expect(status);
        let states = [MessageStatus::Delivered, MessageStatus::Cancelled, MessageStatus::DeadLetter];
        for (record, state) in harness.fakes.store.records.lock().values_mut().zip(states) {
            record.status = state;
        }
        let again = send_keyed(&harness, &path, &body).await.expect(status).json();
        let shown: Vec<&Value> = again[list].as_array().unwrap().iter().map(|item| &item["status"]).collect();
        assert_eq!(json!(shown), json!(states), "{path}");
    }
}

#[tokio::test]
async fn a_repeated_batch_does_not_read_the_content_of_its_messages() {
    let harness = crate::transactions::harness().await;
    let body = json!({"messages": [item("stock"), item("stock")]});
    send_keyed(&harness, BATCH, &body).await.expect(200);

    let store = &harness.fakes.store;
    *store.damaged.lock() = Some(*store.records.lock().keys().next().unwrap());

    let again = send_keyed(&harness, BATCH, &body).await.expect(200).json();
    assert_eq!(again["results"][0]["replayed"], true);
}
