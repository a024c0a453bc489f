//! Sagas: definitions, repeats, rights, and the decisions of operators. The tests stand in for the driver.

use std::sync::Arc;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, Command, SagaCommand};
use hub_core::error::code;
use hub_core::formats::Formats;
use hub_core::id::{MessageId, RequestId, SagaId};
use hub_core::message::Status;
use hub_core::port::{AcceptMode, Clock, MessageStore, TransactionStore};
use hub_core::saga::{Outcome, RETENTION, Report, Saga};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::harness::{Call, Harness, TestResponse, token};

const SAGAS: &str = "/api/v1/sagas";

fn owner() -> String {
    token("shop", &[Scope::Transactions, Scope::MessagesSend])
}

fn definition() -> Value {
    let message = json!({"message_type": "t", "content": "secret"});
    json!({"steps": [
        {"name": "pay", "target_service": "stock", "action": message, "compensation": message},
        {"name": "ship", "target_service": "printer", "action": message, "pivot": true},
    ]})
}

async fn post(harness: &Harness, body: &Value) -> TestResponse {
    harness.call(Call::post(SAGAS).token(&owner()).header("idempotency-key", "order-7").json(body)).await
}

pub async fn start(harness: &Harness) -> SagaId {
    post(harness, &definition()).await.expect(202).json()["id"].as_str().unwrap().parse().unwrap()
}

pub fn saga(harness: &Harness, id: SagaId) -> Arc<Saga> {
    harness.fakes.control.view().sagas.get(id).unwrap().clone()
}

pub fn set_status(harness: &Harness, message: MessageId, status: Status) {
    harness.fakes.store.records.lock().get_mut(&message).unwrap().status = status;
}

/// Stores the current message, and reports that it was delivered or is a dead letter.
pub async fn advance(harness: &Harness, id: SagaId, outcome: Outcome) {
    let fakes = &harness.fakes;
    let new = saga(harness, id).message(fakes.clock.now(), Duration::MAX, Formats::NEWEST).unwrap();
    let message = new.id;
    fakes.store.accept(vec![new], AcceptMode::Always, fakes.clock.instant()).await.unwrap();
    set_status(
        harness,
        message,
        if outcome == Outcome::Delivered { Status::Delivered } else { Status::DeadLetter },
    );
    let report = Report { reply: Some(r#""secret""#.into()), ..outcome.into() };
    fakes.control.apply(RequestId(Uuid::nil()), Command::Saga(SagaCommand::Advance { id, message, report }));
}

pub async fn stuck_at_pivot(harness: &Harness) -> SagaId {
    let id = start(harness).await;
    advance(harness, id, Outcome::Delivered).await;
    advance(harness, id, Outcome::Failed).await;
    id
}

fn resolve(id: SagaId, outcome: &str, step: &str) -> Call {
    Call::post(&format!("{SAGAS}/{id}/resolve"))
        .admin()
        .json(&json!({"outcome": outcome, "step": step, "note": "checked"}))
}

#[tokio::test]
async fn a_definition_that_cannot_work_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (pointer, value) in [
        ("/steps", json!([])),
        ("/timeout_seconds", json!(0)),
        ("/steps/1/name", json!("pay")),
        ("/steps/0/name", json!("Pay now")),
        ("/steps/0/target_service", json!("nobody")),
        ("/steps/0/target_service", json!("orders")),
        ("/steps/0/action", json!("charge")),
        ("/steps/0/compensate", json!({})),
        ("/steps/0/action/ttl_seconds", json!(5)),
        ("/steps/0/compensation/message_type", Value::Null),
        ("/steps/1/compensation", json!({"message_type": "t", "content": 1})),
        ("/steps/1/wait", json!({"timeout_seconds": 60})),
        ("/steps/0/wait", json!(60)),
        ("/steps/0/action", Value::Null),
        ("/key", json!("")),
        ("/key", json!(7)),
    ] {
        let mut body = definition();
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        body.pointer_mut(parent).unwrap()[field] = value;
        assert_eq!(post(&harness, &body).await.expect(422).pointers(), [pointer]);
    }
    post(&harness, &json!("x".repeat(64 << 10))).await.rejected(code::TOO_LARGE);
    assert!(harness.fakes.control.view().sagas.open().is_empty());
}

/// A step with a compensation, followed by one without for each of these values of `pivot`.
fn ending_with(pivots: &[Option<bool>]) -> Value {
    let mut steps = vec![definition()["steps"][0].take()];
    for (index, pivot) in pivots.iter().enumerate() {
        let action = json!({"message_type": "t", "content": 1});
        let mut step = json!({"name": format!("s{index}"), "target_service": "printer", "action": action});
        if let Some(pivot) = pivot {
            step["pivot"] = json!(pivot);
        }
        steps.push(step);
    }
    json!({"steps": steps})
}

#[tokio::test]
async fn a_last_step_without_a_compensation_is_not_compensated_unless_it_declines_to_be_the_pivot() {
    for (pivot, status, abort) in [(None, "stuck", 409), (Some(false), "compensating", 200)] {
        let harness = Harness::with_all_modes(|_| {}).await;
        let started = post(&harness, &ending_with(&[pivot])).await.expect(202).json();
        assert_eq!(started["steps"][1]["pivot"], pivot.is_none());
        let id = started["id"].as_str().unwrap().parse().unwrap();

        advance(&harness, id, Outcome::Delivered).await;
        advance(&harness, id, Outcome::Failed).await;

        harness.call(Call::post(&format!("{SAGAS}/{id}/abort")).token(&owner())).await.expect(abort);
        assert_eq!(saga(&harness, id).status().into_str(), status);
    }
}

#[tokio::test]
async fn several_last_steps_without_a_compensation_must_say_which_is_the_pivot() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let start = async |pivots: [Option<bool>; 2]| {
        harness.call(Call::post(SAGAS).token(&owner()).json(&ending_with(&pivots))).await
    };

    assert_eq!(start([None, None]).await.expect(422).pointers(), ["/steps/1/pivot"]);
    assert_eq!(start([Some(false), None]).await.expect(422).pointers(), ["/steps/2/pivot"]);
    start([None, Some(true)]).await.expect(202);
    start([Some(false), Some(false)]).await.expect(202);
}

