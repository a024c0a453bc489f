//! A target has at most as many held messages as its backlog may have open ones.

use hub_core::error::code;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse};

fn message(target: &str, key: u32) -> Value {
    json!({
        "target_service": target, "message_type": "t", "content": 1, "check": {"path": "/check"},
        "idempotency_key": key.to_string(),
    })
}

async fn hold(harness: &Harness, key: u32) -> TestResponse {
    harness.send("?hold", message("stock", key)).await
}

/// A hub with a backlog limit of 40, and this many held messages for `stock`.
async fn holding(count: u32) -> Harness {
    let harness = Harness::with_all_modes(|options| options.backlog.count = 40).await;
    for key in 0..count {
        hold(&harness, key).await.expect(202);
    }
    harness
}

#[tokio::test]
async fn a_held_message_beyond_the_limit_is_refused_unless_it_is_a_repeat() {
    let harness = holding(40).await;

    hold(&harness, 40).await.rejected(code::BACKLOG_FULL);
    harness.send("?hold&dry_run", message("stock", 40)).await.rejected(code::BACKLOG_FULL);
    assert_eq!(hold(&harness, 39).await.json()["replayed"], true);
}

#[tokio::test]
async fn a_decision_makes_room_for_the_next_held_message() {
    let harness = holding(39).await;

    for key in 39..45 {
        let accepted = hold(&harness, key).await.expect(202);
        let discard = format!("{}/discard", accepted.header("location").unwrap());
        harness.call(Call::post(&discard).admin()).await.expect(200);
    }
}

#[tokio::test]
async fn a_batch_stores_the_held_messages_that_fit_unless_it_is_atomic() {
    let batch = json!([message("stock", 39), message("stock", 40), message("printer", 41)]);
    for (query, stored) in [("hold", 41), ("hold&atomic", 39)] {
        let harness = holding(39).await;

        let response =
            harness.call(Call::post(&format!("/api/v1/messages/batch?{query}")).admin().json(&batch)).await;

        assert_eq!(response.json()["results"][1]["code"], "HUB-1206", "{query}");
        assert_eq!(harness.fakes.store.records.lock().len(), stored, "{query}");
    }
}
