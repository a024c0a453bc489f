//! Reading manifests, what a plan refuses, and what pruning selects.

use std::path::Path;

use hub_core::id::ServiceName;
use message_hub_client::Call;
use serde_json::{Value, from_value, json};

use super::author::Author;
use super::entry::RegisteredSchedule;
use super::export::{leave_out_inexact, to_manifest};
use super::file::Manifest;
use super::plan::{self, DesiredSchedule, DesiredService, Previews};
use super::registry::{RegisteredTopic, Registry};
use super::{prune, secrets};
use crate::testing;

fn parse(text: &str) -> Result<Manifest, String> {
    Manifest::parse(text).map(|parsed| parsed.value)
}

fn service(name: &str, label: Option<&str>) -> Value {
    testing::service(&json!({"name": name, "label": label}))
}

fn subscription(service: &str, label: Option<&str>) -> Value {
    json!({"service": service, "label": label, "message_types": [], "metadata": {}})
}

fn topic(name: &str, label: Option<&str>, subscriptions: &[Value]) -> RegisteredTopic {
    let topic = json!({
        "name": name, "label": label, "paused": false, "subscriptions": subscriptions, "created_at": "2026-11-23T08:00:00Z",
    });
    from_value(topic).unwrap()
}

/// `shop` manages `stock`, `mail`, the topic `orders` and the subscription of `stock`.
fn registry() -> Registry {
    let services =
        [("stock", Some("shop")), ("mail", Some("shop")), ("audit", Some("other")), ("manual", None)];
    let subscriptions = [
        subscription("stock", Some("shop")),
        subscription("mail", None),
        subscription("audit", Some("other")),
    ];
    let topics = vec![
        topic("orders", Some("shop"), &subscriptions),
        topic("alerts", None, &[subscription("stock", None)]),
    ];
    let services = services.map(|(name, label)| service(name, label));
    Registry::new(from_value(json!(services)).unwrap(), topics)
}

fn pruned(text: &str) -> Result<Vec<String>, String> {
    let changes = prune::deletions(&parse(text)?, &registry())?;
    Ok(changes.iter().map(ToString::to_string).collect())
}

#[test]
fn pruning_removes_only_what_carries_the_label() {
    assert_eq!(
        pruned("label: shop\ntopics: [orders]\nservices:\n  stock:\n").unwrap(),
        ["- subscription orders/stock", "- subscription orders/mail", "- service mail"]
    );
}

#[test]
fn pruning_refuses_an_empty_file_a_missing_label_and_a_topic_that_others_use() {
    for (text, cause) in [
        ("", "no services, topics or schedules"),
        ("schedules:\n  often:\n    cron: */5 * * * *", "line 3 in quotes"),
        ("schedules:\n  nightly:\n    cron: @daily", "line 3 in quotes"),
        ("# nothing\nlabel: shop\nservices:\n", "no services, topics or schedules"),
        ("topics: [orders]", "needs a `label`"),
        ("label: shop\nservices: {stock: {}}", "while audit subscribes"),
    ] {
        let error = pruned(text).unwrap_err();
        assert!(error.contains(cause), "{text:?}: {error}");
    }
}

/// What a file of `shop` prunes if it has `mail` only with `keeps_service`, and never its subscription.
fn pruned_subscription(subscription: &Value, keeps_service: bool) -> Result<Vec<String>, String> {
    let topics = vec![topic("alerts", None, std::slice::from_ref(subscription))];
    let registry = Registry::new(vec![from_value(service("mail", Some("shop"))).unwrap()], topics);
    let name = if keeps_service { "mail" } else { "other" };

    let changes = prune::deletions(&parse(&format!("label: shop\nservices: {{{name}: {{}}}}"))?, &registry)?;
    Ok(changes.iter().map(ToString::to_string).collect())
}

#[test]
fn pruning_refuses_a_service_that_another_manifest_subscribes() {
    let error = pruned_subscription(&subscription("mail", Some("other")), false).unwrap_err();
    assert!(error.contains("while the manifest other subscribes it to alerts"), "{error}");
}

#[test]
fn pruning_only_takes_the_label_from_a_subscription_that_its_service_has_made_too() {
    let mut subscription = subscription("mail", Some("shop"));
    subscription["owners"] = json!({"subscribed": "manifest"});
    assert_eq!(pruned_subscription(&subscription, true).unwrap(), ["- subscription alerts/mail"]);

    subscription["overridden"] = json!({"registration": {"subscribed": true}});
    assert_eq!(
        pruned_subscription(&subscription, true).unwrap(),
        ["~ subscription alerts/mail\n    - label: \"shop\""]
    );
}

