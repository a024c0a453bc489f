//! Three hubs, ten banks with their accounts in PostgreSQL, an auditor that receives a message for every
//! committed transfer, and clients.

use std::io::{self, Write as _};

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{address, sizes};
use tokio::time::MissedTickBehavior;

use super::services::BankServices;
use super::transfers::{ObservedOutcomes, Transfers};

const BANKS: usize = 10;

pub(super) struct Harness {
    pub(super) cluster: Cluster,
    pub(super) services: BankServices,
    transfers: Option<Transfers>,
}

impl Harness {
    pub(super) async fn start(dir: &TestDir, settings: &[&str]) -> anyhow::Result<Self> {
        let cluster = Cluster::start(dir, 3, settings).await?;
        let services = BankServices::start(dir, &cluster, address::banks(), BANKS).await?;
        let transfers = Transfers::start(&cluster.client, &cluster.urls()?, BANKS, sizes::current().clients);
        Ok(Self { cluster, services, transfers: Some(transfers) })
    }

    fn observed(&self) -> anyhow::Result<&ObservedOutcomes> {
        Ok(&self.transfers.as_ref().context("clients are at work")?.observed)
    }

    /// Kills leaders in turn while clients begin transfers at a steady rate. Then lets them begin as many as
    /// the machine can bear.
    pub(super) async fn kill_leaders(&mut self) -> anyhow::Result<()> {
        let sizes = sizes::current();
        let (kills, reign) = sizes.kills_in_turn;
        let (for_each_leader, _) = sizes.transfers;
        let mut kill_interval = tokio::time::interval(reign);
        // On a busy machine, an election takes long. The next leader still gets its full time.
        kill_interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
        kill_interval.tick().await;
        for _ in 0..kills {
            kill_interval.tick().await;
            let leader = self.cluster.kill_control_leader().await?;
            self.cluster.restart(leader).await?;
            self.transferred(for_each_leader).await?;
        }
        self.cluster.ready().await?;
        self.full_load()
    }

    /// All clients move money from now on.
    pub(super) fn full_load(&self) -> anyhow::Result<()> {
        self.transfers.as_ref().context("clients are at work")?.full_load();
        Ok(())
    }

    /// Waits until this many more transfers are committed.
    pub(super) async fn transferred(&self, count: usize) -> anyhow::Result<()> {
        self.observed()?.wait_for_more("money moves", count, |observed| observed.ended_as("committed")).await
    }

    /// Waits until this many more transfers have ended, whatever the outcome.
    pub(super) async fn decided(&self, count: usize) -> anyhow::Result<()> {
        self.observed()?.wait_for_more("transfers end", count, ObservedOutcomes::ended).await
    }

    /// Waits until this many more transfers are rolled back.
    pub(super) async fn aborted(&self, count: usize) -> anyhow::Result<()> {
        self.observed()?
            .wait_for_more("transfers are rolled back", count, |observed| observed.ended_as("aborted"))
            .await
    }

    /// Checks everything that was promised once the last fault is over, and the outcomes again after all
    /// nodes have restarted.
    pub(super) async fn check(mut self) -> anyhow::Result<()> {
        let observed = self.transfers.take().context("clients are at work")?.finish().await;
        observed.check_no_unexpected()?;
        anyhow::ensure!(observed.retries() > 0, "no call had to be repeated: the faults did not happen");
        let outcomes = observed.outcomes();
        let aborted = outcomes.values().filter(|outcome| **outcome == "aborted").count();
        writeln!(
            io::stdout().lock(),
            "{} transfers, {aborted} of them aborted, {} calls repeated",
            outcomes.len(),
            observed.retries()
        )?;
        self.services.check_accounts(&self.cluster, &outcomes).await?;
        self.cluster.kill_all().await?;
        self.cluster.restart_all().await?;
        self.services.check_messages(&self.cluster, &outcomes).await
    }
}
