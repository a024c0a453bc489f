//! Sagas that wait: keys, signals, aborts by key, and who may do what. The tests stand in for the driver.

use std::sync::atomic::Ordering;
use std::time::Duration;

use hub_core::access::Scope;
use hub_core::control::{ArchiveRow, Command, SagaCommand};
use hub_core::error::code;
use hub_core::formats::Formats;
use hub_core::id::{RequestId, SagaId};
use hub_core::port::{AcceptMode, Clock, MessageStore, TransactionStore};
use hub_core::saga::{Outcome, RETENTION, Report};
use jsonwebtoken::{EncodingKey, Header};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, SECRET, TestResponse, token};
use crate::sagas::{advance, saga};

fn shop() -> String {
    token("shop", &[Scope::Transactions, Scope::MessagesSend])
}

fn manager_of(service: &str) -> String {
    let claims = json!({"sub": "ada", "exp": NOW_MS, "manages": [service]});
    jsonwebtoken::encode(&Header::default(), &claims, &EncodingKey::from_secret(SECRET).unwrap()).unwrap()
}

/// `printer` pays and `stock` ships.
fn checkout() -> Value {
    let message = json!({"message_type": "t", "content": "secret"});
    json!({"key": "order-7", "steps": [
        {"name": "pay", "target_service": "printer", "action": message, "wait": {"timeout_seconds": 60}},
        {"name": "approve", "wait": {"timeout_seconds": 60}},
        {"name": "ship", "target_service": "stock", "action": message, "pivot": true},
    ]})
}

fn post(path: &str, body: Value) -> Call {
    Call::post(&format!("/api/v1/sagas{path}")).json(&body)
}

async fn as_shop(harness: &Harness, call: Call) -> TestResponse {
    harness.call(call.token(&shop())).await
}

async fn start(harness: &Harness) -> SagaId {
    as_shop(harness, post("", checkout())).await.expect(202).json()["id"].as_str().unwrap().parse().unwrap()
}

/// A checkout that waits at `pay`.
async fn waiting(harness: &Harness) -> SagaId {
    let id = start(harness).await;
    advance(harness, id, Outcome::Delivered).await;
    id
}

async fn at_pivot(harness: &Harness) -> SagaId {
    let id = waiting(harness).await;
    for step in ["pay", "approve"] {
        as_shop(harness, post(&format!("/{id}/signal"), json!({"step": step}))).await.expect(200);
    }
    id
}

async fn abort_by_key(harness: &Harness, idempotency_key: &str) -> TestResponse {
    as_shop(harness, post("/abort", json!({"key": "order-7"})).header("idempotency-key", idempotency_key))
        .await
}

/// Leaves an ended saga only in the archive.
async fn archive(harness: &Harness, id: SagaId) {
    let (fakes, saga) = (&harness.fakes, saga(harness, id));
    fakes.store.write_archive(vec![ArchiveRow::for_saga(&saga)], fakes.clock.instant()).await.unwrap();
    fakes.control.set_clock(saga.updated_at.plus(RETENTION));
    harness.apply(Command::Saga(SagaCommand::Forget { ids: vec![id] }));
    assert!(fakes.control.view().sagas.get(id).is_none());
}

#[tokio::test]
async fn a_waiting_saga_is_running_shows_its_deadline_and_is_no_finding() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;

    let shown = harness.read(&format!("/api/v1/sagas/{id}")).await;
    let until = json!(saga(&harness, id).waits_until().unwrap());
    assert_eq!(
        [&shown["status"], &shown["waiting_for"]["reason"], &shown["steps"][0]["status"]],
        ["running", "signal", "waiting"]
    );
    assert_eq!([&shown["waiting_for"]["until"], &shown["steps"][0]["wait"]["until"]], [&until; 2]);
    assert_eq!(
        (&shown["steps"][1]["target_service"], &shown["steps"][1]["messages"]),
        (&json!("shop"), &json!([]))
    );

    assert_eq!(harness.read("/api/v1/sagas?waiting=true").await["items"][0]["waiting_until"], until);
    assert!(!harness.read("/api/v1/overview").await.to_string().contains("saga"));
}

