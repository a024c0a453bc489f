//! Access rules and revocations hold on a node that takes messages without a quorum.

use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::{scenario, wait};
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
