//! Patches of a service's settings, and what registrations and manifests do to the settings of others.

use hub_core::access::Scope;
use hub_core::error::code;
use serde_json::{Value, json};

use crate::harness::{Call, Harness, TestResponse, token};
use crate::services::register;

const REGISTER: &str = "/api/v1/services/register";
const STOCK: &str = "/api/v1/services/stock";

/// A cluster in which `stock` has registered these settings.
async fn with_stock(mut settings: Value) -> Harness {
    let harness = Harness::new();

    settings["name"] = json!("stock");
    register(&harness, settings).await.expect(201);
    harness
}

async fn patch(harness: &Harness, body: Value) -> TestResponse {
    harness.call(Call::patch(STOCK).admin().json(&body)).await
}

async fn register_with(harness: &Harness, query: &str, body: Value) -> Value {
    harness.call(Call::post(&format!("{REGISTER}?{query}")).admin().json(&body)).await.expect(200).json()
}

#[tokio::test]
async fn a_service_shows_who_has_set_each_setting_and_what_is_overridden() {
    let harness = with_stock(json!({"delivery": {"path": "/in", "max_concurrency": 50}})).await;
    register_with(&harness, "manifest=true", json!({"name": "stock", "retry": {"max_retries": 3}})).await;
    patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200);

    let shown = harness.read(STOCK).await;
    let owners = json!({
        "delivery.max_concurrency": "operator", "delivery.path": "registration", "retry.max_retries": "manifest",
    });
    assert_eq!(shown["owners"], owners);
    assert_eq!(shown["overridden"], json!({"registration": {"delivery": {"max_concurrency": 50}}}));
}

#[tokio::test]
async fn a_registration_is_warned_only_of_a_different_value_that_is_overridden() {
    let harness = with_stock(json!({})).await;
    patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200);

    let warning = json!(["`delivery.max_concurrency` does not apply as given: an operator overrides it"]);
    for (delivery, warnings) in [
        (json!({"max_concurrency": 50}), warning),
        (json!({"max_concurrency": 2}), Value::Null),
        (json!({"path": "/in"}), Value::Null),
    ] {
        let registered =
            register(&harness, json!({"name": "stock", "delivery": delivery})).await.expect(200).json();
        assert_eq!(registered["service"]["delivery"]["max_concurrency"], 2);
        assert_eq!(registered["warnings"], warnings, "{delivery}");
    }
}

#[tokio::test]
async fn only_its_owner_is_warned_of_a_setting_without_effect() {
    let harness = with_stock(json!({"delivery": {"mode": "pull"}})).await;

    let patched = patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200).json();
    assert!(patched["warnings"].to_string().contains("has no effect in the mode `pull`"), "{patched}");

    let restarted =
        register(&harness, json!({"name": "stock", "delivery": {"mode": "pull"}})).await.expect(200);
    assert_eq!(restarted.json().get("warnings"), None);
}

#[tokio::test]
async fn null_gives_a_setting_or_a_whole_section_back() {
    let harness = with_stock(json!({"retry": {"max_retries": 7}})).await;
    let before = harness.read(STOCK).await;

    for unset in [json!({"retry": {"max_retries": null, "base_ms": null}}), json!({"retry": null})] {
        patch(&harness, json!({"retry": {"max_retries": 1, "base_ms": 5}})).await.expect(200);
        let after = patch(&harness, unset).await.expect(200).json()["service"].clone();
        assert_eq!((&after["retry"], &after["owners"]), (&before["retry"], &before["owners"]));
    }
}

#[tokio::test]
async fn an_invalid_patch_is_refused_with_its_fields_and_changes_nothing() {
    let harness = with_stock(json!({"delivery": {"mode": "pull"}})).await;
    let before = harness.read(STOCK).await;

    for (body, pointers) in [
        (json!({"tags": ["blue"], "delivery": {"max_concurrency": 0}}), &["/delivery/max_concurrency"][..]),
        (json!({"delivery": {"colour": null}, "retry": 7}), &["/delivery/colour", "/retry"]),
        (json!({"delivery": {"rate_per_second": 5}}), &["/delivery/rate_per_second"]),
        (json!({"retry": {"cap_ms": 1}}), &["/retry/cap_ms"]),
        (json!({"metadata": [1]}), &["/metadata"]),
        (json!({"url": "http://a.test"}), &["/url"]),
        (json!({"retry.cap_ms": null}), &["/retry.cap_ms"]),
        (json!([]), &[""]),
    ] {
        assert_eq!(patch(&harness, body.clone()).await.expect(422).pointers(), pointers, "{body}");
    }
    assert_eq!(harness.read(STOCK).await, before);
}

