//! At the limit on the bytes of dead letters, messages for the service that fills it are refused.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::control::Command;
use hub_core::error::code;
use hub_core::formats::Formats;
use hub_core::message::Status;
use serde_json::{Value, json};

use crate::harness::{Call, Harness};

const MESSAGES: &str = "/api/v1/messages";
const MAX_WAIT: Duration = Duration::from_secs(60);

/// Four dead letters of [`message`] reach the limit.
async fn harness() -> Harness {
    let harness = Harness::with(|options| {
        options.dead_letter_bytes = Some(4_000);
        options.backlog.age = Some(MAX_WAIT);
    });
    harness.register("stock").await;
    harness.register("billing").await;
    harness.hub.sample_dead_letters().await.unwrap();
    harness
}

fn message(target: &str) -> Value {
    json!({"sender_service": "shop", "target_service": target, "message_type": "t", "content": "x".repeat(998)})
}

fn send(target: &str) -> Call {
    Call::post(MESSAGES).admin().json(&message(target))
}

/// Sends messages to `stock` that become dead letters.
async fn fail(harness: &Harness, count: usize) {
    *harness.fakes.store.on_accept.lock() = Some(|record| record.status = Status::DeadLetter);
    for _ in 0..count {
        harness.call(send("stock")).await.expect(202);
    }
    *harness.fakes.store.on_accept.lock() = None;
    harness.hub.sample_dead_letters().await.unwrap();
}

async fn finding(harness: &Harness) -> Option<Value> {
    let overview = harness.read("/api/v1/overview").await;
    overview["findings"].as_array().unwrap().iter().find(|one| one["kind"] == "dead_letter_limit").cloned()
}

#[tokio::test]
async fn sends_to_the_heaviest_service_are_refused_with_the_cure_until_there_is_room() {
    let harness = harness().await;
    let keyed = || send("stock").header("idempotency-key", "early");
    harness.call(keyed()).await.expect(202);
    fail(&harness, 4).await;

    let refused = harness.call(send("stock")).await.rejected(code::DEAD_LETTERS_FULL).expect(429);
    assert_eq!(refused.header("retry-after"), Some("10"));
    let detail = refused.json()["detail"].to_string();
    assert!(
        detail.contains("dead-letters list --service stock") && detail.contains("dead_letter_bytes"),
        "{detail}"
    );
    harness.call(send("billing")).await.expect(202);
    assert_eq!(harness.call(keyed()).await.header("idempotent-replayed"), Some("true"));

    let batch = Call::post("/api/v1/messages/batch?atomic=true")
        .admin()
        .json(&json!({"messages": [message("stock")]}));
    assert_eq!(harness.call(batch).await.rejected(code::BATCH_REFUSED).header("retry-after"), Some("10"));

    harness
        .fakes
        .store
        .records
        .lock()
        .values_mut()
        .find(|one| one.status == Status::DeadLetter)
        .unwrap()
        .status = Status::Discarded;
    harness.hub.sample_dead_letters().await.unwrap();
    harness.call(send("stock")).await.expect(202);
}

#[tokio::test]
async fn a_service_that_has_stopped_failing_gets_messages_again_until_its_next_dead_letter() {
    let harness = harness().await;
    fail(&harness, 4).await;

    harness.fakes.clock.0.fetch_add(5 * 60_000, Ordering::SeqCst);
    harness.hub.sample_dead_letters().await.unwrap();
    harness.call(send("stock")).await.expect(202);

    fail(&harness, 1).await;
    harness.call(send("stock")).await.rejected(code::DEAD_LETTERS_FULL);
}

#[tokio::test]
async fn publications_are_refused_only_while_the_backlog_of_the_heaviest_subscriber_is_full() {
    let harness = harness().await;
    for (topic, subscriber) in [("orders", "stock"), ("invoices", "billing")] {
        harness.call(Call::put(&format!("/api/v1/topics/{topic}")).admin()).await.expect(201);
        harness
            .call(Call::put(&format!("/api/v1/topics/{topic}/subscriptions/{subscriber}")).admin())
            .await
            .expect(201);
    }
    let set_waits = |wait| {
        *harness.fakes.store.head_wait_times.lock() =
            ["stock", "billing"].map(|name| (name.parse().unwrap(), wait)).to_vec();
    };

    set_waits(MAX_WAIT);
    fail(&harness, 3).await;
    harness.call(send("orders")).await.expect(202);

    fail(&harness, 1).await;
    let refused = harness.call(send("orders")).await.rejected(code::DEAD_LETTERS_FULL);
    assert!(refused.text().contains("the backlog of the subscriber stock is full"), "{}", refused.text());
    harness.call(send("invoices")).await.expect(202);

    set_waits(Duration::ZERO);
    harness.hub.sample_dead_letters().await.unwrap();
    harness.call(send("orders")).await.expect(202);
}

#[tokio::test]
async fn a_publication_whose_copy_the_heaviest_subscriber_would_deny_is_refused() {
    let harness = harness().await;
    harness.apply(Command::FinishUpgrade(Formats::NEWEST));
    for path in ["orders", "orders/subscriptions/stock"] {
        harness.call(Call::put(&format!("/api/v1/topics/{path}")).admin()).await.expect(201);
    }
    fail(&harness, 4).await;
    harness.set_rule("services/stock", &json!({"senders": [{"service": "shop"}]})).await.expect(201);
    let publish = |sender| harness.send("", json!({"sender_service": sender, "topic": "orders"}));

    publish("shop").await.expect(202);
    publish("mail").await.rejected(code::DEAD_LETTERS_FULL);
}

#[tokio::test]
async fn the_overview_warns_from_half_of_the_limit() {
    let harness = harness().await;
    fail(&harness, 1).await;
    assert_eq!(finding(&harness).await, None);

    fail(&harness, 1).await;
    let warning = finding(&harness).await.unwrap();
    assert_eq!((&warning["severity"], &warning["service"]), (&json!("warning"), &json!("stock")));
    assert!(warning["explanation"].to_string().contains("take 50 % of"), "{warning}");

    fail(&harness, 2).await;
    let alarm = finding(&harness).await.unwrap();
    assert_eq!(alarm["severity"], "critical");
    assert!(alarm["explanation"].to_string().contains("messages for stock are refused"), "{alarm}");
}
