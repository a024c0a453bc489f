//! Nodes come back empty, at other addresses, or with an older copy of their folder, while messages are sent
//! all the time: nothing is lost, and writes continue.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::support::{TARGETS, finish_and_verify, receiver};
use hub_chaos_tests::{scenario, sizes, wait};

const SENDERS: usize = 15;
/// Writes resume within this time, whatever happens to fewer than half of the nodes.
const MAX_WRITE_STALL: Duration = Duration::from_secs(10);
/// All nodes stop and start within this time.
const FULL_RESTART_TIMEOUT: Duration = Duration::from_secs(60);

/// The most lines that a node may log while all three are replaced.
const MAX_LOG_LINES: usize = 300;

/// How often the number of accepted messages is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Runs `events` under load, and checks every promise afterwards. Meanwhile, no pause between accepted
/// messages may be longer than `longest_pause`.
fn nothing_is_lost<F>(name: &str, longest_pause: Duration, events: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&mut Cluster) -> anyhow::Result<()>,
{
    scenario::run_concurrently(name, async |folder| {
        let mut cluster = Cluster::start(folder, 3, &[]).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let pace = (SENDERS, sizes::current().calm_pace);
        let load = Load::paced(&cluster.client, cluster.urls()?, &TARGETS, pace, &ledger);
        let pause = tokio::select! {
            done = events(&mut cluster) => done.map(|()| None)?,
            pause = detect_stall(&ledger, longest_pause) => Some(pause),
        };
        anyhow::ensure!(pause.is_none(), "nothing was accepted for {pause:?}");
        finish_and_verify(&cluster, load, &ledger, &receiver).await
    })
}

/// Returns when nothing has been accepted for too long.
async fn detect_stall(ledger: &Ledger, longest: Duration) -> Duration {
    let mut count = 0;
    let mut quiet = Duration::ZERO;
    while quiet < longest {
        tokio::time::sleep(POLL_INTERVAL).await;
        let now = ledger.accepted();
        (count, quiet) = if now > count { (now, Duration::ZERO) } else { (count, quiet + POLL_INTERVAL) };
    }
    quiet
}

/// Removes what a folder holds. The folder stays: it may be a volume.
fn clear_dir(folder: &Path) -> anyhow::Result<()> {
    fs::remove_dir_all(folder)?;
    Ok(fs::create_dir(folder)?)
}

