//! Consumers receive, ack, nack and extend; and what these calls refuse.

use hub_core::access::Scope;
use hub_core::error::code;
use hub_core::id::NodeId;
use hub_core::message::{ClaimHolder, Status};
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse, token};

const RECEIVE: &str = "/api/v1/services/printer/receive";

async fn call_as(harness: &Harness, service: &str, path: &str, body: &Value) -> TestResponse {
    harness.call(Call::post(path).token(&token(service, &[Scope::MessagesReceive])).json(body)).await
}

async fn send(harness: &Harness, fields: Value) -> String {
    harness.send("", fields).await.expect(202).json()["id"].as_str().unwrap().to_owned()
}

/// A harness in which `printer` has received a message with these fields; the path of that message.
async fn received(mut fields: Value) -> (Harness, String) {
    let harness = Harness::with_all_modes(|_| {}).await;
    fields["target_service"] = "printer".into();
    let id = send(&harness, fields).await;
    call_as(&harness, "printer", RECEIVE, &json!({})).await.expect(200);
    (harness, format!("/api/v1/messages/{id}"))
}

#[tokio::test]
async fn a_consumer_receives_the_body_of_a_push_with_the_end_of_its_lease() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = send(&harness, json!({"target_service": "printer", "ordering_key": "tray-1"})).await;
    let path = format!("/api/v1/messages/{id}");
    assert_eq!(
        harness.call(Call::post(&format!("{path}/ack")).admin()).await.expect(409).json()["message_status"],
        "pending"
    );

    let received = call_as(&harness, "printer", RECEIVE, &json!({"max": 5, "lease_seconds": 60}))
        .await
        .expect(200)
        .json();
    let mut message = received["messages"][0].clone();
    message.as_object_mut().unwrap().remove("traceparent");
    let expected = json!({
        "id": id, "sender_service": "shop", "target_service": "printer", "message_type": "t", "content": 1, "metadata": {},
        "created_at": "2026-11-23T08:55:00.123Z", "attempt": 1, "ordering_key": "tray-1", "lease_until": "2026-11-23T08:56:00.123Z",
    });
    assert_eq!(message, expected);
    assert_eq!(harness.call(Call::get(&path).admin()).await.json()["waiting_for"]["reason"], "ack");
    assert_eq!(harness.call(Call::post(RECEIVE).admin()).await.expect(200).json(), json!({"messages": []}));
}

#[tokio::test]
async fn only_a_pull_service_itself_receives() {
    let harness = Harness::with_all_modes(|_| {}).await;
    call_as(&harness, "stock", RECEIVE, &json!({})).await.rejected(code::FOREIGN_SERVICE);
    let other = token("stock", &[Scope::MessagesReceive]);
    harness
        .call(Call::get("/api/v1/services/printer/check-backs").token(&other))
        .await
        .rejected(code::FOREIGN_SERVICE);
    let reader = token("printer", &[Scope::MessagesRead, Scope::MessagesSend]);
    harness.call(Call::post(RECEIVE).token(&reader)).await.rejected(code::SCOPE);
    for (name, code) in
        [("stock", code::WRONG_MODE), ("orders", code::WRONG_MODE), ("nobody", code::NO_SERVICE)]
    {
        call_as(&harness, name, &format!("/api/v1/services/{name}/receive"), &json!({})).await.rejected(code);
    }
}

#[tokio::test]
async fn another_service_cannot_end_or_extend_a_lease() {
    let (harness, path) = received(json!({})).await;
    for (call, body) in [
        ("ack", json!({})),
        ("nack", json!({"attempt": 1})),
        ("release", json!({"attempt": 1})),
        ("extend", json!({"attempt": 1, "seconds": 5})),
    ] {
        call_as(&harness, "shop", &format!("{path}/{call}"), &body).await.rejected(code::NO_MESSAGE);
    }
    assert_eq!(harness.call(Call::get(&path).admin()).await.json()["status"], "delivering");
}

#[tokio::test]
async fn an_ack_can_be_repeated_and_its_reply_is_kept_whole_only_if_the_sender_asked() {
    let reply = json!("ä".repeat(32_767));
    for keep_reply in [true, false] {
        let (harness, path) = received(json!({"keep_reply": keep_reply})).await;
        let ack = format!("{path}/ack");
        let too_long = call_as(&harness, "printer", &ack, &json!({"reply": "a".repeat(65_535)})).await;
        assert_eq!(too_long.rejected(code::TOO_LARGE).pointers(), ["/reply"]);
        for _ in 0..2 {
            assert_eq!(
                call_as(&harness, "printer", &ack, &json!({"reply": reply})).await.expect(200).json()["status"],
                "delivered"
            );
        }
        let message = harness.call(Call::get(&path).admin()).await.json();
        assert_eq!(
            message["reply"],
            if keep_reply { json!({"status": 200, "body": reply}) } else { Value::Null }
        );
        assert_eq!(
            message["attempts"][0]["response"].as_str().unwrap().len(),
            if keep_reply { 65_536 } else { 1_023 }
        );
    }
}

