//! Topics and subscriptions, and what the other calls make of a topic or a pull service.

use hub_core::access::Scope;
use hub_core::error::code;
use serde_json::json;

use crate::harness::{Call, Harness, token};

const TOPIC: &str = "/api/v1/topics/orders";
const SUBSCRIPTION: &str = "/api/v1/topics/orders/subscriptions/stock";

#[tokio::test]
async fn a_topic_shows_its_subscriptions_until_they_end() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let call = async |call: Call| harness.call(call.admin()).await;
    call(Call::put(SUBSCRIPTION)).await.expect(201);
    let mut filters = json!({"message_types": ["order.*"], "metadata": {"region": ["eu"]}});
    call(Call::put(SUBSCRIPTION).json(&filters)).await.expect(200);
    filters["service"] = "stock".into();
    filters["owners"] = json!({"subscribed": "registration", "message_types": "registration", "metadata.region": "registration"});
    let topic = call(Call::put(TOPIC)).await.expect(200).json();
    assert_eq!(topic["subscriptions"], json!([filters]));
    assert_eq!(call(Call::get(TOPIC)).await.expect(200).json(), topic);
    assert_eq!(call(Call::get("/api/v1/topics")).await.expect(200).json()["items"], json!([topic]));

    call(Call::delete(SUBSCRIPTION)).await.expect(204);
    call(Call::delete(SUBSCRIPTION)).await.rejected(code::NO_SUBSCRIPTION);
    call(Call::delete(TOPIC)).await.expect(204);
    for gone in [Call::get(TOPIC), Call::delete(TOPIC), Call::put(SUBSCRIPTION)] {
        call(gone).await.rejected(code::NO_TOPIC);
    }
}

#[tokio::test]
async fn a_service_subscribes_only_itself_and_only_with_the_scope() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let subscriber = token("stock", &[Scope::TopicsSubscribe]);
    let manager = token("stock", &[Scope::TopicsManage, Scope::ServicesRegister, Scope::MessagesAdmin]);
    let other = token("printer", &[Scope::TopicsSubscribe]);
    for (call, status) in [(Call::put as fn(&str) -> Call, 201), (Call::delete, 204)] {
        harness.call(call(SUBSCRIPTION).token(&manager)).await.rejected(code::SCOPE);
        harness.call(call(SUBSCRIPTION).token(&other)).await.rejected(code::FOREIGN_SERVICE);
        harness.call(call(SUBSCRIPTION).token(&subscriber)).await.expect(status);
        harness.call(call("/api/v1/topics/new").token(&subscriber)).await.rejected(code::SCOPE);
    }
    harness.call(Call::put("/api/v1/topics/new").token(&manager)).await.expect(201);
}

#[tokio::test]
async fn a_bad_filter_is_refused_by_its_name_and_stores_nothing() {
    let harness = Harness::with_all_modes(|_| {}).await;
    for (filters, pointer) in [
        (json!({"message_type": ["a"]}), "/message_type"),
        (json!({"message_types": "a"}), "/message_types"),
        (json!({"message_types": [""]}), "/message_types/0"),
        (json!({"metadata": {"region": "eu"}}), "/metadata/region"),
        (json!({"metadata": {"a/b": []}}), "/metadata/a~1b"),
    ] {
        assert_eq!(
            harness.call(Call::put(SUBSCRIPTION).admin().json(&filters)).await.expect(422).pointers(),
            [pointer]
        );
    }
    harness
        .call(Call::put(&format!("{TOPIC}/subscriptions/nobody")).admin())
        .await
        .rejected(code::NO_SERVICE);
    assert_eq!(harness.call(Call::get(TOPIC).admin()).await.json()["subscriptions"], json!([]));
}

#[tokio::test]
async fn a_registration_creates_no_topic_and_takes_none_over() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let register =
        async |body| harness.call(Call::post("/api/v1/services/register").admin().json(&body)).await;
    let refused = register(json!({"name": "new", "delivery": {"mode": "topic"}})).await;
    assert_eq!(refused.expect(422).pointers(), ["/delivery/mode"]);
    register(json!({"name": "orders", "delivery": {"mode": "pull"}})).await.rejected(code::WRONG_MODE);
    harness.call(Call::put("/api/v1/topics/stock").admin()).await.rejected(code::WRONG_MODE);
}

