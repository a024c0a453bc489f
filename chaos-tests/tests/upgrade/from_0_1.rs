//! A cluster of three that came from version 0.1, runs the released version, and has never finished an
//! upgrade.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::support::{TARGETS, delivered, nothing_is_lost, receiver, send_some};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, wait};
use hyper::Method;
use serde_json::json;

use crate::harness::{
    Founder, api, describe, finish, has_old_dead_letter, oldest_version, released_cluster, replicas_agree,
};

async fn cluster(dir: &TestDir) -> anyhow::Result<Cluster> {
    released_cluster(dir, Founder::Old("0.1.0"), &[]).await
}

/// Kills all nodes, and lets their next processes run this version.
async fn kill_and_replace_program(cluster: &mut Cluster) -> anyhow::Result<()> {
    let new = program::message_hub()?;
    cluster.kill_all().await?;
    cluster.nodes.iter_mut().for_each(|node| node.set_program(&new));
    Ok(())
}

async fn send(cluster: &Cluster, ledger: &Arc<Ledger>) -> anyhow::Result<()> {
    let refused = send_some(cluster, 0, 20, ledger).await?;
    ensure!(refused.is_empty(), "{refused:?}");
    Ok(())
}

async fn keeps_dead_letters(cluster: &Cluster) -> anyhow::Result<bool> {
    Ok(describe(cluster, 0).await?["upgrade"]["keeps_dead_letters"] == true)
}

#[test]
fn it_opens_whole_and_keeps_its_dead_letters_until_the_upgrade_is_finished() -> anyhow::Result<()> {
    scenario::run_concurrently("from-0-1", async |dir| {
        let mut cluster = cluster(dir).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        send(&cluster, &ledger).await?;

        kill_and_replace_program(&mut cluster).await?;
        cluster.restart_all().await?;

        send(&cluster, &ledger).await?;
        delivered(&ledger, &receiver).await?;
        nothing_is_lost(&cluster, &ledger).await?;
        replicas_agree(&cluster).await?;
        has_old_dead_letter(&cluster).await?;
        ensure!(keeps_dead_letters(&cluster).await?, "the raise has started the deletion of dead letters");

        ensure!(finish(&cluster, 0).await? == 200, "the upgrade cannot be finished");
        ensure!(!keeps_dead_letters(&cluster).await?, "finishing has not started the grace period");
        Ok(())
    })
}

#[test]
fn this_version_starts_beside_released_nodes_only_after_they_have_finished() -> anyhow::Result<()> {
    scenario::run_concurrently("from-0-1-beside", async |dir| {
        let (old, new) = (program::released()?, program::message_hub()?);
        let mut cluster = cluster(dir).await?;
        let node = cluster.nodes.last_mut().context("a node")?;
        node.stop().await?;

        node.set_program(&new);
        node.launch(&[])?;
        let status = node.wait_exit(READY_TIMEOUT).await?;
        let log = node.log()?;
        ensure!(status.code() == Some(3), "it ended with {status}");
        for wanted in ["HUB-2038", "upgrade --finish", "dead_letter_retention", "dead_letter_bytes"] {
            ensure!(log.contains(wanted), "the refusal does not name {wanted}");
        }

        // The refused start has left the folder and the cluster fit for the released version.
        node.set_program(&old);
        node.start(&[]).await?;
        cluster.ready().await?;
        ensure!(oldest_version(&cluster, 0).await? == "0.1.0", "the refused node has raised the formats");

        // The node misses the finish, so its own copy of the state still has the formats of 0.1 at its start.
        let node = cluster.nodes.last_mut().context("a node")?;
        node.stop().await?;
        node.set_program(&new);
        ensure!(finish(&cluster, 0).await? == 200, "the released version does not finish");
        cluster.restart(2).await?;
        cluster.ready().await
    })
}

#[test]
fn nodes_wait_for_a_member_that_is_too_old_until_it_is_removed() -> anyhow::Result<()> {
    scenario::run_concurrently("from-0-1-removal", async |dir| {
        let mut cluster = cluster(dir).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let absent = describe(&cluster, 2).await?["node_id"].clone();

        kill_and_replace_program(&mut cluster).await?;
        cluster.nodes.pop();
        for node in &mut cluster.nodes {
            node.launch(&[])?;
        }

        let named = format!("`message-hub cluster remove`: {absent} (");
        let message = json!({ "target_service": TARGETS[0], "message_type": "t", "content": 1 });
        for (node, url) in cluster.urls()?.iter().enumerate() {
            wait::until("the node names the old member", READY_TIMEOUT, async || {
                let readiness = cluster.client.get(&format!("{url}/readyz")).await?;
                ensure!(
                    readiness.status == 503 && readiness.text("detail")?.contains(&named),
                    "{readiness:?}"
                );
                Ok(Some(()))
            })
            .await?;
            let refusal = cluster.client.post(&api(&cluster, node, "messages")?, &message).await?;
            ensure!(refusal.status == 503 && refusal.text("detail")?.contains(&named), "{refusal:?}");
        }

        // A removal is refused until both groups have a leader.
        let member = api(&cluster, 0, &format!("cluster/members/{absent}"))?;
        wait::until("the member is removed", READY_TIMEOUT, async || {
            cluster.client.call(Method::DELETE, &member, None, None).await?.success().map(Some)
        })
        .await?;
        cluster.ready().await?;

        let ledger = Arc::new(Ledger::default());
        send(&cluster, &ledger).await?;
        delivered(&ledger, &receiver).await.map(drop)
    })
}
