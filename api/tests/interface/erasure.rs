//! Erasure: what goes with a message, what is refused, and what a job would take.

use std::sync::Arc;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, Command, SagaCommand};
use hub_core::error::code;
use hub_core::formats::Formats;
use hub_core::id::{MessageId, RequestId, SagaId};
use hub_core::message::{Fingerprint, Status, Template};
use hub_core::port::{AcceptMode, Clock, IdSource, MessageStore, StoreError, TransactionStore};
use hub_core::publication::Publication;
use hub_core::saga::{Definition, Outcome, Progress, RETENTION, Saga, Step};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fakes::FakeIds;
use crate::harness::{Call, Harness, TestResponse, token};
use crate::sagas::{advance, set_status, start};

async fn harness() -> Harness {
    Harness::with_all_modes(|_| {}).await
}

async fn send(harness: &Harness, target: Value, status: Status) -> MessageId {
    let mut fields = json!({"content": "secret", "metadata": {"note": "secret"}});
    fields.as_object_mut().unwrap().extend(target.as_object().unwrap().clone());
    let id = harness.send("", fields).await.expect(202).json()["id"].as_str().unwrap().parse().unwrap();
    end(harness, id, status);
    id
}

fn end(harness: &Harness, id: MessageId, status: Status) {
    set_status(harness, id, status);
    harness.fakes.store.records.lock().get_mut(&id).unwrap().processed_at = Some(harness.fakes.clock.now());
}

async fn get(harness: &Harness, path: String) -> TestResponse {
    harness.call(Call::get(&format!("/api/v1/{path}")).admin()).await.expect(200)
}

async fn erase(harness: &Harness, path: String) -> TestResponse {
    harness.call(Call::delete(&format!("/api/v1/{path}/content")).admin()).await
}

async fn preview(harness: &Harness, action: &str, filter: Value) -> TestResponse {
    let body = json!({"action": action, "filter": filter, "dry_run": true});
    harness.call(Call::post("/api/v1/messages/jobs").admin().json(&body)).await
}

/// A cancelled publication whose fan-out was cut off, and its copies for `printer` (pending) and `stock`
/// (delivered).
async fn publication(harness: &Harness) -> [MessageId; 3] {
    let fakes = &harness.fakes;
    for service in ["printer", "stock"] {
        let path = format!("/api/v1/topics/orders/subscriptions/{service}");
        harness.call(Call::put(&path).admin()).await.expect(201);
    }
    let id = send(harness, json!({"topic": "orders"}), Status::Cancelled).await;

    let message = fakes.store.records.lock()[&id].message.clone();
    let copies: Vec<_> =
        Publication::new(&message, &fakes.control.view()).copies(fakes.clock.now(), Duration::MAX).collect();
    let ids = [id, copies[0].id, copies[1].id];
    fakes.store.accept(copies, AcceptMode::Always, fakes.clock.instant()).await.unwrap();
    end(harness, ids[2], Status::Delivered);
    ids
}

#[tokio::test]
async fn an_erased_message_shows_no_content_even_if_it_was_cached_and_is_not_sent_again() {
    let harness = harness().await;
    let id = send(&harness, json!({"target_service": "stock"}), Status::Delivered).await;
    assert!(get(&harness, format!("messages/{id}")).await.text().contains("secret"));
    assert!(harness.fakes.cache.kept.lock().contains_key(&id));

    for _ in 0..2 {
        let report = erase(&harness, format!("messages/{id}")).await.expect(200).json();
        assert_eq!(report, json!({"erased": [id], "skipped": []}));
    }

    let shown = get(&harness, format!("messages/{id}")).await;
    assert!(!shown.text().contains("secret"), "{}", shown.text());
    assert_eq!(
        (&shown.json()["status"], &shown.json()["contents_hidden"]),
        (&json!("delivered"), &json!(true))
    );
    assert_eq!(shown.json()["erased_at"], json!(harness.fakes.clock.now()));
    assert!(harness.fakes.store.audits.lock().values().any(|record| &*record.action == "message.erase"));

    harness
        .send(&format!("?resends={id}"), json!({"target_service": "stock"}))
        .await
        .rejected(code::MESSAGE_CONFLICT);
    let resend = preview(&harness, "resend", json!({"ids": [id]})).await.expect(200).json();
    assert_eq!((&resend["matched"], &resend["excluded"][0]["reason"]), (&json!(0), &json!("erased")));
}