#[tokio::test]
async fn a_batch_of_acks_has_a_result_for_each_id() {
    let (harness, path) = received(json!({})).await;
    let own = path.rsplit('/').next().unwrap();
    let foreign = send(&harness, json!({"target_service": "stock"})).await;
    let waiting = send(&harness, json!({"target_service": "printer"})).await;
    let body = json!({"ids": [foreign, own, waiting, own]});
    let results = call_as(&harness, "printer", "/api/v1/messages/ack", &body).await.expect(200).json();
    let statuses: Vec<_> =
        results["results"].as_array().unwrap().iter().map(|result| result["status"].clone()).collect();
    assert_eq!(statuses, [json!(404), json!("delivered"), json!(409), json!("delivered")]);
    assert_eq!(results["results"][0]["message_id"], foreign);
}

#[tokio::test]
async fn a_nack_and_an_extension_need_the_current_attempt_of_a_consumer() {
    let (harness, path) = received(json!({})).await;
    let call = async |name, body| call_as(&harness, "printer", &format!("{path}/{name}"), &body).await;
    let extended = call("extend", json!({"attempt": 1, "seconds": 43_200})).await.expect(200).json();
    assert_eq!(extended["lease_until"], "2026-11-23T20:55:00.123Z");
    let nacked = call("nack", json!({"attempt": 1, "delay_seconds": 60})).await.expect(200).json();
    assert_eq!(
        (&nacked["status"], &nacked["retry_at"]),
        (&json!("retrying"), &json!("2026-11-23T08:56:00.123Z"))
    );
    assert_eq!(
        call("nack", json!({"attempt": 1, "reject": true})).await.expect(200).json()["status"],
        "dead_letter"
    );
    let future = call("nack", json!({"attempt": 2})).await.rejected(code::MESSAGE_CONFLICT);
    assert!(future.text().contains("has not begun"), "{}", future.text());
    let empty = harness.call(Call::post(&format!("{path}/nack")).admin()).await;
    assert_eq!(empty.expect(422).pointers(), ["/attempt"]);

    for record in harness.fakes.store.records.lock().values_mut() {
        assert_eq!(record.status, Status::Delivering);
        record.holder = record.holder.map(|holder| ClaimHolder { node: NodeId(1), ..holder });
    }
    let early = call("extend", json!({"attempt": 1, "seconds": 5})).await.rejected(code::DEFERRAL_PENDING);
    assert_eq!((early.status.as_u16(), early.header("retry-after")), (503, Some("1")));
}

#[tokio::test]
async fn bad_fields_are_refused_by_their_names() {
    let (harness, path) = received(json!({})).await;
    let [nack, extend] = ["nack", "extend"].map(|call| format!("{path}/{call}"));
    for (path, body, pointers) in [
        (
            RECEIVE,
            json!({"max": 1001, "lease_seconds": 301, "wait_seconds": 61}),
            &["/max", "/lease_seconds", "/wait_seconds"][..],
        ),
        (RECEIVE, json!({"max": -1, "wait": 5}), &["/max", "/wait"]),
        (&nack, json!({}), &["/attempt"]),
        (
            &nack,
            json!({"attempt": 1, "reject": true, "delay_seconds": 5, "reason": "\0"}),
            &["/delay_seconds", "/reason"],
        ),
        (&nack, json!({"attempt": "1", "reject": "yes"}), &["/attempt", "/reject"]),
        (&extend, json!({"attempt": 1}), &["/seconds"]),
        (&extend, json!({"attempt": 0, "seconds": 43_201}), &["/attempt", "/seconds"]),
        ("/api/v1/messages/ack", json!({}), &["/ids"]),
        ("/api/v1/messages/ack", json!({"ids": ["7"]}), &["/ids/0"]),
    ] {
        assert_eq!(
            call_as(&harness, "printer", path, &body).await.expect(422).pointers(),
            pointers,
            "{body}"
        );
    }
}

#[tokio::test]
async fn a_message_that_is_not_pushed_says_who_takes_it() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (fields, reason) in [
        (json!({"target_service": "printer"}), "consumer"),
        (json!({"target_service": "printer", "delay_seconds": 60}), "schedule"),
        (json!({"topic": "orders"}), "fan_out"),
        (json!({"topic": "orders", "delay_seconds": 60}), "schedule"),
    ] {
        let path = format!("/api/v1/messages/{}", send(&harness, fields).await);
        assert_eq!(harness.call(Call::get(&path).admin()).await.json()["waiting_for"]["reason"], reason);
    }
}

