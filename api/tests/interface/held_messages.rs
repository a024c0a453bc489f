//! Messages that are held back: those of transactions, and those that wait for their sender's decision.

use std::sync::atomic::Ordering;

use hub_core::access::Scope;
use hub_core::control::{Command, DatabaseCommand, DriverStep, Marker, Reply, TransactionCommand};
use hub_core::error::code;
use hub_core::id::RequestId;
use hub_core::message::{HoldKind, Status};
use hub_core::port::{Entry, MemoryMachine as _, ProposeError, StoreError, Submitted};
use hub_core::transaction::RETENTION;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::harness::{Call, Harness, TestResponse, token};
use crate::transactions::{at, begin, drive, harness, id_of, post, shop, transaction};

const SEND: &str = "/api/v1/messages";
const ALL: &str = "/api/v1/transactions";

fn message(content: u32) -> Value {
    json!({"target_service": "stock", "message_type": "t", "content": content})
}

fn message_in(id: &Value, content: u32) -> Value {
    let mut message = message(content);
    message["transaction_id"] = id.clone();
    message
}

/// State and error of each message, in the order in which they were stored.
fn stored(harness: &Harness) -> Vec<(Status, Option<String>)> {
    let records = harness.fakes.store.records.lock();
    records
        .values()
        .map(|record| (record.status, record.error_message.as_deref().map(str::to_owned)))
        .collect()
}

fn dropped() -> (Status, Option<String>) {
    (Status::Cancelled, Some("not_attached".to_owned()))
}

#[tokio::test]
async fn messages_join_a_transaction_on_every_way() {
    let rig = harness().await;
    let body = json!({"messages": [message(1), message(2)]});
    let begun = post(&rig, ALL, body.clone()).await.expect(201).json();
    let id = begun["id"].clone();
    assert_eq!(begun["messages"].as_array().unwrap().len(), 2);
    let added = post(&rig, &at(&id, "/messages"), body).await.expect(202).json();
    assert_eq!(added["messages"][1]["status"], "held");
    let sent = post(&rig, SEND, message_in(&id, 3)).await.expect(202).json();
    assert_eq!(sent["status"], "held");
    let batch = json!({"messages": [message_in(&id, 4), message(5), message_in(&json!("x"), 6)]});
    let results = post(&rig, &format!("{SEND}/batch"), batch).await.expect(422).json()["results"].clone();
    assert_eq!(
        (&results[0]["status"], &results[1]["status"], &results[2]["status"]),
        (&json!("held"), &json!("pending"), &json!(422))
    );
    let attached: Vec<Value> = transaction(&rig, &id).messages.iter().map(|id| json!(id)).collect();
    assert_eq!(attached.len(), 6);
    assert_eq!(attached[2..4], [added["messages"][0]["id"].clone(), added["messages"][1]["id"].clone()]);
    assert_eq!(attached[4..], [sent["id"].clone(), results[0]["id"].clone()]);
    let tied = rig
        .fakes
        .store
        .taken
        .lock()
        .iter()
        .filter(|new| new.hold == Some(HoldKind::Transaction(transaction(&rig, &id).id)))
        .count();
    assert_eq!(tied, 6);
    // Only the transaction decides about a message that it holds.
    let path = format!("{SEND}/{}", sent["id"].as_str().unwrap());
    for call in
        [Call::delete(&path), Call::post(&format!("{path}/confirm")), Call::post(&format!("{path}/discard"))]
    {
        let refused = rig.call(call.token(&shop())).await.expect(409).rejected(code::MESSAGE_CONFLICT);
        assert_eq!(refused.json()["message_status"], "held");
    }
}

