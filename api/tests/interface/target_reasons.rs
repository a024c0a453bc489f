//! Each summary of a failed message gives the target's reason, to those who may read its content.

use hub_core::access::Scope;
use hub_core::message::{AttemptOutcome, Record, Status};
use serde_json::json;

use crate::harness::{Call, Harness, token};
use crate::replies::respond;

const REASON: &str = "KeyError at greeter.py:9";

fn fail(record: &mut Record) {
    respond(record, Status::Retrying, AttemptOutcome::Failed, 500);
    record.attempts[0].response = Some(REASON.into());
    record.error_message = Some("target answered 500".into());
}

fn give_up(record: &mut Record) {
    fail(record);
    record.status = Status::DeadLetter;
}

async fn harness(fate: fn(&mut Record)) -> Harness {
    let harness = Harness::with_all_modes(|_| {}).await;
    *harness.fakes.store.on_accept.lock() = Some(fate);
    harness
}

#[tokio::test]
async fn a_wait_without_a_reply_gives_the_present_status_and_the_reason() {
    for (fate, http_status, status) in
        [(fail as fn(&mut Record), 202, "retrying"), (give_up, 200, "dead_letter")]
    {
        let harness = harness(fate).await;

        let body =
            harness.send("?wait=1", json!({"target_service": "stock"})).await.expect(http_status).json();

        assert_eq!(
            [&body["status"], &body["error_message"], &body["target_reason"]],
            [status, "target answered 500", REASON]
        );
    }
}

#[tokio::test]
async fn a_wait_that_times_out_before_any_attempt_says_what_the_message_waits_for() {
    let harness = harness(|_| {}).await;

    let body = harness.send("?wait=0", json!({"target_service": "printer"})).await.expect(202).json();

    assert_eq!(body["waiting_for"]["reason"], "consumer");
}

#[tokio::test]
async fn a_sender_that_may_not_read_gets_only_the_error() {
    let harness = harness(fail).await;
    let message = json!({"target_service": "stock", "message_type": "t", "content": 1});
    let call = Call::post("/api/v1/messages?wait=0").token(&token("shop", &[Scope::MessagesSend]));

    let body = harness.call(call.json(&message)).await.expect(202).json();

    assert_eq!(body["error_message"], "target answered 500");
    assert_eq!([body.get("target_reason"), body.get("waiting_for")], [None, None]);
}

#[tokio::test]
async fn the_overview_and_lists_give_the_reason_only_to_those_who_may_read_the_content() {
    let tracker = token("support", &[Scope::ServicesRead, Scope::MessagesTrack]);
    for fate in [fail, give_up] {
        let harness = harness(fate).await;
        harness.send("", json!({"target_service": "stock"})).await.expect(202);

        for path in ["/api/v1/overview", "/api/v1/messages"] {
            let shown = harness.read(path).await.to_string();
            let hidden = harness.call(Call::get(path).token(&tracker)).await.expect(200).text();

            assert!(shown.contains(REASON), "{shown}");
            assert!(hidden.contains("target answered 500") && !hidden.contains(REASON), "{hidden}");
        }
    }
}