#[tokio::test]
async fn a_key_finds_its_saga_in_the_archive_and_after_its_service_is_gone() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let fakes = &harness.fakes;
    let id = stuck_at_pivot(&harness).await;
    assert_eq!(start(&harness).await, id);
    let ended = harness.call(resolve(id, "done", "ship")).await.expect(200).json();
    fakes
        .store
        .write_archive(vec![ArchiveRow::for_saga(&saga(&harness, id))], fakes.clock.instant())
        .await
        .unwrap();
    fakes.control.set_clock(fakes.clock.now().plus(RETENTION));
    fakes.control.apply(RequestId(Uuid::nil()), Command::Saga(SagaCommand::Forget { ids: vec![id] }));
    assert!(fakes.control.view().sagas.get(id).is_none());
    harness.call(Call::delete("/api/v1/services/stock").admin()).await.expect(204);

    let repeat = post(&harness, &definition()).await.expect(200);
    assert_eq!((repeat.header("idempotent-replayed"), repeat.json()), (Some("true"), ended));
    post(&harness, &json!({"steps": []})).await.rejected(code::KEY_REUSED);
    for action in ["abort", "retry"] {
        harness
            .call(Call::post(&format!("{SAGAS}/{id}/{action}")).admin())
            .await
            .rejected(code::SAGA_CONFLICT);
    }
    let rows: Vec<Uuid> = fakes.store.archive.lock().keys().copied().collect();
    for row in rows {
        harness
            .call(Call::get(&format!("/api/v1/transactions/{row}")).admin())
            .await
            .rejected(code::NO_TRANSACTION);
        harness.call(Call::get(&format!("{SAGAS}/{row}")).admin()).await.expect(if row == id.0 {
            200
        } else {
            404
        });
    }
}

