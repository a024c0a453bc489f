//! What workers, manifests and operators do to each other's subscriptions, schedules, weights and rules.

use hub_core::access::Scope;
use hub_core::control::Command;
use hub_core::error::code;
use hub_core::formats::Formats;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse, token};

const REGISTER: &str = "/api/v1/services/register";
const SUBSCRIPTION: &str = "/api/v1/topics/orders/subscriptions/stock";
const NIGHTLY: &str = "/api/v1/schedules/nightly";
const RULE: &str = "/api/v1/topics/orders/access";

fn worker() -> String {
    token("stock", &[Scope::ServicesRegister, Scope::TopicsSubscribe, Scope::MessagesSend])
}

async fn cluster() -> Harness {
    Harness::with_all_modes(|_| {}).await
}

/// Sets the body as the manifest with this label.
async fn apply(harness: &Harness, path: &str, label: &str, mut body: Value) -> TestResponse {
    body["label"] = label.into();
    let path = format!("{path}{}manifest=true", if path.contains('?') { '&' } else { '?' });
    let call = if path.starts_with(REGISTER) { Call::post(&path) } else { Call::put(&path) };
    harness.call(call.admin().json(&body)).await
}

async fn patch(harness: &Harness, path: &str, body: Value) -> TestResponse {
    harness.call(Call::patch(path).admin().json(&body)).await
}

async fn subscription(harness: &Harness) -> Value {
    harness.read("/api/v1/topics/orders").await["subscriptions"][0].clone()
}

fn schedule(cron: &str) -> Value {
    let message = json!({
        "sender_service": "stock", "target_service": "stock", "message_type": "t", "content": {"n": 1}, "priority": 7,
    });
    json!({"cron": cron, "message": message})
}

fn in_berlin(cron: &str) -> Value {
    let mut body = schedule(cron);
    body["time_zone"] = "Europe/Berlin".into();
    body
}

fn canary(weight: Option<u16>) -> Value {
    let mut instance = json!({"id": "canary", "url": "http://canary.test"});
    if let Some(weight) = weight {
        instance["weight"] = weight.into();
    }
    json!({"name": "shop", "instances": [instance]})
}

async fn canary_weight(harness: &Harness) -> Value {
    harness.read("/api/v1/services/shop").await["instances"][0]["weight"].take()
}

#[tokio::test]
async fn a_manifests_filter_survives_a_workers_start_with_any_token_and_a_backfill() {
    let harness = cluster().await;
    apply(&harness, SUBSCRIPTION, "shop", json!({"metadata": {"region": ["eu"]}})).await.expect(201);

    let start = || Call::put(SUBSCRIPTION).json(&json!({"message_types": [], "metadata": null}));
    let backfill = Call::patch(SUBSCRIPTION).json(&json!({"since": "2026-11-22T00:00:00Z"}));
    for call in [start().token(&worker()), start().admin(), backfill.admin()] {
        let shown = harness.call(call).await.expect(200).json();
        assert_eq!((&shown["metadata"], shown.get("warnings")), (&json!({"region": ["eu"]}), None));
    }
    assert_eq!(subscription(&harness).await["metadata"], json!({"region": ["eu"]}));
}

#[tokio::test]
async fn each_entry_of_the_metadata_has_its_own_owner_and_an_overridden_one_gets_a_warning() {
    let harness = cluster().await;
    apply(&harness, SUBSCRIPTION, "shop", json!({"metadata": {"region": ["eu"]}})).await.expect(201);
    patch(&harness, SUBSCRIPTION, json!({"metadata": {"tier": ["gold"]}})).await.expect(200);

    let own = json!({"message_types": ["order.*"], "metadata": {"region": ["us"]}});
    let shown = harness.call(Call::put(SUBSCRIPTION).token(&worker()).json(&own)).await.expect(200).json();

    assert_eq!(shown["metadata"], json!({"region": ["eu"], "tier": ["gold"]}));
    assert_eq!(
        shown["warnings"],
        json!(["`metadata.region` does not apply as given: a manifest overrides it"])
    );
    let owners = json!({
        "subscribed": "manifest", "message_types": "registration", "metadata.region": "manifest", "metadata.tier": "operator",
    });
    assert_eq!(subscription(&harness).await["owners"], owners);

    let unset = patch(&harness, SUBSCRIPTION, json!({"metadata": null})).await.expect(200).json();
    assert_eq!(unset["metadata"], json!({"region": ["eu"]}));
    assert_eq!(unset["warnings"], json!(["`metadata.region` stays, because a manifest has set it"]));
}