#[tokio::test]
async fn a_signal_that_cannot_work_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;

    for (body, pointer) in [
        (json!({}), "/step"),
        (json!({"step": "ship"}), "/step"),
        (json!({"step": "typo"}), "/step"),
        (json!({"step": "pay", "value": 1, "reject": "no"}), "/reject"),
        (json!({"step": "pay", "reject": ""}), "/reject"),
        (json!({"step": "pay", "value": "x".repeat(4_095)}), "/value"),
    ] {
        assert_eq!(as_shop(&harness, post(&format!("/{id}/signal"), body)).await.pointers(), [pointer]);
    }
    assert!(saga(&harness, id).signals.is_empty());
}

#[tokio::test]
async fn the_same_signal_gets_200_however_it_is_written_and_another_gets_409() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;
    let signal = |value: &str| {
        Call::post(&format!("/api/v1/sagas/{id}/signal"))
            .text(format!(r#"{{"step": "pay", "value": {value}}}"#))
    };

    for value in [r#"{"a": 1, "b": 2}"#, r#"{"b":2,"a":1}"#] {
        let shown = as_shop(&harness, signal(value)).await.expect(200).json();
        assert_eq!(
            (&shown["step"], &shown["steps"][0]["signal"]["value"]),
            (&json!("approve"), &json!({"a": 1, "b": 2}))
        );
    }

    let other = as_shop(&harness, signal("3")).await.rejected(code::SIGNAL_CONFLICT);
    assert_eq!(other.json()["saga_status"], "running");
}

#[tokio::test]
async fn a_late_signal_shows_on_the_archived_saga_and_in_a_metric() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;
    harness.call(post(&format!("/{id}/expire"), json!({"step": "pay"})).admin()).await.expect(200);
    archive(&harness, id).await;

    let late = as_shop(&harness, post("/signal", json!({"key": "order-7", "step": "pay"}))).await;

    assert_eq!(late.rejected(code::SIGNAL_LATE).json()["saga_status"], "compensated");
    let shown = harness.read(&format!("/api/v1/sagas/{id}")).await;
    assert_eq!([&shown["cause"], &shown["steps"][0]["late_signal"]["by"]], ["timeout", "shop"]);
    assert_eq!(harness.hub.metrics().late_signals.get(), 1);
}

#[tokio::test]
async fn a_completed_saga_holds_its_key_from_the_archive_until_it_is_erased() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = at_pivot(&harness).await;
    advance(&harness, id, Outcome::Delivered).await;
    archive(&harness, id).await;

    let held = as_shop(&harness, post("", checkout())).await.rejected(code::SAGA_KEY_HELD).json();
    assert_eq!((&held["saga_id"], &held["saga_status"]), (&json!(id), &json!("completed")));

    harness.call(Call::delete(&format!("/api/v1/sagas/{id}/content")).admin()).await.expect(200);
    assert_eq!(harness.read("/api/v1/sagas?key=order-7").await["items"], json!([]));
    start(&harness).await;
}

#[tokio::test]
async fn a_start_learns_whether_the_holder_of_its_key_does_the_same() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let mut other = checkout();
    other["steps"][0]["action"]["content"] = json!("another cart");
    let equal = async |body: &Value| {
        let call = post("", body.clone()).header("hub-correlation-id", "second-click");
        as_shop(&harness, call).await.rejected(code::SAGA_KEY_HELD).json()["saga_equal"] == true
    };

    let id = at_pivot(&harness).await;
    assert_eq!([equal(&checkout()).await, equal(&other).await], [true, false]);

    advance(&harness, id, Outcome::Delivered).await;
    archive(&harness, id).await;
    assert_eq!([equal(&checkout()).await, equal(&other).await], [true, false]);
}