fn copy_dir(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_dir(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

/// Empties a node's folder, starts the node as before, and waits until it has taken the place of its former
/// self.
async fn start_empty(cluster: &mut Cluster, index: usize, gracefully: bool) -> anyhow::Result<()> {
    let before = cluster.view(index).await?.node_id;
    let node = cluster.nodes.get_mut(index).context("a node")?;
    if gracefully {
        node.stop().await?;
    } else {
        node.kill().await?;
    }
    clear_dir(&node.data())?;
    cluster.restart(index).await?;
    cluster.ready().await?;
    let after = cluster.view(index).await?.node_id;
    anyhow::ensure!(after != before, "node {before} kept its identity");
    wait::until("its former self is removed", MAX_WRITE_STALL, async || {
        let view = cluster.view(index).await?;
        anyhow::ensure!(view.nodes.len() == 3, "{view:?}");
        Ok(Some(()))
    })
    .await
}

/// `--rejoin` may still be in a unit file: a node whose data is intact keeps it.
#[test]
fn a_rolling_restart_that_follows_readyz_loses_nothing() -> anyhow::Result<()> {
    nothing_is_lost("rolling", MAX_WRITE_STALL, async |cluster| {
        for index in 0..3 {
            let before = cluster.view(index).await?.node_id;
            let node = cluster.nodes.get_mut(index).context("a node")?;
            node.stop().await?;
            node.start(&["--rejoin"]).await?;
            cluster.ready().await?;
            anyhow::ensure!(cluster.view(index).await?.node_id == before, "node {before} has a new identity");
        }
        Ok(())
    })
}

#[test]
fn an_older_copy_of_a_folder_catches_up_before_it_votes() -> anyhow::Result<()> {
    nothing_is_lost("old-copy", MAX_WRITE_STALL, async |cluster| {
        let old = (cluster.messages_leader().await? + 1) % 3;
        let node = cluster.nodes.get_mut(old).context("a follower")?;
        let data = node.data();
        let kept = node.data().with_extension("kept");
        node.stop().await?;
        copy_dir(&data, &kept)?;
        cluster.restart(old).await?;
        cluster.ready().await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let node = cluster.nodes.get_mut(old).context("a follower")?;
        node.kill().await?;
        fs::remove_dir_all(&data)?;
        fs::rename(&kept, &data)?;
        cluster.restart(old).await?;
        cluster.ready().await?;
        let log = cluster.nodes.get(old).context("a follower")?.log()?;
        anyhow::ensure!(log.contains("this folder is an old copy"), "the copy was not recognised");
        // The node votes again, so the others may fail, one at a time.
        let other = (old + 1) % 3;
        cluster.kill(other).await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        cluster.restart(other).await?;
        cluster.ready().await
    })
}

mod extended {
    use super::*;

    /// Every node in turn, including the founder, loses its folder and is started as before. It is safe to
    /// continue with the next node as soon as the cluster is ready.
    #[test]
    fn nodes_that_start_empty_take_the_place_of_their_former_selves() -> anyhow::Result<()> {
        nothing_is_lost("emptied", MAX_WRITE_STALL, async |cluster| {
            for round in 0..sizes::current().rounds {
                for index in 0..3 {
                    start_empty(cluster, index, round % 2 == 0).await?;
                }
            }
            // All of this is routine: no node may log an error, and each reports only once that an address
            // belongs to another node.
            for node in &cluster.nodes {
                let log = node.log()?;
                let errors: Vec<&str> = log.lines().filter(|line| line.contains("ERROR")).collect();
                anyhow::ensure!(errors.is_empty(), "{errors:#?}");
                anyhow::ensure!(log.lines().count() < MAX_LOG_LINES, "{} lines: {log}", log.lines().count());
            }
            Ok(())
        })
    }

    #[test]
    fn nodes_that_all_moved_find_each_other() -> anyhow::Result<()> {
        nothing_is_lost("moved", FULL_RESTART_TIMEOUT, async |cluster| {
            for node in &mut cluster.nodes {
                node.stop().await?;
            }
            let peers: Vec<String> =
                cluster.nodes.iter_mut().map(|node| node.relocate()).collect::<Result<_, _>>()?;
            let joins: Vec<&str> = peers.iter().flat_map(|peer| ["--join", peer]).collect();
            for node in &mut cluster.nodes {
                node.launch(&joins)?;
            }
            for node in &mut cluster.nodes {
                node.wait_until_listening().await?;
            }
            cluster.ready().await
        })
    }

    /// All nodes were down, and the first one starts with an empty folder before the others can miss it, so
    /// it founds its own cluster. Once they are back, it accepts nothing more, whatever id it had among them.
    #[test]
    fn a_founder_that_others_expect_steps_back() -> anyhow::Result<()> {
        scenario::run_concurrently("founder", async |folder| {
            let mut cluster = Cluster::start(folder, 3, &[]).await?;
            start_empty(&mut cluster, 0, true).await?;
            let number = cluster.view(0).await?.node_id;
            anyhow::ensure!(number != 1, "a founder would have the same number");
            cluster.kill_all().await?;
            clear_dir(&cluster.nodes.first().context("a node")?.data())?;
            cluster.restart(0).await?;
            let url = format!("{}/readyz", cluster.urls()?.first().context("a node")?);
            cluster.client.get(&url).await?.success()?;
            for node in 1..3 {
                cluster.restart(node).await?;
            }
            wait::until("the first node steps back", MAX_WRITE_STALL, async || {
                let response = cluster.client.get(&url).await?;
                anyhow::ensure!(response.status == 503, "{response:?}");
                Ok(Some(()))
            })
            .await
        })
    }

    /// The first node founded the cluster, so it was never told which node to join.
    #[test]
    fn the_first_node_may_start_empty_again_and_again() -> anyhow::Result<()> {
        nothing_is_lost("again", MAX_WRITE_STALL, async |cluster| {
            for _ in 0..sizes::current().in_a_row {
                start_empty(cluster, 0, false).await?;
            }
            Ok(())
        })
    }
}
