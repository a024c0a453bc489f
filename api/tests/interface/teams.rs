//! Several teams on one hub: names give no rights, nobody uses up what all share, and operators' actions
//! stand and are recorded.

use std::sync::atomic::Ordering;

use futures::FutureExt as _;
use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::message::Status;
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse, signed, token};

/// All that a service can have without being an operator.
pub const SERVICE_SCOPES: [Scope; 8] = [
    Scope::MessagesSend,
    Scope::MessagesRead,
    Scope::MessagesReceive,
    Scope::ServicesRegister,
    Scope::ServicesRead,
    Scope::TopicsManage,
    Scope::TopicsSubscribe,
    Scope::Transactions,
];
const REGISTER: &str = "/api/v1/services/register";
const SCHEDULE: &str = "/api/v1/schedules/nightly";

impl Harness {
    pub async fn call_as(&self, service: &str, call: Call) -> TestResponse {
        self.call(call.token(&token(service, &SERVICE_SCOPES))).await
    }

    /// Sends a message from `shop`, and returns its id.
    pub async fn sent_id(&self, target: &str) -> String {
        self.send("", json!({"target_service": target})).await.expect(202).json()["id"]
            .as_str()
            .unwrap()
            .to_owned()
    }

    /// The targets of the audit records of one action.
    pub fn audit_targets(&self, action: &str) -> Vec<String> {
        let audits = self.fakes.store.audits.lock();
        audits
            .values()
            .filter(|record| &*record.action == action)
            .map(|record| record.target.to_string())
            .collect()
    }

    pub async fn finding(&self, kind: &str) -> Option<String> {
        let overview = self.call(Call::get("/api/v1/overview").admin()).await.expect(200).json();
        let finding =
            overview["findings"].as_array().unwrap().iter().find(|finding| finding["kind"] == kind)?;
        finding["explanation"].as_str().map(str::to_owned)
    }
}

fn put_schedule(label: Value) -> Call {
    let message = json!({"target_service": "stock", "message_type": "t", "content": 1});
    Call::put(SCHEDULE)
        .json(&json!({"every_seconds": 60, "enabled": true, "label": label, "message": message}))
}

#[tokio::test]
async fn a_service_with_the_name_of_a_topic_sees_none_of_its_publications() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = harness.sent_id("orders").await;
    let set_status = |status| {
        let mut records = harness.fakes.store.records.lock();
        let record = records.get_mut(&id.parse().unwrap()).unwrap();
        record.status = status;
        record.dead_reason = Some("too_old".into());
        record.processed_at = Some(record.message.created_at);
    };
    let get = |id: &str| harness.call_as("orders", Call::get(&format!("/api/v1/messages/{id}")));
    set_status(Status::DeadLetter);

    get(&id).await.expect(404);
    for list in ["/api/v1/messages", "/api/v1/dead-letters", "/api/v1/dead-letters/groups"] {
        assert_ne!(
            harness.call_as("shop", Call::get(list)).await.expect(200).json()["items"],
            json!([]),
            "{list}"
        );
        assert_eq!(
            harness.call_as("orders", Call::get(list)).await.expect(200).json()["items"],
            json!([]),
            "{list}"
        );
    }

    // A service that takes the name later sees only its own messages.
    set_status(Status::Discarded);
    harness.fakes.control.set_clock(Timestamp::from_millis(NOW_MS + 1_000));
    harness.call(Call::delete("/api/v1/topics/orders").admin()).await.expect(204);
    harness.register("orders").await;
    harness.fakes.clock.0.store(NOW_MS + 2_000, Ordering::SeqCst);

    get(&id).await.expect(404);
    get(&harness.sent_id("orders").await).await.expect(200);
}

#[tokio::test]
async fn a_service_cannot_take_a_label_that_only_others_carry() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let register = |name, label| {
        Call::post(REGISTER).json(&json!({"name": name, "label": label, "delivery": {"mode": "pull"}}))
    };
    let subscribe =
        |label| Call::put("/api/v1/topics/orders/subscriptions/printer").json(&json!({"label": label}));
    let calls = |label| [register("printer", label), subscribe(label), put_schedule(json!(label))];
    harness.call(register("billing", "finance").admin()).await.expect(201);

    for call in calls("finance") {
        harness.call_as("printer", call).await.rejected(code::SCOPE);
    }
    for call in calls("office") {
        assert!(harness.call_as("printer", call).await.status.is_success());
    }

    harness.call(register("printer", "finance").admin()).await.expect(200);
    for call in calls("finance") {
        harness.call_as("printer", call).await.expect(200);
    }
}