#[test]
fn an_export_of_a_label_has_its_subscriptions_of_other_manifests_services() {
    let mut registry = registry();
    registry.services.get_mut(&"audit".parse::<ServiceName>().unwrap()).unwrap().view.label =
        Some("third".to_owned());

    let exported = json!(to_manifest(&registry, Some("other".to_owned())));
    assert_eq!(exported["services"], json!({"audit": {"subscriptions": {"orders": {}}}}));
}

#[test]
fn a_mistake_is_refused_with_its_place() {
    for (text, place) in [
        ("label: a\nservice: {}", "line 2"),
        ("services:\n  a: {}\n  a: {}", "line 3"),
        ("services:\n  Not A Name: {}", "line 2"),
        ("services: {a: }\n---\nservices: {a: }", "services.a is in two documents"),
        ("label: a\n---\nlabel: b", "the labels a and b"),
        ("topics: [a]\n---\n\ntopic: [b]", "line 4"),
        ("services: {a: {metadata: {phone: +15550100}}}", "services.a.metadata.phone"),
        ("services: {a: {url: !env URL}}", "line 1: tags"),
        ("label:\u{a0}a", "line 1 has a non-breaking space"),
        ("services: {a: {subscriptions: [t]}}", "`name: value` at line 1"),
        ("services: {a: {subscriptions: {t: {message_types: ['a, b']}}}}", "an item of its own"),
        ("topics: a", "`[a, b]` at line 1"),
        ("services: {a: {name: b}}", "services.a.name"),
        ("services: {a: {subscriptions: {t: {message_type: [x]}}}}", "message_type"),
        (
            "services: {a: {subscriptions: {t: {metadata: {region: []}}}}}",
            "services.a.subscriptions.t.metadata.region",
        ),
    ] {
        let error = parse(text).unwrap_err();
        assert!(error.contains(place), "{text:?}: {error}");
    }
}

#[test]
fn words_and_codes_that_look_like_other_types_stay_text() {
    let text = "services: {a: {tags: [no, on, 007], subscriptions: {t: {metadata: {v: [1.10, true]}}}}}";
    let expected =
        json!({"tags": ["no", "on", "007"], "subscriptions": {"t": {"metadata": {"v": ["1.10", "true"]}}}});
    assert_eq!(json!(parse(text).unwrap())["services"]["a"], expected);
}

#[test]
fn an_export_reads_back_unchanged_whatever_its_texts_hold() {
    let texts = [
        "null",
        "~",
        "1e3",
        "0x10",
        "true",
        "*",
        "a: b",
        " #c ",
        "x\ny\n",
        "<<",
        "'\"",
        "日本",
        "",
        "\u{1b}[0m",
    ];
    let mut odd = service("123", None);
    odd["metadata"] = texts.iter().map(|text| (*text, *text)).collect();
    let manifest = to_manifest(&Registry::new(vec![from_value(odd).unwrap()], Vec::new()), None);
    assert_eq!(parse(&serde_saphyr::to_string(&manifest).unwrap()).unwrap(), manifest);
}

#[test]
fn many_services_share_their_settings_through_one_anchor() {
    let aliases: String = (0..200).map(|number| format!("  s{number}: {{<<: *shared}}\n")).collect();
    let manifest = parse(&format!("services:\n  a: &shared {{tags: [x]}}\n{aliases}")).unwrap();
    assert_eq!(json!(manifest)["services"]["s199"], json!({"tags": ["x"]}));
}

#[test]
fn an_inexact_entry_stops_only_the_export_of_its_own_label() {
    let mut registry = registry();
    let mail = "mail".parse().unwrap();
    registry.services.get_mut(&mail).unwrap().is_inexact = true;
    let mut all = to_manifest(&registry, None);
    let mut own = to_manifest(&registry, Some("shop".to_owned()));

    assert!(leave_out_inexact(&mut own, &registry).is_err());
    assert!(leave_out_inexact(&mut all, &registry).is_ok());
    assert_eq!((all.services.get(&mail), all.services.len()), (None, registry.services.len() - 1));
}

#[test]
fn documents_and_a_place_for_anchors_read_like_one_plain_file() {
    let plain = parse("label: shop\ntopics: [a, b]\nservices: {c: {tags: [x]}, d: }").unwrap();

    for text in [
        "---\nlabel: shop\ntopics: [a, b]\nservices: {c: {tags: [x]}, d: }\n---\n# end\n",
        "topics: [a]\nservices: {c: {tags: [x]}}\n---\n---\nlabel: shop\ntopics: [a, b]\nservices: {d: }\n...\n",
        "x-defaults: &shared {tags: [x]}\nlabel: shop\ntopics: [a, b]\nservices: {c: {<<: *shared}, d: }",
    ] {
        assert_eq!(parse(text).unwrap(), plain, "{text:?}");
    }
}

