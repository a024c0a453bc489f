//! A request with the key of another tenant is no repeat. One without a tenant is.

use hub_core::control::{Command, TransactionCommand};
use hub_core::error::code;
use hub_core::message::Extras;
use hub_core::port::ProposeError;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse};

/// Each call that takes a key and a tenant.
const CALLS: [&str; 7] = [
    "messages",
    "messages?wait=0",
    "messages?hold",
    "messages#publication",
    "messages/batch?atomic",
    "sagas",
    "transactions",
];

fn message(tenant: Option<&str>) -> Value {
    json!({"target_service": "stock", "message_type": "t", "content": {"number": 1001}, "tenant": tenant})
}

fn body(call: &str, tenant: Option<&str>) -> Value {
    let mut message = message(tenant);
    match call {
        "messages?hold" => message["check"] = json!({"path": "/check"}),
        "messages#publication" => message["target_service"] = json!("orders"),
        "messages/batch?atomic" | "transactions" => return json!({"messages": [message]}),
        "sagas" => {
            let step = json!({"name": "a", "target_service": "stock", "action": {"message_type": "t", "content": 1}});
            return json!({"steps": [step], "tenant": tenant});
        }
        _ => {}
    }
    message
}

async fn post(harness: &Harness, call: &str, body: &Value) -> TestResponse {
    let path = format!("/api/v1/{}", call.trim_end_matches("#publication"));
    harness.call(Call::post(&path).admin().header("idempotency-key", "invoice-1001").json(body)).await
}

/// A hub that has accepted the call for this tenant.
async fn after_first(call: &str, tenant: Option<&str>) -> Harness {
    let harness = Harness::with_all_modes(|_| {}).await;
    let first = post(&harness, call, &body(call, tenant)).await;
    assert!(first.status.is_success(), "{call}: {}", first.text());
    harness
}

async fn assert_repeat(harness: &Harness, call: &str, tenant: Option<&str>) {
    let repeat = post(harness, call, &body(call, tenant)).await;
    assert_eq!(repeat.header("idempotent-replayed"), Some("true"), "{call}: {}", repeat.text());
}

async fn assert_other_tenant(harness: &Harness, call: &str, body: &Value) {
    let response = post(harness, call, body).await.expect(422).json();
    let problem = response["results"].as_array().and_then(|results| results.first()).unwrap_or(&response);

    assert_eq!(problem["code"], code::KEY_REUSED.to_string(), "{call}: {response}");
    assert!(problem["detail"].as_str().unwrap().contains("NO_TENANT"), "{call}: {response}");
    assert_eq!(problem.get("message_id"), None, "{call}");
}

#[tokio::test]
async fn another_tenant_is_refused_and_the_first_can_still_repeat() {
    for call in CALLS {
        let harness = after_first(call, Some("acme")).await;

        assert_other_tenant(&harness, call, &body(call, Some("globex"))).await;

        assert_repeat(&harness, call, Some("acme")).await;
    }
}

#[tokio::test]
async fn a_repeat_may_add_or_leave_out_the_tenant() {
    for call in CALLS {
        for (first, second) in [(None, Some("acme")), (Some("acme"), None)] {
            assert_repeat(&after_first(call, first).await, call, second).await;
        }
    }
}

#[tokio::test]
async fn tenants_are_told_apart_after_the_first_message_is_deleted() {
    let harness = after_first("messages", Some("acme")).await;
    harness.fakes.store.records.lock().clear();

    assert_other_tenant(&harness, "messages", &message(Some("globex"))).await;
    assert_repeat(&harness, "messages", Some("acme")).await;
    assert_repeat(&harness, "messages", None).await;
}

#[tokio::test]
async fn a_key_that_was_stored_without_its_tenant_belongs_to_that_of_its_message() {
    let harness = Harness::with_all_modes(|_| {}).await;
    *harness.fakes.store.on_accept.lock() = Some(|record| {
        record.message.extras = Some(Extras { tenant: Some("acme".into()), ..Extras::default() }.into());
    });
    post(&harness, "messages", &message(None)).await.expect(202);

    assert_other_tenant(&harness, "messages", &message(Some("globex"))).await;
    assert_repeat(&harness, "messages", Some("acme")).await;
}

#[tokio::test]
async fn a_dry_run_predicts_the_refusal() {
    let harness = after_first("messages", Some("acme")).await;

    assert_other_tenant(&harness, "messages?dry_run", &message(Some("globex"))).await;
}

#[tokio::test]
async fn another_tenant_does_not_roll_back_a_transaction_whose_messages_are_about_to_join() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let control = &harness.fakes.control;
    *control.faulty.lock() =
        Some(|command| matches!(command, Command::Transaction(TransactionCommand::Attach { .. })));
    *control.fault.lock() = Some(ProposeError::Unknown("lost".into()));
    let of_acme = body("transactions", Some("acme"));
    post(&harness, "transactions", &of_acme).await.expect(504);
    *control.fault.lock() = None;

    assert_other_tenant(&harness, "transactions", &body("transactions", Some("globex"))).await;

    assert_eq!(post(&harness, "transactions", &of_acme).await.expect(201).json()["status"], "active");
}
