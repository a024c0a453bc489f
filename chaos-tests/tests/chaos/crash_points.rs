//! A node loses power at each step of its write path. It runs alone, so that no other node can hide a loss.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::client::Client;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::load::Load;
use hub_chaos_tests::power::{self, Unsynced};
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::support::{
    DELIVERY_TIMEOUT, TARGETS, accepted, finish_and_verify, incompressible_text, receiver,
};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};
use serde_json::json;

/// After this many cuts, the ledger is checked and a new node takes over. Each cut copies all files, which
/// keep growing.
const CUTS_PER_NODE: usize = 20;
const SENDERS: usize = 48;

/// What the node does while it waits for the cut.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Traffic {
    /// One message after another: syncs go to `recent`.
    Light,
    /// Many at a time: syncs go to the log, and the database is written back.
    Heavy,
    /// Large ones, which soon fill a file of the log.
    Large,
    /// None: it is starting after a cut.
    Start,
}

/// The power fails as the node begins to sync a file or folder whose path matches the pattern.
const CRASH_POINTS: [(Traffic, &str); 10] = [
    (Traffic::Light, "*/messages/log/recent"),
    // The log is about to take over what only `recent` holds.
    (Traffic::Light, "*/messages/log/*.wal"),
    (Traffic::Light, "*/messages/log/synced"),
    // The same, while the node completes the log from `recent`.
    (Traffic::Start, "*/messages/log/*.wal"),
    (Traffic::Heavy, "*/messages/log/*.wal"),
    (Traffic::Heavy, "*/messages/log/synced"),
    // Transactions of the database are committed, but not durable.
    (Traffic::Heavy, "*.db-wal"),
    // They are half written back to its file.
    (Traffic::Heavy, "*.db"),
    // The log has begun a new file.
    (Traffic::Large, "*/messages/log"),
    // `recent` is being emptied.
    (Traffic::Start, "*/messages/log/recent"),
];

mod extended {
    use super::*;

    #[test]
    fn nothing_accepted_is_lost_and_nothing_delivered_is_forgotten() -> anyhow::Result<()> {
        scenario::run_concurrently("power-cut-moments", async |dir| {
            let cuts: Vec<usize> = (0..sizes::current().power_cuts).collect();
            for cuts in cuts.chunks(CUTS_PER_NODE) {
                run_cuts(dir, cuts).await?;
                std::fs::remove_dir_all(dir.path().join("node-1"))?;
            }
            Ok(())
        })
    }
}

async fn run_cuts(dir: &TestDir, cuts: &[usize]) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(dir, 1, &[]).await?;
    let receiver = receiver(&cluster, Duration::ZERO).await?;
    let ledger = Arc::new(Ledger::default());
    let urls = cluster.urls()?;
    let url = format!("{}/api/v1/messages", urls.first().context("a node")?);
    let client = cluster.client.clone();
    let mut tracker =
        DeliveryTracker { client, url, ledger: &ledger, receiver: &receiver, delivered: HashMap::new() };
    let load = Load::start(&cluster.client, urls, &TARGETS, SENDERS, &ledger);
    let mut sectors = 0;
    for (cut, (traffic, pattern)) in cuts.iter().zip(CRASH_POINTS.iter().cycle()) {
        let torn = (cut + cut / CRASH_POINTS.len()) % 2 == 1;
        let unsynced = if torn { Unsynced::Torn { seed: 2 * *cut as u64 } } else { Unsynced::Lost };
        load.set_pace(if *traffic == Traffic::Heavy { Duration::ZERO } else { Duration::from_secs(3_600) });
        if *traffic == Traffic::Heavy {
            accepted(&ledger, ledger.accepted() + 50 + cut % 50).await?;
        }
        let lost = cut_at(&mut cluster, &mut tracker, (*traffic, pattern), unsynced).await;
        sectors += lost.with_context(|| format!("cut {cut}: {traffic:?}, {pattern}, {unsynced:?}"))?;
    }
    anyhow::ensure!(sectors > 0, "the cuts took nothing");
    finish_and_verify(&cluster, load, &ledger, &receiver).await?;
    tracker.nothing_is_forgotten().await?;
    cluster.kill_all().await
}

/// Cuts the power at this moment, and starts the node again. Returns how many sectors were lost.
async fn cut_at(
    cluster: &mut Cluster,
    tracker: &mut DeliveryTracker<'_>,
    (traffic, pattern): (Traffic, &str),
    unsynced: Unsynced,
) -> anyhow::Result<usize> {
    let node = cluster.nodes.first_mut().context("a node")?;
    let bytes = if traffic == Traffic::Large { 900_000 } else { 100 };
    tracker.deliver_one(100).await?;
    if traffic == Traffic::Start {
        node.kill().await?;
        power::cut(node.disk(), unsynced)?;
        node.disk().die_at_sync(pattern)?;
        node.launch(&[])?;
        node.wait_killed_within(DELIVERY_TIMEOUT).await?;
    } else {
        node.disk().die_at_sync(pattern)?;
        let follow = async {
            // The node dies during one of these calls.
            while tracker.deliver_one(bytes).await.is_ok() {}
            std::future::pending().await
        };
        tokio::select! {
            died = node.wait_killed_within(DELIVERY_TIMEOUT) => died?,
            () = follow => {}
        }
    }
    let loss = power::cut(node.disk(), unsynced)?;
    cluster.restart_all().await?;
    Ok(loss.sectors)
}

/// Sends one message after another, and remembers those that the node has shown as delivered.
struct DeliveryTracker<'a> {
    client: Client,
    url: String,
    ledger: &'a Ledger,
    receiver: &'a Receiver,
    /// How often each had arrived by then.
    delivered: HashMap<String, usize>,
}

impl DeliveryTracker<'_> {
    async fn deliver_one(&mut self, bytes: usize) -> anyhow::Result<()> {
        let [target, _] = TARGETS;
        let body = json!({ "target_service": target, "message_type": "chaos.one", "content": incompressible_text(bytes) });
        let id = self.client.post(&self.url, &body).await?.success()?.text("id")?.to_owned();
        self.ledger.set_expectation(&id, Expectation::Arrives);
        wait::until("the message is delivered", DELIVERY_TIMEOUT, async || {
            Ok((self.status(&id).await? == "delivered").then_some(()))
        })
        .await?;
        let arrivals = self.receiver.arrived(&id);
        self.delivered.insert(id, arrivals);
        Ok(())
    }

    async fn status(&self, id: &str) -> anyhow::Result<String> {
        Ok(self.client.get(&format!("{}/{id}", self.url)).await?.success()?.text("status")?.to_owned())
    }

    /// A forgotten delivery would still be open, or would have been repeated.
    async fn nothing_is_forgotten(&self) -> anyhow::Result<()> {
        for (id, before) in &self.delivered {
            let status = self.status(id).await?;
            let arrivals = self.receiver.arrived(id);
            anyhow::ensure!(
                status == "delivered" && arrivals == *before,
                "{id} was delivered after {before} arrivals, but is {status} after {arrivals}"
            );
        }
        Ok(())
    }
}
