//! The relative times of a message that its sender has held count from when it was written.

use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

fn at(seconds_from_now: i64) -> Timestamp {
    Timestamp::from_millis(NOW_MS + seconds_from_now * 1_000)
}

/// The result for a message with a delay of a minute, which lives for two.
async fn send(harness: &Harness, key: &str, written_at: Option<Timestamp>) -> Value {
    let message = json!({"target_service": "stock", "message_type": "t", "content": 1, "delay_seconds": 60, "ttl_seconds": 120});
    let body =
        json!({"messages": [message], "contexts": [{"idempotency_key": key, "written_at": written_at}]});
    let response = harness.call(Call::post("/api/v1/messages/batch").admin().json(&body)).await;
    response.expect(200).json()["results"][0].clone()
}

#[tokio::test]
async fn a_delay_and_a_time_to_live_count_from_then_but_from_no_later_than_now() {
    let harness = Harness::with_stock().await;
    for (key, written) in [("waits", -10), ("is due", -100), ("clock is ahead", 3_600)] {
        send(&harness, key, Some(at(written))).await;
    }

    let taken = harness.fakes.store.taken.lock().clone();
    let times: Vec<_> = taken.iter().map(|new| (new.deliver_at.unwrap(), new.expires_at.unwrap())).collect();
    assert_eq!(times, [(at(50), at(110)), (at(0), at(20)), (at(60), at(120))]);
}

#[tokio::test]
async fn a_message_that_has_expired_at_its_sender_is_refused_unless_it_is_a_repeat() {
    let harness = Harness::with_stock().await;
    let first = send(&harness, "sent", None).await;

    let repeat = send(&harness, "sent", Some(at(-120))).await;
    let unsent = send(&harness, "unsent", Some(at(-120))).await;

    assert_eq!((&repeat["id"], &repeat["replayed"]), (&first["id"], &json!(true)));
    assert_eq!(unsent["errors"][0]["pointer"], "/ttl_seconds");
    assert_eq!(unsent["errors"][0]["detail"], "is already in the past");
}
