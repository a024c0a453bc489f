//! A nack can snooze a message. The message says so, and the overview reports no failure.

use hub_core::id::NodeId;
use hub_core::message::{Attempt, AttemptOutcome, Extras, Record, Status};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse};

const DAY_MS: i64 = 86_400_000;

/// Sends a message to `printer`, and returns its id. `update` changes its record in the store.
async fn send(harness: &Harness, update: fn(&mut Record)) -> String {
    *harness.fakes.store.on_accept.lock() = Some(update);
    let sent = harness.send("", json!({"target_service": "printer"})).await.expect(202).json();
    sent["id"].as_str().unwrap().to_owned()
}

/// Receives a message, and returns it with this nack.
async fn nack(harness: &Harness, body: Value) -> TestResponse {
    let id = send(harness, |_| {}).await;
    harness.call(Call::post("/api/v1/services/printer/receive").admin()).await.expect(200);
    harness.call(Call::post(&format!("/api/v1/messages/{id}/nack")).admin().json(&body)).await
}

/// It is snoozed for a minute.
fn snoozed(record: &mut Record) {
    record.status = Status::Retrying;
    record.error_message = Some("the consumer snoozed it".into());
    record.retry_at = Some(Timestamp::from_millis(NOW_MS + 60_000));
    record.attempts = vec![Attempt {
        number: 1,
        node: NodeId::CONSUMER,
        instance: None,
        started_at: Timestamp::from_millis(NOW_MS),
        duration_ms: 1,
        outcome: AttemptOutcome::Failed,
        http_status: None,
        error_class: Some(Attempt::SNOOZED.into()),
        response: None,
    }];
}

fn snoozed_and_strict(record: &mut Record) {
    snoozed(record);
    record.message.ordering_key = Some("tray-1".into());
    record.message.extras = Some(Extras { strict: true, ..Extras::default() }.into());
}

async fn findings_of_printer(harness: &Harness) -> Vec<Value> {
    let overview = harness.read("/api/v1/overview").await;
    let findings = overview["findings"].as_array().unwrap().iter();
    findings.filter(|finding| finding["service"] == "printer").cloned().collect()
}

#[tokio::test]
async fn a_nack_with_snooze_delays_the_message() {
    let harness = Harness::with_all_modes(|_| {}).await;

    let response = nack(&harness, json!({"attempt": 1, "snooze": true, "delay_seconds": 60})).await;

    assert_eq!(response.expect(200).json()["retry_at"], "2026-11-23T08:56:00.123Z");
}

#[tokio::test]
async fn only_a_received_message_that_was_snoozed_has_a_count() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let receive = async || {
        let batch = harness.call(Call::post("/api/v1/services/printer/receive").admin()).await;
        batch.expect(200).json()["messages"][0].clone()
    };

    let id = send(&harness, |_| {}).await;
    let received = receive().await;
    assert_eq!((&received["id"], received.get("snoozes")), (&json!(id), None));

    send(&harness, |record| {
        snoozed(record);
        record.status = Status::Pending;
    })
    .await;
    assert_eq!(receive().await["snoozes"], 1);
}

#[tokio::test]
async fn an_invalid_snooze_is_refused_with_its_field() {
    for (body, pointer) in [
        (json!({"attempt": 1, "snooze": true}), "/delay_seconds"),
        (json!({"attempt": 1, "snooze": true, "delay_seconds": 0}), "/delay_seconds"),
        (json!({"attempt": 1, "snooze": true, "delay_seconds": 5, "reject": true}), "/delay_seconds"),
        (json!({"attempt": 1, "snooze": 60}), "/snooze"),
    ] {
        let harness = Harness::with_all_modes(|_| {}).await;

        assert_eq!(nack(&harness, body).await.expect(422).pointers(), [pointer]);
    }
}

#[tokio::test]
async fn a_snoozed_message_says_until_when_it_waits() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = send(&harness, snoozed).await;

    let message = harness.read(&format!("/api/v1/messages/{id}")).await;

    let expected = json!({
        "reason": "snooze",
        "until": "2026-11-23T08:56:00.123Z",
        "explanation": "printer has snoozed it, which uses no retry",
        "action": "message-hub services retry printer",
    });
    assert_eq!(message["waiting_for"], expected);
}

#[tokio::test]
async fn a_snooze_is_no_finding() {
    let harness = Harness::with_all_modes(|_| {}).await;
    send(&harness, snoozed_and_strict).await;

    assert_eq!(findings_of_printer(&harness).await, Vec::<Value>::new());
}

#[tokio::test]
async fn a_snooze_does_not_hide_an_earlier_failure_from_the_overview() {
    let harness = Harness::with_all_modes(|_| {}).await;
    send(&harness, |record| record.status = Status::Retrying).await;
    send(&harness, snoozed).await;

    assert_eq!(findings_of_printer(&harness).await[0]["kind"], "retry");
}

#[tokio::test]
async fn the_overview_names_a_strict_message_that_is_snoozed_beyond_its_max_age() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = send(&harness, |record| {
        snoozed_and_strict(record);
        record.message.created_at = Timestamp::from_millis(NOW_MS - 8 * DAY_MS);
    })
    .await;

    let findings = findings_of_printer(&harness).await;

    let finding = findings.iter().find(|finding| finding["kind"] == "snoozed").unwrap();
    assert_eq!(finding["action"], format!("message-hub messages get {id}"));
}
