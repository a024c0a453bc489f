//! Dead letters.

use std::sync::Arc;

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::{MessageId, NodeId};
use hub_core::message::{Attempt, AttemptOutcome, Extras, Record, Status};
use hub_core::time::Timestamp;
use serde_json::{Value, json};

use crate::access::hs256;
use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, TestResponse, admin, token};

const DEAD_LETTERS: &str = "/api/v1/dead-letters";
const GROUPS: &str = "/api/v1/dead-letters/groups";

async fn dead_letter(harness: &Harness, extra: Option<(&str, Value)>) -> String {
    *harness.fakes.store.on_accept.lock() = Some(|record| {
        record.status = Status::DeadLetter;
        record.dead_reason = Some("exhausted".into());
        record.error_message = Some("target answered 500".into());
        record.processed_at = Some(record.message.created_at);
    });
    let mut body =
        json!({"sender_service": "shop", "target_service": "stock", "message_type": "t", "content": 1});
    if let Some((field, value)) = extra {
        body[field] = value;
    }
    let sent =
        harness.call(Call::post("/api/v1/messages?allow_unregistered").admin().json(&body)).await.expect(202);
    sent.json()["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn shown_replayed_and_discarded() {
    let harness = Harness::new();
    let id = dead_letter(&harness, None).await;
    let list = harness.read(&format!("{DEAD_LETTERS}?service=stock")).await;
    assert_eq!(list["items"][0]["reason"], "exhausted");
    assert_eq!(list["items"][0]["dead_at"], "2026-11-23T08:55:00.123Z");
    let path = format!("{DEAD_LETTERS}/{id}");
    harness.call(Call::get(&path).admin()).await.expect(200);
    let response = harness.call(Call::post(&format!("{path}/replay")).admin()).await.expect(200);
    assert_eq!(response.json(), json!({"id": id, "status": "pending"}));
    harness.call(Call::get(&path).admin()).await.expect(404).rejected(code::NO_MESSAGE);
    let response = harness.call(Call::post(&format!("{path}/replay")).admin()).await.expect(409);
    assert_eq!(response.rejected(code::MESSAGE_CONFLICT).json()["message_status"], "pending");
    let id = dead_letter(&harness, None).await;
    let response = harness.call(Call::delete(&format!("{DEAD_LETTERS}/{id}")).admin()).await.expect(200);
    assert_eq!(response.json()["status"], "discarded");
}

#[tokio::test]
async fn what_has_ended_is_resent_instead() {
    let harness = Harness::new();
    let id = dead_letter(&harness, None).await;
    let message: MessageId = id.parse().unwrap();
    for (status, helps) in [
        (Status::Delivered, format!("use `message-hub messages resend {id}`")),
        (Status::Delivering, format!("`message-hub messages get {id}` shows")),
    ] {
        harness.fakes.store.records.lock().get_mut(&message).unwrap().status = status;
        let refused =
            harness.call(Call::post(&format!("{DEAD_LETTERS}/{id}/replay")).admin()).await.expect(409);
        let detail = refused.rejected(code::MESSAGE_CONFLICT).json()["detail"].to_string();
        assert!(detail.contains(&helps), "{detail}");
    }
}

#[tokio::test]
async fn refusals() {
    let harness = Harness::new();
    let id = dead_letter(&harness, Some(("ttl_seconds", json!(60)))).await;
    let replay = format!("{DEAD_LETTERS}/{id}/replay");
    harness.call(Call::post(&replay).admin()).await.expect(409).rejected(code::EXPIRED);
    let target = token("stock", &[Scope::MessagesSend, Scope::MessagesRead]);
    harness.call(Call::get(&format!("{DEAD_LETTERS}/{id}")).token(&target)).await.expect(200);
    harness.call(Call::post(&replay).token(&target)).await.expect(403).rejected(code::FOREIGN_SERVICE);
    let reader = token("shop", &[Scope::MessagesRead]);
    harness
        .call(Call::delete(&format!("{DEAD_LETTERS}/{id}")).token(&reader))
        .await
        .expect(403)
        .rejected(code::SCOPE);
    let nobody = "00000000-0000-7000-8000-000000000000";
    harness.call(Call::delete(&format!("{DEAD_LETTERS}/{nobody}")).admin()).await.expect(404);
    harness
        .call(Call::get(&format!("{DEAD_LETTERS}?status=pending")).admin())
        .await
        .expect(400)
        .rejected(code::BAD_REQUEST);
}

/// Adds a dead letter with an ordering key.
async fn keyed_dead_letter(harness: &Harness, is_strict: bool) -> String {
    let id = dead_letter(harness, Some(("ordering_key", json!("ada")))).await;
    let mut records = harness.fakes.store.records.lock();
    let record = records.get_mut(&id.parse::<MessageId>().unwrap()).unwrap();
    record.message.extras = is_strict.then(|| Arc::new(Extras { strict: true, ..Extras::default() }));
    id
}

#[tokio::test]
async fn a_dead_letter_whose_key_has_gone_on_is_replayed_only_by_choice() {
    let harness = Harness::new();
    let replay = async |id: &str, query: &str| {
        harness.call(Call::post(&format!("{DEAD_LETTERS}/{id}/replay{query}")).admin()).await
    };

    let passed = keyed_dead_letter(&harness, false).await;
    for query in ["", "?out_of_order=skip"] {
        replay(&passed, query).await.expect(409).rejected(code::OUT_OF_ORDER);
    }
    replay(&passed, "?out_of_order=yes").await.expect(400);
    replay(&passed, "?out_of_order=send").await.expect(200);

    replay(&keyed_dead_letter(&harness, true).await, "").await.expect(200);
}

async fn replay_job(harness: &Harness, out_of_order: Option<&str>, dry_run: bool) -> TestResponse {
    let job = json!({"action": "replay", "filter": {}, "out_of_order": out_of_order, "dry_run": dry_run});
    harness.call(Call::post(&format!("{DEAD_LETTERS}/jobs")).admin().json(&job)).await
}

#[tokio::test]
async fn a_job_that_would_replay_out_of_order_is_counted_and_needs_a_choice() {
    let harness = Harness::with_all_modes(|_| {}).await;
    dead_letter(&harness, None).await;
    keyed_dead_letter(&harness, true).await;
    replay_job(&harness, None, false).await.expect(202);

    let passed = keyed_dead_letter(&harness, false).await;
    let refused = replay_job(&harness, None, false).await.expect(409);
    assert_eq!(refused.rejected(code::OUT_OF_ORDER).json()["message_id"], passed);

    let all = replay_job(&harness, None, true).await.expect(200).json();
    assert_eq!((&all["matched"], &all["out_of_order"]), (&json!(3), &json!(1)));
    let others = replay_job(&harness, Some("skip"), true).await.expect(200).json();
    assert_eq!((&others["matched"], &others["excluded"][0]["ids"]), (&json!(2), &json!([passed])));

    for choice in ["skip", "send"] {
        replay_job(&harness, Some(choice), false).await.expect(202);
    }
    let state = harness.fakes.control.view();
    let skips: Vec<_> = state.jobs.running().map(|job| job.spec.selector.skips_out_of_order).collect();
    assert_eq!(skips, [true, true, false]);
}

#[tokio::test]
async fn until_the_upgrade_is_finished_a_replay_needs_a_choice_but_cannot_skip() {
    let harness = Harness::new();
    replay_job(&harness, None, false).await.expect(202);
    keyed_dead_letter(&harness, false).await;

    replay_job(&harness, None, false).await.expect(409).rejected(code::OUT_OF_ORDER);
    assert_eq!(replay_job(&harness, Some("skip"), false).await.expect(422).pointers(), ["/out_of_order"]);
    replay_job(&harness, Some("send"), false).await.expect(202);
}

/// Sends one message that ends in this way.
async fn send_dead_letter(
    harness: &Harness,
    token: &str,
    from: &str,
    to: &str,
    update: fn(&mut Record),
) -> String {
    *harness.fakes.store.on_accept.lock() = Some(update);
    let body = json!({"sender_service": from, "target_service": to, "message_type": "t", "content": 1});
    let sent = Call::post("/api/v1/messages?allow_unregistered").token(token).json(&body);
    harness.call(sent).await.expect(202).json()["id"].as_str().unwrap().to_owned()
}

fn exhausted(record: &mut Record) {
    record.status = Status::DeadLetter;
    record.dead_reason = Some("exhausted".into());
    record.error_message = Some("target answered 500 & more = 1".into());
    record.processed_at = Some(record.message.created_at);
}

fn never_tried(record: &mut Record) {
    exhausted(record);
    record.dead_reason = Some("too_old".into());
    record.error_message = None;
}

fn encoded(text: &str) -> String {
    text.replace(' ', "+").replace('&', "%26").replace('=', "%3D")
}

#[tokio::test]
async fn grouped_by_cause() {
    let harness = Harness::new();
    let admin = admin();
    send_dead_letter(&harness, &admin, "shop", "stock", never_tried).await;
    for _ in 0..2 {
        send_dead_letter(&harness, &admin, "shop", "stock", exhausted).await;
    }
    let last = send_dead_letter(&harness, &admin, "shop", "stock", exhausted).await;
    send_dead_letter(&harness, &admin, "post", "bank", exhausted).await;
    let found = harness.read(GROUPS).await;
    let items = found["items"].as_array().unwrap();
    assert_eq!((items.len(), &found["complete"]), (3, &json!(true)));
    let died = "2026-11-23T08:55:00.123Z";
    let error = "target answered 500 & more = 1";
    let largest = json!({
        "service": "stock", "reason": "exhausted", "error_message": error, "count": 3, "oldest": died, "newest": died,
        "message_type": "t", "target_reason": null, "example": last,
        "filter": {"service": "stock", "reason": "exhausted", "error": error, "message_type": "t", "target_reason": "none"},
    });
    assert_eq!(items[0], largest);
    for group in items {
        let pairs = group["filter"].as_object().unwrap().iter();
        let pairs = pairs.map(|(name, value)| format!("{name}={}", encoded(value.as_str().unwrap())));
        let query = pairs.collect::<Vec<_>>().join("&");
        let listed = harness.read(&format!("{DEAD_LETTERS}?{query}")).await;
        let listed = listed["items"].as_array().unwrap();
        assert_eq!(listed.len() as u64, group["count"], "{query}");
        assert_eq!(listed[0]["id"], group["example"], "{query}");
    }
    let bank = harness.read(&format!("{GROUPS}?service=bank")).await;
    assert_eq!((bank["items"].as_array().unwrap().len(), &bank["items"][0]["count"]), (1, &json!(1)));
    let poster = token("post", &[Scope::MessagesRead]);
    assert_eq!(harness.call(Call::get(GROUPS).token(&poster)).await.expect(200).json(), bank, "only its own");
}

#[tokio::test]
async fn unknown_causes_and_parameters_are_refused() {
    let harness = Harness::new();
    for path in [
        format!("{DEAD_LETTERS}?reason=tired"),
        format!("{GROUPS}?service=A%20B"),
        format!("{GROUPS}?reason=exhausted"),
        "/api/v1/messages?reason=exhausted".to_owned(),
    ] {
        harness.call(Call::get(&path).admin()).await.expect(400).rejected(code::BAD_REQUEST);
    }
}

/// Two fail validation, one of the same type has another reason, and one of another type has no handler.
async fn with_mixed_causes() -> Harness {
    let letters = [
        ("created", r#"{"error": "Validation failed", "request": 1}"#),
        ("created", r#"{"error": "Validation failed", "request": 2}"#),
        ("created", "Validation failed twice"),
        ("levelled", "no handler"),
    ];
    with_dead_letters(Harness::new(), &letters).await
}

/// Adds a dead letter from `shop` to `stock` for each type and response.
async fn with_dead_letters(harness: Harness, letters: &[(&str, &str)]) -> Harness {
    for &(message_type, response) in letters {
        let id = dead_letter(&harness, Some(("message_type", json!(message_type)))).await;
        let mut records = harness.fakes.store.records.lock();
        let record = records.get_mut(&id.parse::<MessageId>().unwrap()).unwrap();
        record.attempts.push(Attempt {
            number: 1,
            node: NodeId(1),
            instance: None,
            started_at: record.message.created_at,
            duration_ms: 1,
            outcome: AttemptOutcome::Failed,
            http_status: Some(500),
            error_class: None,
            response: Some(response.into()),
        });
    }
    harness
}

async fn count_for_discard(harness: &Harness, filter: &Value) -> Value {
    let job = json!({"action": "discard", "filter": filter, "dry_run": true});
    harness.call(Call::post(&format!("{DEAD_LETTERS}/jobs")).admin().json(&job)).await.expect(200).json()["matched"].clone()
}

#[tokio::test]
async fn a_job_on_a_group_takes_exactly_the_dead_letters_of_its_type_and_reason() {
    let harness = with_mixed_causes().await;

    let found = harness.read(GROUPS).await;
    let groups = found["items"].as_array().unwrap();
    assert_eq!(groups.iter().map(|group| group["count"].clone()).collect::<Vec<_>>(), [2, 1, 1]);
    assert_eq!(groups[0]["target_reason"], "Validation failed");
    for group in groups {
        assert_eq!(count_for_discard(&harness, &group["filter"]).await, group["count"], "{group}");
    }

    assert_eq!(count_for_discard(&harness, &json!({"error_contains": "validation"})).await, 3);
    let listed =
        harness.call(Call::get(&format!("{DEAD_LETTERS}?target_reason=no+handler")).admin()).await.json();
    assert_eq!(
        (listed["items"].as_array().unwrap().len(), &listed["items"][0]["message_type"]),
        (1, &json!("levelled"))
    );
}

#[tokio::test]
async fn a_caller_that_may_not_read_contents_learns_nothing_of_the_reasons() {
    let harness = with_mixed_causes().await;
    let tracker = token("support", &[Scope::MessagesTrack]);

    for path in [GROUPS, DEAD_LETTERS] {
        let body = harness.call(Call::get(path).token(&tracker)).await.expect(200).text();
        assert!(!body.contains("Validation"), "{body}");
    }
    harness
        .call(Call::get(&format!("{DEAD_LETTERS}?target_reason=no+handler")).token(&tracker))
        .await
        .rejected(code::SCOPE);
}

const ONE_BUG_AND_ANOTHER: [(&str, &str); 4] = [
    ("created", "address of order 9 has no postcode"),
    ("created", "address of order 10 has no postcode"),
    ("created", "address of order A-11 has no postcode"),
    ("created", "address of order 12 has no city"),
];

#[tokio::test]
async fn reasons_that_differ_in_an_id_are_one_group_whose_filter_lists_and_takes_them_all() {
    let harness = with_dead_letters(Harness::with_all_modes(|_| {}).await, &ONE_BUG_AND_ANOTHER).await;

    let groups = harness.read(GROUPS).await["items"].take();

    let reasons = ["address of order <*> has no postcode", "address of order 12 has no city"];
    assert_eq!(groups.as_array().unwrap().len(), 2);
    for ((group, reason), count) in groups.as_array().unwrap().iter().zip(reasons).zip([3, 1]) {
        assert_eq!((&group["target_reason"], &group["count"]), (&json!(reason), &json!(count)));
        assert_eq!(count_for_discard(&harness, &group["filter"]).await, count);

        let query = encoded(reason).replace('<', "%3C").replace('>', "%3E");
        let listed = harness.read(&format!("{DEAD_LETTERS}?target_reason={query}")).await;
        assert_eq!(listed["items"].as_array().unwrap().len(), count);
    }
}

/// The size of each group of dead letters with these reasons. Its filter must take as many.
async fn group_sizes(harness: Harness, reasons: &[impl AsRef<str>]) -> Vec<u64> {
    let letters: Vec<_> = reasons.iter().map(|reason| ("created", reason.as_ref())).collect();
    let harness = with_dead_letters(harness, &letters).await;

    let mut sizes = Vec::new();
    for group in harness.read(GROUPS).await["items"].as_array().unwrap() {
        assert_eq!(count_for_discard(&harness, &group["filter"]).await, group["count"], "{group}");
        sizes.push(group["count"].as_u64().unwrap());
    }
    sizes
}

#[tokio::test]
async fn codes_statuses_and_places_tell_groups_apart() {
    for (one, other) in [
        ("E1001 for order", "E2002 for order"),
        ("the bank responded with 503 for order", "the bank responded with 403 for order"),
        ("KeyError at shop.py:12 on worker", "KeyError at stock.py:12 on worker"),
    ] {
        let reasons = [format!("{one} 1"), format!("{one} 22"), format!("{other} 1"), format!("{other} 22")];
        assert_eq!(group_sizes(Harness::with_all_modes(|_| {}).await, &reasons).await, [2, 2], "{one}");
    }
}

#[tokio::test]
async fn a_long_reason_is_cut_after_its_ids_are_masked() {
    let tail = "is not known here, ".repeat(20);
    let one_cause = ["7", "1234", "1234567"].map(|id| format!("order {id} {tail}"));
    assert_eq!(group_sizes(Harness::with_all_modes(|_| {}).await, &one_cause).await, [3]);

    let ids = "019ab0c4-7d1e-7a3b-8f52-2b1f6f0c9f10 ".repeat(6);
    let two_causes = ["are paid", "are unknown"].map(|cause| format!("orders {ids}{cause}"));
    assert_eq!(group_sizes(Harness::with_all_modes(|_| {}).await, &two_causes).await, [1, 1]);
}

#[tokio::test]
async fn until_the_upgrade_is_finished_each_text_is_a_group_of_its_own() {
    let long = "no ".repeat(100);
    assert_eq!(group_sizes(Harness::new(), &["no order 1", "no order 2", long.as_str()]).await, [1, 1, 1]);
}

#[tokio::test]
async fn a_filter_on_the_reason_does_not_give_it_away_to_the_manager_of_the_sender() {
    let harness = with_mixed_causes().await;

    for (service, count) in [("stock", 1), ("shop", 0)] {
        let manager = hs256(&json!({"sub": "ada", "exp": NOW_MS, "manages": [service]}));
        let call = Call::get(&format!("{DEAD_LETTERS}?target_reason=no+handler")).token(&manager);
        assert_eq!(harness.call(call).await.expect(200).json()["items"].as_array().unwrap().len(), count);
    }
}

#[tokio::test]
async fn a_list_and_a_job_take_the_same_range_of_times_of_death() {
    let harness = with_mixed_causes().await;
    let at = |seconds: i64| Timestamp::from_millis(NOW_MS - 10_000 + seconds * 1_000);
    for (seconds, record) in (0..).zip(harness.fakes.store.records.lock().values_mut()) {
        record.processed_at = Some(at(seconds));
    }

    let listed = harness.read(&format!("{DEAD_LETTERS}?died_after={}&died_before={}", at(1), at(3))).await;

    let times: Vec<_> =
        listed["items"].as_array().unwrap().iter().map(|item| item["dead_at"].clone()).collect();
    assert_eq!(times, [json!(at(2)), json!(at(1))]);
    assert_eq!(count_for_discard(&harness, &json!({"died_after": at(1), "died_before": at(3)})).await, 2);
}