#[tokio::test]
async fn a_message_that_may_still_be_delivered_is_not_erased() {
    let harness = harness().await;
    for status in [Status::Pending, Status::Delivering, Status::Retrying, Status::DeadLetter] {
        let id = send(&harness, json!({"target_service": "stock"}), status).await;
        erase(&harness, format!("messages/{id}")).await.rejected(code::MESSAGE_CONFLICT);
        assert!(harness.fakes.store.records.lock()[&id].message.content.contains("secret"));
    }

    let job = preview(&harness, "erase", json!({"service": "stock"})).await.expect(200).json();
    let excluded: Vec<_> = job["excluded"]
        .as_array()
        .unwrap()
        .iter()
        .map(|group| (group["reason"].as_str().unwrap(), group["ids"].as_array().unwrap().len()))
        .collect();
    assert_eq!((&job["matched"], excluded), (&json!(0), vec![("open", 3), ("dead_letter", 1)]));
}

#[tokio::test]
async fn an_erasure_needs_the_admin_scope() {
    let harness = harness().await;
    let id = send(&harness, json!({"target_service": "stock"}), Status::Delivered).await;
    let sender = token("shop", &[Scope::MessagesSend, Scope::MessagesRead, Scope::Transactions]);
    for kind in ["messages", "sagas"] {
        harness.call(Call::delete(&format!("/api/v1/{kind}/{id}/content")).token(&sender)).await.expect(403);
    }
}

#[tokio::test]
async fn a_publication_is_erased_with_its_copies_and_a_repeat_takes_those_that_were_open() {
    let harness = harness().await;
    let [id, open, delivered] = publication(&harness).await;

    let job = preview(&harness, "erase", json!({"service": "orders"})).await.expect(200).json();
    assert_eq!((&job["matched"], &job["excluded"][0]["ids"]), (&json!(2), &json!([open])));

    let report = erase(&harness, format!("messages/{id}")).await.expect(200).json();
    assert_eq!(report, json!({"erased": [id, delivered], "skipped": [{"id": open, "status": "pending"}]}));
    assert!(get(&harness, format!("messages/{open}")).await.text().contains("secret"));

    end(&harness, open, Status::Delivered);
    assert_eq!(erase(&harness, format!("messages/{id}")).await.expect(200).json()["skipped"], json!([]));
    assert!(!get(&harness, "messages".to_owned()).await.text().contains("secret"));
}

