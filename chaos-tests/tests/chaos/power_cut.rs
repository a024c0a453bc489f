//! All three nodes lose power at once, under load.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::power::{self, Loss, Unsynced};
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::shim::Fault;
use hub_chaos_tests::support::{
    TARGETS, accepted, arrived_or_cancelled, delivered, finish_and_verify, lost, nothing_is_lost, receiver,
    statuses,
};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};

/// Requests that wait for an answer when the power fails.
const MIN_PENDING_REQUESTS: usize = 100;

/// Messages accepted one after another before the power fails.
const SEQUENTIAL_MESSAGES: usize = 30;

struct Cut {
    cluster: Cluster,
    ledger: Arc<Ledger>,
    receiver: Receiver,
    losses: Vec<Loss>,
}

/// Cuts the power of a cluster under load, and starts it again. With `fault`, its disks have this fault from
/// the start of the load.
async fn cut_under_load(dir: &TestDir, unsynced: Unsynced, fault: Option<Fault>) -> anyhow::Result<Cut> {
    let mut cluster = Cluster::start(dir, 3, &[]).await?;
    let receiver = receiver(&cluster, Duration::from_millis(20)).await?;
    for (node, fault) in cluster.nodes.iter().filter_map(|node| Some((node, fault?))) {
        node.disk().start(fault)?;
    }
    let ledger = Arc::new(Ledger::default());
    let load = Load::start(&cluster.client, cluster.urls()?, &TARGETS, 2 * MIN_PENDING_REQUESTS, &ledger);
    accepted(&ledger, sizes::current().before_power_cut).await?;
    let waiting = wait::until("requests wait", Duration::from_secs(30), async || {
        let waiting = ledger.pending_requests();
        Ok((waiting >= MIN_PENDING_REQUESTS).then_some(waiting))
    })
    .await?;
    cluster.kill_all().await?;
    load.abort().await;
    anyhow::ensure!(waiting >= MIN_PENDING_REQUESTS, "only {waiting} requests waited when the power failed");
    let mut losses = Vec::new();
    for node in &cluster.nodes {
        losses.push(power::cut(node.disk(), unsynced)?);
        if let Some(fault) = fault {
            node.disk().clear_fault(fault)?;
        }
    }
    cluster.restart_all().await?;
    Ok(Cut { cluster, ledger, receiver, losses })
}

async fn loses_nothing(dir: &TestDir, unsynced: Unsynced) -> anyhow::Result<()> {
    let cut = cut_under_load(dir, unsynced, None).await?;
    anyhow::ensure!(
        cut.losses.iter().all(|loss| loss.files > 0),
        "the power cut took nothing: {:?}",
        cut.losses
    );
    nothing_is_lost(&cut.cluster, &cut.ledger).await?;
    let balance = delivered(&cut.ledger, &cut.receiver).await?;
    arrived_or_cancelled(&cut.cluster, &cut.ledger, &cut.receiver).await?;
    anyhow::ensure!(balance.violated.is_empty(), "arrived although cancelled: {:?}", balance.violated);
    Ok(())
}

#[test]
fn every_accepted_message_survives() -> anyhow::Result<()> {
    scenario::run_concurrently("power-cut", async |dir| loses_nothing(dir, Unsynced::Lost).await)
}

/// Cuts the power while messages are accepted one after another, and starts the cluster again. Returns how
/// many nodes had their newest entries only in `recent`.
async fn cut_at_low_load(
    cluster: &mut Cluster,
    ledger: &Ledger,
    unsynced: Unsynced,
) -> anyhow::Result<usize> {
    accepted(ledger, ledger.accepted() + SEQUENTIAL_MESSAGES).await?;
    cluster.kill_all().await?;
    let mut nodes = 0;
    for node in &cluster.nodes {
        power::cut(node.disk(), unsynced)?;
        nodes += usize::from(ends_in_recent(&node.data().join("messages").join("log"))?);
    }
    cluster.restart_all().await?;
    Ok(nodes)
}

/// Whether the log's own file ends where `recent` begins.
fn ends_in_recent(log: &Path) -> anyhow::Result<bool> {
    let recent = fs::read(log.join("recent"))?;
    let begin = u64::from_be_bytes(recent.get(8..16).context("a record")?.try_into()?);
    Ok(fs::metadata(log.join("r-00_000_000_000_000_000_000.wal"))?.len() == begin)
}

/// Shows that the tests above can fail: if disks ignore syncs, the loss is found.
#[test]
fn without_syncs_the_loss_is_found() -> anyhow::Result<()> {
    scenario::run_concurrently("power-cut-no-sync", async |dir| {
        let cut = cut_under_load(dir, Unsynced::Lost, Some(Fault::IgnoreSync)).await?;
        let statuses = statuses(&cut.cluster, &cut.ledger).await?;
        let lost = lost(&statuses).len();
        anyhow::ensure!(
            lost >= sizes::current().before_power_cut,
            "only {lost} of {} are lost without any sync",
            statuses.len()
        );
        Ok(())
    })
}

mod extended {
    use super::*;

    #[test]
    fn every_accepted_message_survives_torn_writes() -> anyhow::Result<()> {
        scenario::run_concurrently("power-cut-torn", async |dir| {
            loses_nothing(dir, Unsynced::Torn { seed: 20_261_123 }).await
        })
    }

    #[test]
    fn every_accepted_message_survives_at_low_load() -> anyhow::Result<()> {
        scenario::run_concurrently("power-cut-low-load", async |dir| {
            let mut cluster = Cluster::start(dir, 3, &[]).await?;
            let receiver = receiver(&cluster, Duration::ZERO).await?;
            let ledger = Arc::new(Ledger::default());
            let load = Load::start(&cluster.client, cluster.urls()?, &TARGETS, 1, &ledger);
            // One sync in sixty goes to the log itself: then `recent` holds nothing that the log lacks.
            let mut more = 0..4;
            while cut_at_low_load(&mut cluster, &ledger, Unsynced::Lost).await? < 2 {
                more.next().context("the newest entries of a majority were never in `recent` alone")?;
            }
            cut_at_low_load(&mut cluster, &ledger, Unsynced::Torn { seed: 20_261_222 }).await?;
            finish_and_verify(&cluster, load, &ledger, &receiver).await
        })
    }
}