#[tokio::test]
async fn only_the_service_that_compensates_a_step_learns_that_from_its_late_signal() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let mut body = checkout();
    body["steps"][0]["compensation"] = json!({"message_type": "t", "content": null});
    let id: SagaId =
        as_shop(&harness, post("", body)).await.expect(202).json()["id"].as_str().unwrap().parse().unwrap();
    advance(&harness, id, Outcome::Delivered).await;
    abort_by_key(&harness, "cancel").await.expect(200);

    for (service, step, expected) in
        [("printer", "pay", json!("printer")), ("shop", "pay", Value::Null), ("shop", "approve", Value::Null)]
    {
        let call = post(&format!("/{id}/signal"), json!({"step": step}));
        let late = harness.call(call.token(&token(service, &[Scope::MessagesSend]))).await;
        assert_eq!(late.rejected(code::SIGNAL_LATE).json()["compensated_by"], expected, "{service} {step}");
    }
}

#[tokio::test]
async fn a_start_learns_that_the_holder_of_its_key_is_about_to_compensate() {
    let harness = Harness::with_all_modes(|_| {}).await;
    start(&harness).await;
    let held = async || as_shop(&harness, post("", checkout())).await.rejected(code::SAGA_KEY_HELD).json();
    assert_eq!(held().await["saga_compensating"], Value::Null);

    abort_by_key(&harness, "cancel").await.expect(200);

    assert_eq!(held().await["saga_compensating"], true);
}

#[tokio::test]
async fn a_repeated_abort_or_signal_never_reaches_the_next_saga_of_its_key() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let approve =
        || post("/signal", json!({"key": "order-7", "step": "approve"})).header("idempotency-key", "yes");
    let first = waiting(&harness).await;
    as_shop(&harness, approve()).await.expect(200);
    abort_by_key(&harness, "cancel").await.expect(200);
    archive(&harness, first).await;
    let second = waiting(&harness).await;
    let untouched = saga(&harness, second);

    assert_eq!(as_shop(&harness, approve()).await.expect(200).json()["id"], json!(first));
    assert_eq!(abort_by_key(&harness, "cancel").await.expect(200).json()["id"], json!(first));

    assert_eq!(saga(&harness, second), untouched);
    assert_eq!(abort_by_key(&harness, "cancel again").await.expect(200).json()["id"], json!(second));
}

#[tokio::test]
async fn the_sagas_of_a_key_are_listed_newest_first_across_pages_of_the_archive() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let mut ids = Vec::new();
    for number in 0..20 {
        ids.insert(0, waiting(&harness).await);
        abort_by_key(&harness, &number.to_string()).await.expect(200);
        archive(&harness, ids[0]).await;
    }
    ids.insert(0, start(&harness).await);

    for query in ["key=order-7", "key=order-7&sender_service=shop"] {
        let first = harness.read(&format!("/api/v1/sagas?{query}&limit=3")).await;
        let cursor = first["next_cursor"].as_str().unwrap();
        let rest = harness.read(&format!("/api/v1/sagas?{query}&cursor={cursor}")).await;

        let items = [first, rest].into_iter().flat_map(|page| page["items"].as_array().unwrap().clone());
        assert_eq!(json!(items.map(|item| item["id"].clone()).collect::<Vec<_>>()), json!(ids));
    }
    assert_eq!(harness.read("/api/v1/sagas?key=order-7&sender_service=stock").await["items"], json!([]));
}