#[tokio::test]
async fn a_manifests_subscription_returns_with_a_service_that_removed_itself_and_only_its_owners_end_it() {
    let harness = cluster().await;
    apply(&harness, SUBSCRIPTION, "shop", json!({"metadata": {"region": ["eu"]}})).await.expect(201);
    let before = subscription(&harness).await;

    harness.call(Call::delete(SUBSCRIPTION).token(&worker())).await.rejected(code::OTHER_OWNER);
    harness
        .call(Call::delete(&format!("{SUBSCRIPTION}?prune=other")).admin())
        .await
        .rejected(code::OTHER_OWNER);
    harness
        .call(Call::delete("/api/v1/services/stock?prune=other").admin())
        .await
        .rejected(code::OTHER_OWNER);

    harness.call(Call::delete("/api/v1/services/stock").token(&worker())).await.expect(204);
    assert_eq!(subscription(&harness).await, Value::Null);
    harness.call(Call::post(REGISTER).token(&worker()).json(&json!({"name": "stock"}))).await.expect(201);
    assert_eq!(subscription(&harness).await, before);

    harness.call(Call::delete(&format!("{SUBSCRIPTION}?prune=shop")).admin()).await.expect(204);
}

#[tokio::test]
async fn giving_a_filter_back_does_not_subscribe() {
    let harness = cluster().await;
    patch(&harness, SUBSCRIPTION, json!({"message_types": null})).await.rejected(code::NO_SUBSCRIPTION);
}

#[tokio::test]
async fn a_manifests_time_and_zone_survive_a_workers_start_which_is_warned() {
    let harness = cluster().await;
    apply(&harness, NIGHTLY, "shop", in_berlin("30 2 * * *")).await.expect(201);

    let shown = harness
        .call(Call::put(NIGHTLY).token(&worker()).json(&schedule("0 5 * * *")))
        .await
        .expect(200)
        .json();

    assert_eq!([&shown["cron"], &shown["time_zone"]], ["30 2 * * *", "Europe/Berlin"]);
    assert_eq!(shown["warnings"], json!(["`timing` does not apply as given: a manifest overrides it"]));
    assert_eq!(shown["overridden"]["registration"]["cron"], "0 5 * * *");
    harness.call(Call::delete(NIGHTLY).token(&worker())).await.rejected(code::OTHER_OWNER);
}

#[tokio::test]
async fn a_patch_of_a_schedule_changes_only_what_it_names_until_it_is_given_back() {
    let harness = cluster().await;
    let start = async || {
        harness.call(Call::put(NIGHTLY).token(&worker()).json(&in_berlin("30 2 * * *"))).await.json()
    };
    let first = start().await;

    patch(&harness, NIGHTLY, json!({"cron": "0 4 * * *", "message": {"ttl_seconds": 60}})).await.expect(200);
    let patched = start().await;
    let mut message = first["message"].clone();
    message["ttl_seconds"] = 60.into();
    assert_eq!([&patched["cron"], &patched["time_zone"]], ["0 4 * * *", "Europe/Berlin"]);
    assert_eq!(patched["message"], message);

    assert_eq!(
        patch(&harness, NIGHTLY, json!({"cron": null, "message": null})).await.expect(200).json(),
        first
    );
}

#[tokio::test]
async fn a_patch_creates_only_a_whole_schedule_and_leaves_none_without_a_time() {
    let harness = cluster().await;
    patch(&harness, NIGHTLY, json!({"overlap": "skip"})).await.rejected(code::NO_SCHEDULE);
    assert_eq!(
        patch(&harness, NIGHTLY, json!({"cron": "@daily"})).await.expect(422).pointers(),
        ["/message"]
    );

    patch(&harness, NIGHTLY, schedule("@daily")).await.expect(201);
    assert_eq!(patch(&harness, NIGHTLY, json!({"cron": null})).await.expect(422).pointers(), ["/cron"]);
}

