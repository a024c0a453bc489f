//! Callers that wait for the end of a message, and the replies that they get.

use std::time::Duration;

use futures::future::join_all;
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, Record, Status};
use serde_json::json;

use crate::harness::{Call, Harness, token};

/// Ends a message with a response of its target.
pub fn respond(record: &mut Record, status: Status, outcome: AttemptOutcome, http_status: u16) {
    record.status = status;
    record.attempts.push(Attempt {
        number: 1,
        node: NodeId(1),
        instance: Some("one".parse().unwrap()),
        started_at: record.message.created_at,
        duration_ms: 1,
        outcome,
        http_status: Some(http_status),
        error_class: None,
        response: Some(r#"{"level": 3}"#.into()),
    });
}

fn deliver(record: &mut Record) {
    respond(record, Status::Delivered, AttemptOutcome::Delivered, 201);
}

#[tokio::test]
async fn a_sender_that_waits_gets_the_reply_and_so_does_its_repeat() {
    let harness = Harness::with_all_modes(|_| {}).await;
    *harness.fakes.store.on_accept.lock() = Some(deliver);
    let fields = json!({"target_service": "stock", "idempotency_key": "k"});
    let first = harness.send("?wait=30", fields.clone()).await.expect(200);
    assert_eq!(first.json()["status"], "delivered");
    assert_eq!(first.json()["reply"], json!({"status": 201, "body": {"level": 3}}));
    let repeat = harness.send("?wait=30", fields).await.expect(200);
    assert_eq!((repeat.json(), repeat.header("idempotent-replayed")), (first.as_replayed(), Some("true")));

    let path = format!("{}?wait=30", first.header("location").unwrap());
    assert_eq!(harness.call(Call::get(&path).admin()).await.json()["reply"], first.json()["reply"]);
    let tracked =
        harness.call(Call::get(&path).token(&token("support", &[Scope::MessagesTrack]))).await.expect(200);
    assert!(!tracked.text().contains("level"), "{}", tracked.text());
}

#[tokio::test]
async fn a_repeat_says_that_its_message_is_deleted_and_does_not_wait_for_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    *harness.fakes.store.on_accept.lock() = Some(deliver);
    let fields = json!({"target_service": "stock", "idempotency_key": "k"});
    let first = harness.send("?wait=30", fields.clone()).await.expect(200).json();
    harness.fakes.store.records.lock().clear();

    let plain = harness.send("", fields.clone()).await.expect(202).json();
    assert_eq!((&plain["id"], &plain["deleted"]), (&first["id"], &json!(true)));

    let repeat = harness.send("?wait=30", fields).await.expect(404).rejected(code::NO_MESSAGE);

    assert!(repeat.text().contains(first["id"].as_str().unwrap()), "{}", repeat.text());
}

#[tokio::test]
async fn a_rejection_shows_its_response_and_a_failure_does_not() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let reject: fn(&mut Record) = |record| respond(record, Status::DeadLetter, AttemptOutcome::Rejected, 422);
    let exhaust: fn(&mut Record) = |record| respond(record, Status::DeadLetter, AttemptOutcome::Failed, 500);
    for (end, reply) in [(reject, json!({"status": 422, "body": {"level": 3}})), (exhaust, json!(null))] {
        *harness.fakes.store.on_accept.lock() = Some(end);
        let outcome = harness.send("?wait=30", json!({"target_service": "stock"})).await.expect(200).json();
        assert_eq!((&outcome["status"], &outcome["reply"]), (&json!("dead_letter"), &reply));
    }
}

#[tokio::test]
async fn a_wait_that_is_over_gets_the_ordinary_answer_and_the_reply_is_kept() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let sent = harness.send("?wait=1", json!({"target_service": "stock"})).await.expect(202);
    let path = format!("{}?wait=30", sent.header("location").unwrap());
    let end_later = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        harness.fakes.store.records.lock().values_mut().for_each(deliver);
    };
    let (shown, ()) = tokio::join!(harness.call(Call::get(&path).admin()), end_later);
    assert_eq!(shown.json()["reply"]["status"], 201);
}

#[tokio::test]
async fn nobody_can_wait_for_a_held_message_a_batch_or_a_publication() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let transaction = "00000000-0000-8000-8000-000000000000";
    for (query, fields, pointer) in [
        ("?wait=5&hold=true", json!({"target_service": "stock", "check": {"path": "/check"}}), "/check"),
        ("?wait=5", json!({"target_service": "stock", "transaction_id": transaction}), "/transaction_id"),
        ("?wait=5", json!({"topic": "orders"}), "/keep_reply"),
        ("", json!({"target_service": "orders", "keep_reply": true}), "/keep_reply"),
        ("", json!({"target_service": "stock", "keep_reply": "yes"}), "/keep_reply"),
    ] {
        assert_eq!(harness.send(query, fields).await.expect(422).pointers(), [pointer]);
    }
    harness.call(Call::post("/api/v1/messages/batch?wait=5").admin().json(&json!([]))).await.expect(422);
    harness.send("?wait=61", json!({"target_service": "stock"})).await.rejected(code::BAD_REQUEST);
    assert!(harness.fakes.store.records.lock().is_empty());
}

#[tokio::test]
async fn waiting_callers_have_their_own_limit_and_stop_no_sends() {
    let harness = Harness::with_all_modes(|options| options.max_in_flight = 8).await;
    let fields = json!({"target_service": "stock"});
    let stored = || harness.fakes.store.records.lock().len();
    let waiters = join_all((0..8).map(async |number| {
        while stored() < number {
            tokio::task::yield_now().await;
        }
        harness.send("?wait=30", fields.clone()).await.status.as_u16()
    }));
    let others = async {
        while stored() < 8 {
            tokio::task::yield_now().await;
        }
        harness.send("?wait=30", fields.clone()).await.rejected(code::OVERLOADED);
        assert_eq!(stored(), 8);
        harness.send("", fields.clone()).await.expect(202);
        // A node that stops answers all of them.
        harness.hub.shutdown().announce();
    };
    assert_eq!(tokio::join!(waiters, others).0, [202; 8]);
}
