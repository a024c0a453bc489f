//! Health checks in a real cluster: each instance is checked by one node, every node says which, and what
//! fails gets no deliveries.

use anyhow::{Context, ensure};
use hub_core::id::NodeId;
use hub_core::registry::checker_of;
use hub_test_servers::ClosedPort;
use hyper::Method;
use hyper::StatusCode;
use serde_json::{Value, json};

use crate::support::tls::AUTHORITY;
use crate::support::{
    DEFAULT_RAFT_PROFILE, Http, Receiver, TestNode, leader, stop_all, three_nodes, three_nodes_with, until,
    wait_for_voters,
};
use crate::tls;

/// What the node says of the instance `id`.
async fn instance(http: &Http, node: &TestNode, id: &str) -> anyhow::Result<Value> {
    let (status, health) = http.get(&format!("{}/api/v1/services/target/health", node.url)).await?;
    ensure!(status == StatusCode::OK, "{status}: {health}");
    let found = health["instances"].as_array().into_iter().flatten().find(|one| one["id"] == id);
    found.cloned().with_context(|| format!("no instance {id}: {health}"))
}

/// Waits until all nodes agree on who checks the instance and how it is, and show the last check.
async fn wait_for_checker(
    http: &Http,
    nodes: &[TestNode],
    id: &str,
    health: &str,
    detail: &str,
) -> anyhow::Result<()> {
    until("checked", || async {
        let checker = instance(http, &nodes[0], id).await?["checked_by"].as_u64();
        for node in nodes {
            let seen = instance(http, node, id).await?;
            ensure!(seen["health"] == health, "{seen}");
            ensure!(checker.is_some() && seen["checked_by"].as_u64() == checker, "{checker:?}: {seen}");
            ensure!(seen["last_check"]["result"] == health, "{seen}");
            ensure!(seen["last_check"]["detail"] == detail, "{seen}");
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn every_node_names_the_checker_and_what_fails_gets_nothing() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut nodes = three_nodes(folder.path(), &http).await?;
    // The second URL answers everything with 404: a delivery to it would fail.
    let body = json!({
        "name": "target",
        "instances": [
            {"id": "good", "url": receiver.url}, {"id": "bad", "url": format!("{}/nowhere", receiver.url)},
        ],
        "health_check": {"kind": "http", "interval_s": 1, "timeout_s": 1, "healthy": 1, "unhealthy": 1},
    });
    let (status, answer) = http.post(&format!("{}/api/v1/services/register", nodes[0].url), body).await?;
    assert_eq!(status, StatusCode::CREATED, "{answer}");
    wait_for_checker(&http, &nodes, "good", "passing", "answered 200").await?;
    wait_for_checker(&http, &nodes, "bad", "critical", "answered 404").await?;
    for node in &nodes {
        let (_, routes) = http.get(&format!("{}/api/v1/services/target/routes", node.url)).await?;
        let found: Vec<&Value> = routes["instances"].as_array().into_iter().flatten().collect();
        assert!(found.len() == 1 && found[0]["id"] == "good", "{routes}");
        for number in 0..5 {
            let id = http.send(&node.url, "target", number).await?;
            http.wait_delivered(&node.url, &id).await?;
        }
    }
    stop_all(&mut nodes).await;
    Ok(())
}

/// Waits until every node shows this health for the instance.
async fn wait_for_health(http: &Http, nodes: &[TestNode], id: &str, health: &str) -> anyhow::Result<()> {
    until("known everywhere", || async {
        for node in nodes.iter().filter(|node| node.node.is_some()) {
            let seen = instance(http, node, id).await?;
            ensure!(seen["health"] == health, "{}: {seen}", node.url);
        }
        Ok(())
    })
    .await
}

async fn heartbeat(http: &Http, node: &TestNode, id: &str) -> anyhow::Result<StatusCode> {
    let url = format!("{}/api/v1/services/target/instances/{id}/heartbeat", node.url);
    Ok(http.call(Method::PUT, &url, None).await?.0)
}

#[tokio::test(flavor = "multi_thread")]
async fn heartbeats_at_any_node_keep_an_instance_in_and_outlive_the_leader() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut nodes = three_nodes_with(folder.path(), &http, &[DEFAULT_RAFT_PROFILE]).await?;
    let closed = ClosedPort::reserve()?;
    let url = format!("http://{}", closed.address()?);
    let body = json!({
        "name": "target",
        "instances": [{"id": "loud", "url": url}, {"id": "quiet", "url": url}],
        "health_check": {"kind": "ttl", "interval_s": 3, "unhealthy": 2, "deregister_after_s": 600},
    });
    let register = format!("{}/api/v1/services/register", nodes[0].url);
    let (status, answer) = http.post(&register, body).await?;
    assert_eq!(status, StatusCode::CREATED, "{answer}");
    // One instance sends heartbeats to one node after the other, until every node knows that the other
    // instance is silent.
    let mut turn = 0;
    until("the quiet one is critical", || {
        turn += 1;
        let http = &http;
        let nodes = &nodes;
        async move {
            let status = heartbeat(http, &nodes[turn % 3], "loud").await?;
            ensure!(status == StatusCode::NO_CONTENT, "{status}");
            for node in nodes {
                let seen = instance(http, node, "quiet").await?;
                ensure!(seen["health"] == "critical", "{seen}");
            }
            Ok(())
        }
    })
    .await?;
    wait_for_health(&http, &nodes, "loud", "passing").await?;
    let watch = format!("{}/api/v1/services/watch", nodes[0].url);
    let (_, seen) = http.get(&watch).await?;
    let index = seen["index"].as_u64().context("no index")?;
    // A heartbeat leaves no trace but in the leader's memory.
    assert_eq!(heartbeat(&http, &nodes[1], "loud").await?, StatusCode::NO_CONTENT);
    let (_, unchanged) = http.get(&format!("{watch}?index={index}&wait=0")).await?;
    assert_eq!(unchanged["items"], seen["items"]);

    let lost = leader(&http, &nodes[0].url, "control").await?;
    let lost = nodes.iter().position(|node| node.id() == lost).context("no such node")?;
    nodes[lost].fail().await;
    let left: Vec<&TestNode> = nodes.iter().filter(|node| node.node.is_some()).collect();
    // One heartbeat to a follower is enough, whichever node leads now, and the other instance is not
    // forgotten.
    until("a heartbeat after the leader's death", || async {
        let status = heartbeat(&http, left[0], "quiet").await?;
        ensure!(status == StatusCode::NO_CONTENT, "{status}");
        let status = heartbeat(&http, left[1], "loud").await?;
        ensure!(status == StatusCode::NO_CONTENT, "{status}");
        Ok(())
    })
    .await?;
    wait_for_health(&http, &nodes, "quiet", "passing").await?;
    wait_for_health(&http, &nodes, "loud", "passing").await?;
    // Silence again, and the new leader says so.
    wait_for_health(&http, &nodes, "loud", "critical").await?;
    assert_eq!(heartbeat(&http, left[0], "unknown").await?, StatusCode::NOT_FOUND);
    drop(left);
    stop_all(&mut nodes).await;
    Ok(())
}

/// A name under which the node with this id checks the instance.
fn checked_by(node: u64, live: &[u64]) -> anyhow::Result<String> {
    let live = live.iter().copied().map(NodeId).collect();
    let mut names = (0..1_000).map(|number| format!("i{number}"));
    let fits = |name: &String| {
        let (Ok(service), Ok(instance)) = ("target".parse(), name.parse()) else { return false };
        checker_of(&service, &instance, &live) == Some(NodeId(node))
    };
    names.find(fits).context("no name")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_alone_cannot_reach_an_instance_takes_it_not_out() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let settings: &[(&str, &str)] = &[("delivery.ca_file", AUTHORITY)];
    let mut nodes = three_nodes_with(folder.path(), &http, settings).await?;
    // A fourth that does not trust the authority: for it alone the instance fails.
    let join = nodes[0].raft.clone();
    nodes.push(TestNode::start(&folder.path().join("4"), &[("raft.join", &join)]).await?);
    nodes[3].ready(&http).await?;
    wait_for_voters(&http, &nodes[0].url, 4).await?;
    let (target, _task) = tls::tls_target().await?;
    let ids: Vec<u64> = nodes.iter().map(TestNode::id).collect();
    let id = checked_by(ids[3], &ids)?;
    let body = json!({
        "name": "target", "instances": [{"id": id, "url": target}],
        "health_check": {"kind": "http", "interval_s": 1, "timeout_s": 1, "healthy": 1, "unhealthy": 1},
    });
    let register = format!("{}/api/v1/services/register", nodes[0].url);
    let (status, answer) = http.post(&register, body).await?;
    assert_eq!(status, StatusCode::CREATED, "{answer}");
    until("the others were asked", || async {
        let seen = instance(&http, &nodes[3], &id).await?;
        ensure!(seen["last_check"]["result"] == "critical", "{seen}");
        let (_, metrics) = http.get(&format!("{}/metrics", nodes[3].url)).await?;
        let metrics = metrics.as_str().unwrap_or_default().to_owned();
        let answer = "hub_health_second_opinions_total{answer=\"disagreed\"} ";
        let asked = metrics.lines().find_map(|line| line.strip_prefix(answer)?.parse::<u64>().ok());
        ensure!(asked.is_some_and(|asked| asked >= 3), "{asked:?}");
        Ok(())
    })
    .await?;
    wait_for_health(&http, &nodes, &id, "passing").await?;
    stop_all(&mut nodes).await;
    Ok(())
}
