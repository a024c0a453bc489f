//! Bulk jobs: requests, what they would take, and how they are shown. The work itself is tested where it is
//! done.

use hub_core::access::Scope;
use hub_core::control::{Command, JobCommand, Reply};
use hub_core::error::code;
use hub_core::job::{JobCounts, JobId, JobItem, JobProgress, MAX_RUNNING};
use hub_core::message::Status;
use hub_core::time::Timestamp;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness, token};

const DEAD_LETTERS: &str = "/api/v1/dead-letters/jobs";
const MESSAGES: &str = "/api/v1/messages/jobs";

async fn add_dead_letters(harness: &Harness, service: &str, count: usize) {
    *harness.fakes.store.on_accept.lock() = Some(|record| {
        record.status = Status::DeadLetter;
        record.dead_reason = Some("exhausted".into());
        record.error_message = Some("target answered 503".into());
        record.processed_at = Some(record.message.created_at);
    });
    for number in 0..count {
        let body = json!({
            "sender_service": "shop", "target_service": service, "message_type": "t", "content": number
        });
        harness.call(Call::post("/api/v1/messages?allow_unregistered").admin().json(&body)).await.expect(202);
    }
}

fn replay(filter: &Value) -> Value {
    json!({"action": "replay", "filter": filter})
}

#[tokio::test]
async fn a_dry_run_counts_and_shows_the_newest() {
    let rig = Harness::new();
    add_dead_letters(&rig, "stock", 12).await;
    add_dead_letters(&rig, "orders", 3).await;
    for (filter, matched) in [
        (json!({}), 15),
        (json!({"service": "stock"}), 12),
        (json!({"service": "stock", "http_status": 503, "error_contains": "ANSWERED"}), 12),
        (json!({"reason": "rejected"}), 0),
        (json!({"died_after": "2026-11-23T08:55:01Z"}), 0),
    ] {
        let mut order = replay(&filter);
        order["dry_run"] = true.into();
        let shown = rig.call(Call::post(DEAD_LETTERS).admin().json(&order)).await.expect(200).json();
        assert_eq!((&shown["matched"], &shown["more"]), (&json!(matched), &json!(false)), "{filter}");
        assert_eq!(shown["newest"].as_array().unwrap().len(), matched.min(10), "{filter}");
    }
    let all = rig.call(Call::get(DEAD_LETTERS).admin()).await.expect(200).json();
    assert_eq!(all["items"], json!([]), "nothing has begun");
}

#[tokio::test]
async fn a_dry_run_counts_no_further_than_it_says() {
    let rig = Harness::new();
    add_dead_letters(&rig, "stock", 1).await;
    {
        let mut records = rig.fakes.store.records.lock();
        let first = records.values().next().unwrap().clone();
        for number in 0..10_000_u128 {
            let mut record = first.clone();
            record.message.id.0 = Uuid::from_u128(first.message.id.0.as_u128() + 1 + number);
            records.insert(record.message.id, record);
        }
    }
    let order = json!({"action": "discard", "filter": {}, "dry_run": true});
    let shown = rig.call(Call::post(DEAD_LETTERS).admin().json(&order)).await.expect(200).json();
    assert_eq!((&shown["matched"], &shown["more"]), (&json!(10_000), &json!(true)));
}

#[tokio::test]
async fn a_job_is_begun_shown_and_stopped() {
    let rig = Harness::new();
    let order = json!({
        "action": "replay", "filter": {"service": "stock", "http_status": 503}, "rate_per_second": 50,
        "reason": "the database is back",
    });
    let begun = rig.call(Call::post(DEAD_LETTERS).admin().json(&order)).await.expect(202);
    let path = format!("{DEAD_LETTERS}/1");
    assert_eq!(begun.header("location"), Some(path.as_str()));
    let begun = begun.json();
    assert_eq!(begun["filter"], order["filter"]);
    assert_eq!(
        (&begun["status"], &begun["matched"], &begun["started_by"]),
        (&json!("running"), &Value::Null, &json!("admin"))
    );

    // Take the leader's part, which works through the messages.
    let job = JobId(1);
    let item =
        |number| JobItem { id: hub_core::id::MessageId(Uuid::from_u128(number)), at: Timestamp::EPOCH };
    let cursor = rig.fakes.control.view().jobs.get(job).unwrap().cursor;
    let blank = JobProgress {
        job,
        sequence: 0,
        at: Timestamp::from_millis(NOW_MS),
        matched: Some(5),
        counts: JobCounts::default(),
        unfinished: Vec::new(),
        next: vec![item(9), item(8)],
        cursor,
        deferred: Default::default(),
        waits_for: None,
    };
    let counts = JobCounts { done: 1, skipped: 1, failed: 0 };
    let second = JobProgress { sequence: 1, matched: None, counts, next: vec![item(7)], ..blank.clone() };
    for turn in [blank, second] {
        assert_eq!(rig.apply(Command::Job(JobCommand::Progress(Box::new(turn)))), Reply::Changed(1));
    }
    let shown = rig.call(Call::get(&path).admin()).await.expect(200).json();
    let numbers = ["matched", "done", "skipped", "failed", "remaining"].map(|name| shown[name].as_u64());
    assert_eq!(numbers, [5, 1, 1, 0, 3].map(Some));

    let stop = || {
        let call = Call::delete(&path).admin().header("hub-reason", "wrong filter");
        rig.call(call.header("idempotency-key", "stop"))
    };
    let stopped = stop().await.expect(200);
    assert_eq!(stopped.json()["status"], "stopping", "a page is under way");
    let told: Vec<_> = {
        let audits = rig.fakes.store.audits.lock();
        audits
            .values()
            .map(|one| (one.action.to_string(), one.reason.as_deref().unwrap_or("").to_owned()))
            .collect()
    };
    let wanted = [
        ("dead_letters.replay.asked", "the database is back"),
        ("dead_letters.replay", "the database is back"),
        ("job.stop.asked", "wrong filter"),
        ("job.stop", "wrong filter"),
    ];
    assert_eq!(told, wanted.map(|(action, reason)| (action.to_owned(), reason.to_owned())));
    rig.fakes.clock.0.store(NOW_MS + 1_000, std::sync::atomic::Ordering::SeqCst);
    stop().await.expect(200);
}