#[tokio::test]
async fn a_caller_with_all_open_transactions_is_a_finding_and_leaves_room_for_others() {
    let harness = Harness::with_all_modes(|options| options.max_transactions = 4).await;
    let begin = |service| harness.call_as(service, Call::post("/api/v1/transactions"));
    assert_eq!(harness.finding("shared_limit").await, None);

    for _ in 0..4 {
        begin("shop").await.expect(201);
    }

    begin("shop").await.rejected(code::TOO_MANY_TRANSACTIONS);
    begin("mail").await.expect(201);
    assert!(
        harness
            .finding("shared_limit")
            .await
            .unwrap()
            .starts_with("there are 5 open transactions, and shop has 4")
    );
}

#[tokio::test]
async fn a_caller_with_all_waiting_calls_leaves_room_for_others() {
    let harness = Harness::with_all_modes(|options| options.max_in_flight = 4).await;
    let path = format!("/api/v1/messages/{}?wait=60", harness.sent_id("stock").await);
    let wait = |service| Box::pin(harness.call_as(service, Call::get(&path)));

    let mut waiting = ["shop"; 4].map(wait);
    assert!(waiting.iter_mut().all(|call| call.now_or_never().is_none()));

    wait("shop").await.rejected(code::OVERLOADED);
    assert!(wait("stock").now_or_never().is_none());
}

#[tokio::test]
async fn the_audit_log_keeps_only_the_start_of_a_long_reason() {
    let harness = Harness::with_all_modes(|_| {}).await;

    harness
        .call_as("shop", Call::delete(SCHEDULE).header("hub-reason", &"x".repeat(15_000)))
        .await
        .expect(404);

    let audits = harness.fakes.store.audits.lock();
    assert_eq!(audits.values().filter_map(|record| Some(record.reason.as_ref()?.len())).max(), Some(500));
}

#[tokio::test]
async fn a_schedule_that_an_operator_has_disabled_stays_disabled() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let post = |action| Call::post(&format!("{SCHEDULE}/{action}"));
    harness.call_as("shop", put_schedule(Value::Null)).await.expect(201);
    harness.call(post("disable").admin()).await.expect(200);

    harness.call_as("shop", post("disable")).await.expect(200);
    harness.call_as("shop", post("enable")).await.rejected(code::SCOPE);
    harness.call_as("shop", post("run")).await.rejected(code::SCOPE);
    harness.call_as("shop", Call::delete(SCHEDULE)).await.expect(204);
    let again = harness.call_as("shop", put_schedule(Value::Null)).await.expect(201).json();
    assert_eq!((&again["enabled"], &again["disabled_by_operator"]), (&json!(false), &json!(true)));

    harness.call(post("enable").admin()).await.expect(200);
    harness.call_as("shop", post("disable")).await.expect(200);
    assert_eq!(harness.call_as("shop", post("enable")).await.expect(200).json()["enabled"], true);
}

#[tokio::test]
async fn only_an_operator_deletes_a_topic_that_an_operator_has_paused() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(Call::put("/api/v1/services/orders/pause").admin()).await.expect(200);

    let owner = signed(&json!({"sub": "shop", "scope": "topics:manage", "manages": ["orders"]}));
    harness.call(Call::delete("/api/v1/topics/orders?force=true").token(&owner)).await.rejected(code::SCOPE);

    assert_eq!(harness.audit_targets("topic.delete.refused"), ["orders"]);
    harness.call(Call::delete("/api/v1/topics/orders").admin()).await.expect(204);
}

#[tokio::test]
async fn an_operators_receive_and_ack_are_recorded_up_to_a_quota_and_the_services_own_are_not() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let receive = || Call::post("/api/v1/services/printer/receive");
    let ack = |id: &str| Call::post(&format!("/api/v1/messages/{id}/ack"));
    let own = harness.sent_id("printer").await;
    harness.call_as("printer", receive()).await.expect(200);
    harness.call_as("printer", ack(&own)).await.expect(200);

    let mut ids = Vec::new();
    for _ in 0..12 {
        let id = harness.sent_id("printer").await;
        harness.call(receive().admin()).await.expect(200);
        harness.call(ack(&id).admin()).await.expect(200);
        ids.push(id);
    }

    for action in ["message.receive", "message.ack"] {
        assert_eq!(harness.audit_targets(action), ids[..10]);
        assert_eq!(harness.audit_targets(&format!("{action}.more")), ["printer"]);
    }
}

#[tokio::test]
async fn an_operators_resend_is_recorded() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = harness.sent_id("stock").await;

    harness.send(&format!("?resends={id}"), json!({"target_service": "stock"})).await.expect(202);

    assert_eq!(harness.audit_targets("message.resend"), [id]);
}
