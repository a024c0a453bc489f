//! The leader of `messages` is killed, or frozen, again and again, and every promise is kept.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::ledger::Ledger;
use hub_chaos_tests::load::Load;
use hub_chaos_tests::node::Node;
use hub_chaos_tests::receiver::{InFlightDelivery, Receiver};
use hub_chaos_tests::support::{
    TARGETS, accepted, arrived_or_cancelled, delivered, nothing_is_lost, receiver,
};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};

/// The fewest requests without an answer at the moment of each fault.
const MIN_PENDING_REQUESTS: usize = 100;
/// The fewest deliveries under way at the moment of each fault.
const MIN_IN_FLIGHT: usize = 10;
const BUSY_TIMEOUT: Duration = Duration::from_secs(60);

/// What happens to the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fault {
    /// SIGKILL, and it is started again.
    Killed,
    /// SIGSTOP, later SIGCONT: in turns, as soon as another node leads, or only after that node has repeated
    /// what was under way.
    Frozen,
}

async fn promises_are_kept(dir: &TestDir, fault: Fault) -> anyhow::Result<()> {
    let mut cluster = Cluster::start(dir, 3, &[]).await?;
    // Slow enough that deliveries are under way at any moment.
    let receiver = receiver(&cluster, Duration::from_millis(100)).await?;
    let ledger = Arc::new(Ledger::default());
    let load = Load::start(&cluster.client, cluster.urls()?, &TARGETS, 256, &ledger);
    let mut cut_off = Vec::new();
    let sizes = sizes::current();
    for round in 0..sizes.leader_faults {
        load.set_pace(Duration::ZERO);
        accepted(&ledger, sizes.for_each_fault * (2 * round + 1) / 2).await?;
        let leader = cluster.messages_leader().await?;
        let node = cluster.nodes.get(leader).context("no such node")?;
        let in_flight = freeze_while_busy(node, &ledger, &receiver).await?;
        // Only the moment of the fault needs a heavy load.
        load.set_pace(sizes.idle_pace);
        match fault {
            Fault::Killed => {
                cluster.kill(leader).await?;
                cluster.restart(leader).await?;
                cut_off.push(in_flight);
            }
            Fault::Frozen => {
                wait_for_new_leader(&cluster, leader).await?;
                if round % 2 == 1 {
                    wait_for_redelivery(&receiver, &in_flight).await?;
                }
                node.thaw()?;
            }
        }
        cluster.ready().await?;
    }
    load.set_pace(Duration::ZERO);
    accepted(&ledger, sizes.leader_faults * sizes.for_each_fault).await?;
    load.set_pace(sizes.idle_pace);
    for in_flight in &cut_off {
        wait_for_redelivery(&receiver, in_flight).await?;
    }
    load.finish().await;
    check(&cluster, &ledger, &receiver).await
}

/// Freezes a leader while enough requests wait and enough deliveries are under way, and checks that they
/// still are once it is frozen. Returns these deliveries.
async fn freeze_while_busy(
    node: &Node,
    ledger: &Ledger,
    receiver: &Receiver,
) -> anyhow::Result<Vec<InFlightDelivery>> {
    let at_work = || {
        let waiting = ledger.pending_requests();
        let in_flight = receiver.in_flight_deliveries();
        let enough = waiting >= MIN_PENDING_REQUESTS && in_flight.len() >= MIN_IN_FLIGHT;
        anyhow::ensure!(enough, "{waiting} requests wait, {} deliveries are under way", in_flight.len());
        Ok(in_flight)
    };
    wait::until("the leader is at work", BUSY_TIMEOUT, async || {
        at_work()?;
        node.freeze().await?;
        let in_flight = at_work();
        if in_flight.is_err() {
            node.thaw()?;
        }
        in_flight.map(Some)
    })
    .await
}

async fn wait_for_new_leader(cluster: &Cluster, frozen: usize) -> anyhow::Result<()> {
    wait::until("another node leads", Duration::from_secs(60), async || {
        Ok((cluster.messages_leader().await? != frozen).then_some(()))
    })
    .await
}

/// Waits until deliveries of a dead or frozen leader are repeated, which happens when their claims have
/// expired.
async fn wait_for_redelivery(receiver: &Receiver, in_flight: &[InFlightDelivery]) -> anyhow::Result<()> {
    wait::until("what was under way is repeated", Duration::from_secs(90), async || {
        Ok((receiver.redelivered(in_flight) > 0).then_some(()))
    })
    .await
}

async fn check(cluster: &Cluster, ledger: &Ledger, receiver: &Receiver) -> anyhow::Result<()> {
    let balance = delivered(ledger, receiver).await?;
    arrived_or_cancelled(cluster, ledger, receiver).await?;
    ledger.check_no_unexpected()?;
    anyhow::ensure!(ledger.retries() > 0, "no request had to be repeated: the faults did not happen");
    anyhow::ensure!(balance.duplicated > 0, "nothing arrived twice: the faults did not happen");
    anyhow::ensure!(balance.cancelled > 0, "nothing was cancelled");
    let broken = balance.violated.len();
    let few = balance.violated.iter().take(5).collect::<Vec<_>>();
    anyhow::ensure!(broken == 0, "{broken} arrived although cancelled, for example {few:?}");
    nothing_is_lost(cluster, ledger).await
}

mod extended {
    use super::*;

    #[test]
    fn every_promise_is_kept_while_leaders_are_killed() -> anyhow::Result<()> {
        scenario::run_concurrently("ledger-killed", async |dir| promises_are_kept(dir, Fault::Killed).await)
    }

    #[test]
    fn every_promise_is_kept_while_leaders_are_frozen() -> anyhow::Result<()> {
        scenario::run_concurrently("ledger-frozen", async |dir| promises_are_kept(dir, Fault::Frozen).await)
    }
}
