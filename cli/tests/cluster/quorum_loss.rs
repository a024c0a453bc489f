//! Nodes that are left without a majority: they say so, refuse writes at once, and end at once.

use std::time::Duration;

use anyhow::{Context, ensure};
use hyper::StatusCode;
use serde_json::json;
use tokio::net::TcpListener;

use crate::support::{
    DEFAULT_RAFT_PROFILE, Http, Receiver, TestNode, leader, message_to, three_nodes_with, until,
    wait_for_voters,
};

/// Far less than the ten seconds that a write may wait, or the thirty of a drain; generous for a busy
/// machine.
const FAIL_FAST_LIMIT: Duration = Duration::from_secs(5);

/// Waits until the node is not ready, and names the missing majority as the reason.
async fn wait_until_unready(http: &Http, node: &TestNode) -> anyhow::Result<()> {
    until("red", || async {
        let (status, body) = http.get(&format!("{}/readyz", node.url)).await?;
        ensure!(status == StatusCode::SERVICE_UNAVAILABLE, "{status}: {body}");
        let detail = body["detail"].as_str().context("no detail")?;
        ensure!(detail.contains("messages: ") && detail.contains("no majority"), "{detail}");
        Ok(())
    })
    .await
}

/// Both kinds of writes are refused soon, and the answer says for certain that nothing was done.
async fn assert_writes_rejected(http: &Http, node: &TestNode) -> anyhow::Result<()> {
    let service = json!({"name": "other", "url": "http://127.0.0.1:9"});
    for (path, body) in [("messages", message_to("target")), ("services/register", service)] {
        let url = format!("{}/api/v1/{path}", node.url);
        let write = http.post(&url, body);
        let (status, answer) =
            tokio::time::timeout(FAIL_FAST_LIMIT, write).await.context("the write waits")??;
        ensure!(status == StatusCode::SERVICE_UNAVAILABLE, "{status}: {answer}");
        ensure!(answer["retry_after_ms"].is_u64() && answer.get("outcome").is_none(), "{answer}");
    }
    Ok(())
}

/// Takes the node that leads the messages out of the list.
async fn take_leader(http: &Http, nodes: &mut Vec<TestNode>) -> anyhow::Result<TestNode> {
    let leads = leader(http, &nodes[0].url, "messages").await?;
    let at = nodes.iter().position(|node| node.id() == leads).context("no such node")?;
    Ok(nodes.remove(at))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_of_a_leader_without_a_majority_is_not_ready_until_there_is_one() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let receiver = Receiver::start().await?;
    let mut nodes = three_nodes_with(folder.path(), &http, &[DEFAULT_RAFT_PROFILE]).await?;
    let join = nodes[0].raft.clone();
    nodes.push(
        TestNode::start(&folder.path().join("4"), &[("raft.join", &join), DEFAULT_RAFT_PROFILE]).await?,
    );
    for node in &nodes {
        node.ready(&http).await?;
        wait_for_voters(&http, &node.url, 4).await?;
    }
    http.register(&nodes[0].url, "target", &receiver).await?;
    let mut leads = take_leader(&http, &mut nodes).await?;
    let mut follows = nodes.remove(0);
    futures::future::join_all(nodes.iter_mut().map(TestNode::fail)).await;
    for node in [&leads, &follows] {
        wait_until_unready(&http, node).await?;
        assert_writes_rejected(&http, node).await?;
    }
    nodes[0].restart().await?;
    for node in [&leads, &follows, &nodes[0]] {
        node.ready(&http).await?;
        http.send_and_await_delivery(&node.url, "target", 1).await?;
    }
    for node in [&mut leads, &mut follows, &mut nodes[0]] {
        node.stop().await;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_without_a_majority_ends_at_once_whatever_it_has_begun() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let http = Http::new();
    let mut nodes = three_nodes_with(folder.path(), &http, &[DEFAULT_RAFT_PROFILE]).await?;
    // A target that never answers: a drain would wait for it.
    let silent = TcpListener::bind("127.0.0.1:0").await?;
    let service = json!({"name": "target", "url": format!("http://{}", silent.local_addr()?)});
    let register = format!("{}/api/v1/services/register", nodes[0].url);
    let (status, answer) = http.post(&register, service).await?;
    ensure!(status.is_success(), "{status}: {answer}");
    let mut last = take_leader(&http, &mut nodes).await?;
    http.send(&last.url, "target", 1).await?;
    let _attempt =
        tokio::time::timeout(FAIL_FAST_LIMIT * 4, silent.accept()).await.context("no attempt")??;
    futures::future::join_all(nodes.iter_mut().map(TestNode::fail)).await;
    wait_until_unready(&http, &last).await?;
    tokio::time::timeout(FAIL_FAST_LIMIT, last.stop()).await.context("the node does not end")?;
    Ok(())
}