#[tokio::test]
async fn topics_and_pull_services_raise_no_finding_and_are_never_called() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let call = async |call: Call| harness.call(call.admin()).await;
    harness.send("", json!({"topic": "orders"})).await.expect(202);
    harness.send("", json!({"target_service": "printer"})).await.expect(202);
    let overview = call(Call::get("/api/v1/overview")).await.expect(200).json();
    let breakers = call(Call::get("/api/v1/circuit-breakers")).await.expect(200).text();
    for name in ["orders", "printer"] {
        let findings = overview["findings"].as_array().unwrap();
        assert!(findings.iter().all(|finding| !finding.to_string().contains(name)), "{findings:?}");
        assert!(!breakers.contains(name), "{breakers}");
        call(Call::post(&format!("/api/v1/services/{name}/test"))).await.rejected(code::WRONG_MODE);
        let begin = Call::post("/api/v1/transactions").json(&json!({"participants": [{"service": name}]}));
        assert_eq!(call(begin).await.expect(422).pointers(), ["/participants/0/service"]);
    }
}

#[tokio::test]
async fn being_both_strict_and_subscribed_needs_topics_manage_whichever_comes_second() {
    let own = token("printer", &[Scope::TopicsSubscribe, Scope::ServicesRegister]);
    let manager = token("printer", &[Scope::TopicsSubscribe, Scope::ServicesRegister, Scope::TopicsManage]);
    let subscribe: fn() -> Call = || Call::put("/api/v1/topics/orders/subscriptions/printer");
    let make_strict: fn() -> Call = || {
        Call::post("/api/v1/services/register")
            .json(&json!({"name": "printer", "delivery": {"ordering": "strict"}}))
    };

    for [(first, first_status), (second, second_status)] in
        [[(subscribe, 201), (make_strict, 200)], [(make_strict, 200), (subscribe, 201)]]
    {
        let harness = Harness::with_all_modes(|_| {}).await;
        harness.call(first().token(&own)).await.expect(first_status);

        harness.call(second().token(&own)).await.rejected(code::SCOPE);
        harness.call(second().token(&manager)).await.expect(second_status);

        // As at each start of the service.
        for repeat in [first, second] {
            harness.call(repeat().token(&own)).await.expect(200);
        }
    }
}

#[tokio::test]
async fn since_needs_the_right_to_manage_topics_and_starts_one_job_however_often_it_is_repeated() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let since = || Call::put(SUBSCRIPTION).json(&json!({"since": "2026-11-22T00:00:00Z"}));
    harness.call(since().token(&token("stock", &[Scope::TopicsSubscribe]))).await.rejected(code::SCOPE);

    let manager = token("stock", &[Scope::TopicsSubscribe, Scope::TopicsManage]);
    let first = harness.call(since().token(&manager)).await.expect(201).json();
    let backfill = &first["backfill"];
    assert_eq!((&backfill["status"], &backfill["holds_new_copies"]), (&json!("running"), &json!(true)));

    assert_eq!(harness.call(since().token(&manager)).await.expect(200).json(), first);
    assert_eq!(
        &harness.call(Call::get(TOPIC).admin()).await.json()["subscriptions"][0]["backfill"],
        backfill
    );
    let jobs = harness.read("/api/v1/messages/jobs").await;
    assert_eq!(
        (jobs["items"].as_array().unwrap().len(), &jobs["items"][0]["subscriber"]),
        (1, &json!("stock"))
    );
}

#[tokio::test]
async fn a_dry_run_with_since_changes_nothing_and_says_whether_keys_arrive_in_order() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let body = json!({"since": "2026-11-22T00:00:00Z", "dry_run": true});
    let in_order = async || {
        let response = harness.call(Call::put(SUBSCRIPTION).admin().json(&body)).await.expect(200).json();
        response["preview"]["in_order"].clone()
    };

    assert_eq!(in_order().await, true);
    harness.call(Call::put(SUBSCRIPTION).admin()).await.expect(201);
    assert_eq!(in_order().await, false);
    assert_eq!(harness.call(Call::get("/api/v1/messages/jobs").admin()).await.json()["items"], json!([]));
}

#[tokio::test]
async fn a_since_that_is_in_the_future_or_missing_or_no_time_is_refused() {
    let harness = Harness::with_all_modes(|_| {}).await;

    for body in
        [json!({"since": "2099-01-01T00:00:00Z"}), json!({"since": "24h"}), json!({"rate_per_second": 5})]
    {
        let response = harness.call(Call::put(SUBSCRIPTION).admin().json(&body)).await.expect(422);
        assert_eq!(response.pointers(), ["/since"], "{body}");
    }
}

#[tokio::test]
async fn a_subscription_may_have_the_most_values_at_their_greatest_length() {
    let harness = Harness::with_all_modes(|_| {}).await;
    let values: Vec<_> = (0..100).map(|number| format!("{number:€>100}")).collect();
    let metadata: serde_json::Map<_, _> = (0..10).map(|name| (name.to_string(), json!(values))).collect();
    let body = json!({"message_types": values, "metadata": metadata}).to_string().replace('€', "\\u20ac");

    harness.call(Call::put("/api/v1/topics/orders/subscriptions/stock").admin().text(body)).await.expect(201);
}
