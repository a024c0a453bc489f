//! Access rules and revocations hold on a node that takes messages without a quorum, and on one that has just
//! joined.

use anyhow::Context;
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::node::Node;
use hub_chaos_tests::{scenario, shim, wait};
use hub_test_servers::{Kind, Server};
use hyper::Method;
use serde_json::json;

use super::api::Api;

#[test]
fn rules_and_revocations_hold_on_every_node_without_a_quorum_and_after_a_kill() -> anyhow::Result<()> {
    scenario::run_concurrently("access", async |dir| {
        let postgres = Server::launch(Kind::Postgres).await?;
        let mut cluster = Cluster::start_with(dir, 3, &[], &[("DATABASE_URL", postgres.url())]).await?;
        let callers = [Client::new("leaked")?, Client::new("rogue")?, Client::new("shop")?];

        let api = Api::new(&cluster)?;
        api.register_pull("billing").await?;
        let rule = json!({ "senders": [{ "service": "shop" }, { "service": "leaked" }] });
        api.call(Method::PUT, "/services/billing/access", Some(&rule)).await?.success()?;
        api.post("/revocations", &json!({ "subject": "leaked" })).await?;

        for node in 0..3 {
            // This read makes the node catch up.
            Api::at(&cluster, node)?.get("/revocations").await?;
            only_shop_sends(&cluster, node, &callers).await?;
        }

        let survivor = (cluster.control_leader().await? + 1) % 3;
        cluster.kill((survivor + 1) % 3).await?;
        cluster.kill((survivor + 2) % 3).await?;
        let fresh_read =
            cluster.client.get(&format!("{}/api/v1/access", cluster.urls()?.remove(survivor))).await?;
        anyhow::ensure!(fresh_read.status == 503, "the node still has a quorum: {fresh_read:?}");
        only_shop_sends(&cluster, survivor, &callers).await?;

        cluster.kill(survivor).await?;
        cluster.restart(survivor).await?;
        only_shop_sends(&cluster, survivor, &callers).await
    })
}

#[test]
fn a_new_node_refuses_a_revoked_token_from_its_first_response() -> anyhow::Result<()> {
    scenario::run_concurrently("access-join", async |dir| {
        let library = shim::compile(dir.path())?;
        let leaked = Client::new("leaked")?;
        let cluster = Cluster::from_nodes(vec![Node::new(1, &library, dir.path(), &[])?]).await?;
        Api::new(&cluster)?.post("/revocations", &json!({ "subject": "leaked" })).await?;

        let mut joiner = Node::new(2, &library, dir.path(), &[])?;
        joiner.start(&["--join", cluster.nodes.first().context("a node")?.raft_addr()?]).await?;
        let url = format!("{}/api/v1/session", joiner.url()?.trim_end_matches('/'));
        let response = wait::until("the node decides", READY_TIMEOUT, async || {
            Ok(Some(leaked.get(&url).await?).filter(|response| response.status != 503))
        })
        .await?;

        anyhow::ensure!(response.status == 401, "the new node took the token: {response:?}");
        joiner.kill().await
    })
}

async fn only_shop_sends(cluster: &Cluster, node: usize, callers: &[Client; 3]) -> anyhow::Result<()> {
    let url = format!("{}/api/v1/messages", cluster.urls()?.remove(node));
    let message = json!({ "target_service": "billing", "message_type": "refund", "content": 1 });

    for (caller, expected) in callers.iter().zip([401, 403, 202]) {
        let response = wait::until("the node decides", READY_TIMEOUT, async || {
            Ok(Some(caller.post(&url, &message).await?).filter(|response| response.status != 503))
        })
        .await?;
        anyhow::ensure!(response.status == expected, "node {node} must answer {expected}: {response:?}");
    }
    Ok(())
}