#[tokio::test]
async fn a_patch_changes_only_the_headers_and_the_metadata_that_it_names() {
    let headers = json!({"x-key": "k", "x-team": "a", "x-old": "o"});
    let harness = with_stock(json!({"delivery": {"headers": headers}, "metadata": {"a": 1, "b": 2}})).await;

    let body =
        json!({"delivery": {"headers": {"X-Team": "b", "X-Old": null}}, "metadata": {"b": null, "c": 3}});
    let service = patch(&harness, body).await.expect(200).json()["service"].clone();
    assert_eq!(service["delivery"]["headers"], json!({"x-key": "k", "x-team": "b"}));
    assert_eq!(service["metadata"], json!({"a": 1, "c": 3}));
}

#[tokio::test]
async fn a_patch_of_the_interval_keeps_the_kind_of_the_health_check() {
    let harness = with_stock(json!({"health_check": {"kind": "tcp"}})).await;

    let patched = patch(&harness, json!({"health_check": {"interval_s": 30}})).await.expect(200).json();
    assert_eq!(patched["service"]["health_check"]["kind"], "tcp");
}

#[tokio::test]
async fn the_values_of_overridden_headers_are_hidden_from_other_services() {
    let harness = with_stock(json!({"delivery": {"headers": {"x-key": "old"}}})).await;
    patch(&harness, json!({"delivery": {"headers": {"x-key": "new"}}})).await.expect(200);

    let reader = token("shop", &[Scope::ServicesRead]);
    let shown = harness.call(Call::get(STOCK).token(&reader)).await.expect(200).json();
    assert_eq!(shown["overridden"]["registration"]["delivery"]["headers"], json!({"x-key": "(hidden)"}));
}

#[tokio::test]
async fn a_service_cannot_undo_an_operators_setting() {
    let harness = with_stock(json!({})).await;
    patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200);

    let own = token("stock", &[Scope::ServicesRegister]);
    for limit in [json!(50), Value::Null] {
        let call = Call::patch(STOCK).token(&own).json(&json!({"delivery": {"max_concurrency": limit}}));
        let service = harness.call(call).await.expect(200).json()["service"].clone();
        assert_eq!(service["delivery"]["max_concurrency"], 2);
    }
}

#[tokio::test]
async fn a_service_cannot_replace_the_manifest_of_its_operators() {
    let harness = with_stock(json!({})).await;
    register_with(&harness, "manifest=true", json!({"name": "stock", "retry": {"max_retries": 3}})).await;

    let own = token("stock", &[Scope::ServicesRegister]);
    let call = Call::post(&format!("{REGISTER}?manifest=true")).token(&own);
    let registered =
        harness.call(call.json(&json!({"name": "stock", "tags": ["blue"]}))).await.expect(200).json();
    assert_eq!(
        registered["service"]["owners"],
        json!({"retry.max_retries": "manifest", "tags": "registration"})
    );
}

#[tokio::test]
async fn a_patch_is_warned_of_what_it_does_besides_or_instead_of_what_it_says() {
    for (body, words) in [
        (
            json!({"retry": {"max_retries": null}}),
            "`retry.max_retries` stays, because a registration has set it",
        ),
        (json!({"delivery": {"headers": {"x-debug": "1"}}}), "all of `delivery.headers`"),
        (json!({"delivery": {"mode": "pull"}}), "has removed the service's instances"),
        (json!({"breaker": {"failure_threshold": 2}}), "`breakers config`"),
    ] {
        let settings = json!({"url": "http://a.test", "retry": {"max_retries": 1}, "delivery": {"headers": {"x-key": "k"}}});
        let harness = with_stock(settings).await;
        if body.get("breaker").is_some() {
            let call = Call::put("/api/v1/circuit-breakers/stock/config").admin();
            harness.call(call.json(&json!({"failure_threshold": 9}))).await.expect(200);
        }

        let warnings = patch(&harness, body).await.expect(200).json()["warnings"].clone();
        assert_eq!(warnings.as_array().map(Vec::len), Some(1), "{warnings}");
        assert!(warnings[0].as_str().unwrap().contains(words), "{warnings}");
    }
}

