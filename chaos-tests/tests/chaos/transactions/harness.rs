//! Three hubs, ten banks with their accounts in PostgreSQL, an auditor that receives a message for every committed transfer, and
//! clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hub_chaos_tests::bank::Bank;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::support::{LOAD_TIMEOUT, delivered};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{sizes, wait};
use hub_test_servers::{Kind, Namespace};
use tokio::time::MissedTickBehavior;

use super::transfers::{ObservedOutcomes, Transfers};

const BANKS: usize = 10;
const INITIAL_BALANCE: i64 = 1_000;
/// Time limit until no transaction is in doubt after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// There are thousands of outcomes, and each fresh read waits for a quorum.
const CONCURRENT_READS: usize = 32;

/// Opens a bank with its own database, and registers it.
async fn open_bank(number: usize, dir: &TestDir, cluster: &Cluster, urls: &[String]) -> anyhow::Result<Bank> {
    let database = Namespace::on_shared(Kind::Postgres).await?;
    let database = Some(database.url());
    let bank = Bank::open(number, dir.path(), database, urls, &cluster.client, INITIAL_BALANCE).await?;
    cluster.register(&bank.name, &bank.url()).await?;
    Ok(bank)
}

pub(super) struct Harness {
    pub(super) cluster: Cluster,
    pub(super) banks: Vec<Bank>,
    auditor: Receiver,
    transfers: Option<Transfers>,
}

impl Harness {
    pub(super) async fn start(dir: &TestDir, settings: &[&str]) -> anyhow::Result<Self> {
        let cluster = Cluster::start(dir, 3, settings).await?;
        let urls = cluster.urls()?;
        let auditor = Receiver::start(Duration::ZERO).await?;
        cluster.register("auditor", &auditor.url()).await?;
        let banks = (0..BANKS).map(|number| open_bank(number, dir, &cluster, &urls));
        let banks = try_join_all(banks).await?;
        let transfers = Some(Transfers::start(&cluster.client, &urls, BANKS));
        Ok(Self { cluster, banks, auditor, transfers })
    }

    fn observed(&self) -> anyhow::Result<&ObservedOutcomes> {
        Ok(&self.transfers.as_ref().context("clients are at work")?.observed)
    }

    /// Kills leaders in turn while clients begin transfers at a steady rate. Then lets them begin as many as the machine can
    /// bear.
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
        self.until("money moves", count, |observed| observed.ended_as("committed")).await
    }

    /// Waits until this many more transfers have ended, whatever the outcome.
    pub(super) async fn decided(&self, count: usize) -> anyhow::Result<()> {
        self.until("transfers end", count, ObservedOutcomes::ended).await
    }

    /// Waits until this many more transfers are rolled back.
    pub(super) async fn aborted(&self, count: usize) -> anyhow::Result<()> {
        self.until("transfers are rolled back", count, |observed| observed.ended_as("aborted")).await
    }

    async fn until(
        &self,
        what: &str,
        count: usize,
        of: impl Fn(&ObservedOutcomes) -> usize,
    ) -> anyhow::Result<()> {
        let observed = self.observed()?;
        let before = of(observed);
        #[expect(clippy::disallowed_methods, reason = "a test measures real time")]
        let began = Instant::now();
        wait::until(what, LOAD_TIMEOUT, async || {
            if let Err(unexpected) = observed.check_no_unexpected() {
                return Ok(Some(Err(unexpected)));
            }
            let more = of(observed) - before;
            anyhow::ensure!(more >= count, "{more} of {count}");
            Ok(Some(Ok(())))
        })
        .await??;
        writeln!(io::stdout().lock(), "{what}: {count} more in {:?}", began.elapsed())?;
        Ok(())
    }

    /// Checks everything that was promised once the last fault is over, and the outcomes again after all nodes have restarted.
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
        self.settled().await?;
        self.balanced(&outcomes).await?;
        self.cluster.kill_all().await?;
        self.cluster.restart_all().await?;
        self.messages(&outcomes).await
    }

    /// Waits until no transaction is open.
    async fn settled(&self) -> anyhow::Result<()> {
        let url = self.cluster.urls()?.first().cloned().context("a node")?;
        wait::until("every transaction has ended", SETTLE_TIMEOUT, async || {
            for status in ["active", "preparing", "prepared", "committing", "aborting"] {
                let list = format!("{url}/api/v1/transactions?status={status}");
                let response = self.cluster.client.get(&list).await?.success()?;
                let open = response.body["items"].as_array().context("a list")?;
                anyhow::ensure!(
                    open.is_empty(),
                    "{} are {status}, for example {:?}",
                    open.len(),
                    open.first()
                );
            }
            Ok(Some(()))
        })
        .await
    }

    /// Checks that no money appeared or disappeared, that no branch is open, and that no transfer happened by half or differently
    /// from what clients were told.
    async fn balanced(&self, outcomes: &BTreeMap<String, &str>) -> anyhow::Result<()> {
        let mut money = 0;
        let mut states: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for bank in &self.banks {
            let bank_state = bank.state(&self.cluster.client).await?;
            money += bank_state.accounts.values().sum::<i64>();
            for (transaction, _, state) in bank_state.branches {
                states.entry(transaction).or_default().insert(state);
            }
        }
        let halves: Vec<_> = states.iter().filter(|(_, states)| states.len() > 1).collect();
        anyhow::ensure!(halves.is_empty(), "{} happened by half: {:?}", halves.len(), halves.first());
        let open = states.values().filter(|states| states.contains("prepared")).count();
        anyhow::ensure!(open == 0, "{open} are still prepared");
        for (id, outcome) in outcomes {
            let there = states.get(id).and_then(BTreeSet::first).map(String::as_str);
            // A transaction that was aborted before any bank was asked leaves no row.
            let holds = there == Some(*outcome) || (*outcome == "aborted" && there.is_none());
            anyhow::ensure!(holds, "{id}: clients were told {outcome}, but the banks have {there:?}");
        }
        anyhow::ensure!(money == INITIAL_BALANCE * BANKS as i64, "there are {money} now");
        Ok(())
    }

    /// Checks that each outcome is still the same, and that the auditor has received the messages of committed transfers and no
    /// others.
    async fn messages(&self, outcomes: &BTreeMap<String, &str>) -> anyhow::Result<()> {
        let ledger = Ledger::default();
        let urls = self.cluster.urls()?;
        let reads = outcomes.iter().zip(urls.iter().cycle()).map(|((id, outcome), url)| async move {
            let response = wait::until("a fresh read", LOAD_TIMEOUT, async || {
                let response = self.cluster.client.get(&format!("{url}/api/v1/transactions/{id}")).await?;
                anyhow::ensure!(response.status != 503, "{response:?}");
                Ok(Some(response))
            });
            anyhow::Ok((outcome, response.await?.success()?))
        });

        let mut reads = stream::iter(reads).buffer_unordered(CONCURRENT_READS);
        while let Some((outcome, response)) = reads.try_next().await? {
            anyhow::ensure!(response.text("status")? == *outcome, "told {outcome}: {response:?}");
            let expectation = if *outcome == "committed" { Expectation::Arrives } else { Expectation::Never };
            for message in response.body["messages"].as_array().context("its messages")? {
                ledger.set_expectation(message.as_str().context("an id")?, expectation);
            }
        }
        let balance = delivered(&ledger, &self.auditor).await?;
        anyhow::ensure!(balance.due > 0, "no message was due");
        anyhow::ensure!(balance.violated.is_empty(), "rolled back but delivered: {:?}", balance.violated);
        Ok(())
    }
}