#[tokio::test]
async fn neither_a_worker_with_an_operators_token_nor_a_manifest_enables_what_an_operator_has_disabled() {
    let harness = cluster().await;
    let mut body = schedule("@daily");
    body["enabled"] = true.into();
    harness.call(Call::put(NIGHTLY).admin().json(&body)).await.expect(201);
    harness.call(Call::post(&format!("{NIGHTLY}/disable")).admin()).await.expect(200);

    assert_eq!(harness.call(Call::put(NIGHTLY).admin().json(&body)).await.json()["enabled"], false);
    assert_eq!(apply(&harness, NIGHTLY, "shop", body).await.json()["enabled"], false);

    let enabled = harness.call(Call::post(&format!("{NIGHTLY}/enable")).admin()).await.expect(200).json();
    assert_eq!((&enabled["enabled"], &enabled["owners"]["enabled"]), (&json!(true), &json!("manifest")));
}

#[tokio::test]
async fn the_overridden_content_of_a_schedule_is_hidden_like_the_one_that_applies() {
    let harness = cluster().await;
    let mut body = schedule("@daily");
    body["message"]["content"] = "secret".into();
    harness.call(Call::put(NIGHTLY).token(&worker()).json(&body)).await.expect(201);
    apply(&harness, NIGHTLY, "shop", schedule("@daily")).await.expect(200);

    assert!(harness.read(NIGHTLY).await.to_string().contains("secret"));
    let shown = harness.call(Call::get(NIGHTLY).token(&token("support", &[Scope::MessagesTrack]))).await;
    assert!(!shown.expect(200).text().contains("secret"));
}

#[tokio::test]
async fn a_manifests_weight_survives_the_canarys_start_and_its_return() {
    let harness = cluster().await;
    let own = token("shop", &[Scope::ServicesRegister]);
    apply(&harness, REGISTER, "shop", canary(Some(1))).await.expect(201);

    for removal in ["/api/v1/services/shop/instances/canary", "/api/v1/services/shop"] {
        harness.call(Call::delete(removal).token(&own)).await.expect(204);
        harness.call(Call::post(REGISTER).token(&own).json(&canary(None))).await;
        assert_eq!(canary_weight(&harness).await, 1, "after {removal}");
    }

    let heavy =
        harness.call(Call::post(REGISTER).token(&own).json(&canary(Some(50)))).await.expect(200).json();
    assert_eq!(
        heavy["warnings"],
        json!(["`instances.canary.weight` does not apply as given: a manifest overrides it"])
    );
    apply(&harness, REGISTER, "shop", json!({"name": "shop"})).await.expect(200);
    assert_eq!(canary_weight(&harness).await, 50);
}

#[tokio::test]
async fn an_operators_registration_changes_only_what_it_names_and_outlasts_a_workers_start() {
    let harness = cluster().await;
    let start = async || {
        let mut body = canary(Some(10));
        body["delivery"] = json!({"path": "/in"});
        harness.call(Call::post(REGISTER).admin().json(&body)).await.json()["service"].take()
    };
    start().await;

    let moved = json!({
        "name": "shop", "instances": [{"id": "canary", "url": "http://moved.test"}],
        "delivery": {"timeout_ms": 60_000}, "health_check": {},
    });
    harness.call(Call::post(&format!("{REGISTER}?operator=true")).admin().json(&moved)).await.expect(200);
    assert_eq!(canary_weight(&harness).await, 10);

    let service = start().await;
    assert_eq!(
        (&service["delivery"]["timeout_ms"], &service["delivery"]["path"]),
        (&json!(60_000), &json!("/in"))
    );
    assert_eq!(service["health_check"]["kind"], "http");
}