#[tokio::test]
async fn jobs_on_messages_are_apart_from_those_on_dead_letters() {
    let rig = Harness::new();
    let cancel = json!({"action": "cancel", "filter": {"service": "stock", "status": "retrying"}});
    rig.call(Call::post(MESSAGES).admin().json(&cancel)).await.expect(202);
    let path = format!("{MESSAGES}/1");
    assert_eq!(rig.call(Call::get(&path).admin()).await.expect(200).json()["filter"], cancel["filter"]);
    assert_eq!(rig.call(Call::get(MESSAGES).admin()).await.expect(200).json()["items"][0]["id"], 1);
    assert_eq!(rig.call(Call::get(DEAD_LETTERS).admin()).await.expect(200).json()["items"], json!([]));
    for call in [Call::get(&format!("{DEAD_LETTERS}/1")), Call::delete(&format!("{DEAD_LETTERS}/1"))] {
        rig.call(call.admin()).await.expect(404).rejected(code::NO_JOB);
    }
    assert_eq!(rig.call(Call::delete(&path).admin()).await.expect(200).json()["status"], "stopped");
    rig.call(Call::get(&format!("{MESSAGES}/one")).admin()).await.expect(400).rejected(code::BAD_REQUEST);
}

#[tokio::test]
async fn a_repeat_with_the_same_key_begins_no_second_job() {
    let rig = Harness::new();
    let order = replay(&json!({"service": "stock"}));
    let begin = || Call::post(DEAD_LETTERS).admin().header("idempotency-key", "k").json(&order);
    let first = rig.call(begin()).await.expect(202).json();
    rig.fakes.clock.0.store(NOW_MS + 2_000, std::sync::atomic::Ordering::SeqCst);
    assert_eq!(rig.call(begin()).await.expect(202).json()["id"], first["id"]);
}

#[tokio::test]
async fn wrong_orders_are_refused_with_every_mistake() {
    let rig = Harness::new();
    let refused = async |path: &str, order: Value| {
        rig.call(Call::post(path).admin().json(&order)).await.expect(422).pointers()
    };
    assert_eq!(refused(DEAD_LETTERS, json!({"action": "cancel"})).await, ["/action", "/filter"]);
    assert_eq!(refused(DEAD_LETTERS, json!({"action": "replay"})).await, ["/filter"]);
    assert_eq!(refused(DEAD_LETTERS, replay(&json!({"reason": "exausted"}))).await, ["/filter/reason"]);
    let order = json!({"action": "replay", "filter": {"status": "pending", "ids": []}, "rate_per_second": 0});
    let mut wrong = refused(DEAD_LETTERS, order).await;
    wrong.sort();
    assert_eq!(wrong, ["/filter/ids", "/filter/status", "/rate_per_second"]);
    assert_eq!(refused(MESSAGES, json!({"action": "resend", "filter": {}})).await, ["/filter"]);
    let order = json!({"action": "cancel", "filter": {"service": "a", "status": "delivered"}});
    assert_eq!(refused(MESSAGES, order).await, ["/filter/status"]);
}

#[tokio::test]
async fn jobs_need_the_right_and_room() {
    let harness = Harness::new();
    let order = replay(&json!({}));
    let sender = token("shop", &[Scope::MessagesSend, Scope::MessagesRead]);
    harness
        .call(Call::post(DEAD_LETTERS).token(&sender).json(&order))
        .await
        .expect(403)
        .rejected(code::SCOPE);
    harness.call(Call::get(DEAD_LETTERS).token(&sender)).await.expect(403).rejected(code::SCOPE);
    for _ in 0..MAX_RUNNING {
        harness.call(Call::post(DEAD_LETTERS).admin().json(&order)).await.expect(202);
    }
    harness
        .call(Call::post(DEAD_LETTERS).admin().json(&order))
        .await
        .expect(429)
        .rejected(code::TOO_MANY_JOBS);
}

#[tokio::test]
async fn the_preview_of_a_resend_says_when_the_history_is_shorter_than_its_filter() {
    let harness = Harness::with(|options| options.retention = std::time::Duration::from_secs(3_600));
    let minutes_ago =
        |minutes: i64| json!(hub_core::time::Timestamp::from_millis(crate::fakes::NOW_MS - minutes * 60_000));

    for (minutes, expected) in [(61, minutes_ago(60)), (59, json!(null))] {
        let job =
            json!({"action": "resend", "dry_run": true, "filter": {"created_after": minutes_ago(minutes)}});
        let preview = harness.call(Call::post("/api/v1/messages/jobs").admin().json(&job)).await.expect(200);

        assert_eq!(preview.json()["history_since"], expected);
    }
}
