//! Searches: the timeline of a correlation id, ended sagas, the history of an ordering key, and rare filters.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, Command};
use hub_core::error::code;
use hub_core::id::{MessageId, NodeId, SagaId};
use hub_core::message::{Attempt, AttemptOutcome, Extras, Status};
use hub_core::saga::{Outcome, Saga};
use hub_core::time::Timestamp;
use hub_core::transaction::{Transaction, TransactionId};
use serde_json::{Value, json};

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, admin, token};
use crate::sagas::{advance, set_status, start};

const TIMELINE: &str = "/api/v1/timeline?correlation_id=order-7";
const SHOP_SCOPES: [Scope; 3] = [Scope::MessagesSend, Scope::MessagesRead, Scope::Transactions];

/// A hub whose searches do not run out of time.
async fn patient() -> Harness {
    Harness::with_all_modes(|options| options.deadline = Duration::from_secs(10)).await
}

/// From now on, each search responds after its first step.
fn hurry(harness: &Harness) {
    let mut options = (*harness.options.get()).clone();
    options.deadline = Duration::ZERO;
    harness.options.set(options);
}

fn tick(harness: &Harness) {
    let now = harness.fakes.clock.0.fetch_add(1_000, Ordering::SeqCst) + 1_000;
    harness.fakes.control.set_clock(Timestamp::from_millis(now));
}

async fn get(harness: &Harness, path: &str, token: &str) -> Value {
    harness.call(Call::get(path).token(token)).await.expect(200).json()
}

fn column(page: &Value, pointer: &str) -> Vec<String> {
    let text = |item: &Value| item.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned();
    page["items"].as_array().unwrap().iter().map(text).collect()
}

/// The ids on all pages of a list.
async fn all_ids(harness: &Harness, path: &str) -> Vec<String> {
    let mut ids = Vec::new();
    let mut cursor = String::new();
    loop {
        let page =
            harness.raw(Call::get(&format!("{path}&cursor={cursor}")).admin()).await.expect(200).json();
        ids.extend(column(&page, "/id"));
        let Some(next) = page["next_cursor"].as_str() else { return ids };
        next.clone_into(&mut cursor);
    }
}

async fn post_for_order(harness: &Harness, path: &str, body: Value) -> Value {
    tick(harness);
    let call = Call::post(path).token(&token("shop", &SHOP_SCOPES)).header("hub-correlation-id", "order-7");
    let response = harness.call(call.json(&body)).await;
    assert!(response.status.is_success(), "{}", response.text());
    response.json()
}

fn id_of(created: &Value) -> MessageId {
    created["id"].as_str().unwrap().parse().unwrap()
}

/// An order with a transaction, a publication with a copy, and a saga. Returns the saga.
async fn place_order(harness: &Harness) -> SagaId {
    let message = json!({"target_service": "stock", "message_type": "t", "content": "secret"});
    post_for_order(harness, "/api/v1/transactions", json!({"messages": [message]})).await;

    let event = json!({"topic": "orders", "message_type": "t", "content": "secret"});
    let publication = id_of(&post_for_order(harness, "/api/v1/messages", event).await);
    let mut copy = harness.fakes.store.records.lock()[&publication].clone();
    copy.message.id = MessageId::first_at(publication.time());
    copy.message.target = "printer".parse().unwrap();
    let topic = Some("orders".parse().unwrap());
    copy.message.extras =
        Some(Extras { topic, publication_id: Some(publication), ..Extras::default() }.into());
    harness.fakes.store.records.lock().insert(copy.message.id, copy);

    let step =
        json!({"name": "pay", "target_service": "stock", "action": {"message_type": "t", "content": 1}});
    let saga = SagaId(id_of(&post_for_order(harness, "/api/v1/sagas", json!({"steps": [step]})).await).0);
    advance(harness, saga, Outcome::Delivered).await;

    harness
        .send("", json!({"target_service": "stock", "metadata": {"correlation_id": "other"}}))
        .await
        .expect(202);
    saga
}