#[tokio::test]
async fn a_message_for_an_ended_transaction_is_never_delivered() {
    let rig = harness().await;
    let id = begin(&rig).await;
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    let refused =
        post(&rig, SEND, message_in(&id, 1)).await.expect(409).rejected(code::TRANSACTION_NOT_ACTIVE).json();
    assert_eq!((&refused["outcome"], refused["message_id"].is_string()), (&json!("aborted"), true));
    post(&rig, &at(&id, "/messages"), json!({"messages": [message(2)]}))
        .await
        .expect(409)
        .rejected(code::TRANSACTION_NOT_ACTIVE);
    let batch = json!({"messages": [message_in(&id, 3), message(4)]});
    let results =
        post(&rig, &format!("{SEND}/batch"), batch.clone()).await.expect(422).json()["results"].clone();
    assert_eq!((&results[0]["status"], &results[1]["status"]), (&json!(409), &json!("pending")));
    assert_eq!(stored(&rig), [dropped(), dropped(), dropped(), (Status::Pending, None)]);
    let atomic = post(&rig, &format!("{SEND}/batch?atomic=true"), batch).await.expect(422);
    assert_eq!(atomic.pointers(), ["/messages"], "one transaction for all or none");
    post(&rig, SEND, message_in(&json!("019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"), 1))
        .await
        .expect(404)
        .rejected(code::NO_TRANSACTION);
}

#[tokio::test]
async fn a_repeat_sends_nothing_twice_and_loses_nothing() {
    let rig = harness().await;
    let keyed =
        |path: &str, body: &Value| Call::post(path).token(&shop()).header("idempotency-key", "k").json(body);
    let body = json!({"messages": [message(1)]});
    let id = rig.call(keyed(ALL, &body)).await.expect(201).json()["id"].clone();
    assert_eq!(rig.call(keyed(ALL, &body)).await.expect(201).json()["id"], id);
    for _ in 0..2 {
        rig.call(keyed(SEND, &message_in(&id, 2))).await.expect(202);
        rig.call(keyed(&at(&id, "/messages"), &json!({"messages": [message(3)]}))).await.expect(202);
    }
    assert_eq!((stored(&rig).len(), transaction(&rig, &id).messages.len()), (3, 3));
    // The same key in another transaction is another message: what was rolled back can be sent again.
    let other = begin(&rig).await;
    rig.call(keyed(SEND, &message_in(&other, 2))).await.expect(202);
    assert_eq!(stored(&rig).len(), 4);
    // A message whose answer was lost joins with the repeat.
    *rig.fakes.control.fault.lock() = Some(ProposeError::Unknown("lost".into()));
    let late = || Call::post(SEND).token(&shop()).header("idempotency-key", "late").json(&message_in(&id, 9));
    rig.call(late()).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
    let batch = json!({"messages": [message_in(&id, 7), message_in(&id, 8)]});
    post(&rig, &format!("{SEND}/batch?atomic=true"), batch).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
    *rig.fakes.control.fault.lock() = None;
    rig.call(late()).await.expect(202);
    assert_eq!((stored(&rig).len(), transaction(&rig, &id).messages.len()), (7, 4));
    assert!(stored(&rig).iter().all(|(status, _)| *status == Status::Held));
}

#[tokio::test]
async fn one_that_has_not_joined_its_transaction_is_not_to_be_confirmed() {
    let rig = harness().await;
    let id = begin(&rig).await;
    *rig.fakes.control.fault.lock() = Some(ProposeError::Unknown("lost".into()));
    post(&rig, SEND, message_in(&id, 1)).await.expect(504).rejected(code::UNKNOWN_OUTCOME);
    *rig.fakes.control.fault.lock() = None;
    let message = rig.fakes.store.taken.lock()[0].id;
    let shown = rig.call(Call::get(&format!("{SEND}/{message}")).admin()).await.expect(200).json();
    let wait = &shown["waiting_for"];
    let show = format!("message-hub transactions show {}", id.as_str().unwrap());
    assert_eq!((&wait["reason"], &wait["action"]), (&json!("transaction"), &json!(show)));
}