#[tokio::test]
async fn a_patch_of_the_senders_keeps_the_subscribers_and_outlasts_the_manifest() {
    let harness = cluster().await;
    let manifest = json!({"senders": [{"service": "shop"}], "subscribers": ["stock"]});
    apply(&harness, RULE, "hr", manifest.clone()).await.expect(201);

    patch(&harness, RULE, json!({"senders": [{"service": "hr"}]})).await.expect(200);
    let rule = apply(&harness, RULE, "hr", manifest.clone()).await.expect(200).json();
    assert_eq!((&rule["senders"], &rule["subscribers"]), (&json!([{"service": "hr"}]), &json!(["stock"])));

    let unset = patch(&harness, RULE, json!({"senders": null})).await.expect(200).json();
    assert_eq!((&unset["rule"]["senders"], unset.get("warnings")), (&manifest["senders"], None));
}

#[tokio::test]
async fn a_manifest_prunes_only_its_own_values_of_what_others_have_set_too() {
    let harness = cluster().await;
    harness
        .call(Call::put(SUBSCRIPTION).token(&worker()).json(&json!({"message_types": ["t"]})))
        .await
        .expect(201);
    harness.call(Call::put(NIGHTLY).token(&worker()).json(&schedule("0 5 * * *"))).await.expect(201);
    patch(&harness, RULE, json!({"senders": []})).await.expect(201);
    let read = async || [subscription(&harness).await, harness.read(NIGHTLY).await, harness.read(RULE).await];
    let before = read().await;

    for (path, body) in [
        (SUBSCRIPTION, json!({"metadata": {"region": ["eu"]}})),
        (NIGHTLY, in_berlin("30 2 * * *")),
        (RULE, json!({"subscribers": ["stock"]})),
    ] {
        apply(&harness, path, "shop", body).await.expect(200);
        harness.call(Call::delete(&format!("{path}?prune=shop")).admin()).await.expect(204);
    }
    assert_eq!(read().await, before);
}

#[tokio::test]
async fn a_manifest_changes_what_carries_another_label_only_when_it_takes_that_over() {
    let harness = cluster().await;
    for (path, body) in [
        (REGISTER, canary(None)),
        (SUBSCRIPTION, json!({})),
        (NIGHTLY, schedule("@daily")),
        (RULE, json!({"senders": []})),
    ] {
        apply(&harness, path, "warehouse", body.clone()).await.expect(201);
        apply(&harness, path, "checkout", body.clone()).await.rejected(code::OTHER_OWNER);

        apply(&harness, &format!("{path}?take_over=true"), "checkout", body.clone()).await.expect(200);
        apply(&harness, path, "warehouse", body).await.rejected(code::OTHER_OWNER);
    }
}

#[tokio::test]
async fn before_the_upgrade_is_finished_a_patch_keeps_what_it_does_not_name_and_gives_it_no_owner() {
    let harness = Harness::new();
    harness.register("stock").await;
    harness.call(Call::put("/api/v1/topics/orders").admin()).await.expect(201);
    apply(&harness, SUBSCRIPTION, "shop", json!({"metadata": {"region": ["eu"]}})).await.expect(201);
    apply(&harness, NIGHTLY, "shop", in_berlin("30 2 * * *")).await.expect(201);
    apply(&harness, RULE, "shop", json!({"subscribers": ["stock"]})).await.expect(201);
    apply(&harness, REGISTER, "shop", canary(Some(1))).await.expect(201);

    let patch_all = async || {
        let patched = patch(&harness, SUBSCRIPTION, json!({"message_types": ["t"]})).await.expect(200).json();
        patch(&harness, NIGHTLY, json!({"cron": "0 4 * * *"})).await.expect(200);
        patch(&harness, RULE, json!({"senders": []})).await.expect(200);
        harness
            .call(Call::post(&format!("{REGISTER}?operator=true")).admin().json(&canary(None)))
            .await
            .expect(200);

        assert_eq!(subscription(&harness).await["metadata"], json!({"region": ["eu"]}));
        assert_eq!(harness.read(NIGHTLY).await["time_zone"], "Europe/Berlin");
        assert_eq!(harness.read(RULE).await["subscribers"], json!(["stock"]));
        assert_eq!(canary_weight(&harness).await, 1);
        (
            subscription(&harness).await["owners"].take(),
            patched["warnings"].to_string().contains("finish the upgrade"),
        )
    };
    assert_eq!(patch_all().await, (Value::Null, true));

    harness.apply(Command::FinishUpgrade(Formats::V0_7));
    assert_eq!(patch_all().await, (json!({"message_types": "operator"}), false));
}
