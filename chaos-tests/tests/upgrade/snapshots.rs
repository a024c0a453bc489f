//! Each of the two versions installs the snapshots of the other.

use hub_chaos_tests::absence::{Absence, small_log};
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{program, scenario};

use crate::harness::{Founder, released_cluster};

/// Nodes of the released version, one of which is down.
async fn released_absence(dir: &TestDir) -> anyhow::Result<Absence> {
    Absence::begin(released_cluster(dir, Founder::LastRelease, &small_log()).await?).await
}

#[test]
fn the_released_version_installs_a_snapshot_of_this_one() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-released", async |dir| {
        let new = program::message_hub()?;
        let mut absence = released_absence(dir).await?;
        absence.restart_others(|node| node.set_program(&new)).await?;
        absence.overflow_logs().await?;

        absence.follower().start(&[]).await?;
        absence.end(1).await
    })
}

#[test]
fn this_version_installs_a_snapshot_of_the_released_one() -> anyhow::Result<()> {
    scenario::run_concurrently("catch-up-from-released", async |dir| {
        let mut absence = released_absence(dir).await?;
        absence.overflow_logs().await?;

        absence.follower().set_program(&program::message_hub()?);
        absence.follower().start(&[]).await?;
        absence.end(1).await
    })
}
