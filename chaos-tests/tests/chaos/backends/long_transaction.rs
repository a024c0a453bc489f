//! Another client of the database holds a transaction open: rows that are deleted meanwhile cannot be
//! vacuumed.

use anyhow::Context;
use hub_chaos_tests::servers::ServerSet;
use hub_chaos_tests::{scenario, sizes, wait};

use super::harness::{DRAIN_TIMEOUT, Harness, RECOVERY_TIMEOUT};

/// Keeps the holder's transaction open after its first query.
const SLEEP: &str = "SELECT pg_sleep(86400)";

/// Messages are accepted in steps of this size, each of which has the usual time limit.
const STEP: usize = 5_000;

/// Finds the holder's process while it has a snapshot.
const HOLDER: &str =
    "SELECT pid FROM pg_stat_activity WHERE query = 'SELECT pg_sleep(86400)' AND backend_xmin IS NOT NULL";

mod extended {
    use super::*;

    #[test]
    fn a_transaction_that_is_held_open_stops_nothing() -> anyhow::Result<()> {
        scenario::run_concurrently("held", async |folder| {
            let mut harness = Harness::start(folder, ServerSet::Postgres).await?;
            harness.start_load()?;
            harness.wait_for_accepted(1).await?;
            let holder = [
                "psql",
                "--username=message_hub",
                "--command=BEGIN ISOLATION LEVEL REPEATABLE READ",
                "--command=SELECT count(*) FROM deliveries",
                &format!("--command={SLEEP}"),
            ];
            let (holder, kept) = tokio::select! {
                ended = harness.servers.postgres.exec(&holder) => anyhow::bail!("the holder has ended: {ended:?}"),
                held = deliver_during_snapshot(&harness) => held?,
            };
            // The test no longer waits for the holder, so it may end with an error.
            harness.servers.postgres.sql(&format!("SELECT pg_terminate_backend({holder})")).await?;
            harness.stop_load().await;
            wait::until("the dead rows are removed", RECOVERY_TIMEOUT, async || {
                let kept = dead_rows_after_vacuum(&harness).await?;
                anyhow::ensure!(kept == 0, "{kept} dead rows are kept");
                Ok(Some(()))
            })
            .await?;
            harness.record_fault(format!("{kept} dead rows were kept for a transaction"));
            harness.verify(DRAIN_TIMEOUT).await
        })
    }
}

/// Accepts and delivers messages while the snapshot is held. Returns the holder's process id, and how many
/// dead rows were kept for it.
async fn deliver_during_snapshot(harness: &Harness) -> anyhow::Result<(String, usize)> {
    let pid = wait::until("the transaction is held", RECOVERY_TIMEOUT, async || {
        let pid = harness.servers.postgres.sql(HOLDER).await?;
        Ok((!pid.is_empty()).then_some(pid))
    })
    .await?;
    let mut left = sizes::current().beside_held;
    while left > 0 {
        let some = left.min(STEP);
        harness.wait_for_accepted(some).await?;
        left -= some;
    }
    harness.works().await?;
    let kept = dead_rows_after_vacuum(harness).await?;
    anyhow::ensure!(kept > 0, "no row was kept: the transaction was not held");
    let still = harness.servers.postgres.sql(HOLDER).await?;
    anyhow::ensure!(still == pid, "the holder has ended");
    Ok((pid, kept))
}

/// Vacuums the table of open messages. Returns how many of its dead rows stay.
async fn dead_rows_after_vacuum(harness: &Harness) -> anyhow::Result<usize> {
    let output = harness.servers.postgres.sql("VACUUM (VERBOSE) deliveries").await?;
    let (before, _) = output.split_once(" are dead but not yet removable").context("the output of VACUUM")?;
    Ok(before.rsplit(' ').next().context("a number")?.parse()?)
}