/// Moves a transaction to the archive, as the cluster does a while after its end.
fn archive(harness: &Harness, id: &Value) {
    let ended = transaction(harness, id);
    harness.fakes.store.archive.lock().insert(ended.id.0, hub_core::control::transaction_to_bytes(&ended));
    harness.fakes.control.restore(|mut machine| {
        let forget = TransactionCommand::Drive { term: 1, steps: vec![DriverStep::Forget(ended.id)] };
        let index = machine.state().revision;
        let now = machine.state().clock.plus(RETENTION);
        let commands =
            vec![Submitted { request: RequestId(Uuid::nil()), command: Command::Transaction(forget) }];
        assert_eq!(machine.apply(&Entry { index, term: 1, now, commands }), [Reply::Changed(1)]);
        machine
    });
}

#[tokio::test]
async fn a_repeat_gets_its_first_answer_however_long_the_transaction_is_over() {
    let rig = harness().await;
    rig.fakes.control.apply(RequestId(Uuid::nil()), Command::InitCluster { cluster: 42 });
    let id = post(&rig, ALL, json!({})).await.expect(201).json()["id"].clone();
    let keyed =
        |path: &str, body: &Value| Call::post(path).token(&shop()).header("idempotency-key", "k").json(body);
    let calls =
        [(SEND.to_owned(), message_in(&id, 1)), (at(&id, "/messages"), json!({"messages": [message(2)]}))];
    let mut first = Vec::new();
    for (path, body) in &calls {
        first.push(rig.call(keyed(path, body)).await.expect(202).json());
    }
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    drive(&rig, DriverStep::Settled(id_of(&id)));
    archive(&rig, &id);
    for ((path, body), first) in calls.iter().zip(&first) {
        let again = rig.call(keyed(path, body)).await.expect(202).json();
        assert_eq!((&again["id"], &again["messages"][0]["id"]), (&first["id"], &first["messages"][0]["id"]));
    }
    for (path, body) in &calls {
        let new = Call::post(path).token(&shop()).json(body);
        rig.call(new).await.expect(409).rejected(code::TRANSACTION_NOT_ACTIVE);
    }
    assert_eq!(stored(&rig)[2..], [dropped(), dropped()]);
}

async fn transaction_with_two_messages(rig: &Harness) -> (Value, Vec<String>) {
    let id = post(rig, ALL, json!({})).await.expect(201).json()["id"].clone();
    let mut messages = Vec::new();
    for content in [1, 2] {
        let sent = post(rig, SEND, message_in(&id, content)).await.expect(202).json();
        messages.push(sent["id"].as_str().unwrap().to_owned());
    }
    (id, messages)
}

#[tokio::test]
async fn an_administrator_decides_about_messages_whose_transaction_is_known_nowhere() {
    let rig = harness().await;
    let (id, messages) = transaction_with_two_messages(&rig).await;
    let confirm = || Call::post(&format!("{SEND}/{}/confirm", messages[0]));
    let discard = || Call::post(&format!("{SEND}/{}/discard", messages[1]));
    rig.call(confirm().admin()).await.expect(409).rejected(code::MESSAGE_CONFLICT);
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    drive(&rig, DriverStep::Settled(id_of(&id)));
    archive(&rig, &id);
    rig.call(discard().admin()).await.expect(409).rejected(code::MESSAGE_CONFLICT);

    // A restore or a recovery can lose it.
    rig.fakes.store.archive.lock().clear();
    let shown = rig.call(Call::get(&format!("{SEND}/{}", messages[0])).admin()).await.expect(200).json();
    let wait = &shown["waiting_for"];
    assert_eq!(wait["reason"], "transaction");
    assert_eq!(wait["action"], format!("message-hub messages confirm {}", messages[0]));
    rig.call(confirm().token(&shop())).await.expect(403).rejected(code::SCOPE);
    for _ in 0..2 {
        assert_eq!(rig.call(confirm().admin()).await.expect(200).json()["status"], "pending");
        assert_eq!(rig.call(discard().admin()).await.expect(200).json()["status"], "cancelled");
    }
}

async fn unknown_transactions_finding(harness: &Harness) -> Option<Value> {
    let overview = harness.read("/api/v1/overview").await;
    let mut findings = overview["findings"].as_array().unwrap().iter();
    findings.find(|finding| finding["kind"] == "unknown_transactions").cloned()
}

