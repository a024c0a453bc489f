//! This version starts on the data of a version before the last release.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::{Cluster, READY_TIMEOUT};
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::support::{TARGETS, delivered, receiver, send_some};
use hub_chaos_tests::{program, scenario, wait};
use hyper::Method;
use serde_json::json;

use crate::harness::{Founder, api, describe, finish, has_old_dead_letter, nodes, replicas_agree};

async fn delivers(cluster: &Cluster) -> anyhow::Result<()> {
    let receiver = receiver(cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let refused = send_some(cluster, 0, 20, &ledger).await?;
    ensure!(refused.is_empty(), "{refused:?}");
    delivered(&ledger, &receiver).await.map(drop)
}

async fn keeps_dead_letters(cluster: &Cluster) -> anyhow::Result<bool> {
    Ok(describe(cluster, 0).await?["upgrade"]["keeps_dead_letters"] == true)
}

#[test]
fn a_folder_of_0_1_opens_whole_and_keeps_its_dead_letters_until_the_upgrade_is_finished() -> anyhow::Result<()>
{
    scenario::run_concurrently("from-0-1", async |dir| {
        let nodes = nodes(dir, &program::message_hub()?, 3, Founder::Old("0.1.0"), &[]).await?;
        let cluster = Cluster::from_nodes(nodes).await?;

        delivers(&cluster).await?;
        replicas_agree(&cluster).await?;
        has_old_dead_letter(&cluster).await?;
        ensure!(keeps_dead_letters(&cluster).await?, "the raise has started the deletion of dead letters");

        ensure!(finish(&cluster, 0).await? == 200, "the upgrade cannot be finished");
        ensure!(!keeps_dead_letters(&cluster).await?, "finishing has not started the grace period");
        Ok(())
    })
}

#[test]
fn a_node_waits_for_a_member_that_is_too_old_until_it_is_removed() -> anyhow::Result<()> {
    scenario::run_concurrently("old-member", async |dir| {
        let nodes = nodes(dir, &program::message_hub()?, 1, Founder::Old("0.5.0"), &[]).await?;
        let mut cluster = Cluster { nodes, client: Client::new("sender")? };
        let node = cluster.nodes.first_mut().context("a node")?;
        node.start(&[]).await?;

        let named = "`message-hub cluster remove`: 2 (0.5.0)";
        let readyz = format!("{}/readyz", node.url()?);
        wait::until("the node names the old member", READY_TIMEOUT, async || {
            let readiness = cluster.client.get(&readyz).await?;
            ensure!(readiness.status == 503 && readiness.text("detail")?.contains(named), "{readiness:?}");
            Ok(Some(()))
        })
        .await?;
        let message = json!({ "target_service": TARGETS[0], "message_type": "t", "content": 1 });
        let refusal = cluster.client.post(&api(&cluster, 0, "messages")?, &message).await?;
        ensure!(refusal.status == 503 && refusal.text("detail")?.contains(named), "{refusal:?}");

        // A removal is refused until both groups have a leader.
        let member = api(&cluster, 0, "cluster/members/2")?;
        wait::until("the member is removed", READY_TIMEOUT, async || {
            cluster.client.call(Method::DELETE, &member, None, None).await?.success().map(Some)
        })
        .await?;
        cluster.ready().await?;
        delivers(&cluster).await
    })
}
