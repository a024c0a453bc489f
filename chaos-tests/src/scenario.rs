//! Runs a test of a cluster: with its folder, its runtime and its time limit.

use anyhow::Context;

use crate::folder::{Folder, Share};
use crate::sizes;

/// Runs a test in its own folder, with the machine to itself.
///
/// # Errors
/// The test fails, or takes too long.
pub fn run<F>(name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&Folder) -> anyhow::Result<()>,
{
    run_in(Folder::new(name, Share::All)?, name, test)
}

/// The same, but in a short run alongside other tests that mostly wait. `.ci/nextest.toml` lists them, too.
///
/// # Errors
/// The test fails, or takes too long.
pub fn run_beside<F>(name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&Folder) -> anyhow::Result<()>,
{
    let share = if sizes::of_this_run().heavy { Share::All } else { Share::Some };
    run_in(Folder::new(name, share)?, name, test)
}

fn run_in<F>(folder: Folder, name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&Folder) -> anyhow::Result<()>,
{
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let limit = sizes::of_this_run().limit;
    let limited = async { tokio::time::timeout(limit, test(&folder)).await };
    runtime.block_on(limited).with_context(|| format!("{name} took more than {limit:?}"))??;
    folder.pass();
    Ok(())
}
