//! Any node shows what each node sees of a target, and which nodes do not answer.

use anyhow::{Context, ensure};
use hub_test_servers::{Kind, Namespace};
use hyper::StatusCode;
use serde_json::Value;

use crate::support::{Http, Receiver, TestNode, stop_all, three_nodes, three_nodes_with, until};

/// The breaker of `target` as a node shows it.
async fn get_breaker(http: &Http, node: &TestNode) -> anyhow::Result<Value> {
    let url = format!("{}/api/v1/circuit-breakers/target?consistency=stale", node.url);
    let (status, breaker) = http.get(&url).await?;
    ensure!(status == StatusCode::OK, "{status}: {breaker}");
    Ok(breaker)
}

/// Node id and status of each window.
fn windows(breaker: &Value) -> anyhow::Result<Vec<(u64, String)>> {
    let windows = breaker["windows"].as_array().context("no windows")?;
    let told = |window: &Value| Some((window["node_id"].as_u64()?, window["status"].as_str()?.to_owned()));
    windows.iter().map(|window| told(window).with_context(|| window.to_string())).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn any_node_shows_what_all_see() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    // Every node delivers.
    let place = Namespace::on_shared(Kind::Postgres).await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[("postgres.url", place.url())]).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    let mut number = 0;
    until("all see it", || {
        number += 1;
        let nodes = &nodes;
        let http = &http;
        async move {
            for node in nodes {
                http.send_and_await_delivery(&node.url, "target", number).await?;
            }
            for node in nodes {
                let breaker = get_breaker(http, node).await?;
                let seen = windows(&breaker)?;
                let all = nodes.len() == seen.len() && seen.iter().all(|(_, status)| status == "seen");
                ensure!(all, "{breaker}");
                let calls = |window: &Value| window["counts"]["calls"].as_u64().unwrap_or(0);
                let sum: u64 = breaker["windows"].as_array().context("no windows")?.iter().map(calls).sum();
                ensure!(sum >= 3 && breaker["live_failure_count"] == 0, "{breaker}");
            }
            Ok(())
        }
    })
    .await?;

    let gone = nodes[2].id();
    let asked = nodes[0].id();
    nodes[2].stop().await;
    until("one is gone", || async {
        let seen = windows(&get_breaker(&http, &nodes[0]).await?)?;
        let said = |node: u64| seen.iter().find(|(id, _)| *id == node).map(|(_, status)| status.as_str());
        ensure!(said(gone) == Some("unreachable") && said(asked) == Some("seen"), "{seen:?}");
        Ok(())
    })
    .await?;
    stop_all(&mut nodes).await;
    Ok(())
}

/// Where one node delivers for all, the others have not called anybody.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_deliver_nothing_say_so() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut nodes = three_nodes(folder.path(), &http).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    http.send_and_await_delivery(&nodes[0].url, "target", 1).await?;
    until("one sees it", || async {
        for node in &nodes {
            let seen = windows(&get_breaker(&http, node).await?)?;
            let count = |wanted: &str| seen.iter().filter(|(_, status)| status == wanted).count();
            ensure!((count("seen"), count("unused")) == (1, 2), "{seen:?}");
        }
        Ok(())
    })
    .await?;
    stop_all(&mut nodes).await;
    Ok(())
}