#[tokio::test]
async fn a_saga_is_erased_whole_through_any_of_its_messages_once_it_has_ended() {
    let harness = harness().await;
    let fakes = &harness.fakes;
    let id = start(&harness).await;
    let first = fakes.control.view().sagas.get(id).unwrap().current.message;
    advance(&harness, id, Outcome::Delivered).await;
    erase(&harness, format!("messages/{first}")).await.rejected(code::MESSAGE_CONFLICT);
    erase(&harness, format!("sagas/{id}")).await.rejected(code::SAGA_CONFLICT);
    advance(&harness, id, Outcome::Delivered).await;
    let ended = Arc::clone(fakes.control.view().sagas.get(id).unwrap());
    assert!(get(&harness, format!("sagas/{id}")).await.text().contains("secret"));

    let report = erase(&harness, format!("messages/{first}")).await.expect(200).json();
    assert_eq!(report, json!({"erased": [first, ended.current.message], "saga_id": id, "skipped": []}));
    assert!(!format!("{:?}", fakes.control.view().sagas).contains("secret"));
    assert!(!format!("{:?}", fakes.store.records.lock()).contains("secret"));

    // The leader archives the saga as it has read it before the erasure.
    fakes.store.write_archive(vec![ArchiveRow::for_saga(&ended)], fakes.clock.instant()).await.unwrap();
    fakes.control.set_clock(fakes.clock.now().plus(RETENTION));
    fakes.control.apply(RequestId(Uuid::nil()), Command::Saga(SagaCommand::Forget { ids: vec![id] }));
    assert!(fakes.control.view().sagas.get(id).is_none());

    let shown = get(&harness, format!("sagas/{id}")).await;
    assert!(!shown.text().contains("secret") && shown.json()["erased_at"].is_string(), "{}", shown.text());
    assert_eq!(erase(&harness, format!("sagas/{id}")).await.expect(200).json(), report);
    erase(&harness, format!("sagas/{first}")).await.rejected(code::NO_SAGA);
}

#[tokio::test]
async fn a_job_names_an_open_saga_once_even_if_only_a_later_step_matches() {
    let harness = harness().await;
    let fakes = &harness.fakes;
    let id = start(&harness).await;
    let first = fakes
        .control
        .view()
        .sagas
        .get(id)
        .unwrap()
        .message(fakes.clock.now(), Duration::MAX, Formats::NEWEST)
        .unwrap();
    let ids = json!([first.id]);
    fakes.store.accept(vec![first], AcceptMode::Always, fakes.clock.instant()).await.unwrap();

    for service in ["stock", "printer"] {
        let job = preview(&harness, "erase", json!({"service": service})).await.expect(200).json();
        let excluded = &job["excluded"][0];
        assert_eq!((&excluded["reason"], &excluded["ids"]), (&json!("open_saga"), &ids), "{job}");
    }
}

#[tokio::test]
async fn an_erasure_with_an_unknown_outcome_says_so() {
    let harness = harness().await;
    let id = start(&harness).await;
    advance(&harness, id, Outcome::Delivered).await;
    advance(&harness, id, Outcome::Delivered).await;

    *harness.fakes.store.fault.lock() = Some(|| StoreError::Unknown("cut off".to_owned()));
    assert_eq!(erase(&harness, format!("sagas/{id}")).await.json()["outcome"], "unknown");
}

#[tokio::test]
async fn a_job_finds_the_sagas_of_a_customer_in_a_long_archive_without_their_messages() {
    let harness = harness().await;
    let (fakes, ids) = (&harness.fakes, FakeIds::default());
    let now = fakes.clock.now();
    let saga = |number: u32| {
        let action = Template {
            correlation_id: Some(format!("customer-{}", number % 3).into()),
            ..Template::new("shop".parse().unwrap(), "stock".parse().unwrap(), "t", "1")
        };
        let definition = Definition {
            owner: "shop".into(),
            key: None,
            idempotency_key: Some((number.to_string().into(), Fingerprint([1; 16]))),
            timeout_s: 1,
            steps: vec![Step::new("pay".parse().unwrap(), action)],
            on_end: None,
            traceparent: None,
        };
        let started = Saga::start(SagaId(ids.message_id(now).0), Arc::new(definition), now);
        ArchiveRow::for_saga(&Saga { progress: Progress::Completed, ..started })
    };
    fakes.store.write_archive((0..450).map(saga).collect(), fakes.clock.instant()).await.unwrap();

    for (filter, sagas) in [
        (json!({"correlation_id": "customer-1"}), 150),
        (json!({"service": "stock"}), 450),
        (json!({"correlation_id": "customer-1", "sender": "other"}), 0),
        (json!({"created_before": now}), 0),
    ] {
        let job = preview(&harness, "erase", filter).await.expect(200).json();
        assert_eq!((&job["sagas"], &job["more"]), (&json!(sagas), &json!(false)), "{job}");
    }
}

