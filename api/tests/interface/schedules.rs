//! Schedules: definitions, times and rights.

use hub_core::access::Scope;
use hub_core::control::{Command, DatabaseCommand, Marker};
use hub_core::error::code;
use hub_core::id::RequestId;
use hub_core::port::Clock;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::harness::{Call, Harness, token};

const NIGHTLY: &str = "/api/v1/schedules/nightly";

fn definition() -> Value {
    json!({
        "cron": "30 2 * * *",
        "time_zone": "Europe/Berlin",
        "message": {"target_service": "stock", "message_type": "t", "content": "secret", "ttl_seconds": 60},
    })
}

#[tokio::test]
async fn a_schedule_shows_its_next_five_runs_in_its_zone_and_a_dry_run_stores_nothing() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let call = async |call: Call| harness.call(call.admin()).await;
    let preview = call(Call::put(&format!("{NIGHTLY}?dry_run")).json(&definition())).await.expect(200).json();
    let nights: Vec<_> = (24..29).map(|day| format!("2026-11-{day}T02:30:00+01:00")).collect();
    assert_eq!((&preview["next_runs"], &preview["message"]["ttl_seconds"]), (&json!(nights), &json!(60)));
    call(Call::get(NIGHTLY)).await.rejected(code::NO_SCHEDULE);
    for status in [201, 200] {
        assert_eq!(call(Call::put(NIGHTLY).json(&definition())).await.expect(status).json(), preview);
    }
    assert_eq!(call(Call::post(&format!("{NIGHTLY}/disable"))).await.json()["next_runs"], json!([]));
}

#[tokio::test]
async fn a_definition_that_cannot_work_is_refused_with_its_field() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (pointer, value) in [
        ("/cron", json!("0 0 30 2 *")),
        ("/cron", Value::Null),
        ("/every_seconds", json!(5)),
        ("/time_zone", json!("Berlin")),
        ("/overlap", json!("buffer_one")),
        ("/label", json!("")),
        ("/message", Value::Null),
        ("/message/target_service", json!("nobody")),
        ("/message/deliver_at", json!("2027-01-01T00:00:00Z")),
        ("/message/check", json!({"path": "/check"})),
        ("/message/priority", json!(10)),
    ] {
        let mut body = definition();
        let (parent, field) = pointer.rsplit_once('/').unwrap();
        body.pointer_mut(parent).unwrap()[field] = value;
        assert_eq!(
            harness.call(Call::put(NIGHTLY).admin().json(&body)).await.expect(422).pointers(),
            [pointer]
        );
    }
    assert!(harness.fakes.control.view().schedules.is_empty());
}

#[tokio::test]
async fn a_schedule_belongs_to_its_sender() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let [owner, other] = ["shop", "stock"].map(|service| token(service, &[Scope::MessagesSend]));
    harness.call(Call::put(NIGHTLY).token(&owner).json(&definition())).await.expect(201);
    let actions = ["run", "disable"].map(|action| Call::post(&format!("{NIGHTLY}/{action}")));
    for call in actions.into_iter().chain([Call::put(NIGHTLY).json(&definition()), Call::delete(NIGHTLY)]) {
        harness.call(call.token(&other)).await.rejected(code::FOREIGN_SERVICE);
    }
    harness.call(Call::get(NIGHTLY).token(&other)).await.rejected(code::NO_SCHEDULE);
    let tracker = token("support", &[Scope::MessagesTrack]);
    let list = harness.call(Call::get("/api/v1/schedules").token(&tracker)).await.expect(200).text();
    assert!(list.contains("nightly") && !list.contains("secret"), "{list}");
    let replaced = harness.call(Call::put(NIGHTLY).admin().json(&definition())).await.expect(200).json();
    assert_eq!(replaced["message"]["sender_service"], "shop");
    harness.call(Call::delete(NIGHTLY).token(&owner)).await.expect(204);
}

#[tokio::test]
async fn a_run_that_is_repeated_with_its_key_fires_once() {
    let harness = Harness::with_all_modes(|_| {}).await;
    harness.call(Call::put(NIGHTLY).admin().json(&definition())).await.expect(201);
    let run = async || {
        harness.fakes.clock.0.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
        harness
            .call(Call::post(&format!("{NIGHTLY}/run")).admin().header("idempotency-key", "k"))
            .await
            .expect(202)
            .json()
    };
    let (first, second) = tokio::join!(run(), run());
    assert_eq!((first, harness.fakes.control.view().firings.len()), (second, 1));
}

#[tokio::test]
async fn a_loss_of_writes_names_the_schedules_that_last_ran_in_its_span() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let fakes = &harness.fakes;
    let run = async |name: &str| {
        fakes.clock.0.fetch_add(1_000, std::sync::atomic::Ordering::SeqCst);
        fakes.control.set_clock(fakes.clock.now());

        let path = format!("/api/v1/schedules/{name}");
        harness.call(Call::put(&path).admin().json(&definition())).await.expect(201);
        harness.call(Call::post(&format!("{path}/run")).admin()).await.expect(202);
    };
    run("earlier").await;
    run("nightly").await;

    let [lost, marker] = [1, 2].map(|sequence| Marker { writer: Uuid::nil(), sequence });
    for command in [
        DatabaseCommand::Marked { previous: None, marker: lost },
        DatabaseCommand::Rewound { lost, marker, since: fakes.clock.now() },
    ] {
        fakes.control.apply(RequestId(Uuid::nil()), Command::Database(command));
    }

    let overview = harness.call(Call::get("/api/v1/overview").admin()).await.expect(200).text();
    assert!(overview.contains("`schedules run` repeats it: nightly;"), "{overview}");
}

#[tokio::test]
async fn a_nickname_is_stored_in_lower_case_and_an_ambiguous_expression_gets_a_warning() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (cron, stored, has_warnings) in
        [("@DAILY", "@daily", false), ("0 9 */1 * MON", "0 9 */1 * MON", true)]
    {
        let mut body = definition();
        body["cron"] = cron.into();

        let set = harness.call(Call::put(NIGHTLY).admin().json(&body)).await.json();

        assert_eq!((&set["cron"], set["warnings"].is_array()), (&json!(stored), has_warnings));
    }
}
