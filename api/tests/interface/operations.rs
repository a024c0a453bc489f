//! The cluster's calls, and the node's own condition.

use hub_api::Options;
use hub_core::control::Command;
use hub_core::error::code;
use hub_core::port::{CheckStatus, ClusterError, Group, ProposeError, Trouble};
use serde_json::json;

use crate::breakers::resting;
use crate::fakes::NOW_MS;
use crate::harness::{Call, Harness};

#[tokio::test]
async fn the_cluster_is_shown() {
    let harness = Harness::new();
    let cluster = harness.read("/api/v1/cluster").await;
    assert_eq!(cluster["cluster_id"], "00000000-0000-0000-0000-00000000002a");
    assert_eq!(cluster["groups"]["control"]["leader"], 2);
    assert_eq!(cluster["nodes"][2]["role"], "voter");
    let quorum = harness.read("/api/v1/cluster/quorum?without=2").await;
    assert_eq!(quorum["safe"], true);
    harness
        .call(Call::get("/api/v1/cluster/quorum?without=9").admin())
        .await
        .expect(404)
        .rejected(code::NO_NODE);
    for query in ["", "?without=x", "?without=1&x=1"] {
        harness.call(Call::get(&format!("/api/v1/cluster/quorum{query}")).admin()).await.expect(400);
    }
}

#[tokio::test]
async fn what_is_wrong_with_each_node_is_shown_by_every_node() {
    let harness = Harness::new();
    let trouble = Trouble { check: "disk".into(), detail: "too little".into(), failing: true };
    harness.fakes.cluster.troubles.lock().insert(3, vec![trouble]);
    harness.fakes.cluster.set_check(CheckStatus::Degraded);
    let cluster = harness.read("/api/v1/cluster").await;
    let troubles = [0_usize, 1, 2].map(|node| &cluster["nodes"][node]["troubles"]);
    let own = json!({"store": {"status": "degraded", "detail": "as the test wants it"}});
    let third = json!({"disk": {"status": "failing", "detail": "too little"}});
    assert_eq!(troubles, [&own, &json!({}), &third]);
}

#[tokio::test]
async fn steering() {
    let harness = Harness::new();
    let drain = "/api/v1/cluster/drain";
    let undrain = "/api/v1/cluster/undrain";
    let transfer = "/api/v1/cluster/transfer-leader";
    let drained = harness.call(Call::post(drain).admin()).await.expect(200).json();
    assert_eq!(drained, json!({"node_id": 1, "draining": true}));
    harness.call(Call::post(drain).admin().json(&json!({"node_id": 3}))).await.expect(200);
    harness.call(Call::post(undrain).admin().json(&json!({}))).await.expect(200);
    harness.call(Call::post(transfer).admin().json(&json!({"group": "control", "to": 2}))).await.expect(200);
    let moved = harness
        .call(Call::post(transfer).admin().json(&json!({"group": "messages"})))
        .await
        .expect(200)
        .json();
    assert_eq!(moved, json!({"group": "messages", "leader": 3}));
    harness.call(Call::delete("/api/v1/cluster/members/3").admin()).await.expect(204);
    harness.call(Call::delete("/api/v1/cluster/members/x").admin()).await.expect(404).rejected(code::NO_NODE);
    let asked = harness.fakes.cluster.requests.lock().clone();
    assert_eq!(
        asked,
        [
            "drain 1",
            "drain 3",
            "undrain 1",
            "transfer control Some(NodeId(2))",
            "transfer messages None",
            "remove 3"
        ]
    );
    for body in
        [json!({}), json!({"group": "all"}), json!({"group": "control", "to": "x", "y": 1}), json!([])]
    {
        harness
            .call(Call::post(transfer).admin().json(&body))
            .await
            .expect(422)
            .rejected(code::INVALID_FIELDS);
    }
    harness.call(Call::post(drain).admin().json(&json!({"node": 1}))).await.expect(422);
    harness
        .call(Call::post(drain).admin().body("{\"node_id\": 3}"))
        .await
        .expect(415)
        .rejected(code::MEDIA_TYPE);
    harness
        .call(Call::delete("/api/v1/cluster/members/3").admin().json(&json!({"force": true})))
        .await
        .expect(422);
    *harness.fakes.cluster.fault.lock() = Some(ClusterError::NoGroup(Group::Messages));
    let other = Call::post(transfer).admin().json(&json!({"group": "messages"}));
    harness.call(other).await.expect(404).rejected(code::NO_GROUP);
    for (fault, status, code) in [
        (ClusterError::NoNode, 404, code::NO_NODE),
        (ClusterError::Unsafe("the last voter".into()), 409, code::UNSAFE),
        (ClusterError::Unfinished("still leads".into()), 504, code::UNKNOWN_OUTCOME),
    ] {
        let said = fault.to_string();
        *harness.fakes.cluster.fault.lock() = Some(fault);
        let refused = harness.call(Call::post(drain).admin()).await.expect(status).rejected(code).json();
        assert!(status == 404 || refused["detail"].as_str().unwrap().contains(&said), "{refused}");
        harness
            .call(Call::post(transfer).admin().json(&json!({"group": "control"})))
            .await
            .expect(status)
            .rejected(code);
    }
}

