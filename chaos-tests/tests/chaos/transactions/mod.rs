//! Money moves between ten banks, each with its own accounts, while leaders die and freeze, banks die, and calls fail. No money
//! appears or disappears, and every answer that was given stays true.

mod drain;
mod harness;
mod transfers;

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::{scenario, sizes, wait};

use self::harness::Harness;

const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn money_is_conserved_whoever_dies() -> anyhow::Result<()> {
    scenario::run_concurrently("transactions", async |folder| {
        let mut harness = Harness::start(folder, &[]).await?;
        let (_, transfers) = sizes::current().transfers;
        harness.kill_leaders().await?;
        harness.transferred(transfers).await?;

        // A leader that wakes up after another was elected changes nothing.
        let leader = harness.cluster.control_leader().await?;
        let frozen = harness.cluster.nodes.get(leader).context("the leader")?;
        frozen.freeze().await?;
        wait::until("another node leads", TIMEOUT, async || {
            Ok((harness.cluster.control_leader().await? != leader).then_some(()))
        })
        .await?;
        harness.transferred(transfers).await?;
        frozen.thaw()?;
        harness.transferred(transfers).await?;

        // The bank is frozen until the hub gives up waiting for its votes, so it is asked to prepare after it was told to roll
        // back.
        let bank = harness.banks.last().context("a bank")?;
        bank.freeze()?;
        harness.aborted(20).await?;
        bank.thaw()?;
        harness.transferred(transfers).await?;

        let bank = harness.banks.first_mut().context("a bank")?;
        bank.kill().await?;
        harness.decided(transfers).await?;
        harness.banks.first_mut().context("a bank")?.start().await?;
        harness.transferred(transfers).await?;
        harness.check().await
    })
}

/// The leader may die between any two steps of a transaction. This test tries each of them.
#[test]
fn the_leader_may_die_between_any_two_steps() -> anyhow::Result<()> {
    scenario::run_concurrently("transactions-steps", async |folder| {
        let mut harness = Harness::start(folder, &[]).await?;
        let (_, transfers) = sizes::current().transfers;
        harness.full_load()?;
        for point in ["voted", "decided", "told", "settled", "archived"] {
            // Only this node dies at this point, once it leads again. The others must survive to continue.
            let leader = harness.cluster.control_leader().await?;
            let next = harness.cluster.nodes.get_mut(leader).context("the leader")?;
            next.set_env("HUB_DIE_AT", &format!("{point}=20"));
            next.kill().await?;
            harness.cluster.restart(leader).await?;
            // It may be elected at once, and die before the cluster is complete.
            wait::until("it leads and dies", TIMEOUT, async || {
                if !harness.cluster.nodes.get_mut(leader).context("the leader")?.is_running()? {
                    return Ok(Some(()));
                }
                harness.cluster.request_control_transfer(leader).await?;
                Ok(None)
            })
            .await?;
            let dying = harness.cluster.nodes.get_mut(leader).context("the leader")?;
            dying.wait_killed().await.with_context(|| format!("nobody died at {point}"))?;
            dying.set_env("HUB_DIE_AT", "");
            harness.transferred(transfers).await?;
            harness.cluster.restart(leader).await?;
            harness.cluster.ready().await?;
        }
        harness.check().await
    })
}
