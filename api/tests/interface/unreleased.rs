//! A target does not learn the content of a message that was never released.

use hub_core::access::Scope;
use hub_core::id::MessageId;
use hub_core::message::Status;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, admin, token};
use crate::transactions::{begin, harness, post};

const SEND: &str = "/api/v1/messages";
const HOLD: &str = "/api/v1/messages?hold=true";

/// Sends a message with one more field, and returns its id.
async fn send(harness: &Harness, path: &str, (field, value): (&str, Value)) -> String {
    let body = json!({
        "target_service": "stock", "message_type": "t", "content": "private", "metadata": {"note": "private"}, field: value,
    });
    post(harness, path, body).await.expect(202).json()["id"].as_str().unwrap().to_owned()
}

async fn hold(harness: &Harness) -> String {
    send(harness, HOLD, ("check", json!({"path": "/outbox"}))).await
}

/// Whether the token reads the content, which must be the same in the message's own response, its cached one,
/// and the list.
async fn reads(harness: &Harness, token: &str, id: &str) -> bool {
    let mut shown = Vec::new();
    for _ in 0..2 {
        shown.push(harness.call(Call::get(&format!("{SEND}/{id}")).token(token)).await.expect(200).json());
    }
    let page = harness.call(Call::get(SEND).token(token)).await.expect(200).json();
    shown.push(page["items"].as_array().unwrap().iter().find(|item| item["id"] == id).unwrap().clone());
    let reads = shown[0]["content"] == "private";
    for message in shown {
        assert_eq!(message.to_string().contains("private"), reads, "{message}");
        assert_eq!(message["contents_hidden"] == true, !reads, "{message}");
    }
    reads
}

fn target() -> String {
    token("stock", &[Scope::MessagesRead])
}

async fn assert_private(harness: &Harness, id: &str) {
    assert!(!reads(harness, &target(), id).await);
    assert!(reads(harness, &token("shop", &[Scope::MessagesRead]), id).await);
    assert!(reads(harness, &admin(), id).await);
}

/// Ends a message as a worker would.
fn end(harness: &Harness, id: &str, status: Status, error: Option<&str>, retry_count: u32) {
    let mut records = harness.fakes.store.records.lock();
    let record = records.get_mut(&id.parse::<MessageId>().unwrap()).unwrap();
    record.status = status;
    record.error_message = error.map(Into::into);
    record.retry_count = retry_count;
    record.processed_at = Some(record.message.created_at);
}

#[tokio::test]
async fn a_held_message_is_private_until_it_is_confirmed() {
    let rig = harness().await;
    let id = hold(&rig).await;
    assert_private(&rig, &id).await;
    post(&rig, &format!("{SEND}/{id}/confirm"), json!({})).await.expect(200);
    assert!(reads(&rig, &target(), &id).await);
}

#[tokio::test]
async fn a_message_that_ends_while_it_is_held_stays_private() {
    let rig = harness().await;
    let discarded = hold(&rig).await;
    post(&rig, &format!("{SEND}/{discarded}/discard"), json!({})).await.expect(200);
    assert_private(&rig, &discarded).await;

    let rolled_back = send(&rig, SEND, ("transaction_id", begin(&rig).await)).await;
    assert_private(&rig, &rolled_back).await;
    end(&rig, &rolled_back, Status::Cancelled, Some("rolled_back"), 0);
    assert_private(&rig, &rolled_back).await;

    let expired = hold(&rig).await;
    end(&rig, &expired, Status::Expired, None, 0);
    assert_private(&rig, &expired).await;
}

#[tokio::test]
async fn a_target_reads_a_message_that_ended_after_its_release() {
    let rig = harness().await;
    for (status, error, retry_count) in [
        (Status::Cancelled, None, 0),
        (Status::Cancelled, Some("HTTP 500"), 1),
        (Status::Expired, Some("HTTP 500"), 1),
        (Status::DeadLetter, Some("HTTP 422"), 0),
    ] {
        let id = send(&rig, SEND, ("priority", json!(5))).await;
        end(&rig, &id, status, error, retry_count);
        assert!(reads(&rig, &target(), &id).await, "{status} {error:?}");
    }
}
