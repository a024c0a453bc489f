//! Removing and reusing the name of a service or a topic while work depends on it.

use std::sync::atomic::Ordering;

use hub_core::access::Scope;
use hub_core::control::KindMismatch;
use hub_core::error::code;
use hub_core::message::{NewMessage, Status};
use serde_json::{Value, json};

use crate::harness::{Call, Harness, token};
use crate::sagas::stuck_at_pivot;

const STOCK: &str = "/api/v1/services/stock";
const STOCK_TOPIC: &str = "/api/v1/topics/stock";
const ORDERS: &str = "/api/v1/topics/orders";

/// Returns the body of the refusal.
async fn expect_in_use(harness: &Harness, call: Call) -> String {
    let response = harness.call(call.admin()).await.expect(409);
    let body = response.text();
    response.rejected(code::NAME_IN_USE);
    body
}

async fn backlog_of_stock(harness: &Harness) -> Value {
    harness.read(&format!("{STOCK}/backlog")).await
}

fn register_orders() -> Call {
    Call::post("/api/v1/services/register").json(&json!({"name": "orders", "delivery": {"mode": "pull"}}))
}

#[tokio::test]
async fn a_service_that_a_saga_may_need_for_a_compensation_is_removed_only_by_force() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let saga = stuck_at_pivot(&harness).await.to_string();
    assert_eq!(backlog_of_stock(&harness).await["open_sagas"], 1);

    let itself = token("stock", &[Scope::ServicesRegister]);
    harness.call(Call::delete(STOCK).token(&itself)).await.rejected(code::NAME_IN_USE);
    assert!(expect_in_use(&harness, Call::delete(&format!("{STOCK}?drain=true"))).await.contains(&saga));

    harness.call(Call::delete(&format!("{STOCK}?force=true")).admin()).await.expect(204);
    assert!(expect_in_use(&harness, Call::put(STOCK_TOPIC)).await.contains(&saga));
    harness.register("stock").await;
}

#[tokio::test]
async fn a_topic_takes_over_the_messages_of_a_removed_service_only_by_force() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let store = &harness.fakes.store;
    harness.send("", json!({"target_service": "stock"})).await.expect(202);
    store.records.lock().values_mut().for_each(|record| record.status = Status::Held);
    harness.call(Call::delete(STOCK).admin()).await.expect(204);
    store.lag.store(3, Ordering::SeqCst);

    let refusal = expect_in_use(&harness, Call::put(STOCK_TOPIC)).await;
    assert!(refusal.contains("open messages (3); held messages"), "{refusal}");

    harness.call(Call::put(&format!("{STOCK_TOPIC}?force=true")).admin()).await.expect(201);
    harness.call(Call::put(STOCK_TOPIC).admin()).await.expect(200);
}

#[tokio::test]
async fn a_topic_that_owes_copies_is_deleted_only_by_force_and_only_a_topic_inherits_its_publications() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let depth = &harness.fakes.store.depth;
    harness.call(Call::put(&format!("{ORDERS}/subscriptions/stock")).admin()).await.expect(201);
    depth.store(100, Ordering::SeqCst);

    tokio::join!(
        expect_in_use(&harness, Call::delete(ORDERS)),
        expect_in_use(&harness, Call::delete("/api/v1/services/orders"))
    );
    harness.call(Call::delete(&format!("{ORDERS}?force=true")).admin()).await.expect(204);
    expect_in_use(&harness, register_orders()).await;
    harness.call(Call::put(ORDERS).admin()).await.expect(201);

    harness.call(Call::delete(ORDERS).admin()).await.expect(204);
    depth.store(0, Ordering::SeqCst);
    harness.call(register_orders().admin()).await.expect(201);
}

