//! Many transactions are decided while their participant is down. When it is back, and another node leads, it
//! is told about all of them.

use std::io::{self, Write as _};
use std::time::{Duration, Instant};

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::bank::Bank;
use hub_chaos_tests::cluster::Cluster;
use hub_chaos_tests::{address, scenario, sizes, wait};
use hyper::Method;
use serde_json::json;

/// Calls in parallel.
const CONCURRENCY: usize = 250;
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn what_is_in_doubt_drains_after_a_kill() -> anyhow::Result<()> {
    scenario::run_concurrently("transactions-drain", async |folder| {
        let mut cluster = Cluster::start(folder, 3, &[]).await?;
        let urls = cluster.urls()?;
        let mut bank =
            Bank::open(0, address::banks(), folder.path(), None, &urls, &cluster.client, 0).await?;
        cluster.register(&bank.name, &bank.url()).await?;
        let body = json!({ "participants": [{ "service": bank.name }], "timeout_seconds": 600 });
        let count = sizes::current().in_doubt;
        let ids: Vec<String> = stream::iter(0..count)
            .map(|number| begin(&cluster, &urls, number, &body))
            .buffer_unordered(CONCURRENCY)
            .try_collect()
            .await?;
        bank.kill().await?;
        let rollbacks = ids.iter().enumerate().map(|(number, id)| roll_back(&cluster, &urls, number, id));
        let pending: Vec<bool> = stream::iter(rollbacks).buffer_unordered(CONCURRENCY).try_collect().await?;
        anyhow::ensure!(pending.iter().all(|pending| *pending), "some ended without their participant");

        let leader = cluster.control_leader().await?;
        cluster.kill(leader).await?;
        bank.start().await?;
        #[expect(clippy::disallowed_methods, reason = "a test measures real time")]
        let began = Instant::now();
        let url = urls.get((leader + 1) % urls.len()).context("another node")?;
        wait::until("all have ended", TIMEOUT, async || {
            let response =
                cluster.client.get(&format!("{url}/api/v1/transactions?status=aborting&limit=1")).await?;
            Ok(response.success()?.body["items"].as_array().context("a list")?.is_empty().then_some(()))
        })
        .await?;
        let took = began.elapsed();
        writeln!(io::stdout().lock(), "{count} transactions in doubt had ended {took:?} after the kill")?;
        let bank_state = bank.state(&cluster.client).await?;
        anyhow::ensure!(bank_state.branches.len() == count, "{} were told", bank_state.branches.len());
        Ok(())
    })
}

async fn begin(
    cluster: &Cluster,
    urls: &[String],
    number: usize,
    body: &serde_json::Value,
) -> anyhow::Result<String> {
    let url = urls.get(number % urls.len()).context("a node")?;
    let response = cluster.client.post(&format!("{url}/api/v1/transactions"), body).await?.success()?;
    Ok(response.text("id")?.to_owned())
}

/// Rolls a transaction back. Returns whether its participant has yet to be told.
async fn roll_back(cluster: &Cluster, urls: &[String], number: usize, id: &str) -> anyhow::Result<bool> {
    let url = urls.get(number % urls.len()).context("a node")?;
    let url = format!("{url}/api/v1/transactions/{id}/rollback");
    let response = cluster.client.call(Method::POST, &url, None, None).await?.success()?;
    Ok(response.status == 202)
}
