//! A follower that was down catches up.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::{Cluster, Group};
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario, wait};

use crate::support::{TARGETS, accepted, arrived_or_cancelled, delivered, nothing_is_lost, receiver};
use crate::upgrade::released_cluster;

const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(120);
/// So few that most messages get a log entry of their own, which makes the log long soon.
const SENDERS: usize = 4;

async fn messages_group(cluster: &Cluster, node: usize) -> anyhow::Result<Group> {
    Ok(cluster.view(node).await?.groups.messages()?.clone())
}

/// Keeps a follower down while messages are accepted, `until` the leader's group is as wanted. Then starts it with `program`,
/// and checks that it catches up: by a snapshot if it `installs` one, otherwise by the log.
fn comes_back(
    name: &str,
    start: impl AsyncFnOnce(&TestDir) -> anyhow::Result<Cluster>,
    program: &Path,
    until: fn(&Group, u64) -> bool,
    installs: bool,
) -> anyhow::Result<()> {
    scenario::run_concurrently(name, async |folder| {
        let mut cluster = start(folder).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let leader = cluster.messages_leader().await?;
        let follower = (leader + 1) % 3;
        let urls: Vec<_> = cluster
            .urls()?
            .into_iter()
            .enumerate()
            .filter(|(at, _)| *at != follower)
            .map(|(_, url)| url)
            .collect();
        let before = messages_group(&cluster, follower).await?.applied_index;
        cluster.kill(follower).await?;
        let load = Load::start(&cluster.client, urls, &TARGETS, SENDERS, &ledger);
        accepted(&ledger, 1_000).await?;
        let end = wait::until("the log is as wanted", CATCH_UP_TIMEOUT, async || {
            let group = messages_group(&cluster, leader).await?;
            anyhow::ensure!(until(&group, before), "the follower had {before}, the leader has {group:?}");
            Ok(Some(group.last_log_index))
        })
        .await?;
        load.finish().await;
        cluster.nodes.get_mut(follower).context("no such node")?.set_program(program);
        cluster.restart(follower).await?;
        wait::until("the follower has caught up", CATCH_UP_TIMEOUT, async || {
            Ok((messages_group(&cluster, follower).await?.applied_index >= end).then_some(()))
        })
        .await?;
        cluster.ready().await?;
        let installed = snapshots_installed(&cluster, follower).await?;
        anyhow::ensure!((installed > 0) == installs, "{installed} snapshots were installed");
        nothing_is_lost(&cluster, &ledger).await?;
        arrived_or_cancelled(&cluster, &ledger, &receiver).await?;
        delivered(&ledger, &receiver).await.map(drop)
    })
}

/// How many snapshots of `messages` a node has installed since it started.
async fn snapshots_installed(cluster: &Cluster, node: usize) -> anyhow::Result<u64> {
    let url = cluster.urls()?.get(node).cloned().context("no such node")?;
    let metrics = cluster.client.get(&format!("{url}/metrics")).await?.success()?;
    let text = metrics.body.as_str().context("metrics are text")?.to_owned();
    let line = text
        .lines()
        .find(|line| line.starts_with("hub_raft_snapshots_installed_total") && line.contains("\"messages\""))
        .context("no metric of installed snapshots")?;
    let value = line.rsplit(' ').next().context("a metric has a value")?;
    Ok(value.parse::<f64>()? as u64)
}

async fn new_cluster(dir: &TestDir) -> anyhow::Result<Cluster> {
    Cluster::start(dir, 3, &[]).await
}

/// All nodes run this version, and the upgrade is not finished.
async fn upgraded_cluster(dir: &TestDir) -> anyhow::Result<Cluster> {
    let mut cluster = released_cluster(dir, &[]).await?;
    cluster.kill_all().await?;
    for node in &mut cluster.nodes {
        node.set_program(&program::message_hub()?);
    }
    cluster.restart_all().await?;
    Ok(cluster)
}

fn purged_past(group: &Group, had: u64) -> bool {
    group.purged_index > had
}

#[test]
fn by_the_log() -> anyhow::Result<()> {
    let not_purged = |group: &Group, had: u64| group.last_log_index > had + 10 && group.purged_index <= had;
    comes_back("catch-up-log", new_cluster, &program::message_hub()?, not_purged, false)
}

#[test]
fn by_a_snapshot() -> anyhow::Result<()> {
    comes_back("catch-up-snapshot", new_cluster, &program::message_hub()?, purged_past, true)
}

#[test]
fn the_released_version_installs_a_snapshot_of_this_one() -> anyhow::Result<()> {
    comes_back("catch-up-released", upgraded_cluster, &program::released()?, purged_past, true)
}