#[tokio::test]
async fn a_service_is_warned_that_its_next_registration_resets_its_own_patch() {
    let harness = with_stock(json!({})).await;

    let own = token("stock", &[Scope::ServicesRegister]);
    let patched = harness
        .call(Call::patch(STOCK).token(&own).json(&json!({"tags": ["blue"]})))
        .await
        .expect(200)
        .json();
    assert!(patched["warnings"].to_string().contains("the next registration"), "{patched}");
}

#[tokio::test]
async fn a_manifest_without_settings_gives_up_those_that_it_had() {
    let harness = with_stock(json!({})).await;
    register_with(&harness, "manifest=true", json!({"name": "stock", "delivery": {"ordering": "strict"}}))
        .await;

    let service = register_with(&harness, "manifest=true", json!({"name": "stock"})).await["service"].clone();
    assert_eq!(
        (&service["delivery"]["ordering"], &service["owners"]),
        (&json!("skip_dead_letters"), &json!({}))
    );
}

#[tokio::test]
async fn a_merged_registration_keeps_what_it_does_not_name_and_resets_what_is_null() {
    let harness = with_stock(json!({"delivery": {"path": "/in", "timeout_ms": 500}})).await;

    let body = json!({"name": "stock", "delivery": {"path": null}, "tags": ["blue"]});
    let service = register_with(&harness, "merge=true", body).await["service"].clone();
    assert_eq!(service["owners"], json!({"delivery.timeout_ms": "registration", "tags": "registration"}));
    assert_eq!(service["delivery"]["path"], "/messages");
}

#[tokio::test]
async fn a_patch_for_an_old_revision_is_refused() {
    let harness = with_stock(json!({})).await;
    let revision = harness.read(STOCK).await["revision"].to_string();
    let call =
        |tag: &str| Call::patch(STOCK).admin().header("if-match", &revision).json(&json!({"tags": [tag]}));

    harness.call(call("first")).await.expect(200);
    harness.call(call("second")).await.expect(412).rejected(code::REVISION);
}

#[tokio::test]
async fn a_patch_is_refused_for_a_topic_and_for_a_service_that_is_not_registered() {
    let harness = with_stock(json!({})).await;
    harness.call(Call::put("/api/v1/topics/sales").admin()).await.expect(201);

    for (name, status) in [("sales", 409), ("nobody", 404)] {
        let call = Call::patch(&format!("/api/v1/services/{name}")).admin().json(&json!({"tags": []}));
        harness.call(call).await.expect(status);
    }
}

#[tokio::test]
async fn a_minimum_concurrency_above_the_maximum_is_refused_with_its_field() {
    let harness = with_stock(json!({"delivery": {"max_concurrency": 50}})).await;

    let both = json!({"name": "stock", "delivery": {"min_concurrency": 51, "max_concurrency": 50}});
    let patched = patch(&harness, json!({"delivery": {"min_concurrency": 51}})).await;
    for response in [register(&harness, both).await, patched] {
        assert_eq!(response.rejected(code::INVALID_FIELDS).pointers(), ["/delivery/min_concurrency"]);
    }
}

#[tokio::test]
async fn a_worker_still_registers_after_an_operator_has_set_the_maximum_below_its_minimum() {
    let settings = json!({"name": "stock", "delivery": {"min_concurrency": 100}});
    let harness = with_stock(settings.clone()).await;
    patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200);

    let registered = register(&harness, settings).await.expect(200).json();

    assert_eq!(registered["service"]["delivery"]["max_concurrency"], 2);
    let warning = registered["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("`delivery.min_concurrency` applies only up to 2,"), "{warning}");
}

#[tokio::test]
async fn a_manifest_can_repeat_an_operators_maximum_that_is_below_the_minimum() {
    let harness = with_stock(json!({"delivery": {"min_concurrency": 100}})).await;
    patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200);

    let exported = json!({"name": "stock", "delivery": {"min_concurrency": 100, "max_concurrency": 2}});
    let applied = register_with(&harness, "manifest=true", exported).await;

    assert_eq!(applied["service"]["delivery"]["max_concurrency"], 2);
}

#[tokio::test]
async fn an_operator_can_lower_the_maximum_below_their_own_minimum_and_is_warned() {
    let harness = with_stock(json!({})).await;
    patch(&harness, json!({"delivery": {"min_concurrency": 100}})).await.expect(200);

    let patched = patch(&harness, json!({"delivery": {"max_concurrency": 2}})).await.expect(200).json();

    let warning = patched["warnings"][0].as_str().unwrap();
    assert!(warning.starts_with("`delivery.min_concurrency` applies only up to 2,"), "{warning}");
}
