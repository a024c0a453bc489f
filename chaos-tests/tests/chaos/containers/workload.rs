//! The messages and transactions that go on during the faults.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::ensure;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::receiver::Receiver;
use hub_chaos_tests::support::{LOAD_TIMEOUT, TARGETS, finish_and_verify};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{sizes, wait};

use super::ContainerCluster;
use super::control_state::ControlState;
use crate::transactions::services::BankServices;
use crate::transactions::transfers::Transfers;

const BANKS: usize = 3;
const TRANSFER_CLIENTS: usize = 8;
/// How many messages must arrive, and how many transfers commit, before each fault and during it.
const MESSAGES_PER_STEP: usize = 100;
const TRANSFERS_PER_STEP: usize = 20;

pub(super) struct Workload {
    pub(super) control_state: ControlState,
    ledger: Arc<Ledger>,
    load: Load,
    receiver: Receiver,
    banks: BankServices,
    transfers: Transfers,
}

impl Workload {
    /// Starts the clients, and the services at the address `host`.
    pub(super) async fn start(
        dir: &TestDir,
        cluster: &ContainerCluster,
        host: Ipv4Addr,
    ) -> anyhow::Result<Self> {
        // Slow enough that deliveries are in flight at any moment.
        let receiver = Receiver::start_at(host, Duration::from_millis(200)).await?;
        for target in TARGETS {
            cluster.register(target, &receiver.url()).await?;
        }
        let banks = BankServices::start(dir, cluster, host, BANKS).await?;
        let control_state = ControlState::with_open_breaker(cluster, host).await?;

        let sizes = sizes::current();
        let ledger = Arc::default();
        let load =
            Load::paced(&cluster.client, cluster.urls()?, &TARGETS, (sizes.senders, sizes.pace), &ledger);
        let transfers = Transfers::start(&cluster.client, &cluster.urls()?, BANKS, TRANSFER_CLIENTS);
        Ok(Self { control_state, ledger, load, receiver, banks, transfers })
    }

    /// Waits for more deliveries and commits, and then changes the registry through this node.
    pub(super) async fn advance(&mut self, cluster: &ContainerCluster, node: usize) -> anyhow::Result<()> {
        let goal = self.receiver.distinct() + MESSAGES_PER_STEP;
        self.transfers
            .observed
            .wait_for_more("transfers commit", TRANSFERS_PER_STEP, |observed| observed.ended_as("committed"))
            .await?;
        wait::until("messages arrive", LOAD_TIMEOUT, async || {
            Ok((self.receiver.distinct() >= goal).then_some(()))
        })
        .await?;

        self.control_state.register_another(cluster, node).await
    }

    /// Ends the load, and checks all that clients were told.
    pub(super) async fn finish_and_verify(self, cluster: &ContainerCluster) -> anyhow::Result<()> {
        let observed = self.transfers.finish().await;
        finish_and_verify(cluster, self.load, &self.ledger, &self.receiver).await?;
        ensure!(self.ledger.retries() > 0 && observed.retries() > 0, "the clients have not met the fault");

        let violated = self.ledger.report(&[&self.receiver]).violated;
        ensure!(violated.is_empty(), "cancelled, but delivered: {violated:?}");

        observed.check_no_unexpected()?;
        let outcomes = observed.outcomes();
        self.banks.check_accounts(cluster, &outcomes).await?;
        self.banks.check_messages(cluster, &outcomes).await?;

        self.control_state.close_breaker(cluster).await
    }
}