#[tokio::test]
async fn each_caller_reads_signals_and_aborts_only_as_far_as_its_part_in_the_saga_goes() {
    let mut checkout = checkout();
    checkout["sender_service"] = "shop".into();

    // To read, to signal `pay` and `approve`, and to abort; then whether it is shown contents.
    for (caller, token, statuses, sees_contents) in [
        ("the sender, which has not started it", shop(), [200, 200, 200, 200], true),
        ("the sender's manager", manager_of("shop"), [200, 200, 200, 200], false),
        ("the manager of the sender and of all targets", manager_of("*"), [200, 200, 200, 200], true),
        ("the target of pay", token("printer", &[Scope::MessagesSend]), [403, 200, 403, 403], false),
        ("its manager", manager_of("printer"), [200, 200, 403, 403], false),
        ("another service", token("blog", &[Scope::MessagesSend, Scope::Transactions]), [404; 4], false),
        ("another manager", manager_of("blog"), [404; 4], false),
    ] {
        let harness = Harness::with_all_modes(|_| {}).await;
        let started = harness.call(post("", checkout.clone()).admin()).await.expect(202).json();
        let id = started["id"].as_str().unwrap();
        let signal = |step| post(&format!("/{id}/signal"), json!({"step": step, "value": "secret"}));
        let path = format!("/api/v1/sagas/{id}");

        let mut responses = Vec::new();
        for call in [Call::get(&path), signal("pay"), signal("approve"), Call::post(&format!("{path}/abort"))]
        {
            responses.push(harness.call(call.token(&token)).await);
        }

        assert_eq!(
            responses.iter().map(|response| response.status.as_u16()).collect::<Vec<_>>(),
            statuses,
            "{caller}"
        );
        assert_eq!(
            responses.iter().any(|response| response.text().contains("secret")),
            sees_contents,
            "{caller}"
        );
    }
}

#[tokio::test]
async fn the_signal_of_a_person_is_audited_and_that_of_a_service_is_not() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;
    let signal = |step| post(&format!("/{id}/signal"), json!({"step": step}));

    as_shop(&harness, signal("pay")).await.expect(200);
    assert!(harness.audit_targets("saga.signal").is_empty());

    harness.call(signal("approve").token(&manager_of("shop"))).await.expect(200);
    assert_eq!(harness.audit_targets("saga.signal"), [id.to_string()]);
}

#[tokio::test(start_paused = true)]
async fn an_abort_at_the_pivot_responds_with_what_the_leader_has_found() {
    for (is_withdrawn, status) in [(Some(true), 200), (Some(false), 409), (None, 202)] {
        let harness = Harness::with_all_modes(|_| {}).await;
        let id = at_pivot(&harness).await;
        let message = saga(&harness, id).current.message;

        let leader = async {
            while !saga(&harness, id).is_abort_pending {
                tokio::task::yield_now().await;
            }
            let command = |is_withdrawn| match is_withdrawn {
                true => SagaCommand::Advance { id, message, report: Outcome::NotSent.into() },
                false => SagaCommand::RefuseAbort { id, message },
            };
            is_withdrawn.map(|is_withdrawn| harness.apply(Command::Saga(command(is_withdrawn))))
        };
        let (response, _) = tokio::join!(abort_by_key(&harness, "cancel"), leader);

        assert_eq!(response.expect(status).json()["cause"] == "aborted", status == 200);
    }
}

#[tokio::test]
async fn after_a_restore_the_senders_abort_is_stored_for_an_operator_and_no_retry_passes_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;
    let as_operator =
        async |action| harness.call(Call::post(&format!("/api/v1/sagas/{id}/{action}")).admin()).await;
    harness.apply(Command::Saga(SagaCommand::MarkRestored));

    assert_eq!(abort_by_key(&harness, "cancel").await.expect(202).json()["status"], "stuck");

    assert_eq!(harness.read("/api/v1/sagas?waiting=true").await["items"], json!([]));
    as_operator("retry").await.rejected(code::SAGA_CONFLICT);
    assert_eq!(as_operator("abort").await.expect(200).json()["status"], "compensated");
}

#[tokio::test]
async fn a_held_key_and_a_late_signal_are_not_reported_as_refused_work() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = waiting(&harness).await;
    let signal = |step| post(&format!("/{id}/signal"), json!({"step": step}));
    let has_refusals = async || harness.read("/api/v1/overview").await.to_string().contains("HUB-");

    as_shop(&harness, post("", checkout())).await.rejected(code::SAGA_KEY_HELD);
    abort_by_key(&harness, "cancel").await.expect(200);
    as_shop(&harness, signal("pay")).await.rejected(code::SIGNAL_LATE);
    assert!(!has_refusals().await);

    as_shop(&harness, signal("typo")).await.expect(422);
    assert!(has_refusals().await);
}

