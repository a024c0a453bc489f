//! The services that take part in transfers, and the checks of what has reached them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

use anyhow::Context;
use futures::future::try_join_all;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hub_chaos_tests::bank::Bank;
use hub_chaos_tests::cluster::{Cluster, RestEndpoint};
use hub_chaos_tests::ledger::{Expectation, Ledger};
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::support::{LOAD_TIMEOUT, delivered};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::wait;
use hub_test_servers::{Kind, Namespace};

const INITIAL_BALANCE: i64 = 1_000;
/// Time limit until no transaction is in doubt after the last fault.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(90);
/// There are thousands of outcomes, and each fresh read waits for a quorum.
const CONCURRENT_READS: usize = 32;

/// Banks with their accounts in PostgreSQL, and an auditor that receives a message for every committed
/// transfer.
pub(crate) struct BankServices {
    pub(super) banks: Vec<Bank>,
    auditor: Receiver,
}

impl BankServices {
    /// Starts the auditor and this many banks at the address `host`, and registers them.
    pub(crate) async fn start(
        dir: &TestDir,
        cluster: &Cluster<impl RestEndpoint>,
        host: Ipv4Addr,
        banks: usize,
    ) -> anyhow::Result<Self> {
        let auditor = Receiver::start_at(host, Duration::ZERO).await?;
        cluster.register("auditor", &auditor.url()).await?;

        let urls = cluster.urls()?;
        let banks = (0..banks).map(async |number| {
            let database = Namespace::on_shared(Kind::Postgres).await?;
            let database = Some(database.url());
            let bank =
                Bank::open(number, host, dir.path(), database, &urls, &cluster.client, INITIAL_BALANCE)
                    .await?;
            cluster.register(&bank.name, &bank.url()).await?;
            anyhow::Ok(bank)
        });
        Ok(Self { banks: try_join_all(banks).await?, auditor })
    }

    /// Checks that no money appeared or disappeared, that no branch is open, and that no transfer happened by
    /// half or differently from what clients were told.
    pub(crate) async fn check_accounts(
        &self,
        cluster: &Cluster<impl RestEndpoint>,
        outcomes: &BTreeMap<String, &str>,
    ) -> anyhow::Result<()> {
        settled(cluster).await?;

        let mut money = 0;
        let mut states: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for bank in &self.banks {
            let bank_state = bank.state(&cluster.client).await?;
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
        anyhow::ensure!(money == INITIAL_BALANCE * self.banks.len() as i64, "there are {money} now");
        Ok(())
    }

    /// Checks that each outcome is still the same, and that the auditor has received the messages of
    /// committed transfers and no others.
    pub(crate) async fn check_messages(
        &self,
        cluster: &Cluster<impl RestEndpoint>,
        outcomes: &BTreeMap<String, &str>,
    ) -> anyhow::Result<()> {
        let ledger = Ledger::default();
        let urls = cluster.urls()?;
        let reads = outcomes.iter().zip(urls.iter().cycle()).map(|((id, outcome), url)| async move {
            let response = wait::until("a fresh read", LOAD_TIMEOUT, async || {
                let response = cluster.client.get(&format!("{url}/api/v1/transactions/{id}")).await?;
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

/// Waits until no transaction is open.
async fn settled(cluster: &Cluster<impl RestEndpoint>) -> anyhow::Result<()> {
    let url = cluster.urls()?.first().cloned().context("a node")?;
    wait::until("every transaction has ended", SETTLE_TIMEOUT, async || {
        for status in ["active", "preparing", "prepared", "committing", "aborting"] {
            let list = format!("{url}/api/v1/transactions?status={status}");
            let response = cluster.client.get(&list).await?.success()?;
            let open = response.body["items"].as_array().context("a list")?;
            anyhow::ensure!(open.is_empty(), "{} are {status}, for example {:?}", open.len(), open.first());
        }
        Ok(Some(()))
    })
    .await
}
