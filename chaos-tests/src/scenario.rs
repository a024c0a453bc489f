//! Runs a test of a cluster: with its folder, its runtime and its time limit.

use anyhow::Context;

use crate::sizes;
use crate::test_dir::{LockMode, TestDir};

/// Runs a test in its own folder, with the machine to itself. It belongs in a module `exclusive`, which tells
/// nextest the same.
///
/// # Errors
/// The test fails, or takes too long.
pub fn run<F>(name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&TestDir) -> anyhow::Result<()>,
{
    run_in(TestDir::new(name, LockMode::All)?, name, test)
}

/// The same, but in a short run alongside other tests that mostly wait.
///
/// # Errors
/// The test fails, or takes too long.
pub fn run_concurrently<F>(name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&TestDir) -> anyhow::Result<()>,
{
    let share = if sizes::current().heavy { LockMode::All } else { LockMode::Some };
    run_in(TestDir::new(name, share)?, name, test)
}

fn run_in<F>(dir: TestDir, name: &str, test: F) -> anyhow::Result<()>
where
    F: AsyncFnOnce(&TestDir) -> anyhow::Result<()>,
{
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let limit = sizes::current().limit;
    let limited = async { tokio::time::timeout(limit, test(&dir)).await };
    runtime.block_on(limited).with_context(|| format!("{name} took more than {limit:?}"))??;
    dir.pass();
    Ok(())
}