#[tokio::test]
async fn the_overview_names_messages_whose_transaction_is_known_nowhere_until_each_is_decided() {
    let rig = harness().await;
    let (id, messages) = transaction_with_two_messages(&rig).await;
    post(&rig, &at(&id, "/rollback"), json!({})).await.expect(202);
    drive(&rig, DriverStep::Settled(id_of(&id)));

    rig.fakes.clock.0.fetch_add(61_000, Ordering::SeqCst);
    assert_eq!(unknown_transactions_finding(&rig).await, None, "the control state has it");
    archive(&rig, &id);
    assert_eq!(unknown_transactions_finding(&rig).await, None, "the archive has it");

    rig.fakes.store.archive.lock().clear();
    rig.call(Call::post("/api/v1/cluster/resume").admin()).await.expect(200);
    for (message, left) in messages.iter().zip([2, 1]) {
        let finding = unknown_transactions_finding(&rig).await.unwrap();
        assert_eq!((&finding["messages"], &finding["transactions"]), (&json!(left), &json!([id])));
        assert_eq!(finding["action"], format!("message-hub messages get {message}"));

        rig.call(Call::post(&format!("{SEND}/{message}/discard")).admin()).await.expect(200);
    }
    assert_eq!(unknown_transactions_finding(&rig).await, None);
}

#[tokio::test]
async fn a_transaction_is_aborted_if_its_messages_cannot_be_stored() {
    let rig = harness().await;
    let body = json!({"messages": [message(1)]});
    *rig.fakes.store.fault.lock() =
        Some(|| StoreError::Unavailable { reason: "away".into(), retryable: true });
    post(&rig, ALL, body.clone()).await.expect(503).rejected(code::STORE_UNAVAILABLE);
    let statuses = || -> Vec<_> {
        rig.fakes.control.view().transactions.all().values().map(|one| one.status().into_str()).collect()
    };
    assert_eq!(statuses(), ["aborted"]);
    // With a key, the transaction waits for the repeat.
    let call = || Call::post(ALL).token(&shop()).header("idempotency-key", "k").json(&body);
    rig.call(call()).await.expect(503);
    *rig.fakes.store.fault.lock() = None;
    assert_eq!(rig.call(call()).await.expect(201).json()["status"], "active");
    assert_eq!(statuses(), ["aborted", "active"]);
}

async fn hold(harness: &Harness, body: Value) -> TestResponse {
    post(harness, &format!("{SEND}?hold=true"), body).await
}

#[tokio::test]
async fn only_the_sender_confirms_or_discards_its_message() {
    let rig = harness().await;
    let mut body = message(1);
    body["check"] = json!({"path": "/outbox"});
    body["check_after_seconds"] = json!(5);
    let held = hold(&rig, body.clone()).await.expect(202).json();
    assert_eq!(held["status"], "held");
    let wanted =
        HoldKind::Sender { path: "/outbox".into(), check_at: "2026-11-23T08:55:05.123Z".parse().unwrap() };
    assert_eq!(rig.fakes.store.taken.lock()[0].hold, Some(wanted));
    let say = |id: &Value, what: &str, who: &str| {
        rig.call(Call::post(&format!("{SEND}/{}/{what}", id.as_str().unwrap())).token(who))
    };
    let other = token("stock", &[Scope::MessagesSend]);
    say(&held["id"], "confirm", &other).await.expect(403).rejected(code::FOREIGN_SERVICE);
    for _ in 0..2 {
        assert_eq!(say(&held["id"], "confirm", &shop()).await.expect(200).json()["status"], "pending");
    }
    say(&held["id"], "discard", &shop()).await.expect(409).rejected(code::MESSAGE_CONFLICT);
    let second = hold(&rig, body).await.expect(202).json()["id"].clone();
    for _ in 0..2 {
        assert_eq!(say(&second, "discard", &shop()).await.expect(200).json()["status"], "cancelled");
    }
    say(&second, "confirm", &shop()).await.expect(409).rejected(code::MESSAGE_CONFLICT);
    say(&json!("019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10"), "confirm", &shop())
        .await
        .expect(404)
        .rejected(code::NO_MESSAGE);
}

