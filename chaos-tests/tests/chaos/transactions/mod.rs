//! Money moves between ten banks, each with its own accounts, while leaders die and freeze, banks die, and
//! calls fail. No money appears or disappears, and every answer that was given stays true.

mod drain;
mod harness;
pub(crate) mod services;
pub(crate) mod transfers;

use std::time::Duration;

use anyhow::Context;
use hub_chaos_tests::{scenario, sizes, wait};

use self::harness::Harness;

const TIMEOUT: Duration = Duration::from_secs(60);

mod extended {
    use super::*;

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

            // The bank is frozen until the hub gives up waiting for its votes, so it is asked to prepare
            // after it was told to roll back.
            let bank = harness.services.banks.last().context("a bank")?;
            bank.freeze()?;
            harness.aborted(20).await?;
            bank.thaw()?;
            harness.transferred(transfers).await?;

            let bank = harness.services.banks.first_mut().context("a bank")?;
            bank.kill().await?;
            harness.decided(transfers).await?;
            harness.services.banks.first_mut().context("a bank")?.start().await?;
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
                let leader = harness.cluster.kill_control_leader_at(point, 20).await?;
                harness.transferred(transfers).await?;
                harness.cluster.restart(leader).await?;
                harness.cluster.ready().await?;
            }
            harness.check().await
        })
    }
}
