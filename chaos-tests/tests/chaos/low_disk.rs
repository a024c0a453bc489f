//! Disks that fill up in a cluster: other nodes lead, and what was accepted is delivered.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::shim::Fault;
use hub_chaos_tests::support::{delivered, receiver, send_some};
use hub_chaos_tests::{scenario, wait};

const TIMEOUT: Duration = Duration::from_secs(30);

fn fault(cluster: &Cluster, node: usize, fault: Fault) -> anyhow::Result<()> {
    cluster.nodes.get(node).context("a node")?.disk().start(fault)
}

/// Waits until a node refuses new messages for lack of disk space.
async fn refuses(cluster: &Cluster, node: usize, ledger: &Arc<Ledger>) -> anyhow::Result<()> {
    wait::until("a message is refused for low disk", TIMEOUT, async || {
        let refused = send_some(cluster, node, 1, ledger).await?;
        Ok(refused.iter().any(|(_, body)| body["code"] == "HUB-1405").then_some(()))
    })
    .await
}

mod extended {
    use super::*;

    #[test]
    fn a_cluster_goes_on_beside_a_full_disk_and_refuses_only_without_a_majority() -> anyhow::Result<()> {
        scenario::run_concurrently("disk-low-cluster", async |folder| {
            let cluster = Cluster::start(folder, 3, &[]).await?;
            let receiver = receiver(&cluster, Duration::from_millis(10)).await?;
            let ledger = Arc::new(Ledger::default());
            let first = cluster.messages_leader().await?;
            fault(&cluster, first, Fault::LowDisk)?;
            refuses(&cluster, first, &ledger).await?;
            wait::until("another node leads", TIMEOUT, async || {
                Ok((cluster.messages_leader().await? != first).then_some(()))
            })
            .await?;
            let urls = cluster.urls()?;
            let ready = cluster.client.get(&format!("{}/readyz", urls.get(first).context("a node")?)).await?;
            anyhow::ensure!(ready.status == 503, "a node without disk space is ready: {:?}", ready.body);

            // Without any space left, it stops following the leader, but continues to run.
            fault(&cluster, first, Fault::SpentDisk)?;
            let stuck = wait::until("the node takes no entries", TIMEOUT, async || {
                let before = cluster.view(first).await?.groups.messages()?.last_log_index;
                let refused = send_some(&cluster, (first + 1) % 3, 20, &ledger).await?;
                anyhow::ensure!(refused.is_empty(), "{refused:?}");
                let after = cluster.view(first).await?.groups.messages()?.last_log_index;
                Ok((before == after).then_some(after))
            })
            .await?;

            // Two of three nodes lack space, so the third refuses messages, too. What was accepted is
            // delivered.
            fault(&cluster, (first + 1) % 3, Fault::LowDisk)?;
            refuses(&cluster, (first + 2) % 3, &ledger).await?;
            delivered(&ledger, &receiver).await?;

            for (node, fault) in
                [(first, Fault::SpentDisk), (first, Fault::LowDisk), ((first + 1) % 3, Fault::LowDisk)]
            {
                cluster.nodes.get(node).context("a node")?.disk().clear_fault(fault)?;
            }
            cluster.ready().await?;
            let refused = send_some(&cluster, first, 20, &ledger).await?;
            anyhow::ensure!(refused.is_empty(), "{refused:?}");
            let after = cluster.view(first).await?.groups.messages()?.last_log_index;
            anyhow::ensure!(after > stuck, "it still does not follow the leader");
            delivered(&ledger, &receiver).await.map(drop)
        })
    }
}