#[test]
fn a_code_needs_no_quotes_where_only_text_can_stand() {
    let text = "label: 2026_01\nservices: {a: {subscriptions: {t: {metadata: {phone: [+15550100, 1.10]}}}}}";
    let parsed = Manifest::parse(text).unwrap();

    assert_eq!(parsed.warnings, [""; 0]);
    assert_eq!(
        json!(parsed.value)["services"]["a"]["subscriptions"]["t"]["metadata"]["phone"][0],
        "+15550100"
    );
}

#[test]
fn a_secret_may_name_its_source_with_a_tag() {
    assert_eq!(
        parse("services: {a: {signing_secret: !env A, delivery: {headers: {B: !file b}}}}").unwrap(),
        parse("services: {a: {signing_secret: {env: A}, delivery: {headers: {B: {file: b}}}}}").unwrap()
    );
}

#[test]
fn a_header_with_a_variable_is_refused_without_its_value() {
    let resolve = |value: &str| {
        let mut settings = from_value(json!({"delivery": {"headers": {"X-Key": value}}})).unwrap();
        secrets::resolve(&mut settings, Path::new(""))
    };

    for value in ["${KEY}", "Bearer ${key}", "$(cat key)", "{{ .Values.key }}"] {
        let error = resolve(value).unwrap_err();
        assert!(error.starts_with("delivery.headers.X-Key: ") && !error.contains(value), "{error}");
    }
    assert_eq!(resolve("pa$$w${rd"), Ok(()));
}

fn schedule(name: &str, message: &Value) -> RegisteredSchedule {
    let mut schedule = json!({
        "name": name, "message": {"message_type": "tick"}, "overlap": "allow", "catch_up": "last", "enabled": true,
        "next_runs": [],
    });
    testing::merge(&mut schedule["message"], message);
    from_value(schedule).unwrap()
}

/// The changes for a manifest, if the hub previews each entry as it is written.
fn planned(manifest: &Value, registry: &Registry) -> Result<Vec<String>, String> {
    let manifest = parse(&manifest.to_string())?;
    let services = manifest.services.iter().map(|(name, entry)| {
        let mut fields = service(name.as_str(), None);
        testing::merge(&mut fields, &entry.settings.clone().into());
        DesiredService { registration: Call::post("/"), service: from_value(fields).unwrap() }
    });
    let schedules = manifest.schedules.iter().map(|(name, fields)| DesiredSchedule {
        put: Call::put("/"),
        schedule: schedule(name.as_str(), &fields["message"]),
    });

    let previews =
        Previews { services: services.collect(), schedules: schedules.collect(), ..Previews::default() };
    // The previews have no labels, so each registered service would seem to change.
    let author = Author { label: manifest.label.as_deref(), take_over: true };
    let changes = plan::upserts(&manifest, author, &previews, registry)?;
    Ok(changes.iter().map(ToString::to_string).collect())
}

/// The entries `n0`, `n1` and so on.
fn numbered(count: usize, entry: &Value) -> Value {
    (0..count).map(|number| (format!("n{number}"), entry.clone())).collect()
}

#[test]
fn a_schedule_needs_a_type_that_its_target_takes_once_the_file_is_applied() {
    let stock = testing::service(&json!({"name": "stock", "message_types": ["old"]}));
    let registry = Registry::new(vec![from_value(stock).unwrap()], Vec::new());
    let changed = json!({"stock": {"message_types": ["new"]}});

    for (services, taken, refused) in [(json!({}), "old", "new"), (changed, "new", "old")] {
        let plan = |message_type| {
            let message = json!({"target_service": "stock", "message_type": message_type});
            planned(&json!({"services": services, "schedules": {"s": {"message": message}}}), &registry)
        };
        assert!(plan(taken).is_ok());
        assert!(plan(refused).unwrap_err().starts_with("schedules.s.message: stock does not take"));
    }
}

#[test]
fn a_new_topic_takes_neither_a_reply_nor_the_schedule_of_a_service() {
    let mut registry = Registry::default();
    let with_reply =
        json!({"topics": ["news"], "schedules": {"s": {"message": {"topic": "news", "keep_reply": true}}}});
    assert!(planned(&with_reply, &registry).unwrap_err().contains("keep_reply"));

    let old = schedule("old", &json!({"target_service": "news"}));
    registry.schedules.insert(old.name.clone(), old);
    assert!(planned(&json!({"topics": ["news"]}), &registry).unwrap_err().contains("the schedule old"));
}

