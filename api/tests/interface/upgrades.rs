//! Calls before a cluster has raised old formats, and finishing an upgrade.

use hub_core::control::{Command, Machine};
use hub_core::error::code;
use hub_core::formats::Formats;
use serde_json::json;

use crate::harness::{Call, Harness, TestResponse};

/// A cluster that was founded with this version, and has never finished an upgrade. Its node runs 0.7.
fn founded_with(version: &str) -> Harness {
    let harness = Harness::new();
    harness.fakes.control.restore(|_| Machine::default());
    harness.admit(1, version);
    harness.admit(1, "0.7.0");
    harness
}

async fn finish(harness: &Harness) -> TestResponse {
    harness.call(Call::post("/api/v1/cluster/upgrade/finish").admin()).await
}

#[tokio::test]
async fn work_is_refused_until_the_formats_are_raised() {
    let harness = founded_with("0.5.0");
    let register = || Call::post("/api/v1/services/register").admin().json(&json!({"name": "stock"}));

    for call in
        [register(), Call::get("/api/v1/services").admin(), Call::post("/api/v1/cluster/resume").admin()]
    {
        let refused = harness.raw(call).await.expect(503).rejected(code::NOT_READY);
        assert_eq!(refused.header("retry-after"), Some("1"));
    }
    assert!(harness.fakes.control.view().services.is_empty());

    harness.apply(Command::FinishUpgrade(Formats::V0_6));
    harness.call(register()).await.expect(201);
}

#[tokio::test]
async fn a_member_can_be_seen_and_removed_before_the_formats_are_raised() {
    let harness = founded_with("0.5.0");

    harness.call(Call::get("/api/v1/cluster").admin()).await.expect(200);
    harness.call(Call::delete("/api/v1/cluster/members/2").admin()).await.expect(204);
}

#[tokio::test]
async fn an_upgrade_is_finished_once_no_node_is_old() {
    let harness = Harness::new();
    harness.admit(1, "0.6.0");
    harness.admit(2, "0.7.0");
    let refused = finish(&harness).await.expect(409).rejected(code::OLD_NODES).json();
    let detail = refused["detail"].as_str().unwrap();
    assert!(detail.ends_with("to 0.7.0 or newer, or remove them: 1 (0.6.0)"), "{detail}");

    harness.admit(1, "0.7.0");
    for _ in 0..2 {
        let finished = finish(&harness).await.expect(200).json();
        let nothing_left =
            json!({"oldest_version": "0.7.0", "next_oldest_version": "0.7.0", "outdated_nodes": []});
        assert_eq!(finished, nothing_left);
    }
}

#[tokio::test]
async fn finishing_starts_the_grace_period_of_dead_letters_that_a_raise_has_kept() {
    let harness = founded_with("0.1.0");
    harness.apply(Command::RaiseFromV0_1);
    assert!(harness.fakes.control.view().keeps_dead_letters);

    finish(&harness).await.expect(200);

    let state = harness.fakes.control.view();
    assert_eq!((state.keeps_dead_letters, state.upgraded_at), (false, Some(state.clock)));
}

#[tokio::test]
async fn the_cluster_lists_the_subscriptions_whose_copies_the_end_of_the_upgrade_can_deny() {
    let harness = founded_with("0.6.0");
    for service in ["closed", "open"] {
        harness.register(service).await;
    }
    for topic in ["limited", "news"] {
        for path in ["", "/subscriptions/closed", "/subscriptions/open"] {
            harness.call(Call::put(&format!("/api/v1/topics/{topic}{path}")).admin()).await.expect(201);
        }
    }
    for path in ["services/closed", "topics/limited"] {
        harness.set_rule(path, &json!({"senders": [{"service": "shop"}]})).await.expect(201);
    }
    let listed = async || harness.read("/api/v1/cluster").await["upgrade"]["restricted_subscriptions"].take();

    assert_eq!(listed().await, json!([{"topic": "news", "service": "closed"}]));
    finish(&harness).await.expect(200);
    assert_eq!(listed().await, json!(null));
}
