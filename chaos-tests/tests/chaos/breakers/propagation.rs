//! Measures how long it takes from the first failed call until every node knows that the breaker is open. It
//! prints the times and asserts none. With `HUB_LONG=1`, it measures twenty trips.

use std::time::{Duration, Instant};

use anyhow::Context;
use futures::future::{try_join, try_join_all};
use hub_chaos_tests::receiver::Behavior;
use hub_chaos_tests::test_dir::TestDir;
use hub_chaos_tests::{scenario, sizes, wait};
use hyper::Method;
use serde_json::Value;

use super::harness::{FAILING, Harness, Store, TRANSITION_TIMEOUT, print_line};
use super::view::Breaker;

/// Messages that each node accepts before a trip, and again to cause it.
const MESSAGES_PER_NODE: usize = 12;

mod extended {
    use super::*;

    #[test]
    fn every_node_knows_soon() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-knowing", async |dir| {
            Box::pin(measure(dir, Store::Embedded)).await
        })
    }

    #[test]
    fn every_node_knows_soon_where_every_node_delivers() -> anyhow::Result<()> {
        scenario::run_concurrently("breakers-knowing-postgres", async |dir| {
            Box::pin(measure(dir, Store::Postgres)).await
        })
    }
}

async fn measure(dir: &TestDir, store: Store) -> anyhow::Result<()> {
    let mut harness = Harness::start(dir, store).await?;
    let mut first = Vec::new();
    let mut last = Vec::new();
    for _ in 0..sizes::current().trips {
        let mut known = trip(&harness).await?;
        known.sort_unstable();
        first.push(*known.first().context("nodes")?);
        last.push(*known.last().context("nodes")?);
        recover(&harness).await?;
    }
    print_line(format!(
        "{store:?}: from the first failed call until {} nodes know, {} trips",
        harness.nodes().len(),
        last.len()
    ))?;
    print_line(format!("  the first node: {}", summarize(&mut first)))?;
    print_line(format!("  every node:     {}", summarize(&mut last)))?;
    let mut sum = 0.0;
    let mut count = 0.0;
    for node in harness.nodes() {
        sum += harness.metric(node, "hub_breaker_decision_seconds_sum").await?;
        count += harness.metric(node, "hub_breaker_decision_seconds_count").await?;
    }
    print_line(format!(
        "  from a node's verdict until it sees the breaker open: {:.0} ms on average",
        1_000.0 * sum / count
    ))?;
    harness.verify().await.map(drop)
}

fn summarize(times: &mut [Duration]) -> String {
    times.sort_unstable();
    let at = |share: usize| {
        times.get((times.len() * share / 100).min(times.len() - 1)).copied().unwrap_or_default()
    };
    format!("p50 {:.0?}, max {:.0?}", at(50), at(100))
}

/// Makes the target fail. Returns for each node how long after the first failed call it reported an open
/// breaker.
async fn trip(harness: &Harness) -> anyhow::Result<Vec<Duration>> {
    // First the target receives messages at full speed.
    let before = harness.post_many(harness.nodes(), FAILING, MESSAGES_PER_NODE).await?;
    harness.wait_for_accepted(&harness.failing, &before).await?;
    let watched = try_join_all(harness.nodes().map(|node| watch(harness, node, None))).await?;
    let watches = watched.into_iter().zip(harness.nodes());
    let watches = watches.map(|((index, _), node)| opened(harness, node, index));
    harness.failing.set_behavior(Behavior::Rejects(503, None));
    let posts = try_join_all(
        harness.nodes().map(|node| harness.post_many(node..node + 1, FAILING, MESSAGES_PER_NODE)),
    );
    let (opened, _) = try_join(try_join_all(watches), posts).await?;
    let first = harness.failing.first_rejection().context("no call failed")?;
    Ok(opened.into_iter().map(|at| at.saturating_duration_since(first)).collect())
}

/// The current index, and whether the failing target's breaker is open. With an `index`, waits up to ten
/// seconds for a change since then.
async fn watch(harness: &Harness, node: usize, index: Option<u64>) -> anyhow::Result<(u64, bool)> {
    let since = index.map(|index| format!("&index={index}&wait=10")).unwrap_or_default();
    let path = format!("circuit-breakers/watch?state=open&consistency=stale{since}");
    let response = harness.call(node, Method::GET, &path, None).await?.success()?;
    let items = response.body.get("items").and_then(Value::as_array).context("items")?;
    let index = response.body.get("index").and_then(Value::as_u64).context("index")?;
    Ok((index, items.iter().any(|item| item.get("service").is_some_and(|name| name == FAILING))))
}

async fn opened(harness: &Harness, node: usize, mut index: u64) -> anyhow::Result<Instant> {
    loop {
        let (next, open) = watch(harness, node, Some(index)).await?;
        if open {
            #[expect(clippy::disallowed_methods, reason = "a measurement")]
            return Ok(Instant::now());
        }
        index = next;
    }
}

/// Makes the target healthy again, resets its breaker, and waits until everything is delivered.
async fn recover(harness: &Harness) -> anyhow::Result<()> {
    harness.failing.set_behavior(Behavior::Healthy);
    harness.call(0, Method::POST, &format!("circuit-breakers/{FAILING}/reset"), None).await?.success()?;
    harness.wait_for_breaker(harness.nodes(), "closed everywhere", Breaker::is_closed).await?;
    wait::until("what waited is delivered", TRANSITION_TIMEOUT, async || {
        let balance = harness.ledger.report(&[&harness.failing, &harness.healthy]);
        Ok(balance.missing.is_empty().then_some(()))
    })
    .await?;
    // A node reports a changed verdict at most once a second. This pause keeps the last trip from delaying
    // the next.
    harness.wait_hub_seconds(1).await
}