#[tokio::test]
async fn probes() {
    let harness = Harness::new();
    assert_eq!(harness.call(Call::get("/livez")).await.expect(200).text(), "ok");
    assert_eq!(harness.call(Call::get("/readyz")).await.expect(200).text(), "ok");
    harness.fakes.cluster.set_check(CheckStatus::Degraded);
    assert_eq!(harness.call(Call::get("/readyz")).await.expect(200).text(), "degraded");
    let verbose = harness.call(Call::get("/readyz?verbose")).await.expect(200).text();
    assert!(verbose.contains("[~] store degraded: as the test wants it"), "{verbose}");
    harness.fakes.cluster.set_check(CheckStatus::Failing);
    let failing = harness.call(Call::get("/readyz")).await.expect(503).rejected(code::NOT_READY);
    assert_eq!(failing.json()["detail"], "store: as the test wants it");
    let health = harness.call(Call::get("/health")).await.expect(200).json();
    assert_eq!(health["status"], "failing");
    assert_eq!(health["leaders"], json!({"control": 2, "messages": null}));
    assert_eq!(health["checks"]["store"]["status"], "failing");
    harness.call(Call::get("/livez")).await.expect(200);
    harness.fakes.cluster.set_check(CheckStatus::Ok);
    for path in ["/readyz?ts=1", "/health?ts=1", "/livez?ts=1"] {
        harness.call(Call::get(path)).await.expect(200);
    }
}

#[tokio::test]
async fn metrics() {
    let harness = Harness::new();
    harness
        .call(Call::get("/api/v1/messages/00000000-0000-7000-8000-000000000000").admin())
        .await
        .expect(404);
    harness.raw(Call::get("/secret/path/42")).await.expect(404);
    let text = harness.call(Call::get("/metrics")).await.expect(200).text();
    let counted = r#"hub_http_requests_total{method="GET",route="/api/v1/messages/{id}",status="404"} 1"#;
    assert!(text.contains(counted), "{text}");
    assert!(text.contains(r#"route="unmatched""#) && !text.contains("/secret"), "{text}");
    let names: Vec<&str> = text.lines().filter_map(|line| line.strip_prefix("# HELP ")).collect();
    insta::assert_snapshot!("metrics", names.join("\n"));
}

#[tokio::test]
async fn closed_metrics_and_docs() {
    let harness = Harness::with(|options| {
        options.open_metrics = false;
        options.open_docs = false;
    });
    harness.call(Call::get("/metrics")).await.expect(401).rejected(code::NO_TOKEN);
    harness.call(Call::get("/metrics").admin()).await.expect(200);
    harness.raw(Call::get("/openapi.json")).await.expect(401).rejected(code::NO_TOKEN);
    harness.raw(Call::get("/openapi.json").admin()).await.expect(200);
    harness.raw(Call::get("/docs/")).await.expect(404).rejected(code::NO_ROUTE);
    // Both can be opened while the node is running.
    harness.options.set(Options::default());
    harness.call(Call::get("/metrics")).await.expect(200);
    harness.raw(Call::get("/openapi.json")).await.expect(200);
    harness.raw(Call::get("/docs/")).await.expect(200);
}

#[tokio::test]
async fn a_service_is_resumed_although_the_pauses_of_its_instances_go_on() {
    let harness = Harness::new();
    harness.register("stock").await;
    harness.call(Call::put("/api/v1/services/stock/pause").admin()).await.expect(200);
    let shown = harness.read("/api/v1/services/stock").await;
    let instance = shown["instances"][0]["id"].as_str().unwrap();
    *harness.fakes.breakers.0.lock() = Some(resting(instance, NOW_MS + 300_000));
    *harness.fakes.control.faulty.lock() = Some(|command| matches!(command, Command::Breaker(_)));
    *harness.fakes.control.fault.lock() = Some(ProposeError::NoLeader);
    harness.call(Call::post("/api/v1/circuit-breakers/stock/reset").admin()).await.expect(503);
    let resumed = harness.call(Call::put("/api/v1/services/stock/resume").admin()).await.expect(200);
    assert_eq!(resumed.json()["paused"], false);
}