#[tokio::test]
async fn a_stuck_saga_is_in_the_overview_of_its_own_managers_only() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = at_pivot(&harness).await;
    advance(&harness, id, Outcome::Failed).await;

    for (service, is_shown) in [("shop", true), ("stock", true), ("blog", false)] {
        let overview =
            harness.call(Call::get("/api/v1/overview").token(&manager_of(service))).await.expect(200);
        assert_eq!(overview.text().contains(&id.to_string()), is_shown, "{service}");
    }
}

#[tokio::test]
async fn a_manager_is_offered_the_replay_of_a_stuck_saga_only_at_its_own_service() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = at_pivot(&harness).await;
    advance(&harness, id, Outcome::Failed).await;
    let stuck = saga(&harness, id);
    let replay = format!("message-hub dead-letters replay {}", stuck.current.message);

    for (service, action) in [(stuck.step().unwrap().target.as_str(), json!(replay)), ("shop", Value::Null)] {
        let call = Call::get(&format!("/api/v1/sagas/{id}")).token(&manager_of(service));
        assert_eq!(harness.call(call).await.expect(200).json()["waiting_for"]["action"], action, "{service}");
    }
}

/// Lets `printer` receive the action of `pay`, and returns a call to one of its routes.
async fn receive_action(harness: &Harness, id: SagaId) -> impl Fn(&str, Value) -> Call {
    let (fakes, printer) = (&harness.fakes, token("printer", &[Scope::MessagesReceive]));
    let action = saga(harness, id).message(fakes.clock.now(), Duration::MAX, Formats::NEWEST).unwrap();
    let message = action.id;
    fakes.store.accept(vec![action], AcceptMode::Always, fakes.clock.instant()).await.unwrap();
    harness
        .call(Call::post("/api/v1/services/printer/receive").token(&printer).json(&json!({})))
        .await
        .expect(200);

    move |name, body| Call::post(&format!("/api/v1/messages/{message}/{name}")).token(&printer).json(&body)
}

#[tokio::test]
async fn after_an_abort_an_extension_says_so_and_the_overview_names_the_saga_that_is_held_up() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = start(&harness).await;
    let call = receive_action(&harness, id).await;
    let extend =
        async || harness.call(call("extend", json!({"attempt": 1, "seconds": 60}))).await.expect(200).json();
    let is_named = async || harness.read("/api/v1/overview").await.to_string().contains(&id.to_string());
    harness.fakes.clock.0.fetch_add(10_000, Ordering::SeqCst);
    assert_eq!((&extend().await["saga_cause"], is_named().await), (&Value::Null, false));

    abort_by_key(&harness, "cancel").await.expect(200);

    assert_eq!((&extend().await["saga_cause"], is_named().await), (&json!("aborted"), true));
}

#[tokio::test]
async fn an_ack_warns_of_a_reply_that_its_saga_cannot_keep() {
    let longest = json!("x".repeat(65_534));
    let action = json!({"message_type": "t", "content": 1});
    let steps = ["a", "b", "c", "d", "e"]
        .map(|name| json!({"name": name, "target_service": "printer", "action": action}));

    for (earlier_replies, warnings) in [(3, 0), (4, 1)] {
        let harness = Harness::with_all_modes(|_| {}).await;
        let started = as_shop(&harness, post("", json!({"steps": steps}))).await.expect(202).json();
        let id = started["id"].as_str().unwrap().parse().unwrap();
        for _ in 0..earlier_replies {
            let report = Report { reply: Some(longest.to_string().into()), ..Outcome::Delivered.into() };
            let advance = SagaCommand::Advance { id, message: saga(&harness, id).current.message, report };
            harness.fakes.control.apply(RequestId(Uuid::nil()), Command::Saga(advance));
        }
        let call = receive_action(&harness, id).await;

        let acked = harness.call(call("ack", json!({"reply": longest}))).await.expect(200).json();

        assert_eq!(acked["warnings"].as_array().map_or(0, Vec::len), warnings);
    }
}
