//! The nodes compare their replicas.

use anyhow::{Context, ensure};
use serde_json::{Value, json};
use sqlx::{Connection, SqliteConnection};

use crate::support::{Http, Receiver, TestNode, leader, stop_all, three_nodes, until, wait_for_voters};

async fn findings(http: &Http, node: &TestNode) -> anyhow::Result<Vec<Value>> {
    let (_, overview) = http.get(&format!("{}/api/v1/overview", node.url)).await?;
    let all = overview["findings"].as_array().with_context(|| format!("no findings: {overview}"))?;
    Ok(all.iter().filter(|finding| finding["kind"] == "replicas_differ").cloned().collect())
}

async fn metric(http: &Http, node: &TestNode, name: &str, group: &str) -> anyhow::Result<u64> {
    let (_, text) = http.get(&format!("{}/metrics", node.url)).await?;
    let series = format!("hub_raft_{name}{{group=\"{group}\"}} ");
    let value = text.as_str().context("no text")?.lines().find_map(|line| line.strip_prefix(&series));
    Ok(value.with_context(|| format!("no {series}"))?.parse()?)
}

/// Waits until each node has made further comparisons in both groups, and none finds a difference.
async fn all_agree(http: &Http, nodes: &[TestNode]) -> anyhow::Result<()> {
    for node in nodes {
        for group in ["control", "messages"] {
            let before = metric(http, node, "replica_checks_total", group).await?;
            until("the replicas are equal", || async {
                ensure!(
                    metric(http, node, "replica_checks_total", group).await? > before,
                    "not compared yet"
                );
                ensure!(metric(http, node, "replicas_differ", group).await? == 0, "{group} differs");
                ensure!(findings(http, node).await?.is_empty(), "there is a finding");
                Ok(())
            })
            .await?;
        }
    }
    Ok(())
}

async fn send_with_key(http: &Http, node: &TestNode) -> anyhow::Result<()> {
    let message = json!({
        "sender_service": "tester", "target_service": "target", "message_type": "test.made", "content": 1, "idempotency_key": "once",
    });
    let batch = json!({ "messages": [message] });

    until("the message is accepted", || async {
        let (status, answer) =
            http.post(&format!("{}/api/v1/messages/batch", node.url), batch.clone()).await?;
        ensure!(status.is_success(), "{status}: {answer}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_replica_has_diverged_is_named_and_does_not_lead_until_it_is_replaced()
-> anyhow::Result<()> {
    let (base, http, receiver) = (tempfile::tempdir()?, Http::new(), Receiver::start().await?);
    let mut nodes = three_nodes(base.path(), &http).await?;
    http.register(&nodes[0].url, "target", &receiver).await?;
    send_with_key(&http, &nodes[0]).await?;
    http.send_and_await_delivery(&nodes[2].url, "target", 1).await?;
    all_agree(&http, &nodes).await?;

    // No checksum misses a row that is gone.
    nodes[2].stop().await;
    let database = nodes[2].folder.join("messages/db/messages-0.db");
    let mut database = SqliteConnection::connect(&format!("sqlite://{}", database.display())).await?;
    assert_eq!(sqlx::query("DELETE FROM idempotency_log").execute(&mut database).await?.rows_affected(), 1);
    database.close().await?;
    nodes[2].restart().await?;

    // Only this node takes the repeat for a new message.
    send_with_key(&http, &nodes[0]).await?;
    until("the odd node is named", || async {
        let found = findings(&http, &nodes[0]).await?;
        let [finding] = found.as_slice() else { anyhow::bail!("{found:?}") };
        ensure!(finding["node"] == nodes[2].id(), "{finding}");
        ensure!(finding.to_string().contains("messages differs from the majority's"), "{finding}");
        Ok(())
    })
    .await?;
    assert_eq!(metric(&http, &nodes[2], "replicas_differ", "messages").await?, 1);

    let old_id = nodes[2].id();
    let transfer = json!({ "group": "messages", "to": old_id });
    until("it is made the leader", || async {
        let (_, moved) =
            http.post(&format!("{}/api/v1/cluster/transfer-leader", nodes[0].url), transfer.clone()).await?;
        ensure!(moved["leader"] == old_id, "{moved}");
        Ok(())
    })
    .await?;
    until("it has stepped down", || async {
        ensure!(leader(&http, &nodes[2].url, "messages").await? != old_id, "it leads");
        Ok(())
    })
    .await?;

    nodes[2].stop().await;
    std::fs::remove_dir_all(&nodes[2].folder)?;
    nodes[2].restart().await?;
    nodes[2].ready(&http).await?;
    assert_ne!(nodes[2].id(), old_id);
    wait_for_voters(&http, &nodes[2].url, 3).await?;
    all_agree(&http, &nodes).await?;

    stop_all(&mut nodes).await;
    Ok(())
}