#[test]
fn what_is_registered_counts_towards_the_limits_once() {
    let subscribers = |count| {
        let entry = json!({"subscriptions": {"orders": {}}});
        let mut services = numbered(count, &entry);
        services["stock"] = entry;
        planned(&json!({ "services": services }), &registry())
    };
    assert!(subscribers(97).is_ok());
    assert!(subscribers(98).unwrap_err().starts_with("the topic orders would have 101 subscribers"));

    let topics = |count| {
        let names: Vec<_> = (0..count).map(|number| format!("n{number}")).collect();
        planned(&json!({ "topics": names }), &registry())
    };
    assert!(topics(9_994).is_ok());
    assert!(topics(9_995).unwrap_err().contains("10001 services and topics"));

    let rules = json!({"access": numbered(10_001, &json!({"senders": []}))});
    assert!(planned(&rules, &registry()).unwrap_err().contains("10001 access rules"));
}

#[test]
fn only_a_sender_with_few_schedules_has_room_above_the_limit() {
    let entry = |sender| json!({"message": {"sender_service": sender, "target_service": "stock"}});
    let mut registry = registry();
    let old = schedule("n0", &entry("shop")["message"]);
    registry.schedules.insert(old.name.clone(), old);

    let plan = |last_sender| {
        let mut schedules = numbered(1_000, &entry("shop"));
        schedules["z"] = entry(last_sender);
        planned(&json!({ "schedules": schedules }), &registry)
    };
    assert!(plan("shop").unwrap_err().starts_with("schedules.z: exceeds"));
    assert!(plan("mail").is_ok());
}

#[test]
fn a_null_in_metadata_is_a_difference() {
    let stock = testing::service(&json!({"name": "stock", "metadata": {"a": 1}}));
    let registry = Registry::new(vec![from_value(stock).unwrap()], Vec::new());
    let manifest = json!({"services": {"stock": {"metadata": {"a": 1, "b": null}}}});

    assert_eq!(planned(&manifest, &registry).unwrap(), ["~ service stock\n    + metadata.b: null"]);
}

#[test]
fn an_export_of_any_content_reads_back_without_a_warning() {
    let deep = (0..120).fold(json!(1), |inner, _| json!([inner]));
    let content =
        json!([deep, "+15550100", "2026_01", "01.10", "!a", "a #b", 1e21, 1e-7, 1e15, -0.0, u64::MAX]);
    let mut registry = Registry::default();
    let old = schedule("s", &json!({ "content": content }));
    registry.schedules.insert(old.name.clone(), old);
    let manifest = to_manifest(&registry, None);

    for text in [serde_saphyr::to_string(&manifest).unwrap(), json!(manifest).to_string()] {
        let parsed = Manifest::parse(&text).unwrap();
        assert_eq!((&parsed.value, parsed.warnings), (&manifest, Vec::new()));
    }
}

#[test]
fn an_export_has_the_defaults_that_a_manifest_names_but_not_the_values_that_the_hub_fills_in() {
    let differing = json!({
        "health_check": {"kind": "http", "interval_s": 1, "timeout_s": 1},
        "breaker": {
            "failure_threshold": 3, "reset_timeout_s": 60, "window_s": 30, "min_calls": 20, "failure_rate": 0.5,
            "slow_rate": 0.8, "success_threshold": 2, "max_open_s": 900,
        },
    });
    let mut stock = service("stock", None);
    testing::merge(&mut stock, &differing);
    let exported = |stock: &Value| {
        let registry = Registry::new(vec![from_value(stock.clone()).unwrap()], Vec::new());
        json!(to_manifest(&registry, None))["services"]["stock"].take()
    };
    assert_eq!(exported(&stock), differing);

    stock["owners"] = json!({
        "delivery.timeout_ms": "manifest", "health_check.interval_s": "manifest", "breaker.failure_threshold": "manifest",
    });
    let named = json!({
        "delivery": {"timeout_ms": 10_000}, "health_check": {"interval_s": 1}, "breaker": {"failure_threshold": 3},
    });
    assert_eq!(exported(&stock), named);
}

#[test]
fn a_setting_of_a_newer_hub_is_compared_and_exported() {
    let stock = testing::service(&json!({"name": "stock", "retry": {"unknown": 1}}));
    let registry = Registry::new(vec![from_value(stock).unwrap()], Vec::new());
    assert_eq!(json!(to_manifest(&registry, None))["services"]["stock"], json!({"retry": {"unknown": 1}}));

    let manifest = json!({"services": {"stock": {"retry": {"unknown": 2}}}});
    assert_eq!(
        planned(&manifest, &registry).unwrap(),
        ["~ service stock\n    - retry.unknown: 1\n    + retry.unknown: 2"]
    );
}