#[tokio::test]
async fn a_publication_names_one_topic_and_no_service() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (fields, status) in [
        (json!({"topic": "nothing"}), 404),
        (json!({"topic": "stock"}), 404),
        (json!({"topic": "orders", "target_service": "stock"}), 422),
        (json!({"topic": "No Name"}), 422),
        (json!({"topic": 7}), 422),
    ] {
        assert_eq!(harness.send("", fields).await.expect(status).pointers(), ["/topic"]);
    }
    assert!(harness.fakes.store.records.lock().is_empty());
}

#[tokio::test]
async fn the_refused_cancellation_of_a_leased_message_names_the_nack() {
    let (harness, path) = received(json!({})).await;

    let problem = harness.call(Call::delete(&path).admin()).await.expect(409).json();

    assert!(problem["detail"].as_str().unwrap().contains("--attempt 1"), "{problem}");
}

#[tokio::test]
async fn a_correction_must_have_the_target_and_the_key_of_its_original() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let id = send(&harness, json!({"target_service": "printer", "ordering_key": "tray-1"})).await;

    let response = harness.send(&format!("?replaces={id}"), json!({"target_service": "stock"})).await;

    assert_eq!(response.expect(422).pointers(), ["/target_service", "/ordering_key"]);
}

/// The status of each result, or the code of its problem.
fn outcomes(response: &Value) -> Vec<&str> {
    let results = response["results"].as_array().unwrap();
    results.iter().map(|one| one["code"].as_str().or_else(|| one["status"].as_str()).unwrap()).collect()
}

#[tokio::test]
async fn one_call_stores_each_valid_result_and_receives() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let mut ids = Vec::new();
    for _ in 0..7 {
        ids.push(send(&harness, json!({"target_service": "printer", "keep_reply": true})).await);
    }
    call_as(&harness, "printer", RECEIVE, &json!({"max": 6})).await.expect(200);
    let foreign = send(&harness, json!({"target_service": "stock"})).await;

    let results = json!([
        {"id": ids[0], "attempt": 1, "action": "ack", "reply": {"pages": 12}},
        {"id": ids[1], "attempt": 1, "action": "nack", "delay_seconds": -1},
        {"id": ids[2], "attempt": 1, "action": "nack", "unreadable": null},
        {"id": ids[3], "attempt": 1, "action": "nack", "reject": true},
        {"id": ids[4], "attempt": 1, "action": "release"},
        {"id": ids[4], "attempt": 1, "action": "nack"},
        {"id": ids[5], "attempt": 1, "action": "ack", "reply": "x".repeat(64 << 10)},
        {"id": foreign, "attempt": 1, "action": "ack"},
        7,
    ]);
    let response =
        call_as(&harness, "printer", RECEIVE, &json!({"results": results})).await.expect(200).json();

    let expected = [
        "delivered",
        "HUB-1003",
        "retrying",
        "dead_letter",
        "pending",
        "HUB-1203",
        "HUB-1004",
        "HUB-1201",
        "HUB-1003",
    ];
    assert_eq!(outcomes(&response), expected);
    assert_eq!(response["results"][1]["message_id"], ids[1]);
    assert_eq!(response["results"][1]["errors"][0]["pointer"], "/results/1/delay_seconds");
    assert_eq!(response["messages"][0]["id"], ids[6]);
    let acked = harness.call(Call::get(&format!("/api/v1/messages/{}", ids[0])).admin()).await.json();
    assert_eq!(acked["reply"]["body"], json!({"pages": 12}));
}

#[tokio::test(start_paused = true)]
async fn a_call_with_results_or_without_a_free_handler_never_waits() {
    let (harness, path) = received(json!({})).await;
    let result = json!({"id": path.rsplit('/').next(), "attempt": 1, "action": "ack"});

    for body in [json!({"wait_seconds": 60, "results": [result]}), json!({"wait_seconds": 60, "max": 0})] {
        let call = call_as(&harness, "printer", RECEIVE, &body);
        tokio::time::timeout(std::time::Duration::from_secs(59), call).await.unwrap().expect(200);
    }
}

#[tokio::test]
async fn results_count_after_their_service_has_stopped_pulling() {
    let (harness, path) = received(json!({})).await;
    let push = json!({"url": "http://printer.example:8080", "name": "printer", "delivery": {"mode": "push"}});
    harness.call(Call::post("/api/v1/services/register").admin().json(&push)).await.expect(200);
    call_as(&harness, "printer", RECEIVE, &json!({})).await.rejected(code::WRONG_MODE);

    let result = json!({"id": path.rsplit('/').next(), "attempt": 1, "action": "ack"});
    let response =
        call_as(&harness, "printer", RECEIVE, &json!({"results": [result]})).await.expect(200).json();

    assert_eq!(outcomes(&response), ["delivered"]);
}