#[tokio::test]
async fn a_check_or_transaction_id_that_does_not_fit_is_refused() {
    let rig = harness().await;
    let id = begin(&rig).await;
    let with = |more: Value| {
        let mut body = message(1);
        body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        body
    };
    assert_eq!(hold(&rig, message(1)).await.expect(422).pointers(), ["/check"]);
    for (check, pointers) in [
        (json!({"check": {}}), vec!["/check"]),
        (
            json!({"check": {"path": "x"}, "check_after_seconds": 0}),
            vec!["/check_after_seconds", "/check/path"],
        ),
        (json!({"check": {"path": "/x"}, "transaction_id": id}), vec!["/transaction_id"]),
    ] {
        assert_eq!(hold(&rig, with(check.clone())).await.expect(422).pointers(), pointers, "{check}");
    }
    let check = json!({"check": {"path": "/x"}});
    assert_eq!(post(&rig, SEND, with(check.clone())).await.expect(422).pointers(), ["/check"]);
    for more in [check, json!({"transaction_id": id})] {
        let body = json!({"messages": [with(more.clone())]});
        let pointer = format!("/messages/0/{}", more.as_object().unwrap().keys().next().unwrap());
        assert_eq!(post(&rig, &at(&id, "/messages"), body).await.expect(422).pointers(), [pointer]);
    }
    assert_eq!(post(&rig, &at(&id, "/messages"), json!({})).await.expect(422).pointers(), ["/messages"]);
}

#[tokio::test]
async fn each_message_of_a_held_batch_waits_for_its_own_decision() {
    let rig = harness().await;
    let mut held = message(1);
    held["check"] = json!({"path": "/check"});
    let batch = json!({"messages": [held, held, message(2)]});
    let results =
        post(&rig, "/api/v1/messages/batch?hold=true", batch).await.expect(422).json()["results"].take();
    assert_eq!(results[2]["errors"][0]["pointer"], "/check");
    post(&rig, &format!("{SEND}/{}/confirm", results[0]["id"].as_str().unwrap()), json!({}))
        .await
        .expect(200);
    assert_eq!(stored(&rig), [(Status::Pending, None), (Status::Held, None)]);
}

#[tokio::test]
async fn a_dry_run_joins_no_transaction_and_fails_once_it_is_closed() {
    let rig = harness().await;
    let id = post(&rig, ALL, json!({})).await.expect(201).json()["id"].take();
    let path = format!("{SEND}?dry_run=true");
    post(&rig, &path, message_in(&id, 1)).await.expect(204);
    post(&rig, &at(&id, "/rollback"), json!({})).await;
    post(&rig, &path, message_in(&id, 1)).await.rejected(code::TRANSACTION_NOT_ACTIVE);
    assert_eq!(stored(&rig), []);
}

#[tokio::test]
async fn a_repeated_commit_reports_a_lost_message_before_the_leader_has_noticed_the_loss() {
    let rig = harness().await;
    let marked =
        DatabaseCommand::Marked { previous: None, marker: Marker { writer: Uuid::nil(), sequence: 1 } };
    assert_eq!(rig.fakes.control.apply(RequestId(Uuid::nil()), Command::Database(marked)).reply, Reply::Done);
    let (id, messages) = transaction_with_two_messages(&rig).await;
    let commit = async || post(&rig, &at(&id, "/commit"), json!({})).await.json();

    for _ in 0..2 {
        let decided = commit().await;
        assert_eq!(
            (&decided["outcome"], &decided["message_lost"]),
            (&json!("committed"), &Value::Null),
            "{decided}"
        );
    }

    rig.fakes.store.records.lock().remove(&messages[1].parse().unwrap()).unwrap();
    assert_eq!(commit().await["message_lost"], true);
}