#[tokio::test]
async fn a_schedule_outlives_its_target_and_keeps_the_name_for_a_target_of_the_same_kind() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (field, target, path) in [("target_service", "stock", STOCK), ("topic", "orders", ORDERS)] {
        let schedule =
            json!({"cron": "@daily", "message": {field: target, "message_type": "t", "content": 1}});
        harness
            .call(Call::put(&format!("/api/v1/schedules/to-{target}")).admin().json(&schedule))
            .await
            .expect(201);
        harness.call(Call::delete(path).admin()).await.expect(204);
    }
    assert_eq!(backlog_of_stock(&harness).await["schedules"], json!(["to-stock"]));

    assert!(expect_in_use(&harness, Call::put(STOCK_TOPIC)).await.contains("to-stock"));
    assert!(expect_in_use(&harness, register_orders()).await.contains("to-orders"));
    harness.register("stock").await;
    harness.call(Call::put(ORDERS).admin()).await.expect(201);
}

/// Why the present owner of its target's name does not get each message, in the order of acceptance.
fn mismatches(harness: &Harness) -> Vec<Option<KindMismatch>> {
    let state = harness.fakes.control.view();
    let accepted = harness.fakes.store.taken.lock();
    let messages = accepted.iter().map(NewMessage::to_message);
    messages.map(|message| state.kind_mismatch(&message.target, message.topic_as_of().is_some())).collect()
}

/// Sends a message that the checks of names do not see, as if it were still on its way to the store. Returns
/// its id.
async fn send_unseen(harness: &Harness, query: &str, target: Value) -> String {
    harness.send(query, target).await.expect(202).json()["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_message_that_the_check_missed_is_published_only_by_force() {
    for (query, expected) in [("", Some(KindMismatch::TargetIsTopic)), ("?force=true", None)] {
        let harness = Harness::with_all_modes(|_| {}).await;
        let to_stock = || json!({"target_service": "stock"});
        let late = send_unseen(&harness, "", to_stock()).await;

        harness.call(Call::delete(STOCK).admin()).await.expect(204);
        harness.call(Call::put(&format!("{STOCK_TOPIC}{query}")).admin()).await.expect(201);
        harness.send("", to_stock()).await.expect(202);

        assert_eq!(mismatches(&harness), [expected, None]);
        harness.send(&format!("?resends={late}"), to_stock()).await.expect(expected.map_or(202, |_| 409));
    }
}

#[tokio::test]
async fn a_service_neither_gets_nor_reads_a_publication_that_the_check_missed() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let to_orders = || json!({"target_service": "orders"});
    send_unseen(&harness, "", to_orders()).await;
    harness.call(Call::delete(ORDERS).admin()).await.expect(204);
    harness.fakes.clock.0.fetch_add(60_000, Ordering::SeqCst);
    let late = send_unseen(&harness, "?allow_unregistered=true", to_orders()).await;

    harness.call(register_orders().admin()).await.expect(201);
    harness.send("", to_orders()).await.expect(202);

    let refused = Some(KindMismatch::TargetIsService);
    assert_eq!(mismatches(&harness), [refused, refused, None]);
    let reader = token("orders", &[Scope::MessagesRead]);
    harness.call(Call::get(&format!("/api/v1/messages/{late}")).token(&reader)).await.expect(404);
    harness.send(&format!("?resends={late}"), to_orders()).await.expect(409);
}

#[tokio::test]
async fn a_publication_without_a_mark_is_not_resent_to_a_service_that_has_taken_the_name() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = send_unseen(&harness, "", json!({"topic": "orders"})).await;
    {
        // As version 0.3 has stored it.
        let mut records = harness.fakes.store.records.lock();
        let record = records.get_mut(&id.parse().unwrap()).unwrap();
        record.message.extras = None;
        record.status = Status::Cancelled;
    }

    harness.call(Call::delete(ORDERS).admin()).await.expect(204);
    harness.call(register_orders().admin()).await.expect(201);

    harness.send(&format!("?resends={id}"), json!({"target_service": "orders"})).await.expect(409);
}