#[tokio::test]
async fn only_its_owner_and_operators_see_a_saga_and_only_operators_move_it_on() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let path = format!("{SAGAS}/{}", stuck_at_pivot(&harness).await);
    let other = token("stock", &[Scope::Transactions]);
    harness.call(Call::get(&path).token(&other)).await.rejected(code::NO_SAGA);
    harness.call(Call::post(&format!("{path}/abort")).token(&other)).await.rejected(code::NO_SAGA);
    assert_eq!(harness.call(Call::get(SAGAS).token(&other)).await.json()["items"], json!([]));
    harness.call(Call::post(SAGAS).token(&other).json(&definition())).await.rejected(code::SCOPE);
    harness.call(Call::post(&format!("{path}/retry")).token(&owner())).await.rejected(code::SCOPE);
    for (token, sees_contents) in [(owner(), true), (token("ops", &[Scope::ClusterAdmin]), false)] {
        assert_eq!(
            harness.call(Call::get(&path).token(&token)).await.expect(200).text().contains("secret"),
            sees_contents
        );
    }
    let mut foreign = definition();
    foreign["sender_service"] = "stock".into();
    harness.call(Call::post(SAGAS).token(&owner()).json(&foreign)).await.rejected(code::FOREIGN_SERVICE);
}

#[tokio::test]
async fn a_stuck_saga_is_a_finding_until_a_retry_discards_its_dead_letter() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = stuck_at_pivot(&harness).await;
    let dead_letter = saga(&harness, id).current.message;
    let is_shown =
        async |path| harness.call(Call::get(path).admin()).await.expect(200).text().contains(&id.to_string());
    assert!(is_shown("/api/v1/overview").await && is_shown("/api/v1/sagas?status=stuck").await);
    harness.call(Call::post(&format!("{SAGAS}/{id}/retry")).admin()).await.expect(200);
    assert!(!is_shown("/api/v1/overview").await && !is_shown("/api/v1/sagas?status=stuck").await);
    assert_eq!(harness.fakes.store.records.lock()[&dead_letter].status, Status::Discarded);
}

#[tokio::test]
async fn a_restored_saga_is_retried_only_with_the_confirmation_that_no_step_was_undone() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = start(&harness).await;
    harness.fakes.control.apply(RequestId(Uuid::nil()), Command::Saga(SagaCommand::MarkRestored));
    let stuck = saga(&harness, id);
    let retry = || Call::post(&format!("{SAGAS}/{id}/retry")).admin();

    for call in [retry(), retry().json(&json!({"nothing_undone": false}))] {
        harness.call(call).await.rejected(code::SAGA_RETRY_UNCONFIRMED);
    }
    assert_eq!(saga(&harness, id), stuck);
    let shown = harness.call(Call::get(&format!("{SAGAS}/{id}")).admin()).await.expect(200).json();
    assert_eq!(shown["waiting_for"]["action"], format!("message-hub sagas retry {id} --nothing-undone"));

    let retried = harness.call(retry().json(&json!({"nothing_undone": true}))).await.expect(200);
    assert_eq!(retried.json()["status"], "running");
}

#[tokio::test]
async fn a_saga_says_that_it_waits_for_a_circuit_breaker() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let force_open = Call::post("/api/v1/circuit-breakers/stock/force-open");
    harness.call(force_open.admin().json(&json!({"reason": "outage"}))).await.expect(200);
    let started = post(&harness, &definition()).await.expect(202).json();
    assert_eq!(started["waiting_for"]["reason"], "circuit_breaker");
}

#[tokio::test]
async fn a_pivot_is_not_resolved_as_failed_while_a_replay_may_deliver_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = stuck_at_pivot(&harness).await;
    let pivot = saga(&harness, id).current.message;
    for (status, response) in [(Status::Delivering, 409), (Status::Delivered, 409), (Status::Pending, 200)] {
        set_status(&harness, pivot, status);
        harness.call(resolve(id, "failed", "ship")).await.expect(response);
    }
    assert_eq!(harness.fakes.store.records.lock()[&pivot].status, Status::Cancelled);
}