#[tokio::test]
async fn a_filter_that_an_erasure_cannot_keep_is_refused_with_its_field() {
    let harness = harness().await;
    for (action, filter, pointer) in [
        ("erase", json!({}), "/filter"),
        ("erase", json!({"service": "stock", "status": "delivered"}), "/filter/status"),
        ("erase", json!({"http_status": 500}), "/filter/http_status"),
        ("erase", json!({"ids": [Uuid::nil()]}), "/filter/ids"),
        ("erase", json!({"correlation_id": ""}), "/filter/correlation_id"),
        ("cancel", json!({"correlation_id": "c"}), "/filter/correlation_id"),
    ] {
        assert_eq!(preview(&harness, action, filter).await.expect(422).pointers(), [pointer]);
    }
}

#[tokio::test]
async fn an_erasure_takes_the_resends_of_a_message_and_a_repeat_takes_those_that_were_open() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let send = async |resent_from: &Value, status: Status| {
        let fields = json!({"target_service": "stock", "metadata": {"resent_from": resent_from}});
        let id = harness.send("", fields).await.expect(202).json()["id"].clone();
        harness.fakes.store.records.lock().get_mut(&id.as_str().unwrap().parse().unwrap()).unwrap().status =
            status;
        id
    };
    let original = send(&json!(""), Status::Delivered).await;
    let resent = send(&original, Status::Delivered).await;
    let between = send(&original, Status::Delivered).await;
    let open = send(&between, Status::Pending).await;
    send(&json!("another"), Status::Delivered).await;

    let path = format!("/api/v1/messages/{}/content", original.as_str().unwrap());
    let report = harness.call(Call::delete(&path).admin()).await.expect(200).json();

    let skipped = json!([{"id": open, "status": "pending"}, {"id": between, "status": "delivered"}]);
    assert_eq!(report, json!({"erased": [original, resent], "skipped": skipped}));

    harness.fakes.store.records.lock().values_mut().for_each(|record| record.status = Status::Delivered);
    let repeat = harness.call(Call::delete(&path).admin()).await.expect(200).json();

    assert!(repeat["erased"].as_array().unwrap().ends_with(&[between, open]), "{repeat}");
}

#[tokio::test]
async fn a_damaged_message_is_reported_by_jobs_and_is_not_taken_for_erased() {
    let harness = harness().await;
    let earlier = send(&harness, json!({"target_service": "stock"}), Status::Delivered).await;
    let damaged = send(&harness, json!({"target_service": "stock"}), Status::Delivered).await;
    *harness.fakes.store.damaged.lock() = Some(damaged);

    for (action, filter) in [("erase", json!({"service": "stock"})), ("resend", json!({"ids": [damaged]}))] {
        let job = preview(&harness, action, filter).await.expect(200).json();
        assert_eq!(job["excluded"][0]["reason"], "damaged", "{job}");
        assert_eq!(job["excluded"][0]["ids"], json!([damaged]), "{job}");
    }

    let refusal = erase(&harness, format!("messages/{damaged}")).await.rejected(code::MESSAGE_CONFLICT);
    assert!(refusal.text().contains("damaged"), "{}", refusal.text());

    let report = erase(&harness, format!("messages/{earlier}")).await.expect(200).json();
    assert_eq!(report["resends_searched_to"], json!(damaged.time()), "it may be a resend");
}

#[tokio::test]
async fn an_erasure_removes_the_ordering_key() {
    let harness = harness().await;
    let fields = json!({"target_service": "stock", "ordering_key": "account-42"});
    let id = send(&harness, fields, Status::Delivered).await;
    assert!(get(&harness, format!("messages/{id}")).await.text().contains("account-42"));

    erase(&harness, format!("messages/{id}")).await.expect(200);

    assert!(!get(&harness, format!("messages/{id}")).await.text().contains("account-42"));
}
