//! A long backlog for a service that is not registered yet.

use std::time::Duration;

use anyhow::Context;
use futures::{StreamExt, TryStreamExt, stream};
use hub_chaos_tests::ledger::Expectation;
use hub_chaos_tests::servers::ServerSet;
use hub_chaos_tests::support::delivered;
use hub_chaos_tests::{scenario, sizes};
use serde_json::Value;

use super::harness::{DRAIN_TIMEOUT, Harness};

/// This service registers only after its messages have piled up.
const ABSENT: &str = "absent";

/// The most messages in one request.
const BATCH: usize = 1_000;

/// Requests in parallel.
const CONCURRENCY: usize = 4;

mod extended {
    use super::*;

    #[test]
    fn a_backlog_holds_up_nobody_else_and_is_delivered() -> anyhow::Result<()> {
        scenario::run_concurrently("backlog", async |folder| {
            let mut harness = Harness::start_with(
                folder,
                ServerSet::Postgres,
                &["messages.backlog_limit=2000000", "messages.backlog_bytes=0"],
            )
            .await?;
            let ids = send_backlog(&harness).await?;
            // Messages for other services are accepted and delivered meanwhile.
            harness.start_load()?;
            harness.wait_for_accepted(sizes::current().between).await?;
            harness.stop_load().await;
            delivered(&harness.ledger, &harness.receiver).await?;
            let open = reported_depth(&harness).await?;
            anyhow::ensure!(open == ids.len(), "{open} of {} wait", ids.len());

            ids.iter().for_each(|id| harness.ledger.set_expectation(id, Expectation::Arrives));
            harness.receiver.set_delay(Duration::ZERO);
            harness.cluster.register(ABSENT, &harness.receiver.url()).await?;
            harness.record_fault(format!("{open} messages had piled up"));
            harness.verify(DRAIN_TIMEOUT.max(sizes::current().limit / 2)).await
        })
    }
}

/// Sends the backlog, in batches. Returns the ids of its messages.
async fn send_backlog(harness: &Harness) -> anyhow::Result<Vec<String>> {
    let batches = sizes::current().backlog.div_ceil(BATCH);
    let batch = |_| harness.batch(ABSENT, BATCH, "?allow_unregistered=true");
    stream::iter(0..batches).map(batch).buffer_unordered(CONCURRENCY).try_concat().await
}

/// The number of waiting messages, on which all hubs must agree. Each hub must also list them in pages.
async fn reported_depth(harness: &Harness) -> anyhow::Result<usize> {
    let mut depths = Vec::new();
    for hub in 0..harness.cluster.nodes.len() {
        let url = harness.url(hub)?;
        let page = format!("{url}/api/v1/messages?target_service={ABSENT}&status=pending&limit=50");
        let page = harness.cluster.client.get(&page).await?.success()?;
        let items = page.body.get("items").and_then(Value::as_array).map_or(0, Vec::len);
        anyhow::ensure!(items == 50, "a page of {items}");
        let backlog = format!("{url}/api/v1/services/{ABSENT}/backlog");
        let backlog = harness.cluster.client.get(&backlog).await?.success()?;
        depths.push(backlog.body.get("depth").and_then(Value::as_u64).context("a depth")?);
    }
    depths.dedup();
    let [depth] = depths.as_slice() else { anyhow::bail!("the hubs count differently: {depths:?}") };
    Ok(usize::try_from(*depth)?)
}
