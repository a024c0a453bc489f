//! Ordering keys: which are valid, what they do to a batch, and how a key is shown.

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::port::AcceptMode;
use serde_json::json;

use crate::harness::{Call, Harness, token};

const BATCH: &str = "/api/v1/messages/batch";

#[tokio::test]
async fn a_key_has_1_to_128_characters_and_no_schedule() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for mut fields in [
        json!({"ordering_key": ""}),
        json!({"ordering_key": "k".repeat(129)}),
        json!({"ordering_key": "a\0b"}),
        json!({"ordering_key": 7}),
        json!({"ordering_key": "k", "delay_seconds": 0}),
        json!({"ordering_key": "k", "deliver_at": "2026-11-24T00:00:00Z"}),
    ] {
        fields["target_service"] = "stock".into();
        assert_eq!(harness.send("", fields).await.expect(422).pointers(), ["/ordering_key"]);
    }
    assert!(harness.fakes.store.records.lock().is_empty());
    harness.send("", json!({"target_service": "stock", "ordering_key": "ä".repeat(128)})).await.expect(202);
}

#[tokio::test]
async fn a_batch_with_a_key_is_atomic() {
    let harness = Harness::with_all_modes(|options| options.max_atomic_bytes = 1_000).await;
    let batch = async |second: &str| {
        let plain = r#""target_service":"stock","message_type":"t","content""#;
        harness.call(Call::post(BATCH).admin().text(format!("[{{{plain}:1}},{{{plain}:{second}}}]"))).await
    };
    for invalid in [r#"1,"ordering_key":7"#, r#"1,"ordering_key":"k","priority":99"#] {
        batch(invalid).await.rejected(code::BATCH_REFUSED);
    }
    batch(&format!(r#""{}","ordering_key":"k""#, "x".repeat(1_000))).await.rejected(code::TOO_LARGE);
    assert!(harness.fakes.store.records.lock().is_empty());

    for valid in
        [r#"1,"ordering_key":"k""#, r#"1,"ordering\u005fkey":"k""#, r#"{"ordering_key":"only content"}"#]
    {
        batch(valid).await.expect(200);
    }
    assert_eq!(
        *harness.fakes.store.calls.lock(),
        [(2, AcceptMode::Atomic), (2, AcceptMode::Atomic), (2, AcceptMode::Each)]
    );
}

#[tokio::test]
async fn a_message_behind_names_the_command_that_lists_its_key() {
    let harness = Harness::with_all_modes(|_| {}).await;
    *harness.fakes.store.on_accept.lock() = Some(|record| record.retry_at = None);
    let sent =
        harness.send("", json!({"target_service": "stock", "ordering_key": "Ada's $HOME"})).await.expect(202);
    let shown = harness.call(Call::get(sent.header("location").unwrap()).admin()).await.json();
    assert_eq!((&shown["ordering_key"], shown.get("retry_at")), (&json!("Ada's $HOME"), None));
    assert_eq!(shown["waiting_for"]["reason"], "ordering_key");
    assert_eq!(
        shown["waiting_for"]["action"],
        r"message-hub messages list --target stock --ordering-key 'Ada'\''s $HOME'"
    );
}

#[tokio::test]
async fn the_list_of_a_key_needs_its_target_and_shows_each_caller_its_own() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for sender in ["shop", "admin"] {
        harness
            .send("", json!({"sender_service": sender, "target_service": "stock", "ordering_key": "k"}))
            .await
            .expect(202);
    }
    for (service, count) in [("stock", 2), ("shop", 1), ("other", 0)] {
        let list = Call::get("/api/v1/messages?target_service=stock&ordering_key=k")
            .token(&token(service, &[Scope::MessagesRead]));
        assert_eq!(
            harness.call(list).await.expect(200).json()["items"].as_array().unwrap().len(),
            count,
            "{service}"
        );
    }
    for query in [
        "ordering_key=k",
        "target_service=stock&ordering_key=k&status=pending",
        "target_service=stock&ordering_key=%00",
    ] {
        harness
            .call(Call::get(&format!("/api/v1/messages?{query}")).admin())
            .await
            .rejected(code::BAD_REQUEST);
    }
}
