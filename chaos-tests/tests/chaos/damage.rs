//! The disk returns logs that differ from what was written.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::support::{delivered, nothing_is_lost, receiver, send_some};
use hub_chaos_tests::{scenario, wait};

/// Damages the log of `messages` on a stopped node. The node must refuse to start, and work again once it has
/// rejoined.
fn assert_refuses_then_rejoins(name: &str, damage: fn(&Path) -> anyhow::Result<()>) -> anyhow::Result<()> {
    scenario::run_concurrently(name, async |folder| {
        let mut cluster = Cluster::start(folder, 3, &[]).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let refused = send_some(&cluster, 0, 200, &ledger).await?;
        anyhow::ensure!(refused.is_empty(), "{refused:?}");
        let victim = (cluster.messages_leader().await? + 1) % 3;
        let known = cluster.view(victim).await?.node_id;
        // Stop it cleanly, so that the whole log is certainly synced.
        cluster.nodes.get_mut(victim).context("a follower")?.stop().await?;
        let log = log_file(&cluster.nodes.get(victim).context("a follower")?.data())?;
        damage(&log)?;
        // This file could give back what the log has lost.
        fs::remove_file(log.with_file_name("recent"))?;

        let node = cluster.nodes.get_mut(victim).context("a follower")?;
        node.launch(&[])?;
        let status = node.wait_exit(Duration::from_secs(60)).await?;
        anyhow::ensure!(!status.success(), "started on a damaged log, and ended with {status}");
        anyhow::ensure!(node.log()?.contains("HUB-2006"), "the log does not say what is wrong");

        let other = cluster.nodes.get((victim + 1) % 3).context("another")?.raft_addr()?.to_owned();
        let node = cluster.nodes.get_mut(victim).context("a follower")?;
        node.start(&["--rejoin", "--join", &other]).await?;
        wait::until("the node has joined under a new id", Duration::from_secs(90), async || {
            let view = cluster.view(victim).await?;
            let voters = &view.groups.messages()?.voters;
            Ok((view.node_id != known && voters.contains(&view.node_id)).then_some(()))
        })
        .await?;
        let refused = send_some(&cluster, victim, 20, &ledger).await?;
        anyhow::ensure!(refused.is_empty(), "{refused:?}");
        nothing_is_lost(&cluster, &ledger).await?;
        delivered(&ledger, &receiver).await.map(drop)
    })
}

/// The file that holds the entries of `messages`: the largest of its log.
fn log_file(data: &Path) -> anyhow::Result<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(data.join("messages").join("log"))? {
        let entry = entry?;
        if entry.path().extension().is_some_and(|extension| extension == "wal") {
            files.push((entry.metadata()?.len(), entry.path()));
        }
    }
    let (length, path) = files.into_iter().max().context("the log has files")?;
    anyhow::ensure!(length > 10_000, "{} holds no entries", path.display());
    Ok(path)
}

mod extended {
    use super::*;

    #[test]
    fn a_flipped_byte_is_found() -> anyhow::Result<()> {
        let flip = |path: &Path| {
            let file = File::options().read(true).write(true).open(path)?;
            let middle = file.metadata()?.len() / 2;
            let mut byte = [0];
            file.read_exact_at(&mut byte, middle)?;
            file.write_all_at(&[byte[0] ^ 0x10], middle)?;
            Ok(())
        };
        assert_refuses_then_rejoins("damage-flip", flip)
    }

    #[test]
    fn a_missing_tail_that_was_synced_is_found() -> anyhow::Result<()> {
        let cut = |path: &Path| {
            let file = File::options().write(true).open(path)?;
            let length = file.metadata()?.len();
            file.set_len(length * 3 / 4)?;
            Ok(())
        };
        assert_refuses_then_rejoins("damage-tail", cut)
    }
}

/// If the power fails while an entry is written, the node cuts off this tail and starts.
#[test]
fn a_torn_tail_is_cut() -> anyhow::Result<()> {
    scenario::run_concurrently("damage-torn", async |folder| {
        let mut cluster = Cluster::start(folder, 1, &[]).await?;
        let receiver = receiver(&cluster, Duration::ZERO).await?;
        let ledger = Arc::new(Ledger::default());
        let refused = send_some(&cluster, 0, 50, &ledger).await?;
        anyhow::ensure!(refused.is_empty(), "{refused:?}");
        cluster.kill(0).await?;
        let path = log_file(&cluster.nodes.first().context("one node")?.data())?;
        let file = File::options().write(true).open(&path)?;
        let end = file.metadata()?.len();
        // Part of a record, as if the rest had not been written.
        let bytes = fs::read(&path)?;
        let half =
            bytes.get(bytes.len().saturating_sub(40)..bytes.len().saturating_sub(7)).context("a record")?;
        file.write_all_at(half, end)?;
        cluster.restart_all().await?;
        nothing_is_lost(&cluster, &ledger).await?;
        delivered(&ledger, &receiver).await.map(drop)
    })
}
