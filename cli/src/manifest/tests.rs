//! Reading manifests, and what pruning selects.

use serde_json::{Value, from_value, json};

use super::export::{leave_out_inexact, to_manifest};
use super::file::Manifest;
use super::plan;
use super::registry::Registry;

fn service(name: &str, label: Option<&str>) -> Value {
    json!({"name": name, "label": label, "revision": 1, "instances": []})
}

/// `shop` manages `stock`, `mail`, the topic `orders` and the subscription of `stock`.
fn registry() -> Registry {
    let services =
        [("stock", Some("shop")), ("mail", Some("shop")), ("audit", Some("other")), ("manual", None)];
    let subscriptions = json!([{"service": "stock", "label": "shop"}, {"service": "mail"}, {"service": "audit", "label": "other"}]);
    let topics = json!([
        {"name": "orders", "label": "shop", "subscriptions": subscriptions},
        {"name": "alerts", "subscriptions": [{"service": "stock"}]},
    ]);
    let services = services.map(|(name, label)| service(name, label));
    Registry::new(from_value(json!(services)).unwrap(), from_value(topics).unwrap())
}

fn pruned(text: &str) -> Result<Vec<String>, String> {
    let changes = plan::deletions(&Manifest::parse(text)?, &registry())?;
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

#[test]
fn a_mistake_is_refused_with_its_place() {
    for (text, place) in [
        ("label: a\nservice: {}", "line 2"),
        ("services:\n  a: {}\n  a: {}", "line 3"),
        ("services:\n  Not A Name: {}", "line 2"),
        ("topics: [a]\n---\ntopics: [b]", "document"),
        ("label:\u{a0}a", "line 1 has a non-breaking space"),
        ("services: {a: {subscriptions: [t]}}", "`name: value` at line 1"),
        ("topics: a", "`[a, b]` at line 1"),
        ("services: {a: {name: b}}", "services.a.name"),
        ("services: {a: {subscriptions: {t: {message_type: [x]}}}}", "message_type"),
        (
            "services: {a: {subscriptions: {t: {metadata: {region: []}}}}}",
            "services.a.subscriptions.t.metadata.region",
        ),
    ] {
        let error = Manifest::parse(text).unwrap_err();
        assert!(error.contains(place), "{text:?}: {error}");
    }
}

#[test]
fn words_and_codes_that_look_like_other_types_stay_text() {
    let text = "services: {a: {tags: [no, on, 007], subscriptions: {t: {metadata: {v: [1.10, true]}}}}}";
    let expected =
        json!({"tags": ["no", "on", "007"], "subscriptions": {"t": {"metadata": {"v": ["1.10", "true"]}}}});
    assert_eq!(json!(Manifest::parse(text).unwrap())["services"]["a"], expected);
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
    assert_eq!(Manifest::parse(&serde_saphyr::to_string(&manifest).unwrap()).unwrap(), manifest);
}

#[test]
fn many_services_share_their_settings_through_one_anchor() {
    let aliases: String = (0..200).map(|number| format!("  s{number}: {{<<: *shared}}\n")).collect();
    let manifest = Manifest::parse(&format!("services:\n  a: &shared {{tags: [x]}}\n{aliases}")).unwrap();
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