#[tokio::test]
async fn a_repeated_or_stale_resolution_does_not_resolve_the_next_step() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = stuck_at_pivot(&harness).await;
    let first = || resolve(id, "failed", "ship").header("idempotency-key", "k");
    harness.call(first()).await.expect(200);
    advance(&harness, id, Outcome::Failed).await;
    let stuck = saga(&harness, id);
    harness.call(first()).await.expect(200);
    harness.call(resolve(id, "done", "ship")).await.rejected(code::SAGA_CONFLICT);
    harness.call(resolve(id, "failed", "pay")).await.rejected(code::SAGA_CONFLICT);
    assert_eq!(saga(&harness, id), stuck);
    assert_eq!(harness.fakes.store.records.lock()[&stuck.current.message].status, Status::DeadLetter);
}

#[tokio::test]
async fn resolving_a_pivot_as_failed_changes_nothing_if_it_was_cancelled_unsent() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = start(&harness).await;
    advance(&harness, id, Outcome::Delivered).await;
    advance(&harness, id, Outcome::NotSent).await;
    let compensating = saga(&harness, id);

    assert_eq!(
        harness.call(resolve(id, "failed", "ship")).await.expect(200).json()["status"],
        "compensating"
    );
    harness.call(resolve(id, "done", "ship")).await.rejected(code::SAGA_CONFLICT);
    harness.call(resolve(id, "failed", "pay")).await.rejected(code::SAGA_CONFLICT);
    assert_eq!(saga(&harness, id), compensating);
}

async fn post_with_end(harness: &Harness, sender: &str, on_end: Value) -> TestResponse {
    let mut body = definition();
    body["on_end"] = on_end;
    let token = token(sender, &[Scope::Transactions, Scope::MessagesSend]);
    harness.call(Call::post(SAGAS).token(&token).json(&body)).await
}

#[tokio::test]
async fn an_end_message_that_cannot_work_is_refused_at_the_start() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let too_deep = (0..200).fold(json!(1), |inner, _| json!([inner]));
    for (sender, on_end, pointer) in [
        ("unregistered", json!({"message_type": "t"}), "/on_end"),
        ("stock", json!("t"), "/on_end"),
        ("stock", json!({"message_type": ""}), "/on_end/message_type"),
        ("stock", json!({"message_type": "t", "content": 1}), "/on_end/content"),
        ("stock", json!({"message_type": "t", "context": too_deep}), "/on_end/context"),
    ] {
        assert_eq!(post_with_end(&harness, sender, on_end).await.expect(422).pointers(), [pointer]);
    }
}

#[tokio::test]
async fn an_erasure_waits_until_the_end_message_is_stored_and_then_includes_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let fakes = &harness.fakes;
    let started = post_with_end(&harness, "stock", json!({"message_type": "t", "context": "secret"})).await;
    let id = started.expect(202).json()["id"].as_str().unwrap().parse().unwrap();
    advance(&harness, id, Outcome::Delivered).await;
    advance(&harness, id, Outcome::Delivered).await;
    let erase = async || {
        harness.call(Call::delete(&format!("{SAGAS}/{id}/content")).admin()).await.expect(200).json()
    };

    let too_early = erase().await;
    let end = saga(&harness, id).end_message(fakes.clock.now(), Duration::MAX, Formats::NEWEST).unwrap();
    assert_eq!(too_early, json!({"erased": [], "skipped": [{"id": end.id, "status": "pending"}]}));

    fakes.store.accept(vec![end.clone()], AcceptMode::Always, fakes.clock.instant()).await.unwrap();
    set_status(&harness, end.id, Status::Delivered);
    // A copy would have the replies, too, and the erasure would not find it.
    let copy = json!({"sender_service": "stock", "target_service": "stock"});
    harness.send(&format!("?resends={}", end.id), copy).await.rejected(code::MESSAGE_CONFLICT);

    assert_eq!(erase().await["erased"][2], json!(end.id));
    assert!(!format!("{:?}", saga(&harness, id)).contains("secret"));
}
