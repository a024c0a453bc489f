//! The audit log records an operator's request before it is tried, and its result afterwards.

use std::time::Duration;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::port::{ProposeError, StoreError};
use serde_json::json;

use crate::harness::{Call, Harness, token};

/// Recorded actions and targets, oldest first.
fn recorded(harness: &Harness) -> Vec<(String, String)> {
    let audits = harness.fakes.store.audits.lock();
    audits.values().map(|record| (record.action.to_string(), record.target.to_string())).collect()
}

fn expected(records: &[(&str, &str)]) -> Vec<(String, String)> {
    records.iter().map(|(action, target)| ((*action).to_owned(), (*target).to_owned())).collect()
}

#[tokio::test]
async fn it_says_what_was_done_and_what_was_not() {
    let harness = Harness::new();
    harness.register("stock").await;
    let pause = |name: &str| Call::put(&format!("/api/v1/services/{name}/pause")).admin();
    harness.call(pause("stock").header("hub-reason", "a test")).await.expect(200);
    harness.call(pause("nobody")).await.expect(404);
    // The outcome is unknown.
    *harness.fakes.control.fault.lock() = Some(ProposeError::Unknown("lost".into()));
    harness.call(pause("stock")).await.rejected(code::UNKNOWN_OUTCOME);
    *harness.fakes.control.fault.lock() = None;
    let actions = [
        ("service.pause.asked", "stock"),
        ("service.pause", "stock"),
        ("service.pause.asked", "nobody"),
        ("service.pause.refused", "nobody"),
        ("service.pause.asked", "stock"),
    ];
    assert_eq!(recorded(&harness), expected(&actions));
    let audits = harness.fakes.store.audits.lock();
    assert!(audits.values().take(2).all(|record| record.reason.as_deref() == Some("a test")));
}

/// An interrupted change leaves a record. Here the caller disconnects, which cancels the change.
#[tokio::test]
async fn what_was_cut_off_was_asked_for() {
    let harness = Harness::new();
    harness.register("stock").await;
    *harness.fakes.control.stuck.lock() = true;
    let asked = async {
        while recorded(&harness).is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        _ = harness.call(Call::put("/api/v1/services/stock/pause").admin()) => panic!("it was answered"),
        () = asked => {}
    }
    assert_eq!(recorded(&harness), expected(&[("service.pause.asked", "stock")]));
}

#[tokio::test]
async fn a_store_that_is_away_keeps_no_operator_from_anything() {
    let harness = Harness::new();
    harness.register("stock").await;
    *harness.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    harness.call(Call::put("/api/v1/services/stock/pause").admin()).await.expect(200);
    harness.call(Call::post("/api/v1/cluster/drain").admin().json(&json!({"node_id": 3}))).await.expect(200);
    assert_eq!(recorded(&harness), []);
}

#[tokio::test]
async fn it_says_what_administrators_do_with_the_messages_of_others() {
    const SEND: &str = "/api/v1/messages";
    let harness = Harness::new();
    harness.register("stock").await;
    let sender = token("shop", &[Scope::MessagesSend]);
    let send = async |path: &str| {
        let mut body = json!({"target_service": "stock", "message_type": "t", "content": 1});
        if path != SEND {
            body["check"] = json!({"path": "/outbox"});
        }
        let sent = harness.call(Call::post(path).token(&sender).json(&body)).await.expect(202).json();
        sent["id"].as_str().unwrap().to_owned()
    };
    let held = format!("{SEND}?hold=true");
    let cancelled = send(SEND).await;
    let confirmed = send(&held).await;
    let discarded = send(&held).await;
    let calls = |cancelled: &str, confirmed: &str, discarded: &str| {
        [
            Call::delete(&format!("{SEND}/{cancelled}")),
            Call::post(&format!("{SEND}/{confirmed}/confirm")),
            Call::post(&format!("{SEND}/{discarded}/discard")),
        ]
    };
    for call in calls(&send(SEND).await, &send(&held).await, &send(&held).await) {
        harness.call(call.token(&sender)).await.expect(200);
    }
    assert_eq!(recorded(&harness), [], "a sender is no operator");
    for call in calls(&cancelled, &confirmed, &discarded) {
        harness.call(call.admin()).await.expect(200);
    }
    let actions = [
        ("message.cancel.asked", &*cancelled),
        ("message.cancel", &*cancelled),
        ("message.confirm.asked", &*confirmed),
        ("message.confirm", &*confirmed),
        ("message.discard.asked", &*discarded),
        ("message.discard", &*discarded),
    ];
    assert_eq!(recorded(&harness), expected(&actions));
}
