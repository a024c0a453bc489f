//! A repeat is the same request, whatever the order of its fields and its spacing.

use hub_core::error::code;

use crate::harness::{Call, Harness, TestResponse};

const FIRST: &str = r#"{"target_service":"stock","message_type":"t","content":{"a":1,"b":0.1}}"#;
const REORDERED: &str = r#"{"content": {"b": 0.10, "a": 1}, "message_type": "t", "target_service": "stock"}"#;

async fn post(harness: &Harness, path: &str, body: &str) -> TestResponse {
    harness
        .call(Call::post(&format!("/api/v1/{path}")).admin().header("idempotency-key", "k").text(body))
        .await
}

/// A hub that has accepted [`FIRST`], and its response.
async fn after_first() -> (Harness, TestResponse) {
    let harness = Harness::with_stock().await;
    let first = post(&harness, "messages", FIRST).await.expect(202);
    (harness, first)
}

/// The path of a saga and of a transaction, each with two bodies of the same value.
fn starts() -> [(&'static str, [String; 2]); 2] {
    let saga = |action| format!(r#"{{"steps":[{{"name":"a","target_service":"stock","action":{action}}}]}}"#);
    [
        (
            "sagas",
            [r#"{"message_type":"t","content":1}"#, r#"{"content": 1, "message_type": "t"}"#].map(saga),
        ),
        ("transactions", [FIRST, REORDERED].map(|message| format!(r#"{{"messages":[{message}]}}"#))),
    ]
}

#[tokio::test]
async fn a_reordered_repeat_gets_the_first_message() {
    let (harness, first) = after_first().await;

    post(&harness, "messages?dry_run", REORDERED).await.expect(204);
    let repeat = post(&harness, "messages", REORDERED).await.expect(202);

    assert_eq!(repeat.json(), first.as_replayed());
    assert_eq!(harness.fakes.store.records.lock().len(), 1);
}

#[tokio::test]
async fn a_reordered_repeat_gets_the_first_message_after_its_target_is_gone() {
    let (harness, first) = after_first().await;
    harness.call(Call::delete("/api/v1/services/stock").admin()).await.expect(204);

    assert_eq!(post(&harness, "messages", REORDERED).await.json(), first.as_replayed());
}

#[tokio::test]
async fn a_number_that_differs_beyond_a_float_is_refused_with_the_first_id() {
    let (harness, first) = after_first().await;

    let other = post(&harness, "messages", &FIRST.replace("0.1", "0.10000000000000000001")).await;

    assert_eq!(other.rejected(code::KEY_REUSED).json()["message_id"], first.json()["id"]);
}

#[tokio::test]
async fn a_reordered_repeat_of_a_deleted_message_is_refused_with_its_id() {
    let (harness, first) = after_first().await;
    harness.fakes.store.records.lock().clear();

    let repeat = post(&harness, "messages", REORDERED).await;

    assert_eq!(repeat.rejected(code::KEY_REUSED).json()["message_id"], first.json()["id"]);
}

#[tokio::test]
async fn a_batch_stores_its_new_message_beside_a_reordered_repeat() {
    for path in ["messages/batch", "messages/batch?atomic"] {
        let harness = Harness::with_stock().await;
        let first = post(&harness, path, &format!("[{FIRST},{FIRST}]")).await.expect(200).json();

        let second = post(&harness, path, &format!("[{FIRST},{REORDERED},{FIRST}]")).await.expect(200).json();

        assert_eq!(second["results"][1]["id"], first["results"][1]["id"], "{path}");
        assert_eq!(harness.fakes.store.records.lock().len(), 3, "{path}");
    }
}

#[tokio::test]
async fn a_reordered_repeat_gets_the_first_saga_or_transaction() {
    for (path, [body, reordered]) in starts() {
        let harness = Harness::with_all_modes(|_| {}).await;

        let first = post(&harness, path, &body).await;
        let repeat = post(&harness, path, &reordered).await;

        assert_eq!(repeat.header("idempotent-replayed"), Some("true"), "{}", repeat.text());
        assert_eq!(repeat.json()["id"], first.json()["id"]);
    }
}