#[tokio::test]
async fn a_timeline_has_everything_of_one_order_that_the_caller_may_see() {
    let harness = patient().await;
    place_order(&harness).await;

    let all = ["transaction", "message", "message", "copy", "saga", "message"];
    let timeline = get(&harness, TIMELINE, &admin()).await;
    assert_eq!(column(&timeline, "/kind"), all);
    assert_eq!(timeline["items"][1]["transaction_id"], timeline["items"][0]["transaction"]["id"]);
    assert_eq!(timeline["items"][4]["saga"]["status"], "completed");

    for (service, scopes, kinds) in [
        ("shop", &SHOP_SCOPES[..], &all[..]),
        ("shop", &[Scope::MessagesRead][..], &["message", "message", "copy", "message"][..]),
        ("stock", &SHOP_SCOPES[..], &["message", "message"][..]),
        ("printer", &SHOP_SCOPES[..], &["copy"][..]),
        ("rogue", &SHOP_SCOPES[..], &[][..]),
    ] {
        assert_eq!(
            column(&get(&harness, TIMELINE, &token(service, scopes)).await, "/kind"),
            kinds,
            "{service}"
        );
    }

    let tracked = get(&harness, TIMELINE, &token("support", &[Scope::MessagesTrack])).await;
    assert!(column(&tracked, "/kind").len() == 4 && !tracked.to_string().contains("secret"), "{tracked}");
    harness
        .call(Call::get(TIMELINE).token(&token("shop", &[Scope::Transactions])))
        .await
        .rejected(code::SCOPE);
    harness.call(Call::get("/api/v1/timeline").admin()).await.rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn an_erased_saga_leaves_the_timeline_with_its_messages() {
    let harness = patient().await;
    let saga = place_order(&harness).await;
    harness.call(Call::delete(&format!("/api/v1/sagas/{saga}/content")).admin()).await.expect(200);

    let timeline = get(&harness, TIMELINE, &admin()).await;
    assert_eq!(column(&timeline, "/kind"), ["transaction", "message", "message", "copy"]);
}

#[tokio::test]
async fn an_old_transaction_is_found_by_the_time_of_its_message() {
    let harness = patient().await;
    harness.apply(Command::InitCluster { cluster: 42 });
    let begun = harness.call(Call::post("/api/v1/transactions").admin().json(&json!({}))).await.expect(201);
    let model = crate::transactions::transaction(&harness, &begun.json()["id"]);
    let message = json!({"target_service": "stock", "message_type": "t", "content": 1});
    let message = id_of(&post_for_order(&harness, "/api/v1/messages", message).await);

    // One transaction a second, of which the 1,000th began half a minute before the message.
    for index in 1..=3_000 {
        let transaction = Transaction {
            id: TransactionId::issue(42, index, 0),
            created_at: message.time().minus(Duration::from_secs(1_030)).plus(Duration::from_secs(index)),
            messages: if index == 1_000 { vec![message] } else { Vec::new() },
            ..(*model).clone()
        };
        let record = hub_core::control::transaction_to_bytes(&transaction);
        harness.fakes.store.archive.lock().insert(transaction.id.0, record);
    }
    while harness.fakes.control.view().revision <= 3_000 {
        harness.apply(Command::InitCluster { cluster: 42 });
    }

    let timeline = get(&harness, TIMELINE, &admin()).await;
    assert_eq!(column(&timeline, "/kind"), ["transaction", "message"]);
    assert_eq!(timeline["more_transactions"], false);

    hurry(&harness);
    assert_eq!(get(&harness, TIMELINE, &admin()).await["more_transactions"], true);
}

/// Archives sagas of `shop` with the keys `order-0`, `order-1`, …: most within one millisecond, and some over
/// days. Returns their ids, newest first.
fn archive_sagas(harness: &Harness, model: &Saga) -> Vec<String> {
    let mut ids = Vec::new();
    for number in 0..350_u64 {
        let age = if number < 250 { 1 } else { number - 248 } * 3_600_000;
        let mut random = [0; 10];
        random[2..].copy_from_slice(&number.to_be_bytes());

        let mut saga = model.clone();
        saga.id = SagaId(uuid::Builder::from_unix_timestamp_millis(NOW_MS as u64 - age, &random).into_uuid());
        let definition = std::sync::Arc::make_mut(&mut saga.definition);
        definition.idempotency_key.as_mut().unwrap().0 = format!("order-{number}").into();

        let rows = ArchiveRow::for_saga(&saga).into_iter().map(|row| (row.id, row.record));
        harness.fakes.store.archive.lock().extend(rows);
        ids.push(saga.id.to_string());
    }
    ids.sort();
    ids.reverse();
    ids
}

#[tokio::test]
async fn ended_sagas_are_listed_newest_first_and_found_by_their_keys() {
    let harness = patient().await;
    let newest = start(&harness).await;
    advance(&harness, newest, Outcome::Delivered).await;
    assert_eq!(all_ids(&harness, "/api/v1/sagas?idempotency_key=order-7").await, [newest.to_string()]);
    assert!(all_ids(&harness, "/api/v1/sagas?status=ended").await.is_empty());

    advance(&harness, newest, Outcome::Delivered).await;
    let model = harness.fakes.control.view().sagas.get(newest).unwrap().clone();
    let mut expected = vec![newest.to_string()];
    expected.extend(archive_sagas(&harness, &model));

    assert_eq!(all_ids(&harness, "/api/v1/sagas?status=ended&limit=60").await, expected);
    assert!(all_ids(&harness, "/api/v1/sagas?status=compensated").await.is_empty());
    assert!(all_ids(&harness, "/api/v1/sagas?limit=5").await.is_empty(), "none is open");

    let shop = token("shop", &[Scope::Transactions]);
    let rogue = token("rogue", &[Scope::Transactions]);
    for (query, token, count) in [
        ("idempotency_key=order-349", admin(), 1),
        ("idempotency_key=order-349&owner=shop", admin(), 1),
        ("idempotency_key=order-349&owner=other", admin(), 0),
        ("idempotency_key=order-349", shop, 1),
        ("idempotency_key=order-349&owner=shop", rogue.clone(), 0),
        ("status=ended", rogue, 0),
    ] {
        let page = get(&harness, &format!("/api/v1/sagas?{query}"), &token).await;
        assert_eq!(column(&page, "/id").len(), count, "{query}");
    }

    hurry(&harness);
    assert!(get(&harness, "/api/v1/sagas?status=compensated", &admin()).await["searched_to"].is_string());
    assert_eq!(all_ids(&harness, "/api/v1/sagas?status=completed&limit=60").await, expected);
}

#[tokio::test]
async fn a_rare_filter_keeps_searching_and_says_how_far_it_has_got() {
    let harness = patient().await;
    let mut rare = Vec::new();
    for number in 0..20 {
        tick(&harness);
        let kind = if number % 8 == 0 { "rare" } else { "usual" };
        let sent =
            harness.send("", json!({"target_service": "stock", "message_type": kind})).await.expect(202);
        if kind == "rare" {
            rare.insert(0, id_of(&sent.json()).to_string());
        }
    }
    *harness.fakes.store.scan_limit.lock() = Some(3);

    let path = "/api/v1/messages?message_type=rare";
    let page = get(&harness, path, &admin()).await;
    assert_eq!(
        (column(&page, "/id"), &page["next_cursor"], page.get("searched_to")),
        (rare.clone(), &Value::Null, None)
    );
    assert_eq!(all_ids(&harness, &format!("{path}&limit=2")).await, rare);

    hurry(&harness);
    let page = get(&harness, path, &admin()).await;
    assert_eq!((&page["items"], &page["searched_to"]), (&json!([]), &json!("2026-11-23T08:55:18.123Z")));
    assert_eq!(all_ids(&harness, path).await, rare);
}

#[tokio::test]
async fn the_history_of_a_key_has_its_ended_messages() {
    let harness = patient().await;
    let mut ids = Vec::new();
    for key in ["k", "other", "k", "k"] {
        let sent =
            harness.send("", json!({"target_service": "stock", "ordering_key": key})).await.expect(202);
        ids.push(id_of(&sent.json()));
    }
    set_status(&harness, ids[0], Status::Delivered);
    let [first, _, second, third] = [0, 1, 2, 3].map(|index| ids[index].to_string());

    let path = "/api/v1/messages?target_service=stock&ordering_key=k&history=true";
    assert_eq!(all_ids(&harness, &format!("{path}&limit=2")).await, [third, second, first.clone()]);
    assert_eq!(all_ids(&harness, &format!("{path}&status=delivered")).await, [first]);
    assert_eq!(get(&harness, path, &token("rogue", &SHOP_SCOPES)).await["items"], json!([]));

    for query in ["history=true", "history=true&ordering_key=k"] {
        harness
            .call(Call::get(&format!("/api/v1/messages?{query}")).admin())
            .await
            .rejected(code::BAD_REQUEST);
    }
}

#[tokio::test]
async fn a_message_shows_its_trace_id() {
    let harness = patient().await;
    let body =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    let parent = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
    let sent =
        harness.call(Call::post("/api/v1/messages").admin().header("traceparent", parent).json(&body)).await;

    let message = get(&harness, &format!("/api/v1/messages/{}", id_of(&sent.json())), &admin()).await;
    assert_eq!(message["trace_id"], "4bf92f3577b34da6a3ce929d0e0e4736");
}

#[tokio::test]
async fn only_those_who_may_read_a_dead_letter_see_the_reason_of_its_target() {
    let harness = patient().await;
    let body = json!({"target_service": "stock", "message_type": "t", "content": 1});
    let id = id_of(&post_for_order(&harness, "/api/v1/messages", body).await);

    set_status(&harness, id, Status::DeadLetter);
    harness.fakes.store.records.lock().get_mut(&id).unwrap().attempts.push(Attempt {
        number: 1,
        node: NodeId(1),
        instance: None,
        started_at: id.time(),
        duration_ms: 1,
        outcome: AttemptOutcome::Rejected,
        http_status: Some(422),
        error_class: None,
        response: Some(r#"{"error": "sold out"}"#.into()),
    });

    for (scope, reason) in [(Scope::MessagesRead, "sold out"), (Scope::MessagesTrack, "")] {
        let timeline = get(&harness, TIMELINE, &token("shop", &[scope])).await;
        assert_eq!(column(&timeline, "/message/target_reason"), [reason]);
        assert!(timeline["items"][0]["message"].get("attempts").is_none());
    }
}
